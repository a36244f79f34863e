//! The map's copy-on-write snapshot, which is serialized incrementally while the map continues to change.

use bytes::Bytes;
use raft::{Part, Snapshot, Unreadable};
use serde::{Deserialize, Serialize};

use super::item::Held;
use super::keys::Keys;
use super::pair::Pair;
use super::touched::Touched;
use super::{Map, Millis};

/// A point-in-time copy of the map. The serialized form is a [`Stored`] in postcard encoding, then the modification
/// indexes of the keys, then the size of the last rewind, if any.
#[derive(Clone)]
pub(crate) struct Frozen {
    now: Millis,
    rewound: Millis,
    keys: Keys,
    /// The expiry times of the keys that have been serialized so far.
    deadlines: Vec<(Millis, Bytes)>,
    touched: Touched,
    next: Next,
}

#[derive(Clone, Copy)]
enum Next {
    Head,
    Held,
    Deadlines,
    Touched,
    End,
}

/// The contents of a snapshot. The keys may be in any order.
#[derive(Deserialize)]
struct Stored {
    now: Millis,
    held: Vec<(Bytes, Held)>,
    deadlines: Vec<(Millis, Bytes)>,
}

/// The number of deadlines serialized per step.
const DEADLINES: usize = 1_000;

impl Frozen {
    /// Appends the next piece of the snapshot to `bytes`. Returns `false` if the snapshot is already complete.
    fn write(&mut self, bytes: &mut Vec<u8>) -> bool {
        match self.next {
            Next::Head => {
                put(bytes, &self.now);
                put(bytes, &self.keys.len());
                self.next = Next::Held;
            }
            Next::Held => {
                let deadlines = &mut self.deadlines;
                let was_left = self.keys.pop_part(|key, held| {
                    put(bytes, &(key, held));
                    deadlines.extend(held.until.map(|until| (until, key.clone())));
                });
                if !was_left {
                    put(bytes, &deadlines.len());
                    self.next = Next::Deadlines;
                }
            }
            Next::Deadlines => {
                // Like the keys, the deadlines are freed incrementally.
                let count = platform::limit("deadlines per step", DEADLINES, 1..=4);
                let left = self.deadlines.len().saturating_sub(count);
                self.deadlines.drain(left..).for_each(|deadline| put(bytes, &deadline));
                if left == 0 {
                    self.next = Next::Touched;
                }
            }
            Next::Touched => {
                bytes.extend(self.touched.written());
                if self.rewound > 0 {
                    put(bytes, &self.rewound);
                }
                self.next = Next::End;
            }
            Next::End => return false,
        }
        true
    }
}

fn put(bytes: &mut Vec<u8>, value: &impl Serialize) {
    postcard::to_extend(value, bytes).expect("numbers and bytes are serializable");
}

impl Snapshot<Map> for Frozen {
    fn take(map: &Map) -> Self {
        let (keys, touched) = (map.held.clone(), map.touched.clone());
        let (now, rewound) = (map.now, map.rewound);
        Self { now, rewound, keys, deadlines: Vec::new(), touched, next: Next::Head }
    }

    fn read(&mut self, max: usize) -> Part {
        let mut bytes = Vec::new();
        while bytes.len() < max && self.write(&mut bytes) {}
        if bytes.is_empty() { Part::End } else { Part::Bytes(bytes) }
    }

    fn restore(map: &mut Map, bytes: &[u8]) -> Result<(), Unreadable> {
        let (Stored { now, held, deadlines }, rest) =
            cluster::encoding::read_prefix(bytes).map_err(Unreadable)?;
        let (touched, rest) = Touched::read(rest)?;
        let (rewound, rest) = match rest {
            [] => (0, rest),
            rest => cluster::encoding::read_prefix(rest).map_err(Unreadable)?,
        };
        if !rest.is_empty() {
            return Err(Unreadable(format!("{} unexpected trailing bytes", rest.len())));
        }
        let mut keys = Keys::default();
        for (key, Held { value, until }) in held {
            keys.insert(Pair::lasting(&key, &value, until).into());
        }
        let deadlines = deadlines.into_iter().collect();
        let reservations = std::mem::take(&mut map.reservations);
        *map =
            Map { now, rewound, held: keys, deadlines, touched, cleared: Vec::new(), reservations };
        Ok(())
    }
}
