//! The listener for Redis clients.

use std::net::{SocketAddr, TcpListener};

use socket2::SockRef;

use super::values::listen_address;
use super::{Failure, Serving};
use crate::runtime::net::{BACKLOG, front_max};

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

impl Redis {
    /// Binds the listener if `--redis` is given. Does not accept connections yet.
    ///
    /// # Errors
    /// Returns [`Failure::Invalid`] for a non-loopback address without `--insecurely`, and [`Failure::System`] if the
    /// address cannot be bound. Both errors name the option.
    pub fn open(&self, serving: &Serving) -> Result<Option<TcpListener>, Failure> {
        let listen = |address| {
            serving.check_front("redis", address)?;
            let attempt = format!("listen on {address} (--redis)");
            let door = TcpListener::bind(address).map_err(Failure::system(attempt))?;
            // All clients reconnect at once after a restart, so enlarge the backlog. On failure, keep the default.
            let _ = SockRef::from(&door).listen(BACKLOG);
            Ok(door)
        };
        self.redis.map(listen).transpose()
    }

    /// Returns the configured client limit, capped at an eighth of the current open file limit. Call this after
    /// [`Serving::start`], which raises the open file limit.
    pub fn clients_max(&self) -> usize {
        front_max().min(self.redis_clients_max as usize)
    }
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
}
