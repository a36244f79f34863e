//! The TLS parameters of a PostgreSQL URL, with the meanings that libpq gives them.

use rustls::SupportedProtocolVersion;
use rustls::version::{TLS12, TLS13};
use tokio_postgres::config::SslMode;
use tokio_postgres_rustls::MakeRustlsConnect;

use super::parameters::user_file;
use crate::backend::error::{Error, ErrorKind};
use crate::backend::tls::client::{Check, Tls};
use crate::backend::tls::files::TlsFiles;
use crate::backend::url::Url;

/// The values of `sslmode`, from the weakest to the strongest.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Mode {
    Disable,
    Prefer,
    Require,
    VerifyCa,
    VerifyFull,
}

pub(super) struct Encryption {
    pub(super) mode: SslMode,
    tls: Tls,
    sends_name: bool,
    is_direct: bool,
}

impl Encryption {
    /// Removes the TLS parameters from `url`.
    pub(super) fn take(url: &mut Url) -> Result<Self, Error> {
        // Prisma names the authority with `sslcert`.
        if url.get("sslaccept").is_some() && url.get("sslkey").is_none() {
            url.rename("sslcert", "sslrootcert");
        }
        // A URL that names an authority must not fall back to plain text.
        let default =
            if url.get("sslrootcert").is_some() { Mode::VerifyFull } else { Mode::Prefer };
        let mode = take_mode(url)?.unwrap_or(default);
        add_user_files(url, mode)?;
        let check = match mode {
            Mode::VerifyFull => Check::Name,
            _ if mode == Mode::VerifyCa || url.get("sslrootcert").is_some() => Check::Authority,
            _ => Check::Nothing,
        };
        url.query.retain(|(key, value)| key != "sslrootcert" || value != "system");
        url.set_default("sslsni", "1");
        Ok(Self {
            mode: match mode {
                Mode::Disable => SslMode::Disable,
                Mode::Prefer => SslMode::Prefer,
                _ => SslMode::Require,
            },
            tls: Tls::new(TlsFiles::take(url)?, check, &take_versions(url)?)?,
            sends_name: url.take_flag("sslsni")?,
            is_direct: url.get("sslnegotiation") == Some("direct"),
        })
    }

    pub(super) fn verifies_server(&self) -> bool {
        self.mode == SslMode::Require && self.tls.check == Check::Name
    }

    pub(super) fn connector(&self) -> Result<MakeRustlsConnect, Error> {
        let mut config = self.tls.config()?;
        config.enable_sni = self.sends_name;
        config.alpn_protocols.extend(self.is_direct.then(|| b"postgresql".to_vec()));
        Ok(MakeRustlsConnect::new(config))
    }
}

/// Returns the strongest mode that any driver's parameter asks for.
fn take_mode(url: &mut Url) -> Result<Option<Mode>, Error> {
    let mut strongest = url.take_flag("requiressl")?.then_some(Mode::Require);
    for key in ["sslmode", "ssl", "sslaccept"] {
        let Some(value) = url.take(key) else { continue };
        strongest = strongest.max(Some(match (key, value.trim().to_lowercase().as_str()) {
            (_, "disable") | ("ssl", "false" | "0") => Mode::Disable,
            (_, "allow" | "prefer") => Mode::Prefer,
            (_, "require" | "no-verify") => Mode::Require,
            (_, "verify-ca") => Mode::VerifyCa,
            // JDBC and node-postgres verify the server, unless `sslmode` says otherwise.
            ("ssl", "true" | "1") if strongest.is_some() => Mode::Require,
            (_, "verify-full") | ("ssl", "true" | "1") | ("sslaccept", "strict") => {
                Mode::VerifyFull
            }
            ("sslaccept", "accept_invalid_certs") => strongest.unwrap_or(Mode::Prefer),
            _ => {
                let expected = "disable, prefer, require, verify-ca or verify-full";
                return Err(Error::invalid(format_args!(
                    "{key} must be {expected}, not {value:?}"
                )));
            }
        }));
    }
    Ok(strongest)
}

/// Uses the files in `~/.postgresql` if TLS is required, unless parameters name others.
fn add_user_files(url: &mut Url, mode: Mode) -> Result<(), Error> {
    let find = |name| {
        user_file(&format!(".postgresql/{name}"), name)
            .filter(|it| mode >= Mode::Require && it.exists())
    };
    for (key, name) in
        [("sslrootcert", "root.crt"), ("sslcert", "postgresql.crt"), ("sslkey", "postgresql.key")]
    {
        if let Some(path) = find(name).filter(|_| key != "sslkey" || url.get("sslcert").is_some()) {
            url.set_default(key, &path.to_string_lossy());
        }
    }
    match find("root.crl").filter(|_| url.get("sslrootcert").is_some()) {
        Some(path) => Err(Error::new(
            ErrorKind::Unsupported,
            format_args!("dlock cannot apply the revocation list {}", path.display()),
        )),
        None => Ok(()),
    }
}

fn take_versions(url: &mut Url) -> Result<Vec<&'static SupportedProtocolVersion>, Error> {
    let mut minor = |key, default| {
        let Some(value) = url.take(key) else { return Ok(default) };
        let known = ["TLSv1", "TLSv1.1", "TLSv1.2", "TLSv1.3"]
            .iter()
            .position(|it| it.eq_ignore_ascii_case(&value));
        known.ok_or_else(|| {
            Error::invalid(format_args!("{key} must be TLSv1.2 or TLSv1.3, not {value:?}"))
        })
    };
    let allowed = minor("ssl_min_protocol_version", 2)?..=minor("ssl_max_protocol_version", 3)?;
    let versions = [(3, &TLS13), (2, &TLS12)].into_iter().filter(|it| allowed.contains(&it.0));
    match Vec::from_iter(versions.map(|it| it.1)) {
        versions if versions.is_empty() => {
            Err(Error::invalid("ssl_max_protocol_version excludes every usable version of TLS"))
        }
        versions => Ok(versions),
    }
}
