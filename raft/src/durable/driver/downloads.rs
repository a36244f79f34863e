//! Downloads and installs a leader's snapshot.

use cluster::Now;

use super::{Driver, Out, Step};
use crate::durable::bookmark::Bookmark;
use crate::durable::download::Download;
use crate::durable::worker::Job;
use crate::{Raft, StateMachine};

impl<S: StateMachine> Driver<S> {
    pub(super) fn download(&mut self, id: u64) -> Option<&mut Download> {
        self.download.as_mut().filter(|download| download.id == id)
    }

    /// Starts, continues or cancels the download, depending on whether the core waits for a snapshot.
    pub(super) fn continue_download(&mut self, now: Now, core: &Raft<S>, out: &mut Out<S>) {
        let is_needed = self.is_offered_state && core.snapshots.incoming.is_some();
        if !is_needed || core.is_leader() || matches!(self.step, Step::Installing(_)) {
            if self.download.take().is_some() {
                self.downloaded = None;
                self.runner.submit(Job::Discard);
            }
            return;
        }
        if let Some(leader) = core.leader
            && self.download.as_ref().is_none_or(|it| it.source != leader && it.is_stalled())
        {
            self.download = Some(Download::new(leader, self.new_id(now), now.monotonic));
        }
        if let Some(download) = &mut self.download
            && let Some(fetch) = download.fetch(now.monotonic, core.config.heartbeat)
        {
            // The gate makes this node's disk id durable before the machine can refer to it.
            out.send(download.source, fetch.wrap());
        }
    }

    /// Replaces the failed download `id` with a new one, which starts after a pause.
    pub(super) fn restart_download(&mut self, now: Now, id: u64, core: &Raft<S>) {
        let Some(source) = self.download(id).map(|download| download.source) else { return };
        let at = now.monotonic + core.config.election_timeout_min();
        self.download = Some(Download::new(core.leader.unwrap_or(source), self.new_id(now), at));
        self.downloaded = None;
    }

    pub(super) fn install(
        &mut self,
        mut bookmark: Bookmark<S::Output>,
        core: &Raft<S>,
        out: &mut Out<S>,
    ) -> Result<(), String> {
        self.download = None;
        if bookmark.position.index <= core.replica.applied {
            self.runner.submit(Job::Discard);
        } else {
            bookmark.disk = core.identity().disk;
            self.exports.close_opened(&mut self.runner, out);
            self.runner.submit(Job::Install(bookmark.encode()?));
            self.step = Step::Installing(bookmark);
        }
        Ok(())
    }
}
