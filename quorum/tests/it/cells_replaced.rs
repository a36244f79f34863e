//! Cells of which a replica is replaced while a proposer's value is on its way.

use std::time::Duration;

use cluster::NodeId;
use quorum::{Config, Entry, Key, Message, OpId, Reply, Request, Value, Version};

use crate::rig::{Fate, Letter, Rig, all};

const A_WHILE: Duration = Duration::from_secs(2);

/// How the second replica goes.
#[derive(Clone, Copy)]
pub(crate) enum Replaced {
    /// It comes back with an empty disk.
    Disk,
    /// Another node takes its place in the layout.
    Node,
}

/// A cell that holds "old", on five nodes.
struct Cell {
    rig: Rig,
    replicas: [NodeId; 3],
    /// A node that is no replica.
    proposer: NodeId,
    /// How "old" was stored.
    old: (OpId, Entry),
}

fn key() -> Key {
    Key::cell("key")
}

/// Loses all that could bring the cell's replicas into line.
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
        let mut old = None;
        while let Some(letter) = rig.wire.pop_front() {
            if let Message::Store { op, entry, .. } = &letter.message {
                old = Some((*op, entry.clone()));
            }
            rig.hand_over(letter);
        }
        Self { rig, replicas: [first, second, third], proposer, old: old.expect("it is stored") }
    }

    /// The first two replicas promise a great ballot, and the second is replaced. Returns what the proposer has sent to the
    /// first: "old" once more, by that ballot.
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
                rig.restart(second);
            }
            Replaced::Node => {
                let others = rig.preference("any").into_iter().filter(|&node| node != second);
                rig.request(third, Request::layout(Some(others.collect())));
            }
        }
        // The new replica fetches from the two that stay.
        rig.run(A_WHILE, |letter| match letter.message {
            Message::Page { .. } if letter.from == second => Fate::Drop,
            _ => but_repairs(letter),
        });
        // What was fetched is on the disks.
        for node in rig.preference("any") {
            rig.crash(node);
            rig.restart(node);
        }
        rig.run(A_WHILE, but_repairs);
        let entry = Entry { version: ballot, ..old };
        // A hint is accepted as a proposal is, and does not depend on its sender's life or layout.
        Letter { from, to: first, message: Message::Hint { key: key(), entry } }
    }

    /// Asks the third replica, whose questions reach the first one only if it `takes_part`, and then no other.
    fn ask(&mut self, request: Request, takes_part: bool) -> Reply {
        let [first, _, third] = self.replicas;
        let id = self.rig.request(third, request);
        self.rig.run(A_WHILE, |letter| match (letter.to == first) == takes_part {
            true if !matches!(letter.message, Message::Compare { .. }) => all(letter),
            _ => but_repairs(letter),
        });
        self.rig.answer(id).expect("an answer").clone().expect("success")
    }

    fn read(&mut self, with_first: bool) -> Option<Value> {
        match self.ask(Request::get(key()), with_first) {
            Reply::Value { value, .. } => value,
            other => panic!("no value: {other:?}"),
        }
    }

    /// Whether the cell still holds `value` once the `late` proposal has arrived.
    fn check_after(&mut self, late: Letter, value: Option<Value>) -> Result<(), String> {
        self.rig.hand_over(late);
        match self.read(true) {
            read if read == value => Ok(()),
            read => Err(format!("the cell held {value:?}, and goes back to {read:?}")),
        }
    }
}

/// Without the promise, the new replica and the third would choose a ballot that the late one overrules.
pub(crate) fn promises_are_inherited(config: Config, how: Replaced) -> Result<(), String> {
    let mut cell = Cell::new(config);
    let late = cell.promise_and_replace(how);
    let reply = cell.ask(Request::put(key(), "new"), false);
    assert!(matches!(reply, Reply::Written { .. }), "{reply:?}");
    cell.check_after(late, Some("new".into()))
}

/// One replica has accepted a value, and the new one copies it: that is no majority.
pub(crate) fn copies_choose_nothing(config: Config, how: Replaced) -> Result<(), String> {
    let mut cell = Cell::new(config);
    let third = cell.replicas[2];
    cell.rig.request(cell.proposer, Request::put(key(), "half"));
    cell.rig.deliver(|letter| match letter.message {
        Message::Store { .. } if letter.to != third => Fate::Drop,
        _ => Fate::Deliver,
    });
    cell.rig.run(A_WHILE, but_repairs);
    let late = cell.promise_and_replace(how);
    let read = cell.read(false);
    assert_eq!(read, Some("half".into()));
    cell.check_after(late, read)
}

#[test]
fn a_late_proposal_undoes_no_write() {
    for how in [Replaced::Disk, Replaced::Node] {
        assert_eq!(promises_are_inherited(Config::default(), how), Ok(()));
    }
}

#[test]
fn a_late_proposal_undoes_no_read() {
    for how in [Replaced::Disk, Replaced::Node] {
        assert_eq!(copies_choose_nothing(Config::default(), how), Ok(()));
    }
}
