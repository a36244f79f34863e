//! A shared shopping cart workload for keys with siblings. Each shopper replaces the values that it last read.

use std::collections::BTreeMap;

use ::quorum::{Context, Guarantee as Promise, Key, Reply, Request, Response, Siblings};
use cluster::Rng;

use crate::checkers::guarantee::{Guarantee, Violation};
use crate::native::{Ended, Question};

const CART: &str = "native cart";
const SHOPPERS: usize = 3;

/// Reads and replaces the siblings of a single key. A read must return every acknowledged value that no write has tried
/// to replace, and no value that an acknowledged write has replaced.
///
/// Each value is the id of the request that wrote it. The id of the most recent request serves as a logical clock.
#[derive(Default)]
pub(super) struct Cart {
    last: u64,
    is_finishing: bool,
    /// The context and the values of each shopper's last read.
    read: [(Context, Vec<u64>); SHOPPERS],
    asked: BTreeMap<u64, Asked>,
    values: BTreeMap<u64, Fate>,
}

enum Asked {
    Read { shopper: usize },
    Write { replaces: Vec<u64> },
}

/// The state of a written value.
#[derive(Default)]
struct Fate {
    /// The logical time at which the value's write was acknowledged.
    written: Option<u64>,
    /// Whether a write that replaces the value has been sent.
    may_be_replaced: bool,
    /// The logical time at which a replacing write was first acknowledged.
    replaced: Option<u64>,
}

impl Cart {
    /// Returns a new request with the id `number`, which must exceed all earlier ids.
    pub(super) fn ask(&mut self, number: u64, rng: &mut Rng) -> Question<Request> {
        self.last = number;
        let shopper = rng.index(SHOPPERS);
        if self.is_finishing || rng.chance(500_000) {
            self.asked.insert(number, Asked::Read { shopper });
            return Question::new(number, Request::get(Key::siblings(CART))).once();
        }
        let (context, replaces) = self.read[shopper].clone();
        for value in &replaces {
            self.values.entry(*value).or_default().may_be_replaced = true;
        }
        self.values.insert(number, Fate::default());
        self.asked.insert(number, Asked::Write { replaces });
        Question::new(number, Request::replace(CART, &number.to_be_bytes()[..], context)).once()
    }

    /// Returns `true` if `number` is a pending request of the cart.
    pub(super) fn awaits(&self, number: u64) -> bool {
        self.asked.contains_key(&number)
    }

    /// Returns the number of pending requests.
    pub(super) fn open(&self) -> usize {
        self.asked.len()
    }

    /// Checks the `values` that request `number` read.
    fn judge(&self, number: u64, values: &[u64], promise: Promise) -> Result<(), Violation> {
        let broken = |guarantee, value: &u64, what| {
            Err(Violation::new(
                guarantee,
                format!("read {number} found {values:?}: {value} {what}"),
            ))
        };
        let is_before = |moment: Option<u64>| moment.is_some_and(|after| after < number);
        for value in values {
            match self.values.get(value) {
                None => return broken(Guarantee::VersionSafety, value, "was never written"),
                Some(fate) if promise >= Promise::Regular && is_before(fate.replaced) => {
                    return broken(Guarantee::RegularReads, value, "was replaced before");
                }
                Some(_) => {}
            }
        }
        let is_lost = |(value, fate): &(&u64, &Fate)| {
            is_before(fate.written) && !fate.may_be_replaced && !values.contains(value)
        };
        match self.values.iter().find(is_lost).filter(|_| promise >= Promise::Regular) {
            Some((value, _)) => broken(Guarantee::Durability, value, "was written, and is lost"),
            None => Ok(()),
        }
    }

    /// Records and checks the result of one of the cart's requests.
    pub(super) fn heard(&mut self, end: &Ended<Response>) -> Result<(), Violation> {
        let mismatch = |reply: &dyn std::fmt::Debug| {
            let what = format!("sibling request {} got an unexpected reply: {reply:?}", end.number);
            Violation::new(Guarantee::VersionSafety, what)
        };
        match (self.asked.remove(&end.number), &end.response) {
            // Keys with siblings are at most regular.
            (
                _,
                Some(Ok(
                    reply @ (Reply::Value { guarantee, .. } | Reply::Written { guarantee, .. }),
                )),
            ) if *guarantee > Promise::Regular => return Err(mismatch(reply)),
            (Some(Asked::Write { .. }), Some(Err(error))) if error.is_without_effect() => {
                self.values.remove(&end.number);
            }
            (None, _) | (_, None | Some(Err(_))) => {}
            (Some(Asked::Write { replaces }), Some(Ok(Reply::Written { guarantee, .. }))) => {
                if *guarantee >= Promise::Regular {
                    self.values.entry(end.number).or_default().written = Some(self.last);
                    for value in replaces {
                        self.values.entry(value).or_default().replaced.get_or_insert(self.last);
                    }
                }
            }
            (
                Some(Asked::Read { shopper }),
                Some(Ok(Reply::Value { value: Some(value), guarantee, .. })),
            ) => {
                let Siblings { values, context } =
                    Siblings::try_from(value).map_err(|why| mismatch(&why))?;
                let numbers =
                    values.iter().map(|it| it.as_bytes().try_into().map(u64::from_be_bytes));
                let values: Vec<u64> =
                    numbers.collect::<Result<_, _>>().map_err(|_| mismatch(&values))?;
                self.judge(end.number, &values, *guarantee)?;
                self.read[shopper] = (context, values);
            }
            (Some(_), Some(Ok(reply))) => return Err(mismatch(reply)),
        }
        Ok(())
    }

    /// Restricts the cart to reads. Called after healing.
    pub(super) fn finish(&mut self) {
        self.is_finishing = true;
    }
}
