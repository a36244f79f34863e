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
