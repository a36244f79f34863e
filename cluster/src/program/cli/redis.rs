//! The listener for Redis clients.

mod password;

use std::io;
use std::net::{SocketAddr, TcpListener};
use std::path::PathBuf;
use std::sync::Arc;

use platform::net::{BACKLOG, Listener};
use socket2::SockRef;

use super::values::listen_address;
use super::{Failure, Serving};
use crate::InvalidConfig;
use crate::runtime::net::{Tls, advise, front_max};

/// The optional listen address and the connection limit of the Redis frontend.
#[derive(Clone, Copy, Debug, clap::Args)]
pub struct Redis {
    /// Address to listen on for Redis clients
    #[arg(long, value_name = "ADDRESS", value_parser = listen_address)]
    redis: Option<SocketAddr>,
    /// Maximum number of connected Redis clients. Capped at an eighth of the process's open file limit
    #[arg(long, value_name = "COUNT", default_value_t = 1024, value_parser = clap::value_parser!(u32).range(1..))]
    redis_clients_max: u32,
}

/// The TLS and password options of the Redis frontend. A command that has these options must also have [`Redis`].
#[derive(Clone, Debug, clap::Args)]
pub struct RedisSecurity {
    /// Certificate of the Redis port (PEM), including intermediates. Redis clients must then use TLS
    #[arg(long, value_name = "FILE", requires_all = ["redis", "redis_tls_key"])]
    redis_tls_cert: Option<PathBuf>,
    /// Private key of the Redis port's certificate (PEM)
    #[arg(long, value_name = "FILE", requires = "redis_tls_cert")]
    redis_tls_key: Option<PathBuf>,
    /// File with the password that Redis clients must send. By default, the password is the value of the environment
    /// variable `COORD_REDIS_PASSWORD`, if it is set
    #[arg(long, value_name = "FILE", requires = "redis")]
    redis_password_file: Option<PathBuf>,
}

impl RedisSecurity {
    /// The environment variable that holds the password. Remove it from the environment of child processes.
    pub const PASSWORD_VARIABLE: &str = "COORD_REDIS_PASSWORD";
}

/// The listener for Redis clients, with the access control that its server must enforce.
#[non_exhaustive]
pub struct RedisPort<L = TcpListener> {
    /// The bound listener.
    pub listener: L,
    /// The password that clients must send.
    pub password: Option<String>,
    /// Returns the TLS configuration for a new connection, and reloads the certificate if its files have changed.
    pub tls: Option<Box<dyn Fn() -> Arc<rustls::ServerConfig> + Send + Sync>>,
}

impl Redis {
    /// Binds the listener if `--redis` is given. Does not accept connections yet.
    ///
    /// # Errors
    /// Returns [`Failure::Invalid`] for a non-loopback address without `--insecurely`, and [`Failure::System`] if the
    /// address cannot be bound. Both errors name the option.
    pub fn open(&self, serving: &Serving) -> Result<Option<TcpListener>, Failure> {
        let listen = |address| {
            serving.check_front("redis", address)?;
            bind(address, bind_blocking)
        };
        self.redis.map(listen).transpose()
    }

    /// Like [`open`](Self::open), but also loads the certificate and the password. If both are given, a non-loopback
    /// address does not need `--insecurely`.
    ///
    /// # Errors
    /// In addition to the errors of [`open`](Self::open), returns [`Failure::Tls`] for an unusable certificate, and
    /// [`Failure::System`] for an unusable password.
    pub fn open_with(
        &self,
        serving: &Serving,
        security: &RedisSecurity,
    ) -> Result<Option<RedisPort>, Failure> {
        self.open_by(serving, security, bind_blocking)
    }

    /// Like [`open_with`](Self::open_with), but also works in a simulated process.
    #[doc(hidden)]
    pub fn listen(
        &self,
        serving: &Serving,
        security: &RedisSecurity,
    ) -> Result<Option<RedisPort<Listener>>, Failure> {
        self.open_by(serving, security, |address| Listener::bind(&[address]))
    }

    fn open_by<L>(
        &self,
        serving: &Serving,
        security: &RedisSecurity,
        listen: fn(SocketAddr) -> io::Result<L>,
    ) -> Result<Option<RedisPort<L>>, Failure> {
        let Some(address) = self.redis else { return Ok(None) };
        let password = password::load(security.redis_password_file.as_deref())?;
        let files = security.redis_tls_cert.clone().zip(security.redis_tls_key.clone());
        let tls = files.map(|(certificate, key)| Tls::server_only(certificate, key)).transpose()?;
        if password.is_none() || tls.is_none() {
            let expected = "a loopback address, or --insecurely, or both --redis-tls-cert and --redis-password-file";
            let checked = serving.check_front("redis", address);
            checked.map_err(|_| InvalidConfig::new("redis", address, expected))?;
        }
        let tls = tls.map(|config| Box::new(config) as _);
        Ok(Some(RedisPort { listener: bind(address, listen)?, password, tls }))
    }

    /// Returns the configured client limit, capped at an eighth of the current open file limit. Call this after
    /// [`Serving::start`], which raises the open file limit.
    pub fn clients_max(&self) -> usize {
        front_max().min(self.redis_clients_max as usize)
    }
}

fn bind<L>(address: SocketAddr, listen: fn(SocketAddr) -> io::Result<L>) -> Result<L, Failure> {
    listen(address)
        .map_err(advise)
        .map_err(Failure::system(format!("listen on {address} (--redis)")))
}

fn bind_blocking(address: SocketAddr) -> io::Result<TcpListener> {
    let listener = TcpListener::bind(address)?;
    // All clients reconnect at once after a restart, so enlarge the backlog. On failure, keep the default.
    let _ = SockRef::from(&listener).listen(BACKLOG);
    Ok(listener)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A node goes down if no file descriptor is left for its WAL.
    #[test]
    fn redis_client_limit_reserves_file_descriptors_for_the_node() {
        let max = |redis_clients_max| Redis { redis: None, redis_clients_max }.clients_max();
        let (files, _) = rlimit::Resource::NOFILE.get().expect("there is a limit");
        assert_eq!((max(1), max(u32::MAX) as u64), (1, files / 8));
    }

    #[derive(clap::Parser)]
    struct Run {
        #[command(flatten)]
        serving: Serving,
        #[command(flatten)]
        redis: Redis,
        #[command(flatten)]
        security: RedisSecurity,
    }

    #[test]
    fn redis_port_is_opened_only_on_request() {
        for (option, is_open) in [("", false), ("--redis 127.0.0.1:0", true)] {
            let line = format!("run --id 1 --cluster c --nodes 1=127.0.0.1:1 --data d {option}");
            let Run { serving, redis, security } =
                clap::Parser::try_parse_from(line.split_whitespace()).expect("valid");
            assert_eq!(redis.open(&serving).expect("a free port").is_some(), is_open);
            assert_eq!(
                redis.open_with(&serving, &security).expect("a free port").is_some(),
                is_open
            );
        }
    }
}
