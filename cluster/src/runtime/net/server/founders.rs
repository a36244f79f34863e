//! Keeps an empty [founder](crate::Node::founders) from founding a cluster that exists already.
//!
//! The protocol consults only the founders, which may all have lost their disks or left. Before such a node boots, the
//! server therefore asks the other listed nodes whether they have a log. For a sole founder, a lineage is proof
//! enough, because the other nodes create none by themselves.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use crate::net::address::Address;
use crate::net::client::roster_client::RosterClient;
use crate::net::error::StartError;
use crate::net::identity::data_dir::{self, DataDirError};
use crate::net::logging;
use crate::net::roster::change::RosterError;
use crate::net::transport::context::NetContext;
use crate::{LAST_INDEX, NodeId};

/// An empty file that exists once the node has found the cluster. As a spare, it would never receive a log.
const FILE: &str = "latecomer";
/// The time for which the server tries to reach nodes that are not running, and waits for each round of replies.
const CONTACT_TIMEOUT: Duration = Duration::from_secs(1);
/// The time that a running node has for reading its log.
const BOOT_TIMEOUT: Duration = Duration::from_secs(30);
const RETRY: Duration = Duration::from_millis(100);

/// Returns `true` if the node in `directory` must not found a cluster.
pub(crate) fn is_late(directory: &Path) -> Result<bool, DataDirError> {
    data_dir::has(directory, FILE)
}

/// Asks `others`, and records if the node [is late](is_late). `net` is the context of a client.
pub(crate) fn consult(
    directory: &Path,
    here: NodeId,
    is_sole: bool,
    others: &[Address],
    net: &Arc<NetContext>,
) -> Result<(), StartError> {
    let found = find_member(here, is_sole, others, net)
        .map_err(|it| it.at_start("cannot found a cluster"))?;
    let Some(address) = found else { return Ok(()) };
    logging::late_founder(here, address);
    Ok(data_dir::create_marker(directory, FILE)?)
}

/// Returns one of `others` that belongs to an existing cluster.
fn find_member<'a>(
    here: NodeId,
    is_sole: bool,
    others: &'a [Address],
    net: &Arc<NetContext>,
) -> Result<Option<&'a Address>, RosterError> {
    let connect = || RosterClient::connect(net, Some(here), others, CONTACT_TIMEOUT);
    let begun = platform::now();
    loop {
        let (running, gauges) = (connect()?.fetch_origins(), connect()?.fetch_gauges());
        let last_index = |node| Some(gauges.get(&node)?.iter().find(|it| it.0 == LAST_INDEX)?.1);
        let has_lineage = |node| running.get(&node).is_some_and(|it| it.has_lineage());
        let is_member = |&node: &usize| last_index(node) > Some(0) || is_sole && has_lineage(node);
        if let Some(node) = (0..others.len()).find(is_member) {
            return Ok(Some(&others[node]));
        }
        let elapsed = platform::since(begun);
        match running.keys().find(|&&it| last_index(it).is_none()) {
            None if running.len() == others.len() || elapsed > CONTACT_TIMEOUT => return Ok(None),
            Some(&node) if elapsed > BOOT_TIMEOUT => {
                return Err(RosterError::Unavailable(format!(
                    "the node at {} does not report its log: start this node again when that node is up",
                    others[node]
                )));
            }
            _ => platform::thread::sleep(RETRY),
        }
    }
}
