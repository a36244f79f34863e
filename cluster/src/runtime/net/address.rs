//! Node addresses and name resolution.

use std::fmt;
use std::io;
use std::net::{SocketAddr, ToSocketAddrs};
use std::str::FromStr;
use std::sync::Arc;

use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::InvalidConfig;

/// The maximum length of a host name, a colon and a port.
const NAME_MAX: usize = 260;

/// The address of a node: an IP address or a host name, and a port.
///
/// A host name is resolved again for every connection, so a host whose IP address has changed is still found. If the
/// name has several addresses, they are tried in turn.
///
/// ```
/// # use cluster::net::Address;
/// let fixed: Address = "10.0.0.1:7001".parse()?;
/// let named: Address = "db-1.example.com:7001".parse()?;
/// assert_eq!(fixed, std::net::SocketAddr::from(([10, 0, 0, 1], 7001)).into());
/// assert_eq!(named.to_string(), "db-1.example.com:7001");
/// # Ok::<(), cluster::InvalidConfig>(())
/// ```
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Address(pub(crate) Host);

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) enum Host {
    Ip(SocketAddr),
    /// A host name with a port, such as `db-1:7001`.
    Name(Arc<str>),
}

/// A function that resolves a `host:port` string. May block for seconds.
pub(crate) type Resolve = fn(&str) -> io::Result<Vec<SocketAddr>>;

/// Resolves `name` with the system's resolver.
pub(crate) fn resolve(name: &str) -> io::Result<Vec<SocketAddr>> {
    platform::kernel::with(|kernel| kernel.resolve(name))
        .unwrap_or_else(|| name.to_socket_addrs().map(Iterator::collect))
}

impl Address {
    /// Returns `false` for a wildcard address, for port 0, and for a name that is too long to resolve.
    pub(crate) fn is_connectable(&self) -> bool {
        self.has_port()
            && match &self.0 {
                Host::Ip(address) => !address.ip().is_unspecified(),
                Host::Name(name) => name.len() <= NAME_MAX,
            }
    }

    /// Returns `false` for port 0, which the system replaces.
    pub(crate) fn has_port(&self) -> bool {
        match &self.0 {
            Host::Ip(address) => address.port() != 0,
            Host::Name(name) => !name.ends_with(":0"),
        }
    }

    /// Calls [`look_up`](Self::look_up) with the system's resolver.
    #[cfg(feature = "cli")]
    pub(crate) fn resolve(&self) -> io::Result<Vec<SocketAddr>> {
        self.look_up(resolve)
    }

    /// Returns the current, non-empty list of socket addresses. May block for seconds on a host name.
    pub(crate) fn look_up(&self, resolve: Resolve) -> io::Result<Vec<SocketAddr>> {
        match &self.0 {
            Host::Ip(address) => Ok(vec![*address]),
            Host::Name(name) => match resolve(name)? {
                found if found.is_empty() => {
                    Err(io::Error::new(io::ErrorKind::NotFound, "no address has that name"))
                }
                found => Ok(found),
            },
        }
    }
}

impl From<SocketAddr> for Address {
    fn from(address: SocketAddr) -> Self {
        Self(Host::Ip(address))
    }
}

impl FromStr for Address {
    type Err = InvalidConfig;

    /// Parses an address. A host name is not resolved until a connection is made.
    fn from_str(text: &str) -> Result<Self, InvalidConfig> {
        let text = text.trim();
        if let Ok(address) = text.parse::<SocketAddr>() {
            return Ok(address.into());
        }
        let plain = |byte: u8| byte.is_ascii_alphanumeric() || b"-._".contains(&byte);
        // A host without any letter is a mistyped IP address.
        let is_name = |host: &str| {
            host.bytes().all(plain) && host.bytes().any(|byte| byte.is_ascii_alphabetic())
        };
        match text.rsplit_once(':') {
            Some((host, port)) if is_name(host) && port.parse::<u16>().is_ok() => {
                Ok(Self(Host::Name(text.into())))
            }
            _ => {
                let expected = "HOST:PORT, such as 10.0.0.1:7001, [fd00::1]:7001 or db-1:7001";
                Err(InvalidConfig::new("address", format_args!("{text:?}"), expected))
            }
        }
    }
}

impl Serialize for Address {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(&self.to_string())
    }
}

impl<'de> Deserialize<'de> for Address {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        String::deserialize(deserializer)?.parse().map_err(serde::de::Error::custom)
    }
}

impl fmt::Display for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.0 {
            Host::Ip(address) => address.fmt(f),
            Host::Name(name) => name.fmt(f),
        }
    }
}

impl fmt::Debug for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn address_parses_an_ip_address_or_host_name_with_a_port() {
        for text in ["127.0.0.1:70", "[::1]:70"] {
            let address: SocketAddr = text.parse().expect("an address");
            assert_eq!(text.parse(), Ok(Address::from(address)));
        }
        for text in ["localhost:70", "db-1.shop_a.svc.cluster.local:70", "1a:0"] {
            assert_eq!(text.parse(), Ok(Address(Host::Name(text.into()))));
        }
        for text in [
            "",
            "db-1",
            ":70",
            "db-1:",
            "db-1:70000",
            "db 1:70",
            "http://db-1:70",
            "::1:70",
            "10.0.0.256:70",
        ] {
            let refused = text.parse::<Address>().expect_err(text).to_string();
            assert!(refused.contains(&format!("{text:?}, expected HOST:PORT")), "{refused}");
        }
    }

    #[test]
    fn wildcards_port_zero_and_overlong_names_are_not_connectable() {
        let [longest, longer] = [2, 1].map(|less| "a".repeat(NAME_MAX - less) + ":1");
        let is_connectable = |text: &str| text.parse::<Address>().unwrap().is_connectable();
        assert!(["127.0.0.1:1", "db:10", &longest].into_iter().all(is_connectable));
        assert!(!["0.0.0.0:1", "127.0.0.1:0", "db:0", &longer].into_iter().any(is_connectable));
    }
}
