//! Where Redis clients come in.

use std::net::{SocketAddr, TcpListener};

use socket2::SockRef;

use super::values::listen_address;
use super::{Failure, Serving};
use crate::net::{BACKLOG, front_max};

/// Where a node listens for Redis clients, if it does, and how many it takes.
#[derive(Clone, Copy, Debug, clap::Args)]
pub struct Redis {
    /// Where it listens for Redis clients
    #[arg(long, value_name = "ADDRESS", value_parser = listen_address)]
    redis: Option<SocketAddr>,
    /// How many Redis clients may be connected; no more than an eighth of the files that the process may have open
    #[arg(long, value_name = "COUNT", default_value_t = 1024, value_parser = clap::value_parser!(u32).range(1..))]
    redis_clients_max: u32,
}

impl Redis {
    /// Listens, if it is to, as the rest of its command line allows; nothing is accepted yet.
    ///
    /// # Errors
    /// [`Failure::Invalid`] if other machines may connect there without the operator's word, and [`Failure::System`] if
    /// the address cannot be had. Both name the option.
    pub fn open(&self, serving: &Serving) -> Result<Option<TcpListener>, Failure> {
        let listen = |address| {
            serving.check_front("redis", address)?;
            let attempt = format!("listen on {address} (--redis)");
            let door = TcpListener::bind(address).map_err(Failure::system(attempt))?;
            // Clients come back all at once when their node does. If it cannot be, there are fewer.
            let _ = SockRef::from(&door).listen(BACKLOG);
            Ok(door)
        };
        self.redis.map(listen).transpose()
    }

    /// How many clients may be connected: as many as it is told, but no more than an eighth of the files that this
    /// process may have open now. [`Serving::start`] raises that limit, so this is to be asked after it.
    pub fn clients_max(&self) -> usize {
        front_max().min(self.redis_clients_max as usize)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A node that finds no file for its journal goes down.
    #[test]
    fn redis_clients_leave_files_to_the_node() {
        let max = |redis_clients_max| Redis { redis: None, redis_clients_max }.clients_max();
        let (files, _) = rlimit::Resource::NOFILE.get().expect("there is a limit");
        assert_eq!((max(1), max(u32::MAX) as u64), (1, files / 8));
    }
}
