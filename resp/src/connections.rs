//! A slab of open connections. Each connection is checked out by at most one thread at a time.

use std::sync::{Mutex, MutexGuard};

use platform::net::Token;

/// A slab of items, indexed by token. An item is either idle (stored in its slot) or busy (checked out by a thread).
pub(crate) struct Connections<T>(Mutex<Inner<T>>);

struct Inner<T> {
    slots: Vec<Slot<T>>,
    /// The indices of the free slots.
    free: Vec<usize>,
    busy: usize,
    closed: bool,
}

enum Slot<T> {
    Free,
    /// The item for this slot is being created.
    Reserved,
    Idle(T),
    /// A thread has checked out the item. `wakes` counts the wake-ups since then, up to two.
    Busy {
        wakes: u8,
    },
}

impl<T> Connections<T> {
    pub(crate) fn new() -> Self {
        Self(Mutex::new(Inner { slots: Vec::new(), free: Vec::new(), busy: 0, closed: false }))
    }

    /// Returns the number of occupied slots.
    pub(crate) fn len(&self) -> usize {
        let inner = self.inner();
        inner.slots.len() - inner.free.len()
    }

    /// Stores the item created by `make` in a free slot. Returns `None` without calling `make` if `max` slots are
    /// occupied or the slab is closed.
    pub(crate) fn insert<E>(
        &self,
        max: usize,
        make: impl FnOnce(Token) -> Result<T, E>,
    ) -> Option<Result<(), E>> {
        let number = {
            let mut inner = self.inner();
            if inner.closed || inner.slots.len() - inner.free.len() >= max {
                return None;
            }
            let number = inner.free.pop().unwrap_or(inner.slots.len());
            if number == inner.slots.len() {
                inner.slots.push(Slot::Free);
            }
            inner.slots[number] = Slot::Reserved;
            number
        };
        let made = make(Token(number));
        let mut inner = self.inner();
        Some(match made {
            Ok(item) => {
                inner.slots[number] = Slot::Idle(item);
                Ok(())
            }
            Err(error) => {
                inner.remove(number);
                Err(error)
            }
        })
    }

    pub(crate) fn busy(&self) -> usize {
        self.inner().busy
    }

    /// Checks out the idle items among `tokens` into `out`, and records a wake-up for each busy item.
    pub(crate) fn wake(&self, tokens: impl Iterator<Item = Token>, out: &mut Vec<(Token, T)>) {
        let mut inner = self.inner();
        let before = out.len();
        for token in tokens {
            // An event may arrive for a connection that is already closed.
            let Some(slot) = inner.slots.get_mut(token.0) else { continue };
            match slot {
                Slot::Free | Slot::Reserved => {}
                Slot::Busy { wakes } => *wakes = 2.min(*wakes + 1),
                Slot::Idle(_) => {
                    let worked = std::mem::replace(slot, Slot::Busy { wakes: 0 });
                    if let Slot::Idle(item) = worked {
                        out.push((token, item));
                    }
                }
            }
        }
        inner.busy += out.len() - before;
    }

    /// Makes a busy item idle again. If the item was woken in the meantime, it stays busy and is returned to the
    /// caller, once per wake-up. If the slab is closed, the item is dropped.
    pub(crate) fn put_back(&self, token: Token, item: T) -> Option<T> {
        let mut inner = self.inner();
        if inner.closed {
            inner.remove(token.0);
            return None;
        }
        let slot = &mut inner.slots[token.0];
        if let Slot::Busy { wakes: wakes @ 1.. } = slot {
            *wakes -= 1;
            return Some(item);
        }
        *slot = Slot::Idle(item);
        inner.busy -= 1;
        None
    }

    /// Frees the slot of a busy item that will not be put back.
    pub(crate) fn remove(&self, token: Token) {
        self.inner().remove(token.0);
    }

    /// Closes the slab. Idle items are dropped immediately, and busy items when they are put back. Later inserts fail.
    pub(crate) fn close(&self) {
        let mut inner = self.inner();
        inner.closed = true;
        for number in 0..inner.slots.len() {
            if matches!(inner.slots[number], Slot::Idle(_)) {
                inner.remove(number);
            }
        }
    }

    fn inner(&self) -> MutexGuard<'_, Inner<T>> {
        platform::sync::lock(&self.0)
    }
}

impl<T> Inner<T> {
    fn remove(&mut self, number: usize) {
        let left = std::mem::replace(&mut self.slots[number], Slot::Free);
        self.busy -= usize::from(matches!(left, Slot::Busy { .. }));
        self.free.push(number);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn connections(count: u32) -> Connections<u32> {
        let connections = Connections::new();
        for item in 0..count {
            let seated = connections.insert(count as usize, |_| Ok::<_, ()>(item));
            assert_eq!(seated, Some(Ok(())));
        }
        connections
    }

    fn called(connections: &Connections<u32>, number: usize) -> Vec<(Token, u32)> {
        let mut out = Vec::new();
        connections.wake([Token(number)].into_iter(), &mut out);
        out
    }

    #[test]
    fn wake_up_for_a_busy_connection_is_not_lost() {
        let connections = connections(2);
        assert_eq!(called(&connections, 1), [(Token(1), 1)]);
        assert_eq!((called(&connections, 1), called(&connections, 1)), (vec![], vec![]));
        assert_eq!(connections.put_back(Token(1), 1), Some(1), "the first wake-up");
        assert_eq!(connections.put_back(Token(1), 1), Some(1), "the second wake-up");
        assert_eq!(connections.busy(), 1);
        assert_eq!((connections.put_back(Token(1), 1), connections.busy()), (None, 0));
        assert_eq!(called(&connections, 1), [(Token(1), 1)]);
    }

    #[test]
    fn connection_table_enforces_its_limit_and_reuses_free_slots() {
        let connections = connections(2);
        assert_eq!(connections.insert(2, |_| Ok::<_, ()>(9)), None);
        called(&connections, 0);
        connections.remove(Token(0));
        assert_eq!(connections.len(), 1);
        assert_eq!(connections.insert(2, |_| Err(())), Some(Err(())));
        assert_eq!(connections.len(), 1, "a failed insert frees the slot");
        assert_eq!(connections.insert(2, |token| Ok::<_, ()>(token.0 as u32)), Some(Ok(())));
        assert_eq!(called(&connections, 0), [(Token(0), 0)]);
    }

    #[test]
    fn close_drops_idle_connections_at_once_and_busy_ones_when_put_back() {
        let connections = connections(2);
        called(&connections, 0);
        called(&connections, 0);
        connections.close();
        assert_eq!(connections.len(), 1);
        assert_eq!(connections.put_back(Token(0), 0), None, "dropped despite the wake-up");
        assert_eq!((connections.len(), connections.insert(2, |_| Ok::<_, ()>(9))), (0, None));
        assert_eq!(connections.busy(), 0);
    }
}
