//! Splits a backend URL. The crate `url` does not fit, because it rejects lists of hosts and normalizes paths.

use percent_encoding::percent_decode_str;

use super::error::Error;

/// A URL. It may contain a password, so it implements neither `Debug` nor `Display`.
#[derive(Clone)]
pub struct Url {
    /// The scheme in lower case.
    pub(super) scheme: String,
    /// The text between the scheme's colon and the query.
    pub location: String,
    /// The decoded parameters.
    pub(super) query: Vec<(String, String)>,
}

impl Url {
    pub(super) fn parse(text: &str) -> Result<Self, Error> {
        let is_scheme = |text: &str| {
            !text.is_empty() && text.chars().all(|it| it.is_alphanumeric() || "+_".contains(it))
        };
        let text = text.trim_start_matches('\u{feff}').trim();
        // `docker run --env-file` keeps the quotes around a value.
        let unquoted = ['"', '\''].iter().find_map(|&it| text.strip_circumfix(it, it));
        let text = unquoted.unwrap_or(text).trim_start_matches("jdbc:");
        let Some((scheme, rest)) = text.split_once(':').filter(|(scheme, _)| is_scheme(scheme))
        else {
            return Err(Error::invalid(
                "the URL must start with a scheme, as in `file:/var/lib/locks`",
            ));
        };
        // An unescaped delimiter would turn part of a password into a host or a parameter, which errors may quote.
        let credentials = rest.strip_prefix("//").and_then(|rest| rest.rsplit_once('@'));
        let password = credentials.and_then(|(credentials, _)| credentials.split_once(':'));
        if password.is_some_and(|(_, password)| password.contains(['@', '/', '?', '#'])) {
            return Err(Error::invalid(
                "the URL is ambiguous; in a password or parameter, write @ as %40, / as %2F, ? as %3F and # as %23",
            ));
        }
        let (location, query) = rest.split_once('?').unwrap_or((rest, ""));
        let mut before_password = query.match_indices("password=").map(|(at, _)| &query[..at]);
        if before_password.any(|text| text.ends_with([';', '?', ',', ' '])) {
            return Err(Error::invalid("the URL is ambiguous; separate its parameters with &"));
        }
        let query = query.split('&').filter(|pair| !pair.is_empty()).map(|pair| {
            match pair.split_once('=') {
                // SQLAlchemy writes a space as `+`. For libpq, no valid value of `options` begins like this.
                Some(("options", value)) if value.starts_with("-c+") => {
                    Ok(("options".to_owned(), decode(&value.replace('+', " "))?))
                }
                Some((key, value)) => Ok((decode(key)?, decode(value)?)),
                None => Err(Error::invalid(
                    "a parameter in the URL has no `=`; in a value, write & as %26",
                )),
            }
        });
        Ok(Self {
            scheme: scheme.to_lowercase(),
            location: location.to_owned(),
            query: query.collect::<Result<_, _>>()?,
        })
    }

    /// Fails if a parameter has not been taken.
    pub fn refuse_other_parameters(&self) -> Result<(), Error> {
        match self.query.first() {
            Some((key, _))
                if key.starts_with("ssl") && matches!(&*self.scheme, "etcd" | "redis") =>
            {
                Err(Error::invalid(format_args!(
                    "`{key}` needs a URL that starts with {}s://",
                    self.scheme
                )))
            }
            Some((key, _)) => {
                Err(Error::invalid(format_args!("a {}: URL has no parameter `{key}`", self.scheme)))
            }
            None => Ok(()),
        }
    }
}

/// The decoded parts of `//USER:PASSWORD@HOST,HOST/PATH`. A missing part is empty.
pub(super) struct Parts {
    pub(super) user: String,
    pub(super) password: String,
    /// Each host with its port, if it has one.
    pub(super) hosts: Vec<(String, Option<u16>)>,
    pub(super) path: String,
}

impl Url {
    pub(super) fn parts(&self) -> Result<Parts, Error> {
        let Some(rest) = self.location.strip_prefix("//") else {
            return Err(Error::invalid(format_args!("the URL must start with {}://", self.scheme)));
        };
        let (authority, path) = rest.split_once('/').unwrap_or((rest, ""));
        let (credentials, hosts) = authority.rsplit_once('@').unwrap_or(("", authority));
        // Errors quote hosts and paths.
        let has_login = path.split_once(':').is_some_and(|(_, rest)| rest.contains('@'));
        if has_login || [hosts, path].iter().any(|it| it.to_lowercase().contains("password=")) {
            return Err(Error::invalid(
                "the URL is ambiguous; write SCHEME://USER:PASSWORD@HOST/PATH?KEY=VALUE",
            ));
        }
        let (user, password) = credentials.split_once(':').unwrap_or((credentials, ""));
        let hosts = hosts.trim_end_matches([',', ' ']).split(',').map(|it| {
            let (host, port) = split_port(it.trim())?;
            Ok((decode(host)?, port))
        });
        Ok(Parts {
            user: decode(user)?,
            password: decode(password)?,
            hosts: hosts.collect::<Result<_, _>>()?,
            path: decode(path)?,
        })
    }

    /// Returns the value of the parameter `key`.
    pub fn get(&self, key: &str) -> Option<&str> {
        self.query.iter().rfind(|it| it.0 == key).map(|it| it.1.as_str())
    }

    /// Adds a parameter, unless it is present or `value` is empty.
    pub(super) fn set_default(&mut self, key: &str, value: &str) {
        if self.get(key).is_none() && !value.is_empty() {
            self.query.push((key.to_owned(), value.to_owned()));
        }
    }

    /// Accepts `alias` as another name of the parameter `key`.
    pub(super) fn rename(&mut self, alias: &str, key: &str) {
        self.take(alias).inspect(|value| self.set_default(key, value));
    }

    /// Removes the parameters in a list that is separated by spaces.
    pub(super) fn ignore(&mut self, keys: &str) {
        self.query.retain(|(key, _)| !keys.split_whitespace().any(|it| it == key));
    }

    /// Removes the parameter `key`, and returns all its values.
    pub(super) fn take_all(&mut self, key: &str) -> Vec<String> {
        self.query.extract_if(.., |it| it.0 == key).map(|it| it.1).collect()
    }

    /// Removes the parameter `key`, and returns its last value.
    pub fn take(&mut self, key: &str) -> Option<String> {
        self.take_all(key).pop()
    }

    /// Removes the Boolean parameter `key`, and returns its value, which is `false` by default.
    pub(super) fn take_flag(&mut self, key: &str) -> Result<bool, Error> {
        match self.take(key).map(|value| value.to_lowercase()).as_deref() {
            Some("true" | "1" | "yes" | "on") => Ok(true),
            Some("false" | "0" | "no" | "off") | None => Ok(false),
            Some(other) => {
                Err(Error::invalid(format_args!("{key} must be true or false, not {other:?}")))
            }
        }
    }

    pub(super) fn take_number<T: std::str::FromStr>(
        &mut self,
        key: &str,
    ) -> Result<Option<T>, Error> {
        let invalid =
            |text| Error::invalid(format_args!("{key} must be a whole number, not {text:?}"));
        self.take(key).map(|text| text.trim().parse().map_err(|_| invalid(text))).transpose()
    }
}

/// Splits `HOST`, `HOST:PORT` or `[IPV6]:PORT`. The error quotes nothing, because a mistyped URL may have a password there.
pub(super) fn split_port(text: &str) -> Result<(&str, Option<u16>), Error> {
    let (host, port) = text.rsplit_once(':').filter(|_| !text.ends_with(']')).unwrap_or((text, ""));
    let port = (!port.is_empty()).then(|| port.parse()).transpose();
    let port = port.map_err(|_| Error::invalid("a port in the URL is not a number up to 65535"))?;
    Ok((host.trim_matches(['[', ']']), port))
}

/// Decodes percent escapes. A `%` that starts no escape stands for itself.
pub(super) fn decode(text: &str) -> Result<String, Error> {
    let decoded = percent_decode_str(text).decode_utf8();
    decoded.map(Into::into).map_err(|_| Error::invalid("a percent escape in the URL is not UTF-8"))
}
