//! The differences between the four programs.

use std::fmt;
use std::process::ExitCode;

use cluster::Rng;
use serde::{Deserialize, Serialize};

use crate::plan::Rarity;
use crate::{datacentres, tables};

pub(crate) const REDIS_PORT: u16 = 6379;

/// A program under test.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[non_exhaustive]
#[allow(missing_docs, reason = "the variants are the names of the programs")]
pub enum Program {
    Bully,
    Raft,
    Dlock,
    Quorum,
}

impl Program {
    /// All programs.
    pub const ALL: [Self; 4] = [Self::Bully, Self::Raft, Self::Dlock, Self::Quorum];

    /// Runs the program's `main` function, and returns the exit code.
    pub(crate) fn main(self) -> u8 {
        let exit = match self {
            Self::Bully => bully::program::main(),
            Self::Raft => raft::program::main(),
            Self::Dlock => dlock::program::main(),
            Self::Quorum => quorum::program::main_with(tables::attach),
        };
        (0..=u8::MAX).find(|&code| ExitCode::from(code) == exit).expect("an exit code is a byte")
    }

    /// Returns `true` if the program replicates a log, and has the commands `recover` and `restore --lineage`.
    pub(crate) fn has_log(self) -> bool {
        matches!(self, Self::Raft | Self::Dlock)
    }

    /// Returns the exit code for a negative result, and for a failure without a more specific code.
    pub(crate) fn negative_code(self) -> u8 {
        if self == Self::Dlock { 75 } else { 1 }
    }

    /// Draws the options of the Redis port. A third of the runs have one.
    pub(crate) fn draw_redis_options(self, rng: &mut Rng) -> String {
        let keyspace = ["register", "cell", "cell", "latest"][rng.index(4)];
        match self {
            _ if rng.below(3) > 0 => String::new(),
            Self::Bully | Self::Dlock => String::new(),
            Self::Raft => format!(" --redis 0.0.0.0:{REDIS_PORT}"),
            Self::Quorum => format!(" --redis 0.0.0.0:{REDIS_PORT} --redis-keyspace {keyspace}"),
        }
    }

    /// Draws the other options of `run` that are the same on all nodes. Long timeouts mean few heartbeats to simulate.
    pub(crate) fn draw_options(self, rarity: Option<Rarity>, rng: &mut Rng) -> String {
        let mut optional = |option| if rng.below(3) == 0 { option } else { "" };
        match self {
            Self::Bully => format!(
                "--timeout 1s --heartbeat 200ms {} {}",
                optional("--candidates"),
                optional("--no-preemption")
            ),
            Self::Raft => {
                let lease = optional("--lease-reads");
                let (every, lag) = (4 << rng.below(6), 100 << rng.below(4));
                format!("--election-timeout 750ms --snapshot-every {every} --lag-max {lag} {lease}")
            }
            Self::Dlock => "--election-timeout 750ms".to_owned(),
            Self::Quorum => format!(
                "--timeout 1s {} {} {} {}",
                optional("--no-speculative-reads"),
                optional("--disk-storage 16"),
                optional("--hint-window 2s"),
                match rng.index(4) {
                    _ if rarity == Some(Rarity::SingleCopy) => "--read-quorum 3 --write-quorum 1",
                    0 | 1 => "",
                    2 => "--replication 5 --read-quorum 3 --write-quorum 3",
                    _ => datacentres::OPTIONS,
                }
            ),
        }
    }
}

impl fmt::Display for Program {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Self::Bully => "bully",
            Self::Raft => "raft",
            Self::Dlock => "dlock",
            Self::Quorum => "quorum",
        })
    }
}
