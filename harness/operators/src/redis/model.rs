//! A model of a few Redis keys, which draws commands and predicts their replies.

use std::collections::BTreeMap;

use cluster::Rng;

use super::connection::Frame;

/// The lifetime of every key that has one, in seconds. It exceeds the duration of a run.
pub(super) const LIFETIME: i64 = 36_000;
const KEYS: u64 = 3;

/// The commands that a server supports, as listed in `docs/redis.md`. Each includes the previous ones.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Support {
    Plain,
    Cells,
    All,
}

#[derive(Clone)]
pub(super) struct Model {
    /// The start of every key, which no other client uses.
    pub(super) prefix: String,
    keys: BTreeMap<String, Entry>,
}

#[derive(Clone, Default)]
struct Entry {
    value: String,
    expires: bool,
}

/// A command and its reply. An error has only its first word.
pub(super) type Call = (String, Frame);

pub(super) fn status(text: &str) -> Frame {
    Frame::SimpleString(text.into())
}

fn number(value: impl TryInto<i64>) -> Frame {
    Frame::Integer(value.try_into().unwrap_or(i64::MAX))
}

fn text(value: &str) -> Frame {
    Frame::BulkString(value.into())
}

fn value(entry: Option<&Entry>) -> Frame {
    entry.map_or(Frame::Null, |it| text(&it.value))
}

pub(super) fn refusal() -> Frame {
    Frame::Error("ERR".to_owned())
}

impl Model {
    pub(super) fn new(rng: &mut Rng) -> Self {
        // `quorum` must escape the characters with which it marks escaped keys and keyspaces.
        let start = ["", "", "", "é", "\u{10ffff}", "\u{10fffe}", "\0"][rng.index(7)];
        Self { prefix: format!("{start}redis-{:08x}-", rng.next() >> 32), keys: BTreeMap::new() }
    }

    pub(super) fn any_key(&self, rng: &mut Rng) -> String {
        format!("{}{}", self.prefix, rng.below(KEYS))
    }

    /// Returns the keys in ascending order.
    pub(super) fn names(&self) -> Vec<Frame> {
        self.keys.keys().map(|key| text(key)).collect()
    }

    pub(super) fn remove(&mut self, key: &str) -> bool {
        self.keys.remove(key).is_some()
    }

    fn set(&mut self, key: &str, value: &str, expires: bool) -> Option<Entry> {
        self.keys.insert(key.to_owned(), Entry { value: value.to_owned(), expires })
    }

    /// Applies a random command.
    pub(super) fn draw(&mut self, support: Support, rng: &mut Rng) -> Call {
        let (key, other) = (self.any_key(rng), self.any_key(rng));
        let new = if rng.below(3) > 0 {
            rng.within(1..=999).to_string()
        } else {
            "v".repeat(1 << rng.below(9))
        };
        match (rng.below(3), support) {
            (1, Support::Cells | Support::All) => self.conditional(&key, &new, rng),
            (2, Support::All) => self.edit(&key, &other, &new, rng),
            _ => self.plain(&key, &other, &new, rng),
        }
    }

    fn plain(&mut self, key: &str, other: &str, new: &str, rng: &mut Rng) -> Call {
        let (entry, second) = (self.keys.get(key), self.keys.get(other));
        match rng.below(11) {
            0 | 1 => (format!("GET {key}"), value(entry)),
            2 => (format!("MGET {key} {other}"), Frame::Array(vec![value(entry), value(second)])),
            3 => (format!("EXISTS {key} {other}"), number(entry.iter().chain(&second).count())),
            4 => (
                format!("TTL {key}"),
                number(entry.map_or(-2, |it| if it.expires { LIFETIME } else { -1 })),
            ),
            5 => (
                format!("DEL {key} {other}"),
                number(u8::from(self.remove(key)) + u8::from(self.remove(other))),
            ),
            6 => self.put(format!("SET {key} {new}"), &[key], new, false),
            7 => self.put(format!("MSET {key} {new} {other} {new}"), &[key, other], new, false),
            8 => self.put(format!("SET {key} {new} EX {LIFETIME}"), &[key], new, true),
            9 => self.put(format!("PSETEX {key} {LIFETIME}000 {new}"), &[key], new, true),
            _ => (format!("SET {key} {new} EX 0"), refusal()),
        }
    }

    fn put(&mut self, command: String, keys: &[&str], new: &str, expires: bool) -> Call {
        keys.iter().for_each(|key| drop(self.set(key, new, expires)));
        (command, status("OK"))
    }

    /// Applies a command whose effect depends on the current value.
    fn conditional(&mut self, key: &str, new: &str, rng: &mut Rng) -> Call {
        let exists = self.keys.contains_key(key);
        match rng.below(9) {
            kind @ (0 | 1) => {
                let command = format!("SET {key} {new} {}", ["NX", "XX"][kind as usize]);
                if exists == (kind == 1) {
                    self.put(command, &[key], new, false)
                } else {
                    (command, Frame::Null)
                }
            }
            2 => (
                format!("SETNX {key} {new}"),
                number(!exists && self.set(key, new, false).is_none()),
            ),
            3 => (
                format!("SET {key} {new} GET PX {LIFETIME}000"),
                value(self.set(key, new, true).as_ref()),
            ),
            4 => (format!("GETDEL {key}"), value(self.keys.remove(key).as_ref())),
            5 => (format!("INCR {key}"), self.add(key, 1).map_or(refusal(), number)),
            6 => (format!("DECRBY {key} 7"), self.add(key, -7).map_or(refusal(), number)),
            7 => (format!("EXPIRE {key} {LIFETIME}"), number(self.set_expiry(key, true).is_some())),
            _ => (format!("PERSIST {key}"), number(self.set_expiry(key, false) == Some(true))),
        }
    }

    /// Adds `amount` to the integer in `key`. Returns `None` if the key has another value.
    fn add(&mut self, key: &str, amount: i64) -> Option<i64> {
        let entry = self
            .keys
            .entry(key.to_owned())
            .or_insert(Entry { value: "0".to_owned(), expires: false });
        let old = entry.value.parse::<i64>().ok().filter(|it| it.to_string() == entry.value)?;
        entry.value = old.checked_add(amount)?.to_string();
        Some(old + amount)
    }

    /// Returns whether the key had an expiry, or `None` if it does not exist.
    fn set_expiry(&mut self, key: &str, expires: bool) -> Option<bool> {
        Some(std::mem::replace(&mut self.keys.get_mut(key)?.expires, expires))
    }

    /// Applies a command that only `raft` supports.
    fn edit(&mut self, key: &str, other: &str, new: &str, rng: &mut Rng) -> Call {
        let (old, is_taken) = (self.keys.get(key).cloned(), self.keys.contains_key(other));
        let Entry { value: mut edited, expires } = old.clone().unwrap_or_default();
        match rng.below(14) {
            0 => (format!("STRLEN {key}"), number(edited.len())),
            1 => {
                let [start, end] = [(); 2].map(|()| rng.below(9) as i64 - 4);
                let place = |it: i64| if it < 0 { (it + edited.len() as i64).max(0) } else { it };
                let is_reversed = end < start && start < 0;
                let part = (0..)
                    .zip(edited.chars())
                    .filter(|it| !is_reversed && (place(start)..=place(end)).contains(&it.0));
                (
                    format!("GETRANGE {key} {start} {end}"),
                    text(&String::from_iter(part.map(|it| it.1))),
                )
            }
            2 => (format!("TYPE {key}"), status(old.map_or("none", |_| "string"))),
            3 => self.put(format!("SET {key} {new} KEEPTTL"), &[key], new, expires),
            4 => {
                self.set(key, &(edited.clone() + new), expires);
                (format!("APPEND {key} {new}"), number(edited.len() + new.len()))
            }
            5 => {
                edited = format!("{edited:\0<3}");
                edited.replace_range(2..3, "7");
                self.set(key, &edited, expires);
                (format!("SETRANGE {key} 2 7"), number(edited.len()))
            }
            6 => {
                self.set_expiry(key, false);
                (format!("GETEX {key} PERSIST"), value(old.as_ref()))
            }
            7 => {
                let option = ["NX", "XX"][rng.index(2)];
                let applies = expires == (option == "XX") && self.set_expiry(key, true).is_some();
                (format!("PEXPIRE {key} {LIFETIME}000 {option}"), number(applies))
            }
            8 if old.is_some() || is_taken => {
                (format!("MSETNX {key} {new} {other} {new}"), number(0))
            }
            8 => (
                self.put(format!("MSETNX {key} {new} {other} {new}"), &[key, other], new, false).0,
                number(1),
            ),
            11 => {
                let command = format!("INCRBYFLOAT {key} 0.5");
                match old.map_or(Ok(0.0), |it| it.value.parse::<f64>()) {
                    // Only halves have the same digits in binary and in decimal arithmetic.
                    Ok(value) if value.abs() < 1e9 && (value * 2.0).fract() == 0.0 => {
                        let sum = (value + 0.5).to_string();
                        self.set(key, &sum, expires);
                        (command, text(&sum))
                    }
                    Ok(_) => (format!("GET {key}"), text(&edited)),
                    Err(_) => (command, refusal()),
                }
            }
            12 => (format!("EXPIREAT {key} 1"), number(self.remove(key))),
            13 => {
                self.set_expiry(key, true);
                (format!("GETEX {key} EX {LIFETIME}"), value(old.as_ref()))
            }
            kind => {
                let (name, reply) = if kind == 9 {
                    ("RENAME", status("OK"))
                } else {
                    ("RENAMENX", number(!is_taken))
                };
                if let Some(entry) = old.clone().filter(|_| kind == 9 || !is_taken) {
                    self.keys.remove(key);
                    self.keys.insert(other.to_owned(), entry);
                }
                (format!("{name} {key} {other}"), old.map_or(refusal(), |_| reply))
            }
        }
    }
}
