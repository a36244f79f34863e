//! Serves the playground on the loopback interface.

use std::io::{self, Cursor, Read as _};
use std::net::{Ipv4Addr, SocketAddr};

use tiny_http::{Header, Method, Request, Response};

use super::book::{self, HTML};
use super::{Engine, Playground, page};

/// The maximum size of a request body. It fits a scenario file and some overhead.
const BYTES_MAX: u64 = 5 << 20;
const TEXT: &str = "text/plain";

/// An HTTP server for the playground page, its requests, and the manual that its lessons link to.
pub struct Server {
    http: tiny_http::Server,
    address: SocketAddr,
}

impl Server {
    /// Listens on `port` of the loopback interface, or on a free port if `port` is 0.
    ///
    /// # Errors
    /// Returns an error if the port is in use or permission is denied.
    pub fn bind(port: u16) -> io::Result<Self> {
        let http =
            tiny_http::Server::http((Ipv4Addr::LOCALHOST, port)).map_err(io::Error::other)?;
        let address = http.server_addr().to_ip();
        let address = address.ok_or_else(|| io::Error::other("the server has no IP address"))?;
        Ok(Self { http, address })
    }

    /// Returns the URL of the page.
    pub fn url(&self) -> String {
        format!("http://{}/", self.address)
    }

    /// Serves requests until the process exits.
    pub fn run(self) {
        let mut playground = Playground::default();
        for request in self.http.incoming_requests() {
            // Ignore errors, which mean that the client has disconnected.
            let _ = answer(&mut playground, request);
        }
    }
}

fn answer(playground: &mut Playground, mut request: Request) -> io::Result<()> {
    if let Err(problem) = check_source(&request) {
        return request.respond(response(403, TEXT, problem));
    }
    let not_found =
        || response(404, TEXT, "Not found. The playground is at /, and the manual is in docs/.\n");
    let reply = match (request.method(), request.url()) {
        (Method::Get, "/" | "/playground/" | "/playground/index.html") => {
            response(200, HTML, page(Engine::Server))
        }
        (Method::Get, path) => {
            book::file(path).map_or_else(not_found, |(kind, body)| response(200, kind, body))
        }
        (Method::Post, "/ask" | "/playground/ask") => {
            let mut question = Vec::new();
            request.as_reader().take(BYTES_MAX).read_to_end(&mut question)?;
            response(
                200,
                "application/json",
                playground.answer(&String::from_utf8_lossy(&question)),
            )
        }
        _ => not_found(),
    };
    request.respond(reply)
}

/// Rejects requests that a browser sends for another site, either directly or after DNS rebinding.
///
/// `Host` may name any port, so that the server works through a forwarded port.
fn check_source(request: &Request) -> Result<(), &'static str> {
    let header = |name| {
        let found = request.headers().iter().find(|header| header.field.equiv(name));
        found.map(|header| header.value.as_str().to_ascii_lowercase())
    };
    let host = header("Host").unwrap_or_default();
    let with_port = host.rsplit_once(':').filter(|(_, port)| port.parse::<u16>().is_ok());
    let name = with_port.map_or(host.as_str(), |(name, _)| name);
    if !["127.0.0.1", "localhost", "[::1]"].contains(&name) {
        return Err("The Host header must be 127.0.0.1, localhost or [::1].\n");
    }
    if header("Origin").is_some_and(|origin| origin != format!("http://{host}")) {
        return Err("The Origin header must be the playground's own origin.\n");
    }
    Ok(())
}

fn response(status: u16, kind: &str, body: impl Into<Vec<u8>>) -> Response<Cursor<Vec<u8>>> {
    let header = Header::from_bytes("Content-Type", kind).expect("the header is ASCII");
    Response::from_data(body).with_status_code(status).with_header(header)
}
