//! Creates and deletes keys, and checks paged listings of them.

use std::collections::BTreeMap;

use ::quorum::{Guarantee as Promise, Key, Keys, Reply, Request, Response};
use cluster::Rng;

use super::broken;
use crate::checkers::guarantee::Violation;
use crate::native::Ended;

const PREFIX: &str = "listed ";
const KEYS: usize = 8;

/// Lists a set of keys page by page while modifying them. A page must contain every key in its range that existed
/// throughout the request, and no key that was absent throughout.
#[derive(Default)]
pub(super) struct Directory {
    keys: [Presence; KEYS],
    /// The key after which the next page begins.
    cursor: Option<Key>,
    asked: BTreeMap<u64, Asked>,
}

/// The client's knowledge of whether a key exists.
#[derive(Clone, Copy, Default)]
struct Presence {
    /// Whether the last acknowledged write was a put.
    has_value: bool,
    is_being_written: bool,
    /// Whether a put with an unknown outcome may take effect at any time.
    may_appear: bool,
    /// Whether a deletion with an unknown outcome may take effect at any time.
    may_vanish: bool,
}

enum Asked {
    Write { index: usize, has_value: bool },
    Page(Page),
}

struct Page {
    after: Option<Key>,
    max: usize,
    /// For each key, whether it must be listed, or `None` if both results are valid.
    expected: [Option<bool>; KEYS],
}

fn key(index: usize) -> Key {
    Key::from(format!("{PREFIX}{index}"))
}

impl Presence {
    fn certain(self) -> Option<bool> {
        let may_change = if self.has_value { self.may_vanish } else { self.may_appear };
        (!self.is_being_written && !may_change).then_some(self.has_value)
    }
}

impl Page {
    fn judge(&self, page: &Keys, promise: Promise) -> Result<(), Violation> {
        let Self { after, max, expected } = self;
        let wrong = |what: &str| broken(format!("{max} keys after {after:?} are {page:?}: {what}"));
        let is_covered = |key: &Key| {
            after.as_ref().is_none_or(|after| key > after)
                && page.next.as_ref().is_none_or(|next| key <= next)
        };
        let is_wanted = |key: &Key| key.as_str().starts_with(PREFIX) && is_covered(key);
        if page.keys.len() > *max || !page.keys.is_sorted_by(|one, other| one < other) {
            return wrong("too many, or out of order");
        }
        if !page.keys.iter().chain(&page.next).all(is_wanted) {
            return wrong("a key is outside the range");
        }
        for (key, expected) in (0..KEYS).map(key).zip(expected) {
            let is_listed = page.keys.contains(&key);
            if promise >= Promise::Regular && is_covered(&key) && *expected == Some(!is_listed) {
                return wrong(&format!(
                    "{key} {}",
                    if is_listed { "has no value" } else { "is missing" }
                ));
            }
        }
        Ok(())
    }
}

impl Directory {
    /// Returns a new request with the id `number`.
    pub(super) fn ask(&mut self, number: u64, rng: &mut Rng) -> Request {
        let index = rng.index(KEYS);
        if self.keys[index].is_being_written || rng.chance(500_000) {
            let (after, max) = (self.cursor.take(), 1 + rng.index(4));
            let expected = self.keys.map(Presence::certain);
            self.asked.insert(number, Asked::Page(Page { after: after.clone(), max, expected }));
            return Request::List { prefix: PREFIX.into(), after, max };
        }
        self.keys[index].is_being_written = true;
        for asked in self.asked.values_mut() {
            if let Asked::Page(page) = asked {
                page.expected[index] = None;
            }
        }
        let has_value = rng.chance(750_000);
        self.asked.insert(number, Asked::Write { index, has_value });
        match has_value {
            true => Request::put(key(index), &number.to_be_bytes()[..]),
            false => Request::delete(key(index)),
        }
    }

    /// Checks the result of a request. Ignores results of requests that `ask` did not create.
    pub(super) fn heard(&mut self, end: &Ended<Response>) -> Result<(), Violation> {
        match (self.asked.remove(&end.number), &end.response) {
            (Some(Asked::Write { index, has_value }), response) => {
                let key = &mut self.keys[index];
                key.is_being_written = false;
                match response {
                    Some(Ok(Reply::Written { guarantee, .. }))
                        if *guarantee >= Promise::Regular =>
                    {
                        key.has_value = has_value;
                    }
                    Some(Err(error)) if error.is_without_effect() => {}
                    _ if has_value => key.may_appear = true,
                    _ => key.may_vanish = true,
                }
                Ok(())
            }
            (None, _) | (_, None | Some(Err(_))) => Ok(()),
            (Some(Asked::Page(asked)), Some(Ok(reply))) => {
                if let Reply::Value { value: Some(value), guarantee, .. } = reply
                    && let Ok(page) = Keys::try_from(value)
                {
                    self.cursor.clone_from(&page.next);
                    return asked.judge(&page, *guarantee);
                }
                broken(format!("a listing was answered with {reply:?}"))
            }
        }
    }
}
