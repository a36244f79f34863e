//! Tests of a server that requires TLS.

use std::sync::Arc;

use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::{ClientConfig, ClientConnection, RootCertStore, ServerConfig, StreamOwned};
use testkit::Authority;

use super::*;

/// Starts a server, and returns it with the session of a client that trusts it.
fn start_tls(login_timeout: Duration) -> (Server, ClientConnection) {
    #[allow(deprecated, reason = "the provider of the programs")]
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    let authority = Authority::new();
    let issued = authority.certify("localhost").expect("a certificate");
    let parse = |pem: &str| CertificateDer::from_pem_slice(pem.as_bytes()).expect("a certificate");
    let key = PrivateKeyDer::from_pem_slice(issued.key.as_bytes()).expect("a key");
    let chain = vec![parse(&issued.certificate)];
    let mut roots = RootCertStore::empty();
    roots.add(parse(&authority.pem())).expect("a root");
    let server = ServerConfig::builder_with_provider(Arc::clone(&provider));
    let server = server.with_safe_default_protocol_versions().expect("supported versions");
    let server = server.with_no_client_auth().with_single_cert(chain, key);
    let server = Arc::new(server.expect("a matching key"));
    let client = ClientConfig::builder_with_provider(provider);
    let client = client.with_safe_default_protocol_versions().expect("supported versions");
    let client = client.with_root_certificates(roots).with_no_client_auth();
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
