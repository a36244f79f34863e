//! Collects libpq's parameters from a URL, a service file and the environment, in that order of precedence.

use std::io::Read;
use std::path::{Path, PathBuf};
use std::{env, fs};

use crate::backend::dialer::Address;
use crate::backend::error::{Error, ErrorKind};
use crate::backend::url::{Parts, Url, split_port};

const DEFAULT_PORT: u16 = 5432;
const FILE_MAX: u64 = 1 << 20;

/// The parameters whose variable is `PG` and their name in upper case, without underscores.
const REGULAR_VARIABLES: &str = "host hostaddr port user password passfile options channel_binding require_auth requirepeer \
    gssencmode sslmode sslnegotiation sslcert sslkey sslcertmode sslrootcert sslcrl sslcrldir sslsni requiressl \
    ssl_min_protocol_version ssl_max_protocol_version";
const OTHER_VARIABLES: [(&str, &str); 3] = [
    ("dbname", "PGDATABASE"),
    ("application_name", "PGAPPNAME"),
    ("connect_timeout", "PGCONNECT_TIMEOUT"),
];
/// The names that JDBC and other drivers use.
const ALIASES: [(&str, &str); 6] = [
    ("ApplicationName", "application_name"),
    ("fallback_application_name", "application_name"),
    ("channelBinding", "channel_binding"),
    ("connectTimeout", "connect_timeout"),
    ("currentSchema", "schema"),
    ("keepalives_count", "keepalives_retries"),
];
/// The parameters that tune another driver or its pool. None affects security or the choice of the database.
const IGNORED: &str = "async_fallback client_encoding connection_limit gssdelegation gsslib krbsrvname \
    max_connection_lifetime max_idle_connection_lifetime pool pool_max_conns pool_min_conns pool_timeout \
    prepareThreshold prepared_statement_cache_size prepared_statements socket_timeout sslcompression sslpassword \
    charset loginTimeout reWriteBatchedInserts serverVersion socketTimeout stringtype targetServerType tcpKeepAlive \
    statement_cache_size target_session_attrs timezone uselibpqcompat workaround";
/// The security settings that this client lacks, each with the values that require nothing.
const UNSUPPORTED: [(&str, &[&str]); 8] = [
    ("gssencmode", &["disable", "prefer"]),
    ("require_auth", &[]),
    ("requirepeer", &[]),
    ("sslcertmode", &["allow"]),
    ("sslcrl", &[]),
    ("sslcrldir", &[]),
    ("sslfactory", &[]),
    ("sslidentity", &[]),
];

/// Moves all settings into the query of `url`, under libpq's names. Returns the hosts.
pub(super) fn resolve(url: &mut Url) -> Result<Vec<Address>, Error> {
    let Parts { user, password, mut hosts, path } = url.parts()?;
    // As in libpq, a parameter overrides the text before the path.
    if url.get("port").is_some() {
        hosts.iter_mut().for_each(|(_, port)| *port = None);
    }
    let has_host_parameter = url.get("host").is_some();
    for (key, value) in [("user", user), ("password", password), ("dbname", path)] {
        url.set_default(key, &value);
    }
    ALIASES.iter().for_each(|(alias, key)| url.rename(alias, key));
    let service = url.take("service").unwrap_or_else(|| variable("PGSERVICE"));
    if !service.is_empty() {
        apply_service(url, &service)?;
    }
    REGULAR_VARIABLES.split(' ').for_each(|key| url.set_default(key, &variable(&variable_of(key))));
    OTHER_VARIABLES.iter().for_each(|(key, name)| url.set_default(key, &variable(name)));
    url.set_default("application_name", "dlock");
    url.ignore(IGNORED);
    for (key, harmless) in UNSUPPORTED {
        if let Some(value) = url.take(key).filter(|it| !it.is_empty() && !harmless.contains(&&**it))
        {
            let name = variable_of(key);
            let source = if variable(&name) == value { &name } else { key };
            let message = format!(
                "dlock does not support the security setting {source}={value}; remove it, or connect through a proxy"
            );
            return Err(Error::new(ErrorKind::Unsupported, message));
        }
    }
    addresses(url, hosts, has_host_parameter)
}

fn variable_of(key: &str) -> String {
    format!("PG{}", key.replace('_', "").to_uppercase())
}

fn variable(name: &str) -> String {
    env::var_os(name).unwrap_or_default().to_string_lossy().into_owned()
}

/// Combines the hosts before the URL's path with the parameters `host` and `port`.
fn addresses(
    url: &mut Url,
    mut hosts: Vec<(String, Option<u16>)>,
    has_host_parameter: bool,
) -> Result<Vec<Address>, Error> {
    let (named, ports) = (url.take_all("host").join(","), url.take_all("port").join(","));
    if has_host_parameter || matches!(&hosts[..], [(host, _)] if host.is_empty()) {
        let debian = Some("/var/run/postgresql").filter(|it| Path::new(it).is_dir());
        let local = if cfg!(unix) { debian.unwrap_or("/tmp") } else { "localhost" };
        let named = if named.is_empty() { url.get("hostaddr").unwrap_or(local) } else { &named };
        let parse = |text: &str| {
            // SQLAlchemy appends ports here. A directory or an IPv6 address can have colons of its own.
            let has_port = !text.starts_with('/') && text.matches(':').count() == 1;
            let (host, port) = if has_port { split_port(text)? } else { (text, None) };
            Ok((host.to_owned(), port.or(hosts[0].1)))
        };
        hosts = named.split(',').map(str::trim).map(parse).collect::<Result<_, Error>>()?;
    }
    for ((_, port), text) in
        hosts.iter_mut().zip(ports.split(',').cycle()).filter(|it| it.0.1.is_none())
    {
        *port = split_port(&format!(":{}", text.trim()))?.1;
    }
    Address::list(hosts, DEFAULT_PORT)
}

/// Returns the path of one of libpq's files for this user.
pub(super) fn user_file(on_unix: &str, on_windows: &str) -> Option<PathBuf> {
    match cfg!(windows) {
        true => Some(Path::new(&env::var_os("APPDATA")?).join("postgresql").join(on_windows)),
        false => Some(env::home_dir()?.join(on_unix)),
    }
}

fn read(path: &Path) -> Option<String> {
    let mut bytes = Vec::new();
    fs::File::open(path).ok()?.take(FILE_MAX).read_to_end(&mut bytes).ok()?;
    Some(String::from_utf8_lossy(&bytes).trim_start_matches('\u{feff}').to_owned())
}

fn apply_service(url: &mut Url, name: &str) -> Result<(), Error> {
    let own = env::var_os("PGSERVICEFILE")
        .map(PathBuf::from)
        .or_else(|| user_file(".pg_service.conf", ".pg_service.conf"));
    let system = env::var_os("PGSYSCONFDIR").unwrap_or_else(|| "/etc/postgresql-common".into());
    for text in own
        .into_iter()
        .chain([Path::new(&system).join("pg_service.conf")])
        .filter_map(|it| read(&it))
    {
        let mut lines =
            text.lines().map(str::trim).filter(|it| !it.is_empty() && !it.starts_with('#'));
        if lines.any(|line| line == format!("[{name}]")) {
            return lines.take_while(|line| !line.starts_with('[')).try_for_each(|line| {
                let malformed =
                    || Error::invalid(format_args!("a line of the service {name:?} has no `=`"));
                line.split_once('=')
                    .map(|(key, value)| url.set_default(key.trim(), value.trim()))
                    .ok_or_else(malformed)
            });
        }
    }
    Err(Error::invalid(format_args!("no service file defines the PostgreSQL service {name:?}")))
}

/// Looks up a password in a file with lines of the form `HOST:PORT:DATABASE:USER:PASSWORD`.
pub(super) fn stored_password(
    path: &Path,
    address: &Address,
    database: Option<&str>,
    user: Option<&str>,
) -> Option<String> {
    // libpq ignores a file that other users can read.
    #[cfg(unix)]
    if std::os::unix::fs::MetadataExt::mode(&path.metadata().ok()?) & 0o077 != 0 {
        return None;
    }
    // Without a user in the URL, the driver logs in as this user.
    let user = user.map(str::to_owned).or_else(|| whoami::username().ok())?;
    let wanted = [&address.host, &address.port.to_string(), database.unwrap_or(&user), &user];
    let is_socket = |it: &str| it == address.host && it.starts_with('/');
    let matches = |fields: &Vec<String>| {
        let mut pairs = fields.iter().zip(wanted);
        pairs
            .all(|(field, it)| field == "*" || field == it || field == "localhost" && is_socket(it))
    };
    read(path)?
        .lines()
        .map(fields_of)
        .filter(matches)
        .find_map(|fields| fields.into_iter().nth(wanted.len()))
}

fn fields_of(line: &str) -> Vec<String> {
    let (mut fields, mut field, mut characters) = (Vec::new(), String::new(), line.chars());
    while let Some(character) = characters.next() {
        match character {
            ':' => fields.push(std::mem::take(&mut field)),
            '\\' => field.push(characters.next().unwrap_or(character)),
            _ => field.push(character),
        }
    }
    fields.push(field);
    fields
}

#[cfg(test)]
mod tests {
    use super::*;

    fn resolved(text: &str) -> (Url, Address) {
        let mut url = Url::parse(text).unwrap();
        let address = resolve(&mut url).unwrap().remove(0);
        (url, address)
    }

    #[test]
    fn port_parameter_overrides_the_port_of_a_host() {
        assert_eq!(resolved("postgres://db:5432/app?port=6432").1.port, 6432);
        assert_eq!(resolved("postgres://db:5433/app").1.port, 5433);
    }

    #[test]
    fn plus_is_a_space_only_in_the_options_of_sqlalchemy() {
        let (url, _) = resolved("postgres://db?options=-c+search_path%3Da&password=b+c");
        assert_eq!(
            [url.get("options"), url.get("password")],
            [Some("-c search_path=a"), Some("b+c")]
        );
    }

    #[test]
    fn stored_password_matches_the_default_user_and_a_socket() {
        let (file, user) = (tempfile::NamedTempFile::new().unwrap(), whoami::username().unwrap());
        fs::write(&file, format!("/own:*:*:{user}:first\nlocalhost:*:*:{user}:second")).unwrap();
        for (host, password) in [("/own", Some("first")), ("/tmp", Some("second")), ("db", None)] {
            let (_, address) = resolved(&format!("postgres://?host={host}"));
            assert_eq!(stored_password(file.path(), &address, None, None).as_deref(), password);
        }
    }
}
