//! Downloads backups, one after another, on behalf of a native client.

use ::raft::LogIndex;
use ::raft::backup::{Reply, Request, Source};
use cluster::{NodeId, Rng};

use super::{Ended, Question};
use crate::checkers::guarantee::{Guarantee, Violation};

/// The chance per turn that a backup begins, in parts per million.
const BEGIN_PPM: u32 = 30_000;

/// The state of a state machine at an index.
pub(super) struct Backup {
    pub(super) index: LogIndex,
    pub(super) bytes: Vec<u8>,
}

#[derive(Default)]
pub(super) struct Download {
    /// The number of the pending request.
    pending: Option<u64>,
    /// An index that was committed before the backup began.
    least: LogIndex,
    /// The node that serves the backup, and its id of the export.
    export: Option<(NodeId, u64)>,
    /// `None` once the export only remains to be closed.
    backup: Option<Backup>,
}

impl Download {
    /// Returns the next request, in at most half of the turns. `committed` is an index that is known to be committed.
    pub(super) fn next<N: Source>(
        &mut self,
        number: u64,
        committed: LogIndex,
        rng: &mut Rng,
    ) -> Option<Question<N::Request>> {
        if self.pending.is_some() || !rng.chance(self.export.map_or(BEGIN_PPM, |_| 500_000)) {
            return None;
        }
        self.pending = Some(number);
        let ask = |request| Question::new(number, N::backup_request(request));
        let Some((node, export)) = self.export else {
            self.least = committed;
            return Some(ask(Request::Begin).once());
        };
        let read = |it: &Backup| Request::Read { export, offset: it.bytes.len() as u64 };
        let request = self.backup.as_ref().map_or(Request::Close { export }, read);
        Some(Question { node: Some(node), ..ask(request) })
    }

    pub(super) fn awaits(&self, number: u64) -> bool {
        self.pending == Some(number)
    }

    /// Handles the end of the pending request. Returns the backup once it is complete.
    pub(super) fn heard<N: Source>(
        &mut self,
        end: Ended<N::Response>,
    ) -> Result<Option<Backup>, Violation> {
        self.pending = None;
        match (end.response.map(N::backup_reply), &mut self.backup) {
            (Some(Ok(Reply::Begun { export, manifest })), _) => {
                let (index, least) = (manifest.position.index, self.least);
                if index < least {
                    let what = format!(
                        "a backup ends at {index}, but {least} was committed before it began"
                    );
                    return Err(Violation::new(Guarantee::Linearizability, what));
                }
                self.export = Some((end.node, export));
                self.backup = Some(Backup { index, bytes: Vec::new() });
            }
            (Some(Ok(Reply::Data(chunk))), Some(backup)) => backup.bytes.extend_from_slice(&chunk),
            (Some(Ok(Reply::Later)) | None, _) => {}
            (Some(Ok(Reply::End)), backup) => return Ok(backup.take()),
            (Some(Ok(Reply::Refused(why))), Some(_)) => {
                let what = format!("{} refused to continue a backup: {why}", end.node);
                return Err(Violation::new(Guarantee::Availability, what));
            }
            _ => (self.export, self.backup) = (None, None),
        }
        Ok(None)
    }
}

impl Backup {
    /// Restores the backup into `machine`.
    pub(super) fn restore<S: ::raft::StateMachine>(&self, mut machine: S) -> Result<S, Violation> {
        <S::Snapshot as ::raft::Snapshot<S>>::restore(&mut machine, &self.bytes).map_err(
            |error| {
                let what = format!("the backup at {} cannot be restored: {error}", self.index);
                Violation::new(Guarantee::StateMachineSafety, what)
            },
        )?;
        Ok(machine)
    }
}
