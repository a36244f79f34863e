//! Tests of the `kubernetes:` backend against a gateway that answers in place of the API server.

use std::fs;
use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::sync::{Arc, Mutex};

use dlock::client::ErrorKind::{Denied, Unavailable};
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::processes::connecting_says;
use crate::support::{HOUR, connect, fails, ok, open};

/// Serves an empty list of Leases to the bearer of `token`, and answers requests for single Leases with `reply`.
struct Gateway {
    address: SocketAddr,
    home: TempDir,
    token: Mutex<&'static str>,
    reply: Mutex<(u16, Value)>,
}

impl Gateway {
    fn start() -> Arc<Self> {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let (address, home) = (listener.local_addr().unwrap(), TempDir::new().unwrap());
        let gateway =
            Arc::new(Self { address, home, token: Mutex::new("first"), reply: Mutex::default() });
        let own = Arc::downgrade(&gateway);
        std::thread::spawn(move || {
            while let (Ok((stream, _)), Some(own)) = (listener.accept(), own.upgrade()) {
                std::thread::spawn(move || own.serve(&stream));
            }
        });
        gateway
    }

    fn serve(&self, mut stream: &TcpStream) -> io::Result<usize> {
        let lines = BufReader::new(stream).lines().map_while(Result::ok);
        let head = String::from_iter(lines.take_while(|line| !line.is_empty()));
        let (status, body) = match head {
            _ if !head.contains(&format!("Bearer {}", self.token.lock().unwrap())) => {
                (401, json!({}))
            }
            _ if head.contains("/leases/") => self.reply.lock().unwrap().clone(),
            _ => (200, json!({"metadata": {}, "items": []})),
        };
        write!(
            stream,
            "HTTP/1.1 {status} X\r\nDate: Thu, 01 Jan 2026 00:00:00 GMT\r\nConnection: close\r\n"
        )?;
        match head.contains("watch=true") {
            true => write!(stream, "\r\n")?,
            false => write!(stream, "Content-Length: {}\r\n\r\n{body}", body.to_string().len())?,
        }
        stream.read_to_end(&mut Vec::new())
    }

    /// Writes the kubeconfig, and returns its URL.
    fn configure(&self, user: &Value) -> String {
        let config = json!({
            "current-context": "c",
            "clusters": [{"name": "c", "cluster": {"server": format!("http://{}", self.address)}}],
            "users": [{"name": "c", "user": user}],
            "contexts": [{"name": "c", "context": {"cluster": "c", "user": "c"}}],
        });
        let path = self.home.path().join("config");
        fs::write(&path, config.to_string()).unwrap();
        format!("kubernetes:?kubeconfig={}", path.display())
    }
}

fn missing(lease: &str) -> (u16, Value) {
    (
        404,
        json!({"reason": "NotFound", "details": {"group": "coordination.k8s.io", "kind": "leases", "name": lease}}),
    )
}

#[test]
fn only_a_reply_about_the_lease_ends_or_renews_it() {
    let gateway = Gateway::start();
    let runs = gateway.home.path().join("runs");
    let plugin = format!(r#"echo >>{}; echo '{{"status": {{"token": "first"}}}}'"#, runs.display());
    let backend =
        open(&gateway.configure(&json!({"exec": {"command": "sh", "args": ["-c", plugin]}})));
    fs::remove_file(&runs).unwrap();
    let generic = [200, 302, 404, 409, 429, 503]
        .map(|status| (status, json!({"message": "no route", "metadata": {}})));
    for reply in generic.into_iter().chain([missing("another")]) {
        *gateway.reply.lock().unwrap() = reply;
        fails(backend.sessions(vec![1]), Unavailable, "Kubernetes");
        fails(backend.renew_session(1, HOUR), Unavailable, "Kubernetes");
        fails(backend.close_session(1), Unavailable, "Kubernetes");
        fails(backend.read(vec!["a".into()]), Unavailable, "Kubernetes");
    }
    *gateway.reply.lock().unwrap() = missing("dlock-session-0000000000000001");
    assert_eq!(ok(backend.sessions(vec![1])), [None]);
    assert!(!runs.exists(), "a failure ran the credential plugin again");
}

#[test]
fn token_of_a_plugin_that_outlasts_a_request_is_kept() {
    let gateway = Gateway::start();
    *gateway.reply.lock().unwrap() = missing("dlock-session-0000000000000001");
    let [output, runs] = ["output", "runs"].map(|name| gateway.home.path().join(name));
    let issue = |year| {
        let expiry = format!("{year}-01-01T00:00:00Z");
        let status = json!({"status": {"token": "first", "expirationTimestamp": expiry}});
        fs::write(output.with_extension("new"), status.to_string()).unwrap();
        fs::rename(output.with_extension("new"), &output).unwrap();
    };
    let plugin = r#"echo >>"$1"; until cat "$0"; do [ -e "$1" ] || exit; sleep 0.02; done 2>&-"#;
    let user = json!({"exec": {"command": "sh", "args": ["-c", plugin, output, runs]}});
    issue(2000);
    let backend = open(&gateway.configure(&user));
    fs::remove_file(&output).unwrap();
    fs::write(&runs, "").unwrap();
    fails(backend.sessions(vec![1]), Unavailable, "in time");
    issue(2999);
    assert_eq!(ok(backend.sessions(vec![1])), [None]);
    assert_eq!(fs::read_to_string(&runs).unwrap(), "\n", "the plugin ran again");
}

#[test]
fn refused_credentials_are_loaded_again() {
    let gateway = Gateway::start();
    let client = connect(&gateway.configure(&json!({"token": "first"})));
    for (token, is_late) in [("second", false), ("third", true)] {
        *gateway.token.lock().unwrap() = token;
        if is_late {
            fails(client.list(), Denied, "Unauthorized");
        }
        gateway.configure(&json!({"token": token}));
        assert_eq!(ok(client.list()), []);
    }
}

#[test]
fn no_proxy_exempts_the_api_server() {
    let (gateway, closed) = (Gateway::start(), testkit::Port::reserve().unwrap());
    let (url, proxy) =
        (gateway.configure(&json!({"token": "first"})), format!("http://{}", closed.address()));
    for exempt in ["127.0.0.1", ".internal, 127.0.0.0/8", "*", &gateway.address.to_string()] {
        connecting_says(&url, &[("HTTPS_PROXY", &proxy), ("NO_PROXY", exempt)], "connected");
    }
    connecting_says(
        &url,
        &[("HTTPS_PROXY", &proxy), ("NO_PROXY", "127.0.0.2,127.0.0.1:1")],
        "tunnel",
    );
}
