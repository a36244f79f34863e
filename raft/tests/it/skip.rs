//! Tests of recovering from a log that contains a command that cannot be decoded.

use std::assert_matches;
use std::fmt::Debug;
use std::hash::Hash;
use std::marker::PhantomData;
use std::path::Path;

use cluster::NodeId;
use cluster::store::{Journal, Store as _};
use raft::recovery::{SkipError, skip};
use raft::{
    BootId, Checkpoint, DiskId, Entry, Group, Identity, Image, LogIndex, NodeMetadata, Payload,
    Position, Record, StartError, StateMachine, Term,
};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

#[derive(Clone, Debug, Hash, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Old {
    Add(u64),
}

/// The command type of a later release.
#[derive(Clone, Debug, Hash, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum New {
    Add(u64),
    Name(String),
}

/// `Old` after a field was added.
#[derive(Clone, Debug, Hash, PartialEq, Eq, Serialize, Deserialize)]
enum Widened {
    Add(u64, String),
}

impl Command for Widened {
    fn number(&self) -> u64 {
        let Self::Add(number, _) = self;
        *number
    }
}

pub(crate) trait Command:
    Clone + Debug + Hash + Eq + Send + Sync + Serialize + DeserializeOwned + 'static
{
    fn number(&self) -> u64;
}

impl Command for Old {
    fn number(&self) -> u64 {
        let Self::Add(number) = self;
        *number
    }
}

impl Command for New {
    fn number(&self) -> u64 {
        match self {
            Self::Add(number) => *number,
            Self::Name(_) => 1_000,
        }
    }
}

#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Sum<C>(u64, PhantomData<C>);

impl<C> Sum<C> {
    pub(crate) fn zero() -> Self {
        Self(0, PhantomData)
    }
}

impl<C: Command> StateMachine for Sum<C> {
    type Command = C;
    type Output = ();
    /// A query returns the sum that the command would produce.
    type Query = C;
    type Answer = u64;
    type Snapshot = Image<Self>;

    fn apply(&mut self, _: LogIndex, command: &C) {
        self.0 += command.number();
    }

    fn query(&self, command: &C) -> u64 {
        self.0 + command.number()
    }
}

fn start<C: Command>(path: &Path) -> Result<Group<Sum<C>>, StartError> {
    Group::builder(Sum::zero()).directory(path).start()
}

#[test]
fn group_restarts_after_an_undecodable_command_is_skipped() {
    let directory = tempfile::tempdir().expect("a directory");
    let path = directory.path();
    let group = start::<New>(path).expect("fresh directory");
    let sum = group.handle();
    // Submit the commands concurrently, so that they share records.
    let numbers = (1..=20).map(New::Add);
    let commands = numbers.clone().chain([New::Name("sky".repeat(9))]).chain(numbers);
    let calls: Vec<_> = commands.map(|command| sum.write(command)).collect();
    calls.into_iter().for_each(|call| call.wait().expect("call succeeds"));
    group.shutdown();

    let refusal = start::<Old>(path).map(drop).expect_err("no node can read it").to_string();
    let named = refusal.split("command at i").nth(1).expect("it names the command");
    let digits: String = named.chars().take_while(char::is_ascii_digit).collect();
    let index = LogIndex::new(digits.parse().expect("it names the index"));
    assert!(refusal.contains("skip::Old`"), "{refusal}");

    let wrong = skip::<Sum<Old>>(path.join("n1"), index.next());
    assert_matches!(wrong, Err(SkipError::Open(_)));
    for node in ["n1", "n2", "n3"] {
        let skipped = skip::<Sum<Old>>(path.join(node), index).expect("present");
        assert!(skipped.backup.is_dir() && !skipped.is_in_snapshot, "{skipped:?}");
    }
    let group = start::<Old>(path).expect("all can be read");
    assert_eq!(group.handle().read(Old::Add(0)).wait(), Ok(2 * 210));
}

#[test]
fn decode_error_after_a_command_gains_a_field_recommends_the_old_build_instead_of_skip() {
    let directory = tempfile::tempdir().expect("a directory");
    let group = start::<Old>(directory.path()).expect("fresh directory");
    group.handle().write_sessionless(Old::Add(7)).wait().expect("call succeeds");
    group.shutdown();

    let refusal = start::<Widened>(directory.path()).map(drop).expect_err("it cannot be read");
    let refusal = refusal.to_string();
    assert!(refusal.contains("start the build that wrote the command"), "{refusal}");
    assert!(!refusal.contains("--skip") && !refusal.contains("recovery::skip"), "{refusal}");
    let group = start::<Old>(directory.path()).expect("the earlier build starts");
    assert_eq!(group.handle().read(Old::Add(0)).wait(), Ok(7));
}

fn entries<C>(commands: Vec<Payload<C>>) -> raft::Entries<C> {
    let entry = |(place, payload)| Entry {
        term: Term::new(300),
        index: LogIndex::new(place as u64 + 5),
        payload,
    };
    commands.into_iter().enumerate().map(entry).collect()
}

/// Returns every kind of record that contains entries. `command` provides the entry at index 6.
fn records<C>(
    metadata: &NodeMetadata,
    add: fn(u64) -> C,
    command: fn() -> Payload<C>,
) -> Vec<Record<C>> {
    let list = |last: bool| {
        let after = if last { vec![] } else { vec![Payload::Noop, Payload::Command(add(7))] };
        let before = [Payload::Command(add(300)), command()];
        entries(before.into_iter().chain(after).collect())
    };
    let checkpoint = |last| {
        Record::Checkpoint(Box::new(Checkpoint {
            position: Position { term: Term::new(2), index: LogIndex::new(4) },
            term: Term::new(300),
            vote: Some(NodeId::new(2)),
            entries: list(last),
            papers: metadata.clone(),
        }))
    };
    vec![
        Record::Ballot { term: Term::new(300), vote: None },
        Record::Entries(list(false)),
        Record::Entries(list(true)),
        checkpoint(false),
        checkpoint(true),
        Record::Rest(list(false)),
    ]
}

#[track_caller]
fn check_left_out(metadata: &NodeMetadata) {
    let directory = tempfile::tempdir().expect("a directory");
    let path = directory.path().join("n1");
    let (mut journal, _) = Journal::open(&path).expect("fresh directory");
    for record in records(metadata, New::Add, || Payload::Command(New::Name("6".repeat(300)))) {
        journal.append(record).expect("accepted");
    }
    Box::new(journal).close().expect("a sound disk");
    assert!(Journal::<Record<Old>>::open(&path).is_err());
    skip::<Sum<Old>>(&path, LogIndex::new(6)).expect("present");
    let (journal, mended) = Journal::<Record<Old>>::open(&path).expect("all can be read");
    assert_eq!(mended, records(metadata, Old::Add, || Payload::Noop));
    drop(journal);
    let none = skip::<Sum<Old>>(&path, LogIndex::new(9));
    assert_matches!(none, Err(SkipError::NoEntry { .. }));
}

#[test]
fn skipping_a_command_replaces_its_entry_in_every_kind_of_log_record() {
    check_left_out(&NodeMetadata::default());
    let life = BootId { boot: 3, nonce: u32::MAX / 5 };
    let own = Identity { disk: DiskId::new(u64::MAX / 3), life };
    check_left_out(&NodeMetadata { own, ..NodeMetadata::default() });
}

#[test]
fn skip_reports_a_covering_snapshot_and_can_be_repeated_after_an_interruption() {
    for (upto, is_complete, expected) in [(5, true, false), (6, true, true), (7, false, false)] {
        let directory = tempfile::tempdir().unwrap();
        let [path, new] = ["journal", "journal.new"].map(|it| directory.path().join(it));
        let position = crate::messages::at(300, upto);
        let with = |payload| {
            let (term, vote, none, papers) = Default::default();
            let id = is_complete.then_some(raft::SnapshotId { position, bytes: 1, digest: 0 });
            [
                Record::Entries(entries(vec![Payload::Command(Old::Add(1)), payload])),
                Record::Checkpoint(
                    Checkpoint { position, term, vote, entries: none, papers }.into(),
                ),
                Record::Piece { offset: 0, chunk: vec![0].into(), id },
            ]
        };
        let original = with(Payload::Command(Old::Add(2)));
        // The second journal is left over from an interrupted attempt.
        for path in [&path, &new] {
            let (mut journal, _) = Journal::open(path).unwrap();
            original.iter().for_each(|record| journal.append(record.clone()).unwrap());
            Box::new(journal).close().unwrap();
        }
        let run = || skip::<Sum<Old>>(directory.path(), LogIndex::new(6)).unwrap();
        let skipped = run();
        assert_eq!(skipped.is_in_snapshot, expected);
        if expected {
            std::fs::rename(&path, &new).unwrap();
            assert_eq!(run(), skipped);
            let stored =
                [path, skipped.backup].map(|it| Journal::<Record<Old>>::open(it).unwrap().1);
            assert_eq!(stored, [with(Payload::Noop), original]);
        }
    }
}
