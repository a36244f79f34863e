//! A client of the program's map that needs no Redis port.

use std::time::Duration;

use bytes::Bytes;
use cluster::net::{Remote, StartError, Tls};
use raft::{CallError, Client};

use super::map::pair::Pair;
use super::map::{Answer, Batch, Look, Map, Wanted, Write};

/// Reads and writes keys that never expire. The simulated operator's clients use this.
pub struct Entries(Client<Map>);

impl Entries {
    /// Connects like [`Client::connect_to`].
    ///
    /// # Errors
    /// Fails like [`Client::connect_to`].
    pub fn connect_to(
        cluster: &str,
        nodes: &str,
        tls: Option<Tls>,
        timeout: Duration,
    ) -> Result<Self, StartError> {
        let client = match tls {
            Some(tls) => Client::over(Remote::builder_for(cluster, nodes)?.tls(tls).connect()?),
            None => Client::connect_to(cluster, nodes)?,
        };
        Ok(Self(client.with_timeout(timeout)))
    }

    /// Stores `value` under `key`.
    ///
    /// # Errors
    /// Fails like [`crate::Handle::write`].
    pub fn set(&self, key: &str, value: &[u8]) -> Result<(), CallError> {
        let writes = vec![Write::SetAll(vec![Pair::new(key.as_bytes(), value)])];
        self.0.write(Batch { now: 0, writes }).wait().map(drop)
    }

    /// Returns the value of `key`.
    ///
    /// # Errors
    /// Fails like [`crate::Handle::read`].
    pub fn get(&self, key: &str) -> Result<Option<Bytes>, CallError> {
        let keys = vec![Wanted::Value(Bytes::copy_from_slice(key.as_bytes()))];
        match self.0.read(Look { now: 0, keys }).wait()? {
            Answer::Values(mut values) => Ok(values.pop().flatten()),
            Answer::Late | Answer::Clocks(_) => unreachable!("no key expires before the time 0"),
        }
    }
}
