//! Atomic read-modify-write commands, which require the `cell` keyspace (compare-and-set registers).

use std::time::Duration;

use quorum::protocol::Reply as Answer;
use quorum::{Condition as If, Key, Request, StoreError, Value};
use resp::{Condition, Reply, integer};

use super::{Frontend, failed, told};
use crate::program::consistency::Consistency;

/// The update that a command applies to a key.
enum Next {
    /// Leave the key unchanged.
    Stay,
    /// Write this value, with an optional time to live.
    Hold(Value, Option<Duration>),
    /// Write this value, and keep the expiry time of the key.
    Update(Value),
    /// Delete the key.
    Nothing,
}

/// The value and options of a `SET` command.
pub(super) struct Set {
    pub(super) value: Value,
    pub(super) condition: Condition,
    pub(super) expires_in: Option<Duration>,
    pub(super) returns_old: bool,
}

impl Frontend {
    /// Atomically applies `change` to the value of `key`, using a compare-and-set loop. Returns the reply that `change`
    /// computed.
    async fn change(
        &self,
        consistency: Consistency,
        key: Key,
        change: impl Fn(Option<&Value>) -> Result<(Next, Reply), Reply>,
    ) -> Result<Reply, Reply> {
        let since = platform::now();
        let mut answer = self.ask(consistency.get(key.clone())).await.map_err(failed)?;
        loop {
            let Answer::Value { value, version, .. } = answer else {
                return Err(failed(StoreError::Mismatch));
            };
            let (next, reply) = change(value.as_ref())?;
            let put = |value| consistency.put(key.clone(), value);
            let write = match next {
                Next::Stay => return Ok(reply),
                Next::Hold(new, span) => lasting(put(new), span),
                Next::Update(new) if value.is_some() => put(new).keeping_expiry(),
                // The cell may still hold an expired value, whose expiry time does not apply to a new key.
                Next::Update(new) => put(new),
                Next::Nothing => consistency.delete(key.clone()),
            };
            let write = write.only_if(If::Version(version));
            // If the key has changed since the read, the reply contains the current value for the next attempt.
            answer = self.ask(write).await.map_err(failed)?;
            if matches!(answer, Answer::Written { .. }) {
                return Ok(reply);
            }
            if platform::since(since) > self.config.timeout() {
                let what =
                    "TRYAGAIN every attempt conflicted with a concurrent write; nothing was done";
                return Err(Reply::Error(what.to_owned()));
            }
        }
    }

    /// Executes `write` if `condition` holds. Returns whether the write was applied.
    async fn write_if(&self, write: Request, condition: If) -> Result<bool, Reply> {
        let answer = self.ask(write.only_if(condition)).await.map_err(failed)?;
        Ok(matches!(answer, Answer::Written { .. }))
    }

    /// Executes `SET`. Without a condition and without `GET`, this works in every keyspace.
    pub(super) async fn set(
        &self,
        consistency: Consistency,
        key: Key,
        Set { value, condition, expires_in, returns_old }: Set,
    ) -> Result<Reply, Reply> {
        if returns_old {
            let change = |old: Option<&Value>| {
                let sets = match condition {
                    Condition::Always => true,
                    Condition::IfAbsent => old.is_none(),
                    Condition::IfPresent => old.is_some(),
                };
                let next = if sets { Next::Hold(value.clone(), expires_in) } else { Next::Stay };
                Ok((next, told(old)))
            };
            return self.change(consistency, key, change).await;
        }
        let write = lasting(consistency.put(key, value), expires_in);
        let is_set = match condition {
            Condition::Always => self.ask(write).await.map(|_| true).map_err(failed)?,
            Condition::IfAbsent => self.write_if(write, If::Absent).await?,
            Condition::IfPresent => self.write_if(write, If::Present).await?,
        };
        Ok(if is_set { Reply::Ok } else { Reply::Nil })
    }

    /// Adds `by` to the integer stored at `key`. The key keeps its expiry time.
    pub(super) async fn add(
        &self,
        consistency: Consistency,
        key: Key,
        by: i64,
    ) -> Result<Reply, Reply> {
        let change = |old: Option<&Value>| {
            let number = old.map_or(Some(0), |old| integer(old.as_bytes()));
            let overflow = || Reply::err("increment or decrement would overflow");
            let sum =
                number.ok_or_else(Reply::not_an_integer)?.checked_add(by).ok_or_else(overflow)?;
            Ok((Next::Update(sum.to_string().into()), Reply::Integer(sum)))
        };
        self.change(consistency, key, change).await
    }

    /// Sets the time to live of `key`, or removes it if `time_to_live` is `None`. Replies 1 if the key was updated, and
    /// 0 otherwise.
    pub(super) async fn expire(
        &self,
        consistency: Consistency,
        key: Key,
        time_to_live: Option<Duration>,
    ) -> Result<Reply, Reply> {
        let change = |old: Option<&Value>| {
            let Some(value) = old else { return Ok((Next::Stay, Reply::Integer(0))) };
            // `PERSIST` replies 0 for a key that has no time to live.
            if time_to_live.is_none() && value.until().is_none() {
                return Ok((Next::Stay, Reply::Integer(0)));
            }
            Ok((Next::Hold(value.clone(), time_to_live), Reply::Integer(1)))
        };
        self.change(consistency, key, change).await
    }

    pub(super) async fn take(&self, consistency: Consistency, key: Key) -> Result<Reply, Reply> {
        let change = |old: Option<&Value>| {
            Ok((if old.is_some() { Next::Nothing } else { Next::Stay }, told(old)))
        };
        self.change(consistency, key, change).await
    }
}

/// Adds `time_to_live`, if given, to `write`.
fn lasting(write: Request, time_to_live: Option<Duration>) -> Request {
    match time_to_live {
        Some(span) => write.expiring(span),
        None => write,
    }
}
