//! The documented behavior of a call, as rules about its attempts and its result.

use std::fmt;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use cluster::call::{CallError, RoutedReply};
use cluster::{NoAnswer, NodeId, TooLong};

use super::nodes::{Attempt, OBSTACLE, Response, SILENCE};

/// The time by which the simulated scheduler may delay a step of a call.
pub(super) const SLACK: Duration = Duration::from_millis(100);
/// The first and the longest backoff.
const BACKOFF: [Duration; 2] = [Duration::from_millis(2), Duration::from_millis(32)];
/// A call ends instead of starting an attempt with less time than this.
const LEAST: Duration = Duration::from_millis(5);

/// A call that has ended.
pub(super) struct Record {
    pub(super) members: Vec<NodeId>,
    pub(super) only: Option<NodeId>,
    pub(super) is_read: bool,
    pub(super) is_idempotent: bool,
    /// Whether all nodes refuse the client.
    pub(super) is_refused: bool,
    pub(super) begun: Instant,
    pub(super) deadline: Instant,
    pub(super) ended: Instant,
    pub(super) attempts: Vec<Attempt>,
    /// `None` if the application has dropped the call.
    pub(super) reply: Option<RoutedReply<Response>>,
}

impl Attempt {
    /// Returns the outcome if it has reached the call without a timeout.
    fn prompt(&self) -> Option<Result<Response, NoAnswer>> {
        self.outcome.filter(|_| !self.is_slow && self.delivered.is_some())
    }

    fn may_have_effect(&self) -> bool {
        match self.prompt() {
            Some(Ok(response)) => matches!(response, Response::Served(_) | Response::Doubtful),
            Some(Err(why)) => !why.is_without_effect(),
            None => true,
        }
    }
}

/// Returns `true` if `error` states that the request had no effect.
pub(super) fn denies_effect(error: &CallError) -> bool {
    matches!(error, CallError::Unavailable { .. } | CallError::TooLong(TooLong::Request { .. }))
}

impl Record {
    /// Checks all rules. The call must begin at the node `preferred`, if that is known.
    pub(super) fn check(&self, preferred: Option<NodeId>) -> Result<()> {
        let first = self.attempts.first().context("the call sends nothing")?;
        ensure!(
            self.only.or(preferred).is_none_or(|it| it == first.node),
            "the call begins at {}",
            first.node
        );
        for index in 1..self.attempts.len() {
            self.check_retry(index).with_context(|| format!("attempt {index}"))?;
        }
        let Some(reply) = &self.reply else { return Ok(()) };
        ensure!(self.ended < self.deadline + SLACK, "the call outlasts its timeout");
        self.check_result(reply)?;
        reply.outcome.as_ref().err().map_or(Ok(()), |it| self.check_error(it))
    }

    /// Returns the node at which the next call must begin, if the rules determine it.
    pub(super) fn next_start(&self, preferred: Option<NodeId>) -> Option<NodeId> {
        let last = self.attempts.last()?;
        match (self.reply.as_ref().map(|it| &it.outcome), last.prompt()) {
            _ if self.only.is_some() => preferred,
            (Some(Ok(response)), Some(Ok(Response::Served(index))))
                if *response == Response::Served(index) =>
            {
                Some(last.node)
            }
            // A node that hangs must not delay every call.
            (Some(Err(_)), None) if self.attempts.len() == 1 && !self.is_idempotent => {
                Some(self.after(last.node))
            }
            (None, None)
                if self.attempts.len() == 1
                    && !self.is_idempotent
                    && self.ended > last.sent + SILENCE =>
            {
                Some(self.after(last.node))
            }
            _ => None,
        }
    }

    fn after(&self, node: NodeId) -> NodeId {
        let later = self.members.iter().copied().find(|&it| it > node);
        self.only.or(later).unwrap_or(self.members[0])
    }

    fn candidates(&self) -> usize {
        self.only.map_or(self.members.len(), |_| 1)
    }

    /// Returns the earlier attempts of a read for which the call still waits when it sends the attempt `index`.
    fn running(&self, index: usize) -> impl Iterator<Item = &Attempt> {
        self.attempts[..index].iter().filter(|it| self.is_read && it.is_slow)
    }

    /// Returns `true` if the call must not continue after the attempt `index`.
    fn is_final(&self, index: usize) -> bool {
        let (earlier, attempt) = (&self.attempts[..index], &self.attempts[index]);
        match attempt.prompt() {
            Some(Ok(Response::Served(_) | Response::Invalid) | Err(NoAnswer::TooLong(_))) => true,
            Some(Ok(Response::Outdated)) => earlier.iter().any(Attempt::may_have_effect),
            Some(Err(NoAnswer::Unreachable)) if self.only.is_some() || self.is_refused => true,
            _ if attempt.may_have_effect() && !self.is_idempotent => true,
            Some(_) => self.rejections_since_busy(index) >= self.candidates(),
            None => false,
        }
    }

    /// Counts the attempts up to `index` that have made the call move on, from the first busy node.
    fn rejections_since_busy(&self, index: usize) -> usize {
        let outcomes = self.attempts[..=index].iter().filter_map(Attempt::prompt);
        outcomes
            .skip_while(|it| *it != Ok(Response::Busy))
            .filter(|it| *it != Ok(Response::Outdated))
            .count()
    }

    /// Checks the target and the time of the attempt `index`.
    fn check_retry(&self, index: usize) -> Result<()> {
        let (previous, attempt) = (&self.attempts[index - 1], &self.attempts[index]);
        ensure!(!self.is_final(index - 1), "it follows a final outcome");
        ensure!(attempt.sent < self.deadline.min(self.ended), "it follows the end of the call");
        ensure!(self.running(index).all(|it| it.node != attempt.node), "it repeats a running read");
        let waited = attempt.sent
            - previous.delivered.filter(|_| !previous.is_slow).unwrap_or(previous.sent);
        let is_hop = |it: &Attempt| matches!(it.prompt(), Some(Ok(Response::NotLeader(Some(to)))) if to != it.node && self.only.is_none());
        let (node, delay) = match previous.prompt() {
            None => (self.after(previous.node), SILENCE..SILENCE + SLACK),
            Some(Ok(Response::Outdated)) => (previous.node, Duration::ZERO..BACKOFF[0]),
            Some(Ok(Response::NotLeader(Some(to)))) if is_hop(previous) => {
                // Nodes that redirect to each other must not cause a busy loop.
                let is_neutral = |it: &&Attempt| it.prompt() == Some(Ok(Response::Outdated));
                let recent = self.attempts[..index].iter().rev().filter(|it| !is_neutral(it));
                match recent
                    .take_while(|it| is_hop(it))
                    .count()
                    .is_multiple_of(self.members.len() + 1)
                {
                    true => (to, BACKOFF[0]..BACKOFF[1] + SLACK),
                    false => (to, Duration::ZERO..BACKOFF[0]),
                }
            }
            Some(_) => {
                let backs_off = |it: &&Attempt| {
                    !is_hop(it) && it.prompt().is_some_and(|it| it != Ok(Response::Outdated))
                };
                let count = self.attempts[..index - 1].iter().filter(backs_off).count().min(4);
                (self.after(previous.node), BACKOFF[0] * (1 << count)..BACKOFF[1] + SLACK)
            }
        };
        // The call may have returned to a running read in between, which sends nothing.
        if self.running(index - 1).next().is_none() {
            ensure!(attempt.node == node, "it goes to {}, expected {node}", attempt.node);
            ensure!(delay.contains(&waited), "it follows after {waited:?}, expected {delay:?}");
        }
        Ok(())
    }

    fn check_result(&self, reply: &RoutedReply<Response>) -> Result<()> {
        let last = self.attempts.len() - 1;
        let may_have_effect = self.attempts.iter().any(Attempt::may_have_effect);
        // An idempotent write ignores the responses to the attempts that it has given up.
        let counts = |it: &&Attempt| self.is_read || !self.is_idempotent || !it.is_slow;
        let served = self.attempts.iter().filter(counts).find_map(|it| match it.outcome {
            Some(Ok(response @ Response::Served(_))) if it.delivered.is_some() => {
                Some((it, response))
            }
            _ => None,
        });
        if let Some((attempt, response)) = served {
            ensure!(reply.outcome == Ok(response), "the call ignores a response");
            ensure!(reply.node == attempt.node, "the reply names {}", reply.node);
            return Ok(());
        }
        let is_busy = self.attempts.iter().any(|it| it.prompt() == Some(Ok(Response::Busy)));
        match &reply.outcome {
            Ok(Response::Busy) => {
                ensure!(self.is_idempotent || !may_have_effect, "a rejection hides an effect");
            }
            Ok(Response::Invalid) => ensure!(!may_have_effect, "a refusal hides an effect"),
            Ok(response) => anyhow::bail!("the call returns {response:?}"),
            Err(error) => {
                ensure!(denies_effect(error) != may_have_effect, "the error misstates the effect");
                let has_reason = matches!(error, CallError::TooLong(_))
                    || may_have_effect && !self.is_idempotent;
                ensure!(!is_busy || has_reason, "the call drops the response of a busy node");
            }
        }
        let is_timed_out = self.ended + BACKOFF[1] + LEAST >= self.deadline;
        let is_final = self.is_final(last) && self.attempts[last].prompt().is_some();
        ensure!(is_timed_out || is_final, "the call gives up early");
        if let Some(at) = self.attempts[last].delivered.filter(|_| is_final) {
            ensure!(self.ended < at + SLACK, "the call ends late");
            let is_refusal =
                self.attempts[last].prompt() == Some(Ok(Response::Invalid)) && !may_have_effect;
            ensure!(
                !is_refusal || reply.outcome == Ok(Response::Invalid),
                "the call drops a refusal"
            );
        }
        Ok(())
    }

    /// Checks that `error` explains the failure.
    fn check_error(&self, error: &CallError) -> Result<()> {
        let (CallError::Unavailable { waited, obstacles }
        | CallError::Unknown { waited, obstacles }) = error
        else {
            return Ok(());
        };
        let (text, elapsed) = (error.to_string(), self.ended - self.begun);
        ensure!(
            *waited <= elapsed && elapsed < *waited + SLACK,
            "the error reports a wait of {waited:?}"
        );
        let response = self.attempts.iter().rev().find_map(|it| it.prompt()?.ok());
        let lacks_leader = response == Some(Response::NotLeader(None));
        ensure!(
            [obstacles.lack_leader(), text.contains("know no leader")] == [lacks_leader; 2],
            "the error misstates the leader"
        );
        ensure!(
            self.only.is_some() || obstacles.are_refusals() == self.is_refused,
            "the error misstates the refusals"
        );
        for node in self
            .members
            .iter()
            .filter(|&&it| self.is_refused && self.only.is_none_or(|only| only == it))
        {
            ensure!(text.contains(&format!("{node}: {OBSTACLE}")), "the error omits {node}");
        }
        Ok(())
    }
}

impl fmt::Display for Record {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { only, is_read, is_idempotent, begun, .. } = self;
        writeln!(
            f,
            "call: {only:?}, read: {is_read}, idempotent: {is_idempotent}, timeout: {:?}",
            self.deadline - *begun
        )?;
        for Attempt { node, sent, outcome, delivered, .. } in &self.attempts {
            let delivered = delivered.map(|it| it - *begun);
            writeln!(
                f,
                "{:>18.3?}  {node}: {outcome:?}, delivered at {delivered:.3?}",
                *sent - *begun
            )?;
        }
        write!(
            f,
            "{:>18.3?}  result: {:?}",
            self.ended - *begun,
            self.reply.as_ref().map(|it| &it.outcome)
        )
    }
}
