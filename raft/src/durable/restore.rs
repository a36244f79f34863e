//! Restores a durable machine from a backup.

use std::io::{self, Read};
#[cfg(feature = "net")]
use std::path::Path;

use cluster::{Boot, Members, NodeId, Now, Timestamp, WallTime};

use super::bookmark::Bookmark;
use super::{Durable, DurableMachine, Machine, MachineError, Marker, Opening};
use crate::backup::{Error, Reader, Restore};
use crate::{Config, Position, Raft, Record, StateMachine};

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
        backup: Reader<impl Read>,
        store: impl FnOnce(Vec<Record<M::Command>>) -> Result<(), E>,
    ) -> Result<(), Error> {
        self.first_from_snapshot(config, members, node, (backup.manifest().position, backup), store)
    }

    fn first_from_snapshot<M: DurableMachine, E: Into<MachineError>>(
        &self,
        config: &Config<Durable<M>>,
        members: &Members,
        node: NodeId,
        (position, mut backup): (Position, impl Read),
        store: impl FnOnce(Vec<Record<M::Command>>) -> Result<(), E>,
    ) -> Result<(), Error> {
        let records = self.first_from_bytes(config, members, node, position, Marker::BYTES)?;
        store(records.clone()).map_err(failed)?;
        let now = Now { monotonic: Timestamp::ZERO, wall: WallTime::default() };
        let boot = Boot { id: node, members: members.clone(), now, seed: 0, records };
        let core = Raft::boot_core(config, boot).map_err(failed)?;
        let mut bookmark = Bookmark::of(&core);

        let mut machine = config.machine.0(Opening { node, is_new: true }).map_err(failed)?;
        if let Some(applied) = machine.applied().map_err(failed)? {
            return Err(failed(format!(
                "the state machine already has data up to {}",
                applied.index
            )));
        }
        bookmark.is_stamped = machine.as_stamped().is_some();
        let applied = bookmark.encode().map_err(failed)?;
        let (mut buffer, mut offset) = (vec![0; config.chunk_bytes], 0);
        loop {
            let count = backup.read(&mut buffer)?;
            machine.receive(offset, &buffer[..count]).map_err(failed)?;
            if count == 0 {
                machine.install(&applied).map_err(failed)?;
                return audit::<Durable<M>>(&mut machine, false).map(drop).map_err(failed);
            }
            offset += count as u64;
        }
    }
}

#[cfg(feature = "net")]
impl<M: DurableMachine> Config<Durable<M>> {
    /// Creates the data directories of a new cluster from the backup at `path`.
    ///
    /// `voters` lists each voter with an empty or absent directory. These settings must open the machine of the first
    /// voter, which receives the state. The other directories are small: move them to their machines, and start all
    /// nodes as usual.
    ///
    /// # Errors
    /// Fails if the backup is damaged, if a directory is not empty, or if the machine fails. Empty the directories
    /// before the next attempt.
    pub fn restore(
        &self,
        path: impl AsRef<Path>,
        voters: &[(NodeId, impl AsRef<Path>)],
    ) -> Result<(), Error> {
        let open = || Reader::open(&path, super::BACKUP_KIND);
        // A pipe can be read only once.
        if platform::fs::metadata(path.as_ref()).is_ok_and(|it| it.len.is_some()) {
            open()?.verify()?;
        }
        let backup = open()?;
        self.found((backup.manifest().position, backup), voters)
    }

    /// Like [`restore`](Self::restore), for a snapshot of the machine.
    pub(crate) fn found(
        &self,
        snapshot: (Position, impl Read),
        voters: &[(NodeId, impl AsRef<Path>)],
    ) -> Result<(), Error> {
        let members = Members::new(voters.iter().map(|(node, _)| *node))?;
        let ((first, directory), others) = voters.split_first().expect("members are never empty");
        let lineage = cluster::net::lineage::Lineage::random();
        let restore = Restore::new(lineage.get(), platform::wall_clock());
        let store = |records| {
            lineage.create_directory(directory, records)?;
            let mut machine = self.machine.0(Opening { node: *first, is_new: true })?;
            match audit::<Durable<M>>(&mut machine, true)? {
                Some(0) | None => Ok::<_, MachineError>(()),
                Some(_) => Err("the database of the first voter already has rows".into()),
            }
        };
        restore.first_from_snapshot(self, &members, *first, snapshot, store)?;
        others.iter().try_for_each(|(node, directory)| {
            lineage.create_directory(directory, restore.other(self, *node)).map_err(failed)
        })
    }
}

fn audit<S: StateMachine>(
    machine: &mut Machine<S>,
    hashes: bool,
) -> Result<Option<u64>, MachineError> {
    machine.as_stamped().map_or(Ok(None), |machine| machine.audit(hashes)?(&Default::default()))
}

fn failed(error: impl Into<MachineError>) -> Error {
    Error::Io(io::Error::other(error))
}
