//! Parses the URLs of a single server, a cluster and a group of Sentinels.

use redis::RedisConnectionInfo;

use crate::backend::dialer::{Address, Dialer};
use crate::backend::error::Error;
use crate::backend::options::ConnectOptions;
use crate::backend::tls::client::{Check, Tls};
use crate::backend::tls::files::TlsFiles;
use crate::backend::url::{Parts, Url};

/// The names that redis-py uses.
const ALIASES: [(&str, &str); 3] =
    [("ssl_ca_certs", "sslrootcert"), ("ssl_certfile", "sslcert"), ("ssl_keyfile", "sslkey")];
/// The parameters that tune other clients.
const IGNORED: &str = "client_name decode_responses dial_timeout family health_check_interval max_connections max_retries \
    pool_size protocol read_timeout retry_on_timeout socket_connect_timeout socket_keepalive socket_timeout write_timeout";

pub(super) enum Topology {
    /// One address, which may also belong to a cluster.
    Single,
    Cluster,
    /// The addresses are Sentinels that monitor the primary `name`.
    Sentinel {
        name: String,
        login: RedisConnectionInfo,
    },
}

pub(super) struct Settings {
    pub(super) addresses: Vec<Address>,
    pub(super) topology: Topology,
    pub(super) login: RedisConnectionInfo,
    pub(super) tls: Option<Tls>,
    pub(super) dialer: Dialer,
    pub(super) prefix: String,
    pub(super) allows_eviction: bool,
    /// The number of replicas that must acknowledge a grant or a renewal.
    pub(super) replicas: u16,
}

impl Settings {
    pub(super) fn parse(mut url: Url, options: &ConnectOptions) -> Result<Self, Error> {
        // The crate `redis` disables verification with this fragment.
        if let Some(location) = url.location.strip_suffix("#insecure") {
            url.location = location.to_owned();
            url.set_default("ssl_cert_reqs", "none");
        }
        let Parts { user, password, hosts, path } = url.parts()?;
        let (scheme, mut path) = (url.scheme.clone(), path.trim_matches('/'));
        let (scheme, variant) = scheme.split_once('+').unwrap_or((&scheme, ""));
        let topology = match variant {
            "sentinel" if path.is_empty() => {
                return Err(Error::invalid(
                    "the URL lacks the primary's name; write redis+sentinel://HOST,HOST,HOST/NAME",
                ));
            }
            "sentinel" => {
                let name;
                (name, path) = path.split_once('/').unwrap_or((path, ""));
                Topology::Sentinel {
                    name: name.to_owned(),
                    login: take_login(&mut url, "sentinel_"),
                }
            }
            "cluster" => Topology::Cluster,
            // Independent servers would each grant the same lock.
            _ if hosts.len() > 1 => {
                return Err(Error::invalid(
                    "a URL with several hosts must start with redis+sentinel:// or redis+cluster://",
                ));
            }
            _ => Topology::Single,
        };
        for (key, value) in [("username", &*user), ("password", &password), ("db", path)] {
            url.set_default(key, value);
        }
        url.ignore(IGNORED);
        let has_tls = url.take_flag("ssl")? || matches!(scheme, "rediss" | "valkeys");
        let settings = Self {
            addresses: Address::list(hosts, if variant == "sentinel" { 26_379 } else { 6_379 })?,
            topology,
            login: take_login(&mut url, "").set_db(url.take_number("db")?.unwrap_or(0)),
            tls: has_tls.then(|| take_tls(&mut url)).transpose()?,
            dialer: Dialer::take(&mut url, options)?,
            prefix: url.take("prefix").unwrap_or_else(|| "dlock:".to_owned()),
            allows_eviction: url.take_flag("allow_eviction")?,
            replicas: url.take_number("replicas")?.unwrap_or(0),
        };
        url.refuse_other_parameters().and(Ok(settings))
    }
}

fn take_login(url: &mut Url, prefix: &str) -> RedisConnectionInfo {
    let mut login = RedisConnectionInfo::default().set_skip_set_lib_name();
    if let Some(user) = url.take(&format!("{prefix}username")) {
        // The client crate sends no name without a password.
        login = if user == "default" { login } else { login.set_password("") }.set_username(user);
    }
    if let Some(password) = url.take(&format!("{prefix}password")) {
        login = login.set_password(password);
    }
    login
}

fn take_tls(url: &mut Url) -> Result<Tls, Error> {
    ALIASES.iter().for_each(|(alias, key)| url.rename(alias, key));
    url.set_default("ssl_check_hostname", "true");
    let verified =
        if url.take_flag("ssl_check_hostname")? { Check::Name } else { Check::Authority };
    let check = match url
        .take("ssl_cert_reqs")
        .unwrap_or_default()
        .to_lowercase()
        .trim_start_matches("cert_")
    {
        "" | "optional" | "required" => verified,
        "none" if url.get("sslrootcert").is_none() => Check::Nothing,
        "none" => {
            return Err(Error::invalid(
                "ssl_cert_reqs=none would ignore sslrootcert; remove one of them",
            ));
        }
        other => {
            return Err(Error::invalid(format_args!(
                "ssl_cert_reqs must be required or none, not {other:?}"
            )));
        }
    };
    Tls::new(TlsFiles::take(url)?, check, rustls::DEFAULT_VERSIONS)
}
