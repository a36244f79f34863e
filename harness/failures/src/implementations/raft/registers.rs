//! The state machine that the suite replicates.

use std::collections::BTreeMap;

use ::raft::{Image, LogIndex, StateMachine};
use cluster::Digest;
use serde::{Deserialize, Serialize};

/// A state machine of registers that also records a digest of every applied write.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Registers {
    values: BTreeMap<u32, u64>,
    pub(super) log: Vec<u64>,
}

impl Registers {
    /// Returns the digests of all applied writes.
    pub(crate) fn log(&self) -> &[u64] {
        &self.log
    }
}

/// [`Registers`], in memory or in a durable machine.
pub(crate) trait RegisterMachine:
    StateMachine<Command = Command, Query = Query, Answer = Told>
{
}

impl<S: StateMachine<Command = Command, Query = Query, Answer = Told>> RegisterMachine for S {}

/// A query on the registers.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub enum Query {
    /// Reads the value of the given register.
    Value(u32),
    /// Reads the digests of all applied writes.
    Log,
}

/// The result of a query.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Told {
    /// The result of [`Query::Value`].
    Value(Option<u64>),
    /// The result of [`Query::Log`].
    Log(Vec<u64>),
}

/// A write to a register.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub struct Command {
    /// The register to write.
    pub key: u32,
    /// The new value.
    pub value: u64,
}

impl StateMachine for Registers {
    type Command = Command;
    type Output = ();
    type Query = Query;
    type Answer = Told;
    type Snapshot = Image<Self>;

    fn apply(&mut self, _: LogIndex, command: &Command) {
        self.values.insert(command.key, command.value);
        self.log.push(Digest::of(command));
    }

    fn query(&self, query: &Query) -> Told {
        match query {
            Query::Value(key) => Told::Value(self.values.get(key).copied()),
            Query::Log => Told::Log(self.log.clone()),
        }
    }
}
