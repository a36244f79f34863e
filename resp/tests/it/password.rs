//! Tests of a server that requires a password.

use std::io::ErrorKind;

use super::*;

const NOAUTH: &str = "-NOAUTH Authentication required.\r\n";

fn security() -> Security {
    Security::default().with_password("sesame").with_login_timeout(Duration::MAX)
}

#[test]
fn commands_take_effect_only_between_auth_and_reset() {
    let requests = b"SET a 1\nAUTH sesam\nINFO\nAUTH sesame\nGET a\nRESET\nGET a\n";
    let wrong = "-WRONGPASS invalid username-password pair or user is disabled.\r\n";
    let replies = [NOAUTH, wrong, NOAUTH, OK, "$-1\r\n+RESET\r\n", NOAUTH];
    assert_eq!(said(&start_with(security()), requests), replies.concat());
}

#[test]
fn large_requests_require_authentication() {
    let server = start_with(security());
    let set = format!("SET a {}\n", "x".repeat(20_000));
    for (request, kind) in [("*11\r\n", "multibulk"), ("*1\r\n$16385\r\n", "bulk"), (&set, "bulk")]
    {
        let error = format!("-ERR Protocol error: unauthenticated {kind} length\r\n");
        assert_eq!(said(&server, request.as_bytes()), error);
    }
    assert_eq!(said(&server, format!("AUTH sesame\n{set}").as_bytes()), OK.repeat(2));
}

#[test]
fn the_login_timeout_closes_only_unauthenticated_connections() {
    let server = start_with(security().with_login_timeout(Duration::from_millis(200)));
    let log_in = |_| {
        let mut stream = connect(&server);
        stream.write_all(b"AUTH sesame\n").ok()?;
        stream.read_exact(&mut [0; OK.len()]).ok().map(|()| stream)
    };
    // On a busy machine, an attempt can miss the deadline.
    let mut authenticated = (0..100).find_map(log_in).expect("a login");
    assert_eq!(connect(&server).read(&mut [0]).expect("an EOF"), 0);
    authenticated.write_all(b"QUIT\n").expect("the connection is open");
    assert_eq!(std::io::read_to_string(authenticated).expect("a reply"), OK);
}

#[test]
fn an_unauthenticated_client_gets_no_backlog() {
    let server = start_with(security());
    let mut stream = connect(&server);
    stream.set_write_timeout(Some(LONG)).expect("a timeout");
    let sent = stream.write_all(&b"HELLO\n".repeat(resp::BACKLOG_MAX / 6));
    let error = sent.expect_err("the server disconnects").kind();
    assert!(matches!(error, ErrorKind::ConnectionReset | ErrorKind::BrokenPipe), "{error}");
}
