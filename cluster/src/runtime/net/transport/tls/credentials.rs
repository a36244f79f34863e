//! Loads certificates and a key from files, and loads them again when the files change.

use std::io::Read;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use platform::fs::{self, Mode};
use rustls::client::{Resumption, verify_server_cert_signed_by_trust_anchor, verify_server_name};
use rustls::crypto::CryptoProvider;
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::danger::ClientCertVerifier;
use rustls::server::{ParsedCertificate, WebPkiClientVerifier};
use rustls::{CertificateError, ClientConfig, Error, NamedGroup, RootCertStore, ServerConfig};

use super::{TlsError, pem, remedy};
use crate::runtime::lock;
use crate::runtime::net::logging;
use crate::runtime::store::remedy_for;

/// The maximum file size, in bytes.
const FILE_MAX: usize = 1 << 20;
/// One day, in seconds.
const DAY: u64 = 24 * 60 * 60;
/// How long before a certificate expires a warning is logged, in seconds.
const NOTICE: u64 = 14 * DAY;

/// The authority, certificate and key files, and the credentials loaded from them.
pub(super) struct Credentials {
    files: [File; 3],
    /// Whether clients must present a certificate.
    is_mutual: bool,
    /// The names of the nodes that present the certificate.
    hosts: Mutex<Vec<ServerName<'static>>>,
    current: Mutex<Current>,
}

#[derive(Clone)]
struct File {
    path: PathBuf,
    /// The cached contents if the file is a pipe or a device, which can be read only once.
    read_once: Option<Vec<u8>>,
}

struct Current {
    /// The contents of the files that `loaded` was made from.
    contents: [Vec<u8>; 3],
    loaded: Loaded,
    /// The error from the last reload, if that reload failed.
    failure: Option<String>,
    warnings: logging::Recent,
}

/// The credentials for new connections.
#[derive(Clone)]
pub(super) struct Loaded {
    pub(super) accepting: Arc<ServerConfig>,
    pub(super) connecting: Arc<ClientConfig>,
    pub(super) roots: Arc<RootCertStore>,
    /// The earliest expiry time of the certificate and its intermediates, in seconds since the Unix epoch.
    pub(super) expiry: Option<u64>,
    chain: Arc<[CertificateDer<'static>]>,
    verifier: Arc<dyn ClientCertVerifier>,
}

impl Credentials {
    /// Loads the files of the authority, the certificate and the key.
    pub(super) fn open(paths: [PathBuf; 3]) -> Result<Self, TlsError> {
        let [authority, certificate, key] = paths.map(File::open);
        Self::new([authority?, certificate?, key?], true)
    }

    /// Loads the files of a server whose clients present no certificates.
    #[cfg(feature = "cli")]
    pub(super) fn open_server_only(certificate: PathBuf, key: PathBuf) -> Result<Self, TlsError> {
        // The chain stands in for the authority, which is then needed only to determine the expiry time.
        let certificate = File::open(certificate)?;
        Self::new([certificate.clone(), certificate, File::open(key)?], false)
    }

    fn new(files: [File; 3], is_mutual: bool) -> Result<Self, TlsError> {
        let contents = read_all(&files)?;
        let loaded = load(&files, &contents, is_mutual)?;
        warn_of_expiry(&files[1].path, loaded.expiry);
        let current = Mutex::new(Current {
            contents,
            loaded,
            failure: None,
            warnings: logging::Recent::default(),
        });
        Ok(Self { files, is_mutual, hosts: Mutex::default(), current })
    }

    /// Records that the node `host` presents the certificate, and warns if its peers would refuse it.
    pub(super) fn add_host(&self, host: ServerName<'static>) {
        let mut hosts = lock(&self.hosts);
        if hosts.contains(&host) {
            return;
        }
        hosts.push(host);
        drop(hosts);
        if let Err(flaw) = self.verify(&lock(&self.current).loaded) {
            logging::unacceptable(self.paths()[1], &flaw);
        }
    }

    /// Returns the paths that [`open`](Self::open) was given.
    pub(super) fn paths(&self) -> [&Path; 3] {
        self.files.each_ref().map(|file| &*file.path)
    }

    /// Reloads the files if they have changed. Returns the credentials in use, and the error if the reload failed.
    ///
    /// Changes are detected by comparing contents, because a renewal may keep a file's length and modification time.
    pub(super) fn refresh(&self) -> (Loaded, Option<String>) {
        // Read before taking the lock, so that a slow disk blocks only this caller.
        let contents = read_all(&self.files);
        let mut current = lock(&self.current);
        let reloaded = contents.and_then(|contents| {
            if contents != current.contents {
                let (loaded, path) =
                    (load(&self.files, &contents, self.is_mutual)?, self.paths()[1]);
                // A leader with a bad certificate or authority would keep its peers, but lock out every new client.
                // Only a node's new authority is checked, because a client's certificate may come from another one.
                let is_checked =
                    loaded.chain != current.loaded.chain || !lock(&self.hosts).is_empty();
                if is_checked && self.verify(&current.loaded).is_ok() {
                    self.verify(&loaded).map_err(|flaw| problem(path, flaw))?;
                }
                logging::reloaded(path);
                warn_of_expiry(path, loaded.expiry);
                (current.loaded, current.contents) = (loaded, contents);
                current.warnings = logging::Recent::default();
            }
            Ok(())
        });
        let failure = reloaded.err().map(|error| error.to_string());
        if failure != current.failure {
            failure
                .iter()
                .filter(|it| current.warnings.admit(it))
                .for_each(|it| logging::stale(it));
            current.failure.clone_from(&failure);
        }
        (current.loaded.clone(), failure)
    }

    /// Checks that the other side would accept the certificate now. The message of an error does not change over time.
    fn verify(&self, loaded: &Loaded) -> Result<(), String> {
        use CertificateError::{ExpiredContext, NotValidYetContext};
        let Some((own, intermediates)) = loaded.chain.split_first() else { return Ok(()) };
        let now = UnixTime::since_unix_epoch(platform::unix_time());
        match loaded.verifier.verify_client_cert(own, intermediates, now) {
            Err(Error::InvalidCertificate(ExpiredContext { .. })) => {
                Err("it has expired".to_owned())
            }
            Err(Error::InvalidCertificate(NotValidYetContext { .. })) => {
                Err("it is not valid yet".to_owned())
            }
            Err(error) if self.is_mutual && remedy::of(&error).is_some() => {
                Err(remedy::explain(&error))
            }
            // Only the clients know the authority of any other certificate.
            Err(error) if self.is_mutual => Err(format!(
                "the authority does not accept it: {error}; check {}",
                self.paths()[0].display()
            )),
            Ok(_) | Err(_) => lock(&self.hosts).iter().try_for_each(|host| {
                let parsed = ParsedCertificate::try_from(own).map_err(|it| remedy::explain(&it))?;
                verify_server_name(&parsed, host)
                    .map_err(|_| format!("it lacks the DNS name {}", host.to_str()))?;
                // A node also accepts connections.
                let algorithms =
                    loaded.connecting.crypto_provider().signature_verification_algorithms.all;
                verify_server_cert_signed_by_trust_anchor(
                    &parsed,
                    &loaded.roots,
                    intermediates,
                    now,
                    algorithms,
                )
                .map_err(|it| remedy::explain(&it))
            }),
        }
    }

    /// Warns if the certificate in use expires soon, or if the files cannot be used.
    pub(super) fn check(&self) {
        let (loaded, failure) = self.refresh();
        failure.iter().for_each(|failure| logging::stale(failure));
        warn_of_expiry(self.paths()[1], loaded.expiry);
    }
}

impl File {
    fn open(path: PathBuf) -> Result<Self, TlsError> {
        let is_regular = fs::metadata(&path).map_err(|it| unreadable(&path, &it))?.len.is_some();
        let read_once = if is_regular { None } else { Some(read(&path)?) };
        Ok(Self { path, read_once })
    }

    fn contents(&self) -> Result<Vec<u8>, TlsError> {
        if let Some(contents) = &self.read_once {
            return Ok(contents.clone());
        }
        // Opening a named pipe would block.
        match fs::metadata(&self.path)
            .map_err(|error| unreadable(&self.path, &error))?
            .len
            .is_some()
        {
            true => read(&self.path),
            false => Err(problem(&self.path, "it is no longer a regular file")),
        }
    }
}

fn read(path: &Path) -> Result<Vec<u8>, TlsError> {
    let mut bytes = Vec::new();
    let read = |file: fs::File| file.take(FILE_MAX as u64 + 1).read_to_end(&mut bytes);
    match fs::File::open(path, Mode::Read)
        .and_then(read)
        .map_err(|error| unreadable(path, &error))?
    {
        0..=FILE_MAX => Ok(bytes),
        _ => Err(problem(path, "it is larger than 1 MiB")),
    }
}

fn read_all([authority, certificate, key]: &[File; 3]) -> Result<[Vec<u8>; 3], TlsError> {
    Ok([authority.contents()?, certificate.contents()?, key.contents()?])
}

fn load(files: &[File; 3], contents: &[Vec<u8>; 3], is_mutual: bool) -> Result<Loaded, TlsError> {
    let [authority, own, key_file] = files.each_ref().map(|file| &*file.path);
    let mut roots = RootCertStore::empty();
    for certificate in pem::certificates(&contents[0]).map_err(|error| problem(authority, error))? {
        roots.add(certificate).map_err(|error| problem(authority, error))?;
    }
    let chain = pem::certificates(&contents[1]).map_err(|error| problem(own, error))?;
    let key = pem::key(&contents[2]).map_err(|error| problem(key_file, error))?;
    let roots = Arc::new(roots);
    let provider = Arc::new(provider());
    provider.key_provider.load_private_key(key.clone_key()).map_err(|_| {
        let supported = "Ed25519, ECDSA with P-256 or P-384, or RSA with 2048 to 4096 bits";
        problem(key_file, format_args!("the key is not supported, expected {supported}"))
    })?;
    let verifier =
        WebPkiClientVerifier::builder_with_provider(Arc::clone(&roots), Arc::clone(&provider))
            .build()
            .map_err(|error| problem(authority, error))?;
    let expiry = expiry(&*verifier, &chain);
    let of_clients =
        if is_mutual { Arc::clone(&verifier) } else { WebPkiClientVerifier::no_client_auth() };
    let of_own = |error| match error {
        Error::InconsistentKeys(_) => {
            let key_file = key_file.display();
            problem(own, format_args!("its first certificate does not match the key in {key_file}"))
        }
        error => problem(own, remedy::explain(&error)),
    };
    let mut accepting = ServerConfig::builder_with_provider(Arc::clone(&provider))
        .with_safe_default_protocol_versions()
        .map_err(of_own)?
        .with_client_cert_verifier(of_clients)
        .with_single_cert(chain.clone(), key.clone_key())
        .map_err(of_own)?;
    let mut connecting = ClientConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .map_err(of_own)?
        .with_root_certificates(Arc::clone(&roots))
        .with_client_auth_cert(chain.clone(), key)
        .map_err(of_own)?;
    // Disable session resumption, which would accept a certificate that has expired since the first handshake.
    accepting.send_tls13_tickets = 0;
    accepting.session_storage = Arc::new(rustls::server::NoServerSessionStorage {});
    connecting.resumption = Resumption::disabled();
    let (accepting, connecting) = (Arc::new(accepting), Arc::new(connecting));
    Ok(Loaded { accepting, connecting, roots, expiry, chain: chain.into(), verifier })
}

/// Returns the algorithms of `ring`.
fn provider() -> CryptoProvider {
    #[allow(
        deprecated,
        reason = "with a second provider in the build, a program's own use of the default one would panic"
    )]
    let mut provider = rustls::crypto::ring::default_provider();
    // `rustls` prefers P-384 for the key exchange, which would take half of a simulation's time.
    if platform::kernel::with(|_| ()).is_some() {
        provider.kx_groups.retain(|group| group.name() != NamedGroup::secp384r1);
    }
    provider
}

/// Returns the earliest expiry time of the first certificate in `chain` and the intermediates on its path.
///
/// rustls exposes an expiry time only in the error for an expired certificate. This function therefore verifies the
/// chain at the maximum time, and then again at each expiry time that an error reports.
fn expiry(verifier: &dyn ClientCertVerifier, chain: &[CertificateDer<'_>]) -> Option<u64> {
    let (own, intermediates) = chain.split_first()?;
    let earlier_expiry = |&seconds: &u64| {
        let time = UnixTime::since_unix_epoch(Duration::from_secs(seconds));
        match verifier.verify_client_cert(own, intermediates, time) {
            Err(Error::InvalidCertificate(CertificateError::ExpiredContext {
                not_after, ..
            })) => Some(not_after.as_secs()),
            _ => None,
        }
    };
    std::iter::successors(earlier_expiry(&u64::MAX), earlier_expiry).last()
}

fn warn_of_expiry(certificate: &Path, expiry: Option<u64>) {
    let left = expiry.map(|expiry| expiry.saturating_sub(platform::unix_time().as_secs()));
    if let Some(left) = left.filter(|left| *left < NOTICE) {
        logging::expiring(certificate, left / DAY);
    }
}

fn unreadable(path: &Path, error: &std::io::Error) -> TlsError {
    problem(path, format!("{error}{}", remedy_for(error)))
}

fn problem(path: &Path, problem: impl ToString) -> TlsError {
    TlsError { path: path.to_owned(), problem: problem.to_string() }
}
