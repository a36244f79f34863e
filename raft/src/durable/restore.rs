//! Restores a durable machine from a backup.

use std::io::{self, Read};

use cluster::{Boot, Members, NodeId, Now, Timestamp, WallTime};

use super::bookmark::Bookmark;
use super::{Durable, DurableMachine, MachineError, Marker, Opening};
use crate::backup::{Error, Reader, Restore};
use crate::{Config, Raft, Record};

impl Restore {
    /// Like [`first`](Self::first), but for a durable machine. Passes the node's records to `store`, which creates the
    /// node's directory. Then opens the machine and streams the backup into it.
    ///
    /// # Errors
    /// Fails like [`first`](Self::first), if `store` or the machine fails, or if the machine is not new. The node
    /// refuses to start after a failed restore, so empty its directory before the next attempt.
    pub fn first_durable<M: DurableMachine, E: Into<MachineError>>(
        &self,
        config: &Config<Durable<M>>,
        members: &Members,
        node: NodeId,
        mut backup: Reader<impl Read>,
        store: impl FnOnce(Vec<Record<M::Command>>) -> Result<(), E>,
    ) -> Result<(), Error> {
        let position = backup.manifest().position;
        let records = self.first_from_bytes(config, members, node, position, Marker::BYTES)?;
        store(records.clone()).map_err(failed)?;
        let now = Now { monotonic: Timestamp::ZERO, wall: WallTime::default() };
        let boot = Boot { id: node, members: members.clone(), now, seed: 0, records };
        let core = Raft::boot_core(config, boot).map_err(failed)?;
        let applied = Bookmark::of(&core).encode().map_err(failed)?;

        let mut machine = config.machine.0(Opening { node, is_new: true }).map_err(failed)?;
        if let Some(applied) = machine.applied().map_err(failed)? {
            return Err(failed(format!(
                "the state machine already has data up to {}",
                applied.index
            )));
        }
        let (mut buffer, mut offset) = (vec![0; config.chunk_bytes], 0);
        loop {
            let count = backup.read(&mut buffer)?;
            machine.receive(offset, &buffer[..count]).map_err(failed)?;
            if count == 0 {
                return machine.install(&applied).map_err(failed);
            }
            offset += count as u64;
        }
    }
}

fn failed(error: impl Into<MachineError>) -> Error {
    Error::Io(io::Error::other(error))
}
