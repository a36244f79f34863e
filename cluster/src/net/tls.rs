//! Mutual TLS, by `rustls`.

mod credentials;
mod pem;

use std::fmt;
use std::io::{self, Read, Write};
use std::path::PathBuf;
use std::sync::Arc;

use mio::net::TcpStream;
use rustls::client::verify_server_name;
use rustls::pki_types::ServerName;
use rustls::server::ParsedCertificate;
use rustls::{AlertDescription, ClientConnection, Connection, Error, ServerConnection};

use self::credentials::{Credentials, Loaded};
use super::connection::ConnectionError;
use super::id::ClusterId;
use super::refusal::{Reason, Refused};
use crate::{InvalidConfig, NodeId};

/// Certificates for encrypted connections between nodes and clients that know each other.
///
/// Both sides of each connection show a certificate that the given authority has signed, and that has
/// not expired. A node's must hold the DNS name `n1.orders`, for node `n1` of the cluster `orders`: so it
/// is good for calls, and for being called, as that node and no other. A client's may hold any name.
///
/// The files are read whenever a connection begins, so new certificates need no restart. While the files cannot be
/// read or used, the earlier certificates stay in use, and a warning is logged. Open connections are not affected.
///
/// From 14 days before the certificate in use or an intermediate expires, a warning is logged (feature `tracing`)
/// when it is loaded, and by a server once a day. The expiry of the authority's certificate is not checked.
#[derive(Clone)]
pub struct Tls(Arc<Credentials>);

/// Why certificates cannot be used. Nothing has changed.
#[derive(Debug, thiserror::Error)]
#[error("{}: {problem}", path.display())]
pub struct TlsError {
    /// Which file.
    pub path: PathBuf,
    /// What is wrong with it.
    pub problem: String,
}

impl Tls {
    /// By three PEM files: the certificates of the authority that signs for this cluster; the own
    /// certificate, with those between it and the authority; and its key. The files may be in UTF-8 or UTF-16, with a
    /// byte order mark, any line endings and indentation.
    ///
    /// # Errors
    /// Says which file is no such thing, and why.
    pub fn from_pem_files(
        authority: impl Into<PathBuf>,
        certificate: impl Into<PathBuf>,
        key: impl Into<PathBuf>,
    ) -> Result<Self, TlsError> {
        Ok(Self(Arc::new(Credentials::open([authority.into(), certificate.into(), key.into()])?)))
    }

    fn loaded(&self) -> Loaded {
        self.0.refresh().0
    }

    /// Warns if the certificate in use expires soon, or if the files cannot be used.
    pub(super) fn check_certificate(&self) {
        self.0.check();
    }

    /// Returns the metrics of the certificate in use, by name.
    #[cfg(feature = "process")]
    pub(super) fn samples(&self) -> Vec<(&'static str, u64)> {
        let (loaded, failure) = self.0.refresh();
        let expiry = loaded.expiry.map(|at| ("certificate_expiry_timestamp_seconds", at));
        expiry
            .into_iter()
            .chain([("certificate_reload_failed", failure.is_some().into())])
            .collect()
    }

    /// That the nodes of `cluster` can have certificates.
    pub(super) fn check(&self, cluster: &ClusterId) -> Result<(), InvalidConfig> {
        // One is as good as another: it is the last part of a host's name that must be no number.
        let checked = server_name(&cluster.host_of(NodeId::new(1)));
        let expected = "a name that is no number, for TLS";
        checked.map(drop).map_err(|_| InvalidConfig::new("cluster", cluster, expected))
    }

    /// For a connection that a peer or a client made.
    pub(super) fn accept(&self) -> Result<Session, Refused> {
        let session = ServerConnection::new(self.loaded().accepting).map_err(refusal)?;
        Ok(Session(Box::new(session.into())))
    }

    /// For a connection to `node` of `cluster`.
    pub(super) fn connect(&self, cluster: &ClusterId, node: NodeId) -> Result<Session, Refused> {
        let name = server_name(&cluster.host_of(node))?;
        let session = ClientConnection::new(self.loaded().connecting, name).map_err(refusal)?;
        Ok(Session(Box::new(session.into())))
    }
}

impl fmt::Debug for Tls {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let [authority, certificate, key] = &self.0.paths();
        f.debug_struct("Tls")
            .field("authority", authority)
            .field("certificate", certificate)
            .field("key", key)
            .finish_non_exhaustive()
    }
}

fn server_name(host: &str) -> Result<ServerName<'static>, Refused> {
    let name = ServerName::try_from(host.to_owned());
    name.map_err(|error| Refused::new(Reason::Certificate, format!("{host}: {error}")))
}

/// TLS on one connection.
pub(super) struct Session(Box<Connection>);

impl fmt::Debug for Session {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Session")
    }
}

impl Session {
    /// Reads what was sent, or nothing if it was closed.
    pub(super) fn read(
        &mut self,
        stream: &mut TcpStream,
        room: &mut [u8],
    ) -> Result<usize, ConnectionError> {
        let tls = &mut *self.0;
        loop {
            match tls.reader().read(room) {
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
                read => return read.map_err(ConnectionError::Io),
            }
            if tls.read_tls(stream)? == 0 {
                return Ok(0);
            }
            let processed = tls.process_new_packets();
            // What it answers to that: its part of the greeting, or what is wrong.
            let written = flush(tls, stream);
            processed.map_err(refusal)?;
            match written {
                Err(error) if error.kind() != io::ErrorKind::WouldBlock => return Err(error.into()),
                Ok(()) | Err(_) => {}
            }
        }
    }

    /// Takes some of `bytes`, and writes what it can.
    pub(super) fn write(&mut self, stream: &mut TcpStream, bytes: &[u8]) -> io::Result<usize> {
        // What was taken before goes first, or there may be no room.
        flush(&mut self.0, stream)?;
        self.0.writer().write(bytes)
    }

    /// Writes what it has taken.
    pub(super) fn flush(&mut self, stream: &mut TcpStream) -> io::Result<()> {
        flush(&mut self.0, stream)
    }

    /// Whether the other side's certificate is for `host`.
    pub(super) fn is_for(&self, host: &str) -> Result<(), Refused> {
        let certificate = self.0.peer_certificates().and_then(<[_]>::first);
        let certificate = certificate
            .ok_or_else(|| Refused::new(Reason::Certificate, "it has shown no certificate"))?;
        let certificate = ParsedCertificate::try_from(certificate).map_err(refusal)?;
        verify_server_name(&certificate, &server_name(host)?).map_err(refusal)
    }
}

fn flush(tls: &mut Connection, stream: &mut TcpStream) -> io::Result<()> {
    while tls.wants_write() {
        if tls.write_tls(stream)? == 0 {
            return Err(io::ErrorKind::WriteZero.into());
        }
    }
    Ok(())
}

fn refusal(error: Error) -> Refused {
    let reason = match &error {
        Error::InvalidCertificate(_)
        | Error::NoCertificatesPresented
        | Error::AlertReceived(
            AlertDescription::BadCertificate
            | AlertDescription::CertificateExpired
            | AlertDescription::CertificateRequired
            | AlertDescription::CertificateRevoked
            | AlertDescription::CertificateUnknown
            // A signature does not hold: of an authority that has the right one's name, say.
            | AlertDescription::DecryptError
            | AlertDescription::UnknownCA
            | AlertDescription::UnsupportedCertificate,
        ) => Reason::Certificate,
        // The rest is that it does not speak TLS, or none that this side speaks.
        _ => Reason::Foreign,
    };
    Refused::new(reason, error.to_string())
}
