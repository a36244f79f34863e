//! Mutual TLS, implemented with `rustls`.

mod any_name;
mod credentials;
mod pem;
mod records;
mod remedy;

use std::fmt;
use std::io::{self, Read, Write};
use std::path::PathBuf;
use std::sync::Arc;

use platform::net::Stream;
use rustls::client::verify_server_name;
use rustls::pki_types::ServerName;
use rustls::server::ParsedCertificate;
use rustls::{AlertDescription, ClientConnection, Connection, Error, ServerConnection};

use self::any_name::AnyName;
use self::credentials::{Credentials, Loaded};
use self::records::Records;
use super::frame::A_FRAME;
use crate::net::id::ClusterId;
use crate::net::refusal::{ConnectionError, Reason, Refused};
use crate::{InvalidConfig, NodeId};

/// Certificates for encrypted, mutually authenticated connections between nodes and clients.
///
/// Both sides of a connection must present an unexpired certificate that is signed by the given certificate authority.
/// The certificate of node `n1` in the cluster `orders` must contain the DNS name `n1.orders`. It then authenticates
/// that node, and no other, on both inbound and outbound connections. A client's certificate may contain any name.
///
/// The files are read for every new connection, so replacing a certificate does not require a restart. If the files
/// cannot be read or are invalid, the previous certificates stay in use and a warning is logged. The same applies if a
/// valid certificate is replaced by one that has expired, is not valid yet, has another authority, or lacks the node's
/// name. Open connections are not affected.
///
/// If the certificate in use or an intermediate certificate expires within 14 days, a warning is logged (feature
/// `tracing`) when the certificate is loaded. A server repeats the warning once a day. The expiry of the authority's
/// certificate is not checked.
#[derive(Clone)]
pub struct Tls(Arc<Credentials>);

/// The error returned when a certificate or key file cannot be used. No state was changed.
#[derive(Debug, thiserror::Error)]
#[error("{}: {problem}", path.display())]
pub struct TlsError {
    /// The path of the file.
    pub path: PathBuf,
    /// A description of the problem.
    pub problem: String,
}

impl Tls {
    /// Loads the credentials from three PEM files.
    ///
    /// `authority` contains the certificates of the cluster's certificate authority. `certificate` contains the local
    /// certificate, followed by any intermediate certificates. `key` contains the private key. The files may be in
    /// UTF-8 or UTF-16, and may have a byte order mark, any line endings and indentation.
    ///
    /// # Errors
    /// Returns an error with the path and the cause if a file cannot be read or is invalid.
    pub fn from_pem_files(
        authority: impl Into<PathBuf>,
        certificate: impl Into<PathBuf>,
        key: impl Into<PathBuf>,
    ) -> Result<Self, TlsError> {
        Ok(Self(Arc::new(Credentials::open([authority.into(), certificate.into(), key.into()])?)))
    }

    /// Loads the certificate of a server whose clients present no certificates. Returns a function that yields the
    /// configuration for a new connection, and reloads the files if they have changed.
    #[cfg(feature = "cli")]
    pub(crate) fn server_only(
        certificate: PathBuf,
        key: PathBuf,
    ) -> Result<impl Fn() -> Arc<rustls::ServerConfig> + Send + Sync, TlsError> {
        let credentials = Credentials::open_server_only(certificate, key)?;
        Ok(move || credentials.refresh().0.accepting)
    }

    fn loaded(&self) -> Loaded {
        self.0.refresh().0
    }

    /// Warns if the certificate in use expires soon, or if the files cannot be used.
    pub(crate) fn check_certificate(&self) {
        self.0.check();
    }

    /// Returns the metrics of the certificate in use, by name.
    #[cfg(feature = "process")]
    pub(crate) fn samples(&self) -> Vec<(&'static str, u64)> {
        let (loaded, failure) = self.0.refresh();
        let expiry = loaded.expiry.map(|at| ("certificate_expiry_timestamp_seconds", at));
        expiry
            .into_iter()
            .chain([("certificate_reload_failed", failure.is_some().into())])
            .collect()
    }

    /// Checks that the node names of `cluster` are valid DNS names for certificates.
    pub(crate) fn check(&self, cluster: &ClusterId) -> Result<(), InvalidConfig> {
        // Checking any node is enough: the cluster name is the last label of the host name, and must not be numeric.
        let checked = server_name(&cluster.host_of(NodeId::new(1)));
        let expected = "a non-numeric name, which TLS requires";
        checked.map(drop).map_err(|_| InvalidConfig::new("cluster", cluster, expected))
    }

    /// Like [`check`](Self::check), and makes later reloads require the name of `node`.
    pub(crate) fn assign(&self, cluster: &ClusterId, node: NodeId) -> Result<(), InvalidConfig> {
        self.check(cluster)?;
        server_name(&cluster.host_of(node)).into_iter().for_each(|host| self.0.add_host(host));
        Ok(())
    }

    /// Creates a session for an inbound connection from a peer or a client.
    pub(crate) fn accept(&self) -> Result<Session, Refused> {
        let session = ServerConnection::new(self.loaded().accepting).map_err(refusal)?;
        Ok(Session::new(session.into()))
    }

    pub(crate) fn connect(&self, cluster: &ClusterId, node: NodeId) -> Result<Session, Refused> {
        let name = server_name(&cluster.host_of(node))?;
        let session = ClientConnection::new(self.loaded().connecting, name).map_err(refusal)?;
        Ok(Session::new(session.into()))
    }

    /// Creates a session to a node whose id is not known yet. The caller must check the certificate's name with
    /// [`Session::is_for`] once the node has stated its id.
    pub(crate) fn connect_to_any(&self) -> Result<Session, Refused> {
        let Loaded { connecting, roots, .. } = self.loaded();
        let algorithms = connecting.crypto_provider().signature_verification_algorithms;
        let mut config = Arc::unwrap_or_clone(connecting);
        config.dangerous().set_certificate_verifier(Arc::new(AnyName { roots, algorithms }));
        config.enable_sni = false;
        let session = ClientConnection::new(config.into(), server_name("any")?).map_err(refusal)?;
        Ok(Session::new(session.into()))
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

/// The TLS state of a connection.
pub(crate) struct Session {
    tls: Box<Connection>,
    records: Records,
}

impl fmt::Debug for Session {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Session")
    }
}

impl Session {
    fn new(tls: Connection) -> Self {
        Self { tls: Box::new(tls), records: Records::default() }
    }

    /// Returns the number of received bytes that cannot be decrypted until the rest of their record arrives.
    pub(crate) fn encrypted(&self) -> usize {
        self.records.incomplete()
    }

    /// Reads decrypted bytes into `room` and returns their number. Returns 0 if the connection was closed.
    pub(crate) fn read(
        &mut self,
        stream: &mut Stream,
        room: &mut [u8],
    ) -> Result<usize, ConnectionError> {
        let tls = &mut *self.tls;
        loop {
            match tls.reader().read(room) {
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
                read => return read.map_err(ConnectionError::Io),
            }
            if tls.read_tls(&mut self.records.follow(&mut *stream))? == 0 {
                return Ok(0);
            }
            let processed = tls.process_new_packets();
            // Send any reply that processing produced: handshake messages or an alert.
            let written = flush(tls, stream);
            processed.map_err(refusal)?;
            match written {
                Err(error) if error.kind() != io::ErrorKind::WouldBlock => return Err(error.into()),
                Ok(()) | Err(_) => {}
            }
        }
    }

    /// Flushes pending data, then buffers a prefix of `bytes`. Returns the number of bytes accepted.
    pub(crate) fn write(&mut self, stream: &mut Stream, bytes: &[u8]) -> io::Result<usize> {
        // Flush first, or the TLS buffer may be full.
        flush(&mut self.tls, stream)?;
        self.tls.writer().write(bytes)
    }

    pub(crate) fn flush(&mut self, stream: &mut Stream) -> io::Result<()> {
        flush(&mut self.tls, stream)
    }

    /// Checks that the remote side's certificate is valid for `host`.
    pub(crate) fn is_for(&self, host: &str) -> Result<(), Refused> {
        let certificate = self.tls.peer_certificates().and_then(<[_]>::first);
        let certificate = certificate
            .ok_or_else(|| Refused::new(Reason::Certificate, "no certificate was presented"))?;
        let certificate = ParsedCertificate::try_from(certificate).map_err(refusal)?;
        verify_server_name(&certificate, &server_name(host)?).map_err(refusal)
    }
}

fn flush(tls: &mut Connection, stream: &mut Stream) -> io::Result<()> {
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
            // A signature is invalid, for example because a different authority uses the same name.
            | AlertDescription::DecryptError
            | AlertDescription::UnknownCA
            | AlertDescription::UnsupportedCertificate,
        ) => Reason::Certificate,
        // A record was damaged in transit, so another connection may succeed.
        Error::DecryptError
        | Error::PeerSentOversizedRecord
        | Error::AlertReceived(AlertDescription::BadRecordMac | AlertDescription::RecordOverflow) => {
            return Refused::new(Reason::Garbled, format!("{A_FRAME}was damaged in transit: {error}"));
        }
        // Any other error means that the remote side does not use TLS, or uses an incompatible version.
        _ => Reason::Foreign,
    };
    Refused::new(reason, remedy::explain(&error))
}
