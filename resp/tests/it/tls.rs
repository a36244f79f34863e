//! Tests of a server that requires TLS.

use std::sync::Arc;

use rustls::pki_types::PrivateKeyDer;
use rustls::{ClientConfig, ClientConnection, RootCertStore, ServerConfig, StreamOwned};

use super::*;

/// Starts a server, and returns it with the session of a client that trusts it.
fn start_tls(login_timeout: Duration) -> (Server, ClientConnection) {
    // Another test may have installed the provider already.
    let _ = rustls::crypto::ring::default_provider().install_default();
    let issued = rcgen::generate_simple_self_signed(["localhost".into()]).expect("a certificate");
    let key = PrivateKeyDer::Pkcs8(issued.signing_key.serialize_der().into());
    let chain = vec![issued.cert.der().clone()];
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(chain.clone());
    let server = ServerConfig::builder().with_no_client_auth().with_single_cert(chain, key);
    let server = Arc::new(server.expect("a matching key"));
    let client = ClientConfig::builder().with_root_certificates(roots).with_no_client_auth();
    let client = ClientConnection::new(client.into(), "localhost".try_into().expect("a name"));
    let security = Security::default().with_tls(move || Arc::clone(&server));
    (start_with(security.with_login_timeout(login_timeout)), client.expect("a session"))
}

/// The replies exceed the socket's buffer and the reply buffer.
#[test]
fn all_replies_to_a_pipeline_arrive_before_the_connection_closes() {
    let value = format!("$1000000\r\n{}\r\n", "x".repeat(1_000_000));
    let requests = format!("*3\r\n$3\r\nSET\r\n$1\r\na\r\n{value}{}", "GET a\n".repeat(14));
    for (last_request, last_reply) in [("", ""), ("QUIT\n", OK)] {
        let (server, session) = start_tls(Duration::MAX);
        let mut stream = StreamOwned::new(session, connect(&server));
        stream.write_all([&requests, last_request].concat().as_bytes()).expect("send");
        stream.conn.send_close_notify();
        stream.flush().expect("send");
        let replies = std::io::read_to_string(stream).expect("a clean shutdown");
        assert!(replies == [OK, &value.repeat(14), last_reply].concat(), "{}", replies.len());
    }
}

#[test]
fn a_plaintext_client_gets_an_alert_and_is_disconnected() {
    let (server, _) = start_tls(Duration::MAX);
    let mut stream = connect(&server);
    stream.write_all(b"PING\r\n").expect("send");
    assert!(std::io::read_to_string(stream).expect("an EOF").starts_with('\x15'));
}

#[test]
fn the_login_timeout_applies_to_the_handshake() {
    let (server, _) = start_tls(Duration::from_millis(50));
    assert!(connect(&server).read_to_end(&mut Vec::new()).is_ok(), "it stays open");
}
