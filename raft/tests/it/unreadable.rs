//! Tests with types that postcard cannot round-trip. Such a command is rejected, such a snapshot never replaces the
//! log, and such a query does not break the connection.

use std::collections::BTreeMap;

use cluster::net::{ClusterId, Remote, Server};
use cluster::{Cluster as _, Fault, NodeId, Port as _};
use raft::{CallError, Config, Group, Handle, Image, LogIndex, Raft, StateMachine};
use serde::{Deserialize, Serialize};

use crate::skip::{New, Old, Sum};
use crate::wire::listen;

/// The encoding of a number as a `Word`.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
enum Form {
    Plain,
    /// Numbers from this value upwards can be serialized but not deserialized.
    VagueFrom(u64),
    /// Numbers from this value upwards cannot be serialized.
    FlatFrom(u64),
}

impl Form {
    fn of(self, number: u64) -> Word {
        let [flat, vague] = Word::unreadable();
        match self {
            Self::VagueFrom(first) if number >= first => vague,
            Self::FlatFrom(first) if number >= first => flat,
            _ => Word::Plain(number),
        }
    }
}

/// `Flat` cannot be serialized, and `Vague` cannot be deserialized.
#[derive(Clone, Debug, Hash, PartialEq, Eq, Serialize, Deserialize)]
enum Word {
    Plain(u64),
    Flat(Flattened),
    Vague(Untagged),
}

impl Word {
    fn unreadable() -> [Self; 2] {
        let flat = Flattened { numbers: BTreeMap::from([("n".into(), 1)]) };
        [Self::Flat(flat), Self::Vague(Untagged::Number(1))]
    }
}

/// A state machine that counts its commands. It stores each count in the form `holds` and returns it in the form
/// `returns`. The empty state always round-trips.
///
/// The tests share this type because each state machine compiles its own copy of the node and the runtime.
#[derive(Clone, Debug, Serialize, Deserialize)]
struct Seen {
    counts: Vec<Word>,
    holds: Form,
    returns: Form,
}

#[derive(Clone, Debug, Hash, Serialize, Deserialize)]
enum Query {
    Count,
    Echo(Word),
    /// Returns the unreadable word with this index.
    Unreadable(usize),
}

impl Seen {
    fn new(holds: Form, returns: Form) -> Self {
        Self { counts: Vec::new(), holds, returns }
    }
}

impl StateMachine for Seen {
    type Command = Put;
    type Output = Word;
    type Query = Query;
    type Answer = Word;
    type Snapshot = Image<Self>;

    fn apply(&mut self, _: LogIndex, command: &Put) -> Word {
        let earlier = self.counts.len() as u64;
        self.counts.push(self.holds.of(earlier));
        match command {
            Put::ReturnUnreadable(which) => self.query(&Query::Unreadable(*which)),
            _ => self.returns.of(earlier),
        }
    }

    fn query(&self, query: &Query) -> Word {
        match query {
            Query::Count => Word::Plain(self.counts.len() as u64),
            Query::Echo(word) => word.clone(),
            Query::Unreadable(which) => Word::unreadable()[*which].clone(),
        }
    }
}

/// Writes enough commands for several snapshots, restarts the node, and checks that no command was lost.
#[track_caller]
fn check(holds: Form, returns: Form, is_readable: bool) {
    let machine = Seen::new(holds, returns);
    let builder = Group::builder(machine).nodes(1).config(|config| config.with_snapshot_every(5));
    let mut group = builder.start().expect("the machine is empty");
    let (seen, node) = (group.handle(), NodeId::new(1));
    for _ in 0..20 {
        seen.write(plain()).wait().expect("call succeeds");
    }
    let status = seen.status(node).wait().expect("node is up");
    assert_eq!(status.gauge("snapshots unreadable") == 0, is_readable, "{status:?}");
    for fault in [Fault::Crash { node }, Fault::Restart { node }] {
        group.cluster().inject(&fault).expect("accepted");
    }
    assert_eq!(seen.read(Query::Count).wait(), Ok(Word::Plain(20)));
}

#[test]
fn unreadable_snapshot_does_not_compact_the_log() {
    check(Form::Plain, Form::Plain, true);
    check(Form::VagueFrom(0), Form::Plain, false);
    check(Form::VagueFrom(7), Form::Plain, false);
    check(Form::VagueFrom(9), Form::Plain, false);
    check(Form::Plain, Form::VagueFrom(0), false);
    check(Form::Plain, Form::VagueFrom(7), false);
    check(Form::Plain, Form::FlatFrom(7), false);
}

/// Every variant after `ReturnUnreadable` can fail to round-trip, each for a different reason.
#[derive(Clone, Debug, Hash, PartialEq, Eq, Serialize, Deserialize)]
enum Put {
    Plain(String),
    /// Returns the unreadable word with this index.
    ReturnUnreadable(usize),
    Partial {
        key: String,
        #[serde(default, skip_serializing_if = "Option::is_none")]
        note: Option<String>,
        value: Vec<u8>,
    },
    Flat(Flattened),
    Vague(Untagged),
    OneWay(OneWay),
}

#[derive(Clone, Debug, Hash, PartialEq, Eq, Serialize, Deserialize)]
struct Flattened {
    #[serde(flatten)]
    numbers: BTreeMap<String, u64>,
}

#[derive(Clone, Debug, Hash, PartialEq, Eq, Serialize, Deserialize)]
#[serde(untagged)]
enum Untagged {
    Number(u64),
}

#[derive(Clone, Debug, Hash, PartialEq, Eq, Serialize, Deserialize)]
struct OneWay {
    #[serde(skip_deserializing)]
    written_only: u64,
}

fn plain() -> Put {
    Put::Plain("sky".into())
}

fn partial(note: Option<&str>, length: usize) -> Put {
    Put::Partial { key: "k".into(), note: note.map(Into::into), value: vec![0; length] }
}

/// Returns each unreadable command with the serde attribute that its error must mention.
fn unreadable() -> [(Put, &'static str); 5] {
    [
        (partial(None, 1), "skip_serializing_if"),
        // This exceeds the size that a busy journal verifies by decoding.
        (partial(None, 5000), "skip_serializing_if"),
        (Put::Flat(Flattened { numbers: BTreeMap::from([("n".into(), 1)]) }), "flatten"),
        (Put::Vague(Untagged::Number(1)), "untagged"),
        (Put::OneWay(OneWay { written_only: 1 }), "skip_deserializing"),
    ]
}

#[track_caller]
fn check_refused<T: std::fmt::Debug>(outcome: Result<T, CallError>, attribute: &str) {
    let error = outcome.expect_err("it could not be read back");
    assert!(error.is_without_effect(), "{error}");
    assert_eq!(error.kind(), raft::CallErrorKind::Undecodable);
    let text = error.to_string();
    assert!(text.contains("unreadable::Put`") && text.contains(attribute), "{text}");
}

#[test]
fn unreadable_command_is_rejected_without_effect() {
    let directory = tempfile::tempdir().expect("a directory");
    let machine = || Seen::new(Form::Plain, Form::Plain);
    let start = || Group::builder(machine()).directory(directory.path()).start().expect("start");
    let mut group = start();
    let count = group.handle();
    // This handle treats the nodes as if they were remote.
    let remote = Handle::over(group.cluster().port());
    assert_eq!(count.write(plain()).wait(), Ok(Word::Plain(0)));
    assert_eq!(count.write(partial(Some("filled"), 1)).wait(), Ok(Word::Plain(1)));
    for (command, attribute) in unreadable() {
        check_refused(count.write(command.clone()).wait(), attribute);
        check_refused(count.write_sessionless(command.clone()).wait(), attribute);
        check_refused(remote.write(command).wait(), attribute);
    }
    assert_eq!(count.write(partial(Some("filled"), 1)).wait(), Ok(Word::Plain(2)));
    drop(remote);
    group.shutdown();
    assert_eq!(start().handle().read(Query::Count).wait(), Ok(Word::Plain(3)));
}

/// Over the network, only the affected call fails. The connection and its other calls continue.
#[test]
fn unreadable_query_or_answer_fails_without_closing_the_connection() {
    let (node, listener) = listen(1);
    let cluster = || ClusterId::new("echo").expect("a name");
    let config = Config::new(Seen::new(Form::Plain, Form::Plain)).with_voters([NodeId::new(1)]);
    let builder = Server::<Raft<Seen>>::builder(cluster(), NodeId::new(1), config);
    let _server = builder.nodes([node]).listener(listener).start().expect("start");
    let port = Remote::<Raft<Seen>>::builder(cluster(), [node]).connect().expect("start");
    let handle = Handle::over(port.clone());
    assert_eq!(handle.read(Query::Echo(Word::Plain(7))).wait(), Ok(Word::Plain(7)));

    let asked = Word::unreadable().map(Query::Echo).into_iter();
    for query in asked.chain([0, 1].map(Query::Unreadable)) {
        let error = handle.read(query.clone()).wait().expect_err("it cannot be read");
        let text = error.to_string();
        let name = if let Query::Echo(_) = query { "Query`" } else { "Word`" };
        assert!(
            error.is_without_effect() && text.contains(&format!("unreadable::{name}")),
            "{query:?}: {text}"
        );
        assert_eq!(port.obstacle(NodeId::new(1)), None, "{query:?}: the connection is gone");
    }
    for which in 0..2 {
        let error = handle.write(Put::ReturnUnreadable(which)).wait();
        let error = error.expect_err("its output cannot be read");
        let is_told = matches!(error, CallError::AnswerTooLarge { bytes: usize::MAX, .. });
        assert!(is_told && !error.is_without_effect(), "{error}");
        assert_eq!(port.obstacle(NodeId::new(1)), None, "the connection is gone");
    }
    assert_eq!(handle.write(plain()).wait(), Ok(Word::Plain(2)));
}

#[test]
fn unknown_variant_is_rejected_with_a_specific_error() {
    let (node, listener) = listen(1);
    let cluster = || ClusterId::new("sum").expect("a name");
    let config = Config::new(Sum::zero());
    let builder = Server::<Raft<Sum<Old>>>::builder(cluster(), NodeId::new(1), config);
    let _server = builder.nodes([node]).listener(listener).start().expect("start");
    let port = Remote::<Raft<Sum<New>>>::builder(cluster(), [node]).connect();
    let handle = Handle::over(port.expect("start"));
    assert_eq!(handle.write(New::Add(1)).wait(), Ok(()));
    let added = || New::Name("sky".into());
    let writes = [handle.write(added()), handle.write_sessionless(added())];
    let read = handle.read(added()).wait().map(drop);
    for result in writes.map(|call| call.wait()).into_iter().chain([read]) {
        let error = result.expect_err("the node cannot decode it");
        let text = error.to_string();
        assert!(error.is_without_effect(), "{text}");
        assert!(text.contains("skip::New`") && text.contains("unknown variant"), "{text}");
    }
    assert_eq!(handle.write(New::Add(1)).wait(), Ok(()));
}
