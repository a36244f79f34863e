//! Orders the batches of one node's threads, and merges batches that wait for the same keys.

use std::collections::HashSet;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use bytes::Bytes;
use resp::{Answer, Reply};

use super::protocol::Job;
use crate::program::frontend::TIMEOUT;
use crate::program::map::reservations::{Reservations, Ticket};

/// The batches in progress. Batches that declare a common key take turns instead of conflicting with each other.
#[derive(Default)]
pub(super) struct Queue {
    claims: Reservations,
    waiting: Mutex<Vec<Waiting>>,
}

/// A batch that another thread may execute on behalf of its owner.
struct Waiting {
    ticket: Ticket,
    since: Instant,
    jobs: Vec<Job>,
    /// Receives the answers to the prefix of `jobs` that was executed, which may be empty.
    answers: crossbeam_channel::Sender<Vec<Answer>>,
}

/// A batch's position in the queue, which it leaves on drop.
pub(super) struct Turn<'a> {
    queue: &'a Queue,
    ticket: Ticket,
    since: Instant,
    jobs: &'a [Job],
    adopted: Vec<Waiting>,
}

impl Queue {
    /// Adds a batch whose clients have been waiting since the instant `since`.
    pub(super) fn join<'a>(&'a self, jobs: &'a [Job], since: Instant) -> Turn<'a> {
        let ticket = Ticket(platform::random());
        self.claims.reserve(ticket, claimed(jobs));
        Turn { queue: self, ticket, since, jobs, adopted: Vec::new() }
    }

    fn waiting(&self) -> MutexGuard<'_, Vec<Waiting>> {
        self.waiting.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Turn<'_> {
    /// Waits for the earlier batches. Returns the answers if one of them has executed a non-empty prefix of this batch.
    pub(super) fn wait(&self) -> Option<Vec<Answer>> {
        let Self { queue, ticket, since, jobs, .. } = *self;
        let (answers, answered) = crossbeam_channel::bounded(1);
        queue.waiting().push(Waiting { ticket, since, jobs: jobs.to_vec(), answers });
        queue.claims.wait(Some(ticket), claimed(jobs), since + TIMEOUT);
        if queue.waiting().extract_if(.., |it| it.ticket == ticket).count() > 0 {
            return None;
        }
        let unknown = || Reply::Error("UNKNOWN the thread that ran the script panicked".to_owned());
        let answers = platform::sync::receive(&answered, Duration::MAX)
            .unwrap_or_else(|_| vec![unknown().into(); jobs.len()]);
        Some(answers).filter(|answers| !answers.is_empty())
    }

    /// Takes over the batches that wait for this batch, and returns their scripts. Older batches are left alone,
    /// because they time out before this batch does.
    pub(super) fn adopt(&mut self) -> Vec<Job> {
        let keys: HashSet<_> = claimed(self.jobs).collect();
        let follows = |it: &mut Waiting| {
            it.since >= self.since && claimed(&it.jobs).any(|key| keys.contains(key))
        };
        let adopted: Vec<_> = self.queue.waiting().extract_if(.., follows).collect();
        let jobs = adopted.iter().flat_map(|it| it.jobs.iter().cloned()).collect();
        self.adopted.extend(adopted);
        jobs
    }

    pub(super) fn has_adopted(&self) -> bool {
        !self.adopted.is_empty()
    }

    /// Passes their share of `answers` to the adopted batches, and returns the share of this batch.
    pub(super) fn finish(self, answers: Vec<Answer>) -> Vec<Answer> {
        let mut answers = answers.into_iter();
        let own = answers.by_ref().take(self.jobs.len()).collect();
        for batch in &self.adopted {
            // The owner waits for these answers, unless it has panicked.
            let _ = batch.answers.send(answers.by_ref().take(batch.jobs.len()).collect());
        }
        own
    }
}

impl Drop for Turn<'_> {
    fn drop(&mut self) {
        self.queue.claims.release(self.ticket);
    }
}

/// Returns the declared keys. Calls of a script that declares no keys often access the same keys, so its source stands
/// in for them.
fn claimed(jobs: &[Job]) -> impl Iterator<Item = &Bytes> {
    jobs.iter().flat_map(|job| job.keys.iter().chain(job.keys.is_empty().then_some(&job.source)))
}

#[cfg(test)]
mod tests {

    use super::*;

    fn job(source: &'static str, keys: &[&'static str]) -> Job {
        let keys = keys.iter().map(|&key| key.into()).collect();
        Job { source: source.into(), is_cached: false, keys, args: Vec::new() }
    }

    fn answers(numbers: std::ops::Range<i64>) -> Vec<Answer> {
        numbers.map(|number| Reply::Integer(number).into()).collect()
    }

    #[test]
    fn batch_adopts_younger_batches_with_a_common_key_and_shares_out_the_answers() {
        let (queue, earlier) = (Queue::default(), Instant::now());
        let (own, now) = ([job("own", &["a"]), job("keyless", &[])], earlier + TIMEOUT);
        let mut turn = queue.join(&own, now);
        assert!(turn.wait().is_none() && turn.adopt().is_empty() && !turn.has_adopted());
        let waiting = [
            (earlier, vec![job("older", &["a"])], None),
            (now, vec![job("own", &["b"])], None),
            (now, vec![job("first", &["b"]), job("second", &["c", "a"])], Some(2..4)),
            (now + TIMEOUT, vec![job("keyless", &[])], Some(4..4)),
        ];
        let waiting = waiting.map(|(since, jobs, share)| {
            let (answers, answered) = crossbeam_channel::bounded(1);
            queue.waiting().push(Waiting { ticket: Ticket(0), since, jobs, answers });
            (answered, share)
        });
        let adopted: Vec<_> = turn.adopt().into_iter().map(|job| job.source).collect();
        assert_eq!(adopted, ["first", "second", "keyless"]);
        assert!(turn.has_adopted());
        assert_eq!(turn.finish(answers(0..4)), answers(0..2));
        for (answered, share) in waiting {
            assert_eq!(answered.try_recv().ok(), share.map(answers));
        }
        assert!(!queue.claims.covers_any(claimed(&own)));
    }
}
