//! Serves watch requests from the log. A node keeps no state for a watcher between two requests.

use std::time::Duration;

use cluster::{EffectsOf, Now, RequestId, Timestamp};

use super::{Applied, Service, ServiceReply};
use crate::log::size::fitting;
use crate::mutants::Bug;
use crate::{Error, LogIndex, Raft, StateMachine};

/// The time for which a node holds a watch request while there are no new entries.
pub(super) const POLL: Duration = Duration::from_millis(500);

/// The watch requests that have no reply yet.
#[derive(Default)]
pub(super) struct Watchers(Vec<Waiting>);

struct Waiting {
    request: RequestId,
    after: LogIndex,
    until: Timestamp,
}

impl Watchers {
    pub(super) fn add<S: StateMachine>(
        &mut self,
        now: Now,
        request: RequestId,
        after: LogIndex,
        core: &Raft<S>,
    ) -> Result<(), Error> {
        core.serves_queries()?;
        if self.0.len() >= core.config.pending_max {
            return Err(Error::Overloaded);
        }
        self.0.push(Waiting { request, after, until: now.monotonic + POLL });
        Ok(())
    }

    pub(super) fn deadline(&self) -> Option<Timestamp> {
        self.0.first().map(|waiting| waiting.until)
    }

    /// Replies to the requests that have new entries or have waited long enough.
    pub(super) fn serve<S: StateMachine>(
        &mut self,
        now: Now,
        core: &Raft<S>,
        out: &mut EffectsOf<Service<S>>,
    ) {
        self.0.retain(|&Waiting { request, after, until }| {
            // The node may have become a witness since the request arrived.
            let response = if let Err(error) = core.serves_queries() {
                Err(error).into()
            } else if after < core.replica.applied {
                applied_after(after, core).wrap()
            } else if now.monotonic < until {
                return true;
            } else if is_current(core) {
                ServiceReply::Applied(Vec::new(), after).wrap()
            } else {
                Err(Error::NotLeader { leader: core.leader }).into()
            };
            out.respond_now(request, response);
            false
        });
    }
}

/// Returns `true` if a lack of new entries on this node means that the cluster is idle.
fn is_current<S: StateMachine>(core: &Raft<S>) -> bool {
    // A follower whose acknowledgements are lost receives heartbeats, but no entries.
    let has_caught_up = core.replica.applied == core.commit.max(core.leader_commit)
        && core.snapshots.incoming.is_none();
    core.is_leader() || core.leader.is_some() && has_caught_up
}

/// Returns as many of the commands after `after` as fit into one append.
fn applied_after<S: StateMachine>(
    after: LogIndex,
    core: &Raft<S>,
) -> ServiceReply<S::Command, S::Answer> {
    let (skipped, planted) = (&core.replica.skipped, core.config.planted);
    let oldest = core.log.base().index.max(skipped.known_after());
    if after < oldest && planted.has(Bug::WatchHidesCompaction) {
        return ServiceReply::Applied(Vec::new(), oldest);
    } else if after < oldest {
        return ServiceReply::Compacted(oldest);
    }
    let most = core.replica.applied.since(after).min(core.config.entries_max);
    let entries = core.log.share(after.next(), most);
    let (count, ..) = fitting::<S>(&entries, core.config.append_bytes_max);
    let commands = entries
        .iter()
        .take(count)
        .filter(|entry| !skipped.contains(entry.index) || planted.has(Bug::WatchRepeatsRetries))
        .filter_map(|it| Some(Applied { index: it.index, command: it.payload.command()?.clone() }));
    ServiceReply::Applied(commands.collect(), after.plus(count))
}
