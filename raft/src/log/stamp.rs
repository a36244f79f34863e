//! The leader's time in a log entry.
//!
//! [`Submission`] is a released exhaustive type, so a stamped submission packs the time into the field `unanswered`:
//!
//! | bits | contents |
//! |---|---|
//! | 63 | 1, while this bit of `sequence` is 0 |
//! | 19 to 62 | the Unix time in milliseconds |
//! | 0 to 18 | `sequence` minus the original `unanswered`, or all ones if that does not fit |
//!
//! A stamped command without a session has the session zero, and a random sequence number.

use cluster::WallTime;

use crate::{Sequence, SessionId, Submission};

const FLAG: u64 = 1 << 63;
const DISTANCE_BITS: u32 = 19;
const UNKNOWN: u64 = (1 << DISTANCE_BITS) - 1;

impl<C> Submission<C> {
    /// Returns the submission that stands for a command without a session, once it is stamped.
    pub(crate) fn sessionless(command: C, random: u64) -> Self {
        let sequence = Sequence::new(random & !FLAG);
        Self { session: SessionId::ZERO, sequence, unanswered: sequence, command }
    }

    /// Adds the time. Returns `None` if the client has abandoned the command, or has run out of sequence numbers.
    pub(crate) fn stamped(self, now: WallTime) -> Option<Self> {
        let distance = self.sequence.get().checked_sub(self.unanswered.get())?.min(UNKNOWN);
        let unanswered =
            Sequence::new(FLAG | (now.as_nanos() / 1_000_000) << DISTANCE_BITS | distance);
        (self.sequence.get() < FLAG).then_some(Self { unanswered, ..self })
    }

    /// Returns the Unix time in milliseconds, if the submission is stamped.
    pub(crate) fn millis(&self) -> Option<u64> {
        let packed = self.unanswered.get().checked_sub(FLAG)?;
        (self.sequence.get() < FLAG).then_some(packed >> DISTANCE_BITS)
    }

    pub(crate) fn is_sessionless(&self) -> bool {
        self.session == SessionId::ZERO && self.millis().is_some()
    }

    /// Returns a sequence number below which the client waits for no output.
    pub(crate) fn answered_below(&self) -> Sequence {
        match self.millis().map(|_| self.unanswered.get() & UNKNOWN) {
            None => self.unanswered,
            Some(UNKNOWN) => Sequence::ZERO,
            Some(distance) => Sequence::new(self.sequence.get().saturating_sub(distance)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Entry, LogIndex, Payload, Term};

    const MILLIS: u64 = 1_800_000_000_123;

    fn stamped(sequence: u64, unanswered: u64) -> Option<Submission<u8>> {
        let [sequence, unanswered] = [sequence, unanswered].map(Sequence::new);
        let plain = Submission { session: SessionId::new(1), sequence, unanswered, command: 7 };
        plain.stamped(WallTime::from_nanos(MILLIS * 1_000_000))
    }

    #[test]
    fn stamp_never_acknowledges_more_outputs_than_the_client() {
        let read = |it: Submission<u8>| (it.millis().unwrap(), it.answered_below().get());
        assert_eq!(stamped(5, 5).map(read), Some((MILLIS, 5)));
        assert_eq!(stamped(UNKNOWN + 4, 5).map(read), Some((MILLIS, 5)));
        assert_eq!(stamped(UNKNOWN + 9, 5).map(read), Some((MILLIS, 0)));
        assert_eq!((stamped(4, 5), stamped(FLAG, 5)), (None, None));
    }

    #[test]
    fn earlier_release_cannot_mistake_a_stamped_entry() {
        let payload = Payload::Submit(Box::new(stamped(5, 3).unwrap()));
        let entry = Entry { term: Term::new(1), index: LogIndex::new(2), payload };
        let bytes = postcard::to_vec(&entry).unwrap();
        assert_eq!(postcard::from_bytes(&bytes), Ok(entry));
        assert!(postcard::from_bytes::<(Term, LogIndex, Payload<u8>)>(&bytes).is_err());
    }
}
