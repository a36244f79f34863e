//! Tests of backup files, and of recoveries that adjust the state. The failure suite tests backups under faults.

use std::assert_matches;
use std::fs;
use std::io::{Read, Write};
use std::sync::mpsc::{Sender, channel};
use std::sync::{Arc, Mutex};
use std::time::{Duration, SystemTime};

use cluster::call::{CallError, Caller};
use cluster::store::{Journal, Store};
use cluster::{Extended, Members, NoAnswer, Node, NodeId, Port, ReplyTo};
use raft::backup::{Error, Reader, Reply, Request, Restore, download, download_from, save};
use raft::recovery::{RecoveryError, Survivor};
use raft::service::{ServiceReply, ServiceRequest};
use raft::{Config, Group, Service};

use crate::counter::{Command, Counter, Query};
use crate::manual_cluster::n;
use crate::mock_cluster::LONG;

/// A backup in format version 1 of a counter with the value 42, at index 5.
const VERSION_1: &[u8] = b"RAFTBKUP\x01\0\0\0\
    \x08\0\0\0\x04raft\x02\x05\x09\x87\x98\x97\xe2\xc8\xdfD\x8e\
    \x01\0\0\0\x2a\xfd\x0b\xda./=nc\
    \x01\0\0\0\x00\x0f\x9b/\xde\xfd\x96\xe1\x97\
    \x00\0\0\0$\xe2\xef\xb8\r\x8c.B";

/// Downloads from a node that answers the reads with `replies`.
fn backup_of(replies: impl IntoIterator<Item = Reply>) -> Result<Vec<u8>, Error> {
    let mut replies = [begun()].into_iter().chain(replies);
    let (mut file, mut last) = (Vec::new(), Request::Begin);
    let send = |request| {
        last = request;
        Ok(replies.next().unwrap_or(Reply::End))
    };
    let summary = download(send, &mut file);
    assert_eq!(last, Request::Close { export: 1 });
    assert_eq!(summary?, Reader::new(&file[..], "raft")?.verify()?);
    Ok(file)
}

fn begun() -> Reply {
    Reply::Begun { export: 1, manifest: postcard::from_bytes(b"\x04raft\x02\x05\x09").unwrap() }
}

fn data(bytes: &[u8]) -> Reply {
    Reply::Data(bytes.into())
}

fn read(file: &[u8]) -> Result<Vec<u8>, Error> {
    let mut state = Vec::new();
    Reader::new(file, "raft")?.read_to_end(&mut state)?;
    Ok(state)
}

#[test]
fn format_is_stable() {
    let file = backup_of([data(&[42]), Reply::Later, data(&[]), data(&[0])]).unwrap();
    assert_eq!(file.escape_ascii().to_string(), VERSION_1.escape_ascii().to_string());
}

#[test]
fn chunk_larger_than_a_block_is_split() {
    let state = vec![7; (1 << 20) + 1];
    assert!(read(&backup_of([data(&state)]).unwrap()).unwrap() == state);
}

type PendingReply = ReplyTo<<Service<Counter> as Node>::Response>;

/// A node that begins a backup immediately, and leaves all other requests pending.
struct SlowNode {
    members: [NodeId; 1],
    pending: Mutex<Vec<(Request, PendingReply)>>,
}

impl Port<Service<Counter>> for SlowNode {
    fn members(&self) -> &[NodeId] {
        &self.members
    }

    fn submit(&self, _: NodeId, request: <Service<Counter> as Node>::Request, reply: PendingReply) {
        match request.into_released() {
            Err(ServiceRequest::Backup(Request::Begin)) => {
                reply.complete(Ok(Extended::Extension(ServiceReply::Backup(begun()))));
            }
            Err(ServiceRequest::Backup(request)) => {
                self.pending.lock().unwrap().push((request, reply));
            }
            other => panic!("expected a backup request, got {other:?}"),
        }
    }
}

/// A second request would discard the reply to the first, so a slow chunk would never arrive.
#[test]
fn slow_chunk_is_requested_once_and_gets_the_whole_timeout() {
    let node = Arc::new(SlowNode { members: [n(1)], pending: Mutex::default() });
    let timeout = Duration::from_millis(300);
    let error = download_from(&Caller::over(node.clone()), timeout, Vec::new()).unwrap_err();
    assert!(
        matches!(error, Error::Call(CallError::Unknown { waited, .. }) if waited >= timeout),
        "{error}"
    );
    let pending = std::mem::take(&mut *node.pending.lock().unwrap());
    let requests = Vec::from_iter(pending.into_iter().map(|(request, _)| request));
    assert_eq!(requests, [Request::Read { export: 1, offset: 0 }]);
}

/// Passes each request to the test.
struct Relay([NodeId; 2], Sender<(NodeId, Request, PendingReply)>);

impl Port<Service<Counter>> for Relay {
    fn members(&self) -> &[NodeId] {
        &self.0
    }

    fn submit(
        &self,
        to: NodeId,
        request: <Service<Counter> as Node>::Request,
        reply: PendingReply,
    ) {
        let Err(ServiceRequest::Backup(request)) = request.into_released() else { unreachable!() };
        self.1.send((to, request, reply)).unwrap();
    }
}

#[test]
fn download_accepts_a_slow_start_and_survives_a_lost_connection() {
    let (sender, requests) = channel();
    let caller = Caller::over(Arc::new(Relay([n(1), n(2)], sender)));
    let timeout = Duration::from_secs(6);
    let download = std::thread::spawn(move || download_from(&caller, timeout, Vec::new()));
    let next = |node, expected| {
        let (to, request, reply) = requests.recv_timeout(LONG).unwrap();
        assert_eq!((to, request), (n(node), expected));
        reply
    };
    let wrap = |reply| Ok(Extended::Extension(ServiceReply::Backup(reply)));
    let (slow, _silent) = (next(1, Request::Begin), next(2, Request::Begin));
    slow.complete(wrap(begun()));
    let read = |offset| Request::Read { export: 1, offset };
    for (request, outcome) in [
        (read(0), Err(NoAnswer::Unreachable)),
        (read(0), Err(NoAnswer::Lost)),
        (read(0), wrap(data(&[42]))),
        (read(1), wrap(Reply::End)),
        (Request::Close { export: 1 }, wrap(Reply::Closed)),
    ] {
        next(1, request).complete(outcome);
    }
    assert_eq!(download.join().unwrap().unwrap().bytes, 1);
}

#[test]
fn every_truncation_and_bit_flip_is_detected() {
    assert_eq!(read(VERSION_1).unwrap(), [42, 0]);
    for at in 0..VERSION_1.len() {
        let error = read(&VERSION_1[..at]).unwrap_err();
        assert!(
            matches!((at, &error), (..8, Error::NotABackup) | (8.., Error::Truncated)),
            "{error}"
        );
        for bit in 0..8 {
            let mut file = VERSION_1.to_vec();
            file[at] ^= 1 << bit;
            match (at, read(&file)) {
                (..8, Err(Error::NotABackup))
                | (8..12, Err(Error::Version(_)))
                | (12.., Err(Error::Damaged { .. } | Error::Truncated)) => {}
                unexpected => panic!("{unexpected:?}"),
            }
        }
    }
    let (appended, without_block) = ([VERSION_1, b"\n"], [&VERSION_1[..32], &VERSION_1[45..]]);
    for parts in [appended, without_block] {
        assert_matches!(read(&parts.concat()), Err(Error::Damaged { .. }));
    }
}

#[test]
fn restore_rejects_another_service_another_machine_and_an_unfit_node() {
    assert!(matches!(Reader::new(VERSION_1, "dlock"), Err(Error::Kind { .. })));
    let config = Config::new(Counter::default()).with_witnesses([n(3)]);
    let restore = |node, file: &[u8]| {
        let (members, backup) = (Members::first(3).unwrap(), Reader::new(file, "raft")?);
        Restore::new(1, SystemTime::now()).first(&config, &members, n(node), backup)
    };
    assert_matches!(restore(1, &backup_of([data(b"text")]).unwrap()), Err(Error::State(_)));
    for node in [3, 4] {
        assert_matches!(restore(node, VERSION_1), Err(Error::Invalid(it)) if it.field == "id");
    }
}

#[test]
fn save_creates_a_private_file_or_nothing_and_never_overwrites() {
    let directory = tempfile::tempdir().unwrap();
    let [path, raced] = ["backup", "raced"].map(|name| directory.path().join(name));
    let failed = save(&path, |_| backup_of([data(&[1]), Reply::Gone]));
    assert!(matches!(failed, Err(Error::Interrupted)) && !path.exists());
    save(&path, |file| Ok(file.write_all(b"first")?)).unwrap();
    save(&path, |file| Ok(file.write_all(b"second")?)).unwrap_err();
    save(&raced, |_| Ok(fs::write(&raced, "other")?)).unwrap_err();
    assert_eq!([&path, &raced].map(|it| fs::read_to_string(it).unwrap()), ["first", "other"]);
    assert_eq!(fs::read_dir(&directory).unwrap().count(), 2);
    #[cfg(unix)]
    assert_eq!(std::os::unix::fs::MetadataExt::mode(&path.metadata().unwrap()) & 0o777, 0o600);
}

#[test]
fn restored_group_serves_and_its_survivors_continue_with_an_adjusted_state() {
    let directory = tempfile::tempdir().unwrap();
    let path = |node: NodeId| directory.path().join(node.to_string());
    let (config, members) = (Config::new(Counter::default()), Members::first(3).unwrap());
    let restore = Restore::new(1, SystemTime::now());
    let backup = Reader::new(VERSION_1, "raft").unwrap();
    let mut first = Some(restore.first(&config, &members, n(1), backup).unwrap());
    for node in members.iter() {
        let records = first.take().unwrap_or_else(|| restore.other(&config, node));
        let (mut journal, _) = Journal::open(path(node)).unwrap();
        records.into_iter().try_for_each(|record| journal.append(record)).unwrap();
        Box::new(journal).close().unwrap();
    }
    let start = || {
        let builder = Group::builder(Counter::default()).nodes(3).directory(directory.path());
        builder.timeout(LONG).start().unwrap()
    };
    let group = start();
    assert_eq!(group.handle().write(Command::Increment).wait().unwrap(), 43);
    group.shutdown();

    fs::remove_dir_all(path(n(3))).unwrap();
    let keep = [n(1), n(2)];
    let survivors =
        keep.map(|node| Survivor::open(path(node), node, members.clone(), &config).unwrap());
    let chosen = survivors.into_iter().max_by_key(|it| it.survey().last).unwrap();
    let other = keep.into_iter().find(|&node| node != chosen.survey().node).unwrap();
    let adjust = |counter: &mut Counter| {
        counter.count *= 10;
        Ok::<(), RecoveryError>(())
    };
    chosen.go_on_adjusted(&keep, adjust).unwrap();
    let group = start();
    assert_eq!(group.handle().write(Command::Increment).wait().unwrap(), 431);
    group.shutdown();
    Survivor::open(path(other), other, members, &config)
        .unwrap()
        .go_on_adjusted(&[other], adjust)
        .unwrap();
    assert_eq!(start().handle().read(Query::Count).wait().unwrap(), 4310);
}

#[test]
fn messages_describe_the_backup_and_locate_its_damage() {
    let summary = Reader::new(VERSION_1, "raft").unwrap().verify().unwrap().to_string();
    assert!(summary.starts_with("2 bytes up to index 5, taken at Unix time 9"), "{summary}");
    for (at, expected) in [(35, "byte 32: the block is too long"), (49, "byte 45: the block has")] {
        let mut file = VERSION_1.to_vec();
        file[at] ^= 1;
        assert!(read(&file).unwrap_err().to_string().contains(expected), "{expected}");
    }
}
