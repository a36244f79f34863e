//! Serves the playground on the loopback interface.

use std::io::{self, Cursor, Read as _};
use std::net::{Ipv4Addr, SocketAddr};

use tiny_http::{Header, Method, Request, Response};

use super::{Engine, Playground, page};

/// The maximum size of a request body. It fits a scenario file and some overhead.
const BYTES_MAX: u64 = 5 << 20;

/// An HTTP server for the playground page and its requests.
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
    let (status, kind, body) = match (request.method(), request.url()) {
        (Method::Get, "/") => (200, "text/html; charset=utf-8", page(Engine::Server)),
        (Method::Post, "/ask") => {
            let mut question = Vec::new();
            request.as_reader().take(BYTES_MAX).read_to_end(&mut question)?;
            (200, "application/json", playground.answer(&String::from_utf8_lossy(&question)))
        }
        _ => (404, "text/plain", "The page is at /\n".to_owned()),
    };
    request.respond(response(status, kind, body))
}

fn response(status: u16, kind: &str, body: String) -> Response<Cursor<Vec<u8>>> {
    let header = Header::from_bytes("Content-Type", kind).expect("the header is ASCII");
    Response::from_string(body).with_status_code(status).with_header(header)
}
