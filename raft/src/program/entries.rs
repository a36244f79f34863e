//! A client of the program's map that needs no Redis port.

use std::time::Duration;

use bytes::Bytes;
use cluster::net::{Remote, StartError, Tls};
use raft::{CallError, Handle};

use super::map::pair::Pair;
use super::map::{Answer, Batch, Look, Map, Wanted, Write};

/// Reads and writes keys that never expire. The simulated operator's clients use this.
pub struct Entries(Handle<Map>);

impl Entries {
    /// Connects like [`Handle::connect_to`].
    ///
    /// # Errors
    /// Fails like [`Handle::connect_to`].
    pub fn connect_to(
        cluster: &str,
        nodes: &str,
        tls: Option<Tls>,
        timeout: Duration,
    ) -> Result<Self, StartError> {
        let handle = match tls {
            Some(tls) => Handle::over(Remote::builder_for(cluster, nodes)?.tls(tls).connect()?),
            None => Handle::connect_to(cluster, nodes)?,
        };
        Ok(Self(handle.with_timeout(timeout)))
    }

    /// Stores `value` under `key`.
    ///
    /// # Errors
    /// Fails like [`Handle::write`].
    pub fn set(&self, key: &str, value: &[u8]) -> Result<(), CallError> {
        let writes = vec![Write::SetAll(vec![Pair::new(key.as_bytes(), value)])];
        self.0.write(Batch { now: 0, writes }).wait().map(drop)
    }

    /// Returns the value of `key`.
    ///
    /// # Errors
    /// Fails like [`Handle::read`].
    pub fn get(&self, key: &str) -> Result<Option<Bytes>, CallError> {
        let keys = vec![Wanted::Value(Bytes::copy_from_slice(key.as_bytes()))];
        match self.0.read(Look { now: 0, keys }).wait()? {
            Answer::Values(mut values) => Ok(values.pop().flatten()),
            Answer::Late | Answer::Clocks(_) => unreachable!("no key expires before the time 0"),
        }
    }
}
