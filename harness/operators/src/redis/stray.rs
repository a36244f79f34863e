//! An application that still uses the Redis port of a former member.

use cluster::Rng;
use platform::thread::sleep;

use super::connection::{Connection, Frame};
use super::model::status;
use crate::failure::Failure;
use crate::site::{HostId, SECOND, Site};

/// Writes through `host` at the lowest level, and checks that the members have each write that it acknowledges.
pub(crate) fn write_through_stray(site: &Site, host: HostId, rng: &mut Rng) -> Result<(), Failure> {
    let key = format!("stray-{:x}", rng.next());
    // `raft` has no levels, and rejects the first command.
    let call = |host, level: &str, command: String| {
        let commands = [format!("CONSISTENCY {level}"), command];
        Connection::open(site, host).and_then(|mut it| it.call(&commands)).ok()?.pop()
    };
    if call(host, "ONE", format!("SET {key} x")) != Some(status("OK")) {
        return Ok(());
    }
    sleep(5 * SECOND);
    let lacks_key = |member| call(member, "ALL", format!("GET {key}")) == Some(Frame::Null);
    match site.members().into_values().any(lacks_key) {
        true => Err(Failure::new("an acknowledged write was lost", format!("{key}, on db-{host}"))),
        false => Ok(()),
    }
}
