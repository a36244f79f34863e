//! Tests a server's log messages about connections.

use std::io::Write;

use testkit::news::{listen, told};

use crate::net::servers;
use crate::net_hostile::{CLIENT, connect, hello, next_frame};

/// The log target for connection events.
pub(crate) const NET: &str = "cluster::net";

/// A refused peer retries several times per second, which would flood the log if every refusal were a warning.
#[test]
fn repeated_refusal_is_logged_as_a_warning_only_once() {
    listen(NET);
    let (servers, _) = servers(1);
    let stranger = b"GET / HTTP/1.1\r\n\r\n".to_vec();
    let lost = hello("others", 1, CLIENT);
    let cases = [(&stranger, "WARN"), (&stranger, "DEBUG"), (&lost, "WARN"), (&lost, "DEBUG")];
    for (said, level) in cases {
        let mut stream = connect(&servers[0]);
        stream.write_all(said).expect("it is sent");
        next_frame(&mut stream).expect("a refusal");
        let own = stream.local_addr().expect("it is connected");
        let line = told(&[&format!(" peer={own} ")]).expect("it is logged");
        assert!(line.starts_with(level), "{line:?}, expected {level}");
    }
}
