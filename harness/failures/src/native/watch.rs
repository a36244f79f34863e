//! A native `raft` client that follows the applied commands on changing nodes, and compares them with the state
//! and with backups.

use std::collections::BTreeMap;

use ::raft::service::{ServiceReply, ServiceRequest};
use ::raft::{LogIndex, Service};
use cluster::{Digest, Extended, Node, Rng};

use super::download::Download;
use super::{Ended, NativeClient, Question, broken};
use crate::checkers::guarantee::{Guarantee, Violation};
use crate::implementations::raft::registers::{Query, RegisterMachine, Registers, Told};

type Sim<S> = cluster::sim::Sim<Service<S>>;
type Request<S> = <Service<S> as Node>::Request;
type Response<S> = <Service<S> as Node>::Response;

/// The maximum number of pending requests.
const OPEN_MAX: usize = 3;

/// Watches from recent and from old indexes. All watches, reads and backups must describe the same sequence of
/// commands.
#[derive(Default)]
pub(crate) struct WatchClient {
    number: u64,
    /// The index after which each pending request returns commands.
    asked: BTreeMap<u64, LogIndex>,
    /// The digests of the applied commands, as far as they are known.
    commands: Vec<u64>,
    /// The number of commands up to each index that a reply has named.
    counts: BTreeMap<LogIndex, usize>,
    download: Download,
    is_finished: bool,
}

impl WatchClient {
    /// Records that exactly `commands` were applied after `after` and up to `upto`.
    fn learn(
        &mut self,
        after: LogIndex,
        upto: LogIndex,
        commands: &[u64],
    ) -> Result<(), Violation> {
        let start = self.counts.get(&after).copied().unwrap_or(0);
        let (known, count) = (&self.commands[start..], start + commands.len());
        let least = self.counts.range(..=upto).next_back().map_or(0, |(_, &count)| count);
        let most = self.counts.range(upto..).next().map_or(usize::MAX, |(_, &count)| count);
        if !(least..=most).contains(&count) || known.iter().zip(commands).any(|(a, b)| a != b) {
            let what = format!(
                "watches, reads and backups disagree about the commands from {after} to {upto}"
            );
            return broken(Guarantee::ExactlyOnce, what);
        }
        self.commands.extend(commands.iter().skip(known.len()));
        self.counts.insert(upto, count);
        Ok(())
    }
}

impl<S: RegisterMachine> NativeClient<Service<S>> for WatchClient {
    fn next(&mut self, _: &Sim<S>, rng: &mut Rng) -> Option<Question<Request<S>>> {
        if self.is_finished || self.asked.len() >= OPEN_MAX {
            return None;
        }
        self.number += 1;
        let committed = self.counts.keys().next_back().copied().unwrap_or_default();
        if let Some(question) = self.download.next::<Service<S>>(self.number, committed, rng) {
            return Some(question);
        }
        let (after, request) = if rng.chance(150_000) {
            (LogIndex::ZERO, ServiceRequest::ReadIndexed(Query::Log))
        } else {
            let back = if rng.chance(300_000) { rng.index(20) } else { 0 };
            let after = self.counts.keys().nth_back(back).copied().unwrap_or_default();
            (after, ServiceRequest::Watch(after))
        };
        self.asked.insert(self.number, after);
        Some(Question::new(self.number, Extended::Extension(request)))
    }

    fn heard(&mut self, _: &Sim<S>, end: Ended<Response<S>>) -> Result<(), Violation> {
        if self.download.awaits(end.number) {
            let Some(backup) = self.download.heard::<Service<S>>(end)? else { return Ok(()) };
            let registers = backup.restore(Registers::default())?;
            return self.learn(LogIndex::ZERO, backup.index, registers.log());
        }
        let Some(after) = self.asked.remove(&end.number) else { return Ok(()) };
        match end.response.and_then(|response| response.into_released().err()) {
            Some(ServiceReply::Answer(upto, Told::Log(log))) => self.learn(after, upto, &log),
            Some(ServiceReply::Applied(batch, upto)) => {
                let commands: Vec<_> = batch.iter().map(|it| Digest::of(&it.command)).collect();
                self.learn(after, upto, &commands)
            }
            Some(ServiceReply::Compacted(oldest)) if oldest <= after => {
                let what =
                    format!("a watch from {after} lags, although the log begins at {oldest}");
                broken(Guarantee::ExactlyOnce, what)
            }
            _ => Ok(()),
        }
    }

    fn finish(&mut self) {
        self.is_finished = true;
    }

    fn finished(&self) -> bool {
        self.is_finished
    }
}
