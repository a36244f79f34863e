//! CAS registers that have a replica replaced while a proposal is in flight.

use std::assert_matches;
use std::time::Duration;

use cluster::NodeId;
use quorum::{Config, Entry, Key, Message, OpId, Reply, Request, Value, Version};

use crate::replies::held;
use crate::rig::Rig;
use crate::wire::{Fate, Letter, all, dropping, is_store};

const A_WHILE: Duration = Duration::from_secs(2);

/// The way in which the second replica is replaced.
#[derive(Clone, Copy)]
pub(crate) enum Replaced {
    /// The replica restarts with an empty disk.
    Disk,
    /// Another node replaces the replica in the layout.
    Node,
}

/// A CAS register with the value "old" in a five-node cluster.
struct Cell {
    rig: Rig,
    replicas: [NodeId; 3],
    /// A node that is not a replica of the register.
    proposer: NodeId,
    /// The operation and the entry that stored "old".
    old: (OpId, Entry),
}

fn key() -> Key {
    Key::cell("key")
}

/// Drops every message that could repair the register's replicas.
fn but_repairs(letter: &Letter) -> Fate {
    match &letter.message {
        Message::Prepare { key: other, .. } | Message::Store { key: other, .. }
            if *other == key() =>
        {
            Fate::Drop
        }
        Message::Compare { .. } => Fate::Drop,
        _ => Fate::Deliver,
    }
}

impl Cell {
    fn new(config: Config) -> Self {
        let mut rig = Rig::new(config.with_hints_max(0), 5);
        let [first, second, third, proposer, _] = rig.preference(key().as_str())[..] else {
            panic!("five nodes");
        };
        rig.request(proposer, Request::put(key(), "old"));
        let old =
            rig.deliver_recorded().into_iter().rev().find_map(|letter| match letter.message {
                Message::Store { op, entry, .. } => Some((op, entry)),
                _ => None,
            });
        Self { rig, replicas: [first, second, third], proposer, old: old.expect("a Store message") }
    }

    /// Makes the first two replicas promise a high ballot, then replaces the second replica. Returns the proposer's
    /// delayed message to the first replica, which proposes "old" again with that ballot.
    fn promise_and_replace(&mut self, how: Replaced) -> Letter {
        let (from, [first, second, third], (op, old)) =
            (self.proposer, self.replicas, self.old.clone());
        let (rig, ballot) = (&mut self.rig, Version::new(100, from, op));
        for to in [first, second] {
            let message = Message::Prepare { op, key: key(), ballot, tries: 9 };
            rig.hand_over(Letter { from, to, message });
        }
        match how {
            Replaced::Disk => {
                rig.wipe(second);
            }
            Replaced::Node => {
                let others = rig.preference("any").into_iter().filter(|&node| node != second);
                rig.request(third, Request::layout(Some(others.collect())));
            }
        }
        // The new replica fetches from the two remaining replicas.
        rig.run(A_WHILE, |letter| match letter.message {
            Message::Page { .. } if letter.from == second => Fate::Drop,
            _ => but_repairs(letter),
        });
        // Restart all nodes to check that the fetched state is durable.
        for node in rig.preference("any") {
            rig.reboot(node);
        }
        rig.run(A_WHILE, but_repairs);
        let entry = Entry { version: ballot, ..old };
        // A hint is accepted like a proposal, but regardless of its sender's incarnation or layout.
        Letter { from, to: first, message: Message::Hint { key: key(), entry } }
    }

    /// Sends `request` to the third replica. If `takes_part` is `true`, that coordinator reaches only the first
    /// replica. Otherwise it reaches every node except the first replica.
    fn ask(&mut self, request: Request, takes_part: bool) -> Reply {
        let [first, _, third] = self.replicas;
        let id = self.rig.request(third, request);
        self.rig.run(A_WHILE, |letter| match (letter.to == first) == takes_part {
            true if !matches!(letter.message, Message::Compare { .. }) => all(letter),
            _ => but_repairs(letter),
        });
        self.rig.reply(id)
    }

    fn read(&mut self, with_first: bool) -> Option<Value> {
        held(&self.ask(Request::get(key()), with_first)).0
    }

    /// Checks that the register still holds `value` after the `late` proposal has arrived.
    fn check_after(&mut self, late: Letter, value: Option<Value>) -> Result<(), String> {
        self.rig.hand_over(late);
        match self.read(true) {
            read if read == value => Ok(()),
            read => Err(format!("the cell held {value:?}, and goes back to {read:?}")),
        }
    }
}

/// Unless the new replica inherits the promise, it could choose a value with the third replica at a ballot that the
/// late proposal overrides.
pub(crate) fn promises_are_inherited(config: Config, how: Replaced) -> Result<(), String> {
    let mut cell = Cell::new(config);
    let late = cell.promise_and_replace(how);
    let reply = cell.ask(Request::put(key(), "new"), false);
    assert_matches!(reply, Reply::Written { .. });
    cell.check_after(late, Some("new".into()))
}

/// One replica has accepted a value and the new replica copies it. These two must not count as a majority.
pub(crate) fn copies_choose_nothing(config: Config, how: Replaced) -> Result<(), String> {
    let mut cell = Cell::new(config);
    let third = cell.replicas[2];
    cell.rig.request(cell.proposer, Request::put(key(), "half"));
    cell.rig.deliver(dropping(|it| is_store(it) && it.to != third));
    cell.rig.run(A_WHILE, but_repairs);
    let late = cell.promise_and_replace(how);
    let read = cell.read(false);
    assert_eq!(read, Some("half".into()));
    cell.check_after(late, read)
}

#[test]
fn late_paxos_proposal_does_not_undo_a_write_after_a_replica_is_replaced() {
    for how in [Replaced::Disk, Replaced::Node] {
        assert_eq!(promises_are_inherited(Config::default(), how), Ok(()));
    }
}

#[test]
fn late_paxos_proposal_does_not_undo_a_read_value_after_a_replica_is_replaced() {
    for how in [Replaced::Disk, Replaced::Node] {
        assert_eq!(copies_choose_nothing(Config::default(), how), Ok(()));
    }
}
