use std::assert_matches;

use cluster::Members;
use cluster::call::CallError;
use cluster::threads::{Options, Threads};
use quorum::Replica;
use resp::Store as _;

use super::*;
use crate::program::client_commands::exit;

const TIMEOUT: Duration = Duration::from_secs(60);

fn with_frontend(keyspace: Keyspace, test: impl FnOnce(&Frontend)) {
    let members = Members::first(3).expect("a cluster");
    let config = Config::default().with_timeout(TIMEOUT).with_suspect_after(TIMEOUT);
    let threads =
        Threads::<Replica>::start(config.clone(), members, Options::default()).expect("valid");
    let store = Store::new(threads.caller(), 2 * TIMEOUT);
    test(&Frontend::new(NodeId::new(1), store, config, keyspace));
    threads.shutdown();
}

fn pipeline(lines: &str) -> Pipeline<Consistency> {
    let parse = |line: &str| {
        Command::parse(&Vec::from_iter(line.split(' ')), Frontend::OWN).expect("a valid command")
    };
    Pipeline::new(Consistency::default(), lines.split(" | ").map(parse))
}

fn ask(frontend: &Frontend, line: &str) -> Reply {
    let mut pipeline = pipeline(line);
    frontend.carry_out(&mut pipeline);
    pipeline.replies()[0].clone()
}

fn text(text: &str) -> Reply {
    Reply::Bytes(text.into())
}

#[test]
fn only_commands_that_need_no_ordering_share_a_batch() {
    with_frontend(Keyspace::Register, |frontend| {
        for lines in ["GET a", "SET a 1", "SET a 1 | SET b 2"] {
            assert!(frontend.is_independent(&pipeline(lines)), "{lines}");
        }
        for lines in ["DEL a", "SET a 1 EX 5", "SET a 1 | SET a 2", "GET a | GET b"] {
            assert!(!frontend.is_independent(&pipeline(lines)), "{lines}");
        }
        assert_eq!(ask(frontend, "SET k v"), Reply::Ok);
        let mut clients = ["SET a 1 | SET b 2", "GET k", "EXISTS k", "GET x"].map(pipeline);
        frontend.carry_out_all(&mut clients.each_mut());
        let expected =
            [&[Reply::Ok, Reply::Ok][..], &[text("v")], &[Reply::Integer(1)], &[Reply::Nil]];
        assert_eq!(clients.each_ref().map(Pipeline::replies), expected);
        assert!(pollster::block_on(frontend.reads_together()) > 1);
    });
}

#[test]
fn read_modify_write_commands_work_only_on_cells() {
    let script = [
        ("SET k a XX", Reply::Nil),
        ("SET k b XX GET", Reply::Nil),
        ("SETNX k c", Reply::Integer(1)),
        ("SET k d NX GET", text("c")),
        ("SET k 5 GET", text("c")),
        ("DECRBY k 7", Reply::Integer(-2)),
        ("EXPIRE k 5 NX", Reply::err("options of this command are not supported")),
        ("EXPIRE k 0", Reply::Integer(1)),
        ("GETDEL k", Reply::Nil),
    ];
    let refusal = Reply::err("this command requires nodes that run with --redis-keyspace cell");
    for keyspace in [Keyspace::Cell, Keyspace::Register] {
        with_frontend(keyspace, |frontend| {
            for (line, reply) in &script {
                let expected = if keyspace == Keyspace::Cell { reply } else { &refusal };
                assert_eq!(ask(frontend, line), *expected, "{line}");
            }
        });
    }
}

#[test]
fn replies_fill_up_exactly_to_the_size_limit() {
    with_frontend(Keyspace::Register, |frontend| {
        let put = |key: &str, length| {
            frontend.store.put(key, vec![b'x'; length]).wait().expect("all are up");
        };
        put("eighth", REPLY_MAX / 8);
        put("byte", 1);
        assert_eq!(ask(frontend, "MGET none byte"), Reply::Array(vec![Reply::Nil, text("x")]));
        let full = format!("MGET{}", " eighth".repeat(8));
        assert_matches!(ask(frontend, &full), Reply::Array(values) if values.len() == 8);
        assert!(ask(frontend, &format!("{full} byte")) == Reply::too_long());
    });
}

#[test]
fn time_to_live_is_rounded_to_the_nearest_unit() {
    with_frontend(Keyspace::Register, |frontend| {
        assert_eq!(ask(frontend, "SET k v EX 100000"), Reply::Ok);
        let value = frontend.store.get("k").wait().expect("all are up").value;
        let until = value.as_ref().and_then(Value::until).expect("the key expires");
        for (left, unit, expected) in [(1499, 1000, 1), (1500, 1000, 2), (1499, 1, 1499)] {
            let now = until - Duration::from_millis(left);
            assert_eq!(expiry(value.clone(), now, unit), Reply::Integer(expected));
        }
        let millis = until.duration_since(SystemTime::UNIX_EPOCH).expect("after 1970").as_millis();
        assert_eq!(ask(frontend, "PEXPIRETIME k"), Reply::Integer(millis as i64));
    });
}

#[test]
fn error_code_tells_whether_a_command_can_be_repeated() {
    let (waited, obstacles) = (TIMEOUT, Default::default);
    for (error, code, status) in [
        (StoreError::Mismatch, "UNKNOWN", 74),
        (Error::Unknown { acked: 1, needed: 2 }.into(), "UNKNOWN", 74),
        (Error::Overloaded { operations: 1 }.into(), "TRYAGAIN", 69),
        (CallError::Unavailable { waited, obstacles: obstacles() }.into(), "CLUSTERDOWN", 69),
        (CallError::Unknown { waited, obstacles: obstacles() }.into(), "UNKNOWN", 74),
    ] {
        assert_eq!(failed(error.clone()), Reply::Error(format!("{code} {error}")));
        assert_eq!(u8::from(exit(&error.into())), status);
    }
}
