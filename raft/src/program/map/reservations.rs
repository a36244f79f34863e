//! Advisory reservations of keys, which keep optimistic transactions from starving.
//!
//! A transaction with a [`Ticket`] reserves its watched keys when it conflicts, and releases them when it commits. Every
//! node sees both events as it applies the log, and delays its own writes to those keys in between. Contending
//! transactions therefore commit in the order of their first conflict.
//!
//! **Reservations never affect the map's contents or the outcome of a write.** They are not part of a snapshot. A node
//! that misses or ignores a reservation only causes another conflict.

use std::collections::BTreeSet;
use std::sync::{Mutex, MutexGuard};
use std::time::{Duration, Instant};

use platform::sync::{Condvar, lock};

use super::touched::stripe;
use super::{Wanted, Write};

/// The time after which a reservation lapses unless it is renewed, because its node may have failed.
const LIFETIME: Duration = Duration::from_millis(500);

/// A random number that identifies all attempts of one transaction.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) struct Ticket(pub(crate) u64);

impl Ticket {
    /// Returns the write that attaches this ticket to a [`Write::Atomic`], as its last write. A request for a page has
    /// no effect within a write in any release, and no client command produces one.
    pub(crate) fn marker(self) -> Write {
        Write::Look(vec![Wanted::Page { part: self.0, count: 0 }])
    }

    /// Returns the ticket of the transaction that consists of `writes`, if it has one.
    pub(super) fn of(writes: &[Write]) -> Option<Self> {
        let Write::Look(wanted) = writes.last()? else { return None };
        if let [Wanted::Page { part, .. }] = wanted[..] { Some(Self(part)) } else { None }
    }
}

/// A queue of reservations, the oldest first.
#[derive(Default)]
pub(crate) struct Reservations {
    queue: Mutex<Vec<Reservation>>,
    released: Condvar,
}

struct Reservation {
    ticket: Ticket,
    /// The stripes of the keys, because conflicts are detected by stripe.
    stripes: BTreeSet<usize>,
    until: Instant,
}

impl Reservations {
    /// Reserves `keys`. A ticket that is already in the queue keeps its position.
    pub(crate) fn reserve(&self, ticket: Ticket, keys: impl Iterator<Item: AsRef<[u8]>>) {
        let new = Reservation { ticket, stripes: stripes(keys), until: platform::now() + LIFETIME };
        let mut queue = self.queue();
        match queue.iter_mut().find(|it| it.ticket == ticket) {
            Some(old) => *old = new,
            None => queue.push(new),
        }
    }

    /// Ends a reservation, and renews the reservations that have been waiting for it.
    pub(crate) fn release(&self, ticket: Ticket) {
        let mut queue = self.queue();
        let Some(position) = queue.iter().position(|it| it.ticket == ticket) else { return };
        let ended = queue.remove(position);
        for next in
            queue[position..].iter_mut().filter(|it| !it.stripes.is_disjoint(&ended.stripes))
        {
            next.until = platform::now() + LIFETIME;
        }
        self.released.notify_all();
    }

    /// Returns `true` if any of `keys` is reserved.
    pub(crate) fn covers_any(&self, mut keys: impl Iterator<Item: AsRef<[u8]>>) -> bool {
        let queue = self.queue();
        keys.any(|key| queue.iter().any(|it| it.stripes.contains(&stripe(key.as_ref()))))
    }

    /// Waits until the reservations of `keys` that precede `ticket` have ended, or until `deadline`. Reservations that
    /// are made during the wait do not prolong it.
    pub(crate) fn wait(
        &self,
        ticket: Option<Ticket>,
        keys: impl Iterator<Item: AsRef<[u8]>>,
        deadline: Instant,
    ) {
        if self.queue().first().is_none_or(|first| Some(first.ticket) == ticket) {
            return;
        }
        let stripes = stripes(keys);
        let mut queue = self.queue();
        let earlier = queue.iter().take_while(|it| Some(it.ticket) != ticket);
        let blockers: Vec<_> =
            earlier.filter(|it| !it.stripes.is_disjoint(&stripes)).map(|it| it.ticket).collect();
        for blocker in blockers {
            while let Some(held) = queue.iter().find(|it| it.ticket == blocker)
                && let Some(left) = held.until.min(deadline).checked_duration_since(platform::now())
            {
                queue = self.released.wait(&self.queue, queue, left);
            }
        }
    }

    /// Locks the queue, and removes the lapsed reservations.
    fn queue(&self) -> MutexGuard<'_, Vec<Reservation>> {
        let mut queue = lock(&self.queue);
        queue.retain(|it| it.until > platform::now());
        queue
    }
}

fn stripes(keys: impl Iterator<Item: AsRef<[u8]>>) -> BTreeSet<usize> {
    keys.map(|key| stripe(key.as_ref())).collect()
}

#[cfg(test)]
mod tests {

    use super::*;

    const HOUR: Duration = Duration::from_secs(3600);

    /// Returns reservations that last for an hour, one for each key, with tickets from 0.
    fn reserved(keys: &[&str]) -> Reservations {
        let reservations = Reservations::default();
        for (ticket, key) in (0..).zip(keys) {
            reservations.reserve(Ticket(ticket), [key].iter());
            lock(&reservations.queue)[ticket as usize].until += HOUR;
        }
        reservations
    }

    fn tickets(reservations: &Reservations) -> Vec<u64> {
        lock(&reservations.queue).iter().map(|it| it.ticket.0).collect()
    }

    #[test]
    fn reservation_covers_its_keys_until_it_is_released_or_lapses() {
        let reservations = reserved(&["a", "b", "c"]);
        reservations.release(Ticket(0));
        lock(&reservations.queue)[1].until = Instant::now();
        let covered = ["a", "b", "c"].map(|key| reservations.covers_any(["x", key].iter()));
        assert_eq!(covered, [false, true, false]);
    }

    #[test]
    fn reservation_is_renewed_in_place_by_a_conflict_or_the_release_of_its_predecessor() {
        let renewals: [fn(&Reservations); 2] =
            [|it| it.reserve(Ticket(1), ["a"].iter()), |it| it.release(Ticket(0))];
        for renew in renewals {
            let (reservations, before) = (reserved(&["a", "a", "b"]), Instant::now());
            renew(&reservations);
            assert!(tickets(&reservations).ends_with(&[1, 2]));
            let (fresh, queue) =
                (before + LIFETIME..=Instant::now() + LIFETIME, lock(&reservations.queue));
            assert!(queue.iter().all(|it| fresh.contains(&it.until) == (it.ticket.0 == 1)));
        }
    }

    #[test]
    fn writer_waits_only_for_earlier_reservations_of_its_keys() {
        let reservations = reserved(&["a", "b", "a", "b"]);
        for (ticket, key, waits) in [
            (None, "b", true),
            (None, "c", false),
            (Some(0), "a", false),
            (Some(1), "b", false),
            (Some(2), "a", true),
        ] {
            let deadline = Instant::now() + Duration::from_millis(if waits { 5 } else { 60_000 });
            reservations.wait(ticket.map(Ticket), [key].iter(), deadline);
            assert_eq!(Instant::now() >= deadline, waits, "{ticket:?} for {key}");
        }
    }

    #[test]
    fn transaction_with_a_ticket_reserves_on_conflict_and_releases_on_commit() {
        let mut map = super::super::Map::default();
        map.touched.advance(1);
        map.touched.touch(b"k");
        let marker = || Ticket(7).marker();
        for (seen, last, expected) in [
            (0, Write::Look(vec![Wanted::Count]), &[][..]),
            (0, marker(), &[7]),
            (1, marker(), &[]),
        ] {
            let atomic = Write::Atomic { watched: vec![("k".into(), seen)], writes: vec![last] };
            map.write(&atomic, &mut Default::default());
            assert_eq!(tickets(&map.reservations), expected);
        }
    }
}
