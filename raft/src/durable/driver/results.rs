//! Handles the results of the machine's jobs.

use cluster::Now;

use super::{Answered, Driver, Out, Step, is_compaction_due};
use crate::durable::bookmark::Bookmark;
use crate::durable::download::Download;
use crate::durable::failure::{MachineError, guarded};
use crate::durable::worker::{Done, Job};
use crate::mutants::Bug;
use crate::observe::on_machine_problem;
use crate::{Error, LogIndex, Raft, StateMachine};

/// The time after which a job counts as stalled, as a multiple of the timeout for the log's disk.
const STALL_FACTOR: u32 = 4;

impl<S: StateMachine> Driver<S> {
    /// Handles the results that are ready, and returns the answers among them.
    pub(crate) fn collect(
        &mut self,
        now: Now,
        core: &mut Raft<S>,
        out: &mut Out<S>,
    ) -> Result<Vec<Answered<S>>, String> {
        let (mut answers, was_stalled) = (Vec::new(), std::mem::take(&mut self.is_stalled));
        while let Some(done) = self.runner.poll(now.monotonic) {
            match done {
                Done::Applied { upto, outputs } => {
                    let mut outputs = outputs.into_iter();
                    core.apply_upto(upto, |_, _, _| {
                        outputs.next().expect("one output per command")
                    });
                    self.finish_step(now, core)?;
                }
                Done::Committed | Done::Installed => self.finish_step(now, core)?,
                Done::Answered(request, answer) => {
                    let answer = answer.map_err(|error| {
                        on_machine_problem(core.id, &format!("a query failed: {error}"));
                        self.runner.submit(Job::Check);
                        Error::QueryPanicked
                    });
                    answers.push((request, answer));
                }
                // The call has timed out, unless the clocks differ. In that case, the client retries.
                Done::Expired(request) => {
                    answers.push((request, Err(Error::NotLeader { leader: core.leader })));
                }
                Done::Digest(index, digest) => {
                    if self.comparison.on_own_digest(index, digest, core, out) {
                        self.report_problem(core);
                    }
                }
                Done::AuditPrepared(export, index, audit) => {
                    let deadline = self.lifetime.0.clone();
                    let task = move || Done::Audited(export, index, guarded(|| audit?(&deadline)));
                    self.runner.submit_task(Box::new(task));
                }
                Done::Audited(export, index, hash) => {
                    self.on_audited(now, export, (index, hash), core, out);
                }
                Done::Read(id, part) => self.exports.on_part(id, part, core, out),
                Done::Received(id) => self.download(id).into_iter().for_each(Download::stored),
                Done::Downloaded(id, None) => self.restart_download(now, id, core),
                Done::Downloaded(id, Some(bookmark)) => {
                    if self.download(id).is_some() {
                        self.downloaded = Some(Bookmark::decode(&bookmark)?);
                    }
                }
                Done::Nothing => {}
                Done::Failed(why) => return Err(why),
            }
        }
        let busy_for = self.runner.busy_for(now.monotonic);
        self.is_stalled =
            core.config.disk_patience().is_some_and(|it| busy_for > it * STALL_FACTOR);
        if self.is_stalled && !was_stalled {
            self.report_problem(core);
        }
        Ok(answers)
    }

    fn on_audited(
        &mut self,
        now: Now,
        export: Option<u64>,
        (index, mut hash): (LogIndex, Result<Option<u64>, MachineError>),
        core: &Raft<S>,
        out: &mut Out<S>,
    ) {
        if let Err(error) = &hash {
            on_machine_problem(core.id, &format!("an audit failed: {error}"));
            self.runner.submit(Job::Check);
        }
        if let Some(export) = export {
            if self.comparison.audits.is_outvoted() {
                hash = Err("this node's state differs from that of the majority".into());
            }
            self.exports.on_audit(export, hash.map(drop), core, out);
        } else if self.comparison.on_own_audit(
            now.monotonic,
            (index, hash.ok().flatten()),
            core,
            out,
        ) {
            self.on_verdict(core, out);
        }
    }

    /// Handles a change in the comparison of the audits.
    pub(super) fn on_verdict(&mut self, core: &Raft<S>, out: &mut Out<S>) {
        self.report_problem(core);
        if self.comparison.audits.is_outvoted() {
            self.exports.close_opened(&mut self.runner, out);
        }
    }

    fn finish_step(&mut self, now: Now, core: &mut Raft<S>) -> Result<(), String> {
        match std::mem::replace(&mut self.step, Step::Idle) {
            Step::Idle => {}
            Step::Applying(bytes) => {
                self.installs = 0;
                core.replica.backlog = core.replica.backlog.map(|it| it.saturating_sub(bytes));
                self.commit_at.get_or_insert(now.monotonic + *core.config.election_timeout.end());
                if core.config.planted.has(Bug::CompactsBeforeCommit) && is_compaction_due(core) {
                    core.begin_snapshot();
                }
            }
            Step::Committing | Step::Switching => {
                (self.committed, self.commit_at) = (core.replica.applied, None);
                if is_compaction_due(core) {
                    core.begin_snapshot();
                }
            }
            Step::Installing(bookmark) => {
                bookmark.resume(core)?;
                (self.committed, self.commit_at) = (core.replica.applied, None);
                self.sessions = core.replica.sessions.without_outputs();
                self.comparison.reset();
                self.installs += 1;
                self.report_problem(core);
            }
        }
        Ok(())
    }

    pub(super) fn report_problem(&self, core: &Raft<S>) {
        self.problem().inspect(|problem| on_machine_problem(core.id, problem));
    }
}
