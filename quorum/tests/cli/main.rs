//! End-to-end tests of the `quorum` binary with real processes.

mod backups;
mod cells;
mod consistency;
mod nodes;
mod online;
mod operations;
mod pipeline;
mod redis_access;
mod scan;
#[cfg(unix)]
mod storage;

use std::io::{BufRead, BufReader, Write};
use std::net::{Ipv4Addr, SocketAddr, TcpStream};
use std::process::Stdio;
use std::time::Instant;

use testkit::{Dev, LONG, eventually, unheard};

const QUORUM: &str = env!("CARGO_BIN_EXE_quorum");
/// A busy machine can stall a node for longer than the default timeout, and a test would then see an error.
const PATIENT: &str = "--timeout=30s";

/// Starts three nodes with a [long timeout](PATIENT) and these `options`.
#[track_caller]
fn start(options: &[&str]) -> Dev {
    Dev::start_with(QUORUM, &[&[PATIENT], options].concat())
}

/// Returns the Redis address of the node at index `place`.
fn front(dev: &Dev, place: u16) -> SocketAddr {
    (Ipv4Addr::LOCALHOST, dev.port() + place).into()
}

fn connect(address: SocketAddr) -> Option<TcpStream> {
    TcpStream::connect(address).ok().filter(|stream| stream.set_read_timeout(Some(LONG)).is_ok())
}

/// Sends `request`, and returns all that arrives until the connection closes.
fn exchange(address: SocketAddr, request: &str) -> Option<String> {
    let mut stream = connect(address)?;
    stream.write_all(request.as_bytes()).ok()?;
    std::io::read_to_string(stream).ok()
}

/// Encodes a Redis command whose words may contain any bytes.
fn request(words: &[&[u8]]) -> Vec<u8> {
    let mut request = format!("*{}\r\n", words.len()).into_bytes();
    for word in words {
        request.extend([format!("${}\r\n", word.len()).as_bytes(), word, b"\r\n"].concat());
    }
    request
}

/// Sends these Redis commands on one connection. Returns the first line of each reply, or the content of a bulk string.
fn said(front: SocketAddr, asked: &[&str]) -> Option<Vec<String>> {
    let stream = connect(front)?;
    (&stream).write_all(format!("{}\r\n", asked.join("\r\n")).as_bytes()).ok()?;
    let mut lines = BufReader::new(&stream).lines();
    let mut reply = || {
        let first = lines.next()?.ok()?;
        // The first line of a bulk string is its length.
        if first.starts_with('$') && first != "$-1" { lines.next()?.ok() } else { Some(first) }
    };
    asked.iter().map(|_| reply()).collect()
}

/// Sends one command to the node at index `place`, and returns the reply.
fn asked(dev: &Dev, place: u16, line: &str) -> Option<String> {
    said(front(dev, place), &[line])?.pop()
}

#[track_caller]
fn answers(dev: &Dev, place: u16, line: &str, expected: &str) {
    eventually(&format!("{line} is not {expected}"), || {
        (asked(dev, place, line)? == expected).then_some(())
    });
}

/// Asserts that `reply` is the `TTL` of a key that was given `seconds` to live after the instant `since`.
#[track_caller]
fn check_ttl(reply: &str, seconds: i64, since: Instant) {
    let left = reply.strip_prefix(':').and_then(|left| left.parse().ok());
    // Expiry times are in whole milliseconds, and the reply is rounded to the nearest second.
    let least = seconds - (since.elapsed().as_millis() as i64 + 501) / 1000;
    assert!(left.is_some_and(|left| (least..=seconds).contains(&left)), "{reply} of {seconds} s");
}

/// Covers both the Redis protocol and the CLI commands.
#[test]
fn any_node_coordinates_reads_and_writes() {
    let dev = start(&[]);
    answers(&dev, 0, "SET sky blue", "+OK");
    (0..3).for_each(|place| answers(&dev, place, "GET sky", "blue"));
    assert_eq!(asked(&dev, 1, "EXISTS sky sea").as_deref(), Some(":1"));
    let refused = asked(&dev, 2, "INCR sky").expect("an answer");
    assert!(refused.starts_with("-ERR "), "{refused}");
    let (code, said) = dev.said("put", &["--quorum", "3", "sea", "green"]);
    assert!(code == Some(0) && said.contains("Linearizable"), "{said}");
    let (code, said) = dev.said("get", &["--quorum", "1", "sea"]);
    assert!(code == Some(0) && said.starts_with("green\n"), "{said}");
    let (code, said) = dev.said("get", &["--quorum", "4", "sea"]);
    assert!(code == Some(2) && said.contains("a quorum of 4"), "{said}");
    let (code, said) = dev.said("get", &["--quorum", "EACH_QUORUM", "sea"]);
    assert!(code == Some(0) && said.contains("Linearizable"), "{said}");
    assert_eq!(dev.said("keys", &["s"]), (Some(0), "sea\nsky\n".to_owned()));
    // For an array reply, only the length is compared.
    for (line, expected) in [
        ("DBSIZE", ":2"),
        ("KEYS *", "*2"),
        ("KEYS s?y", "*1"),
        ("KEYS b*", "*0"),
        ("SCAN 0 MATCH se* COUNT 5", "*2"),
        ("SCAN end", "-ERR invalid cursor"),
    ] {
        assert_eq!(asked(&dev, 1, line).as_deref(), Some(expected), "{line}");
    }
    // A missing key has a different exit code than an unknown outcome.
    assert_eq!(dev.said("get", &["nothing"]).0, Some(1));
    assert_eq!(asked(&dev, 2, "DEL sky sea moon").as_deref(), Some(":2"));
    assert_eq!(asked(&dev, 0, "GET sea").as_deref(), Some("$-1"));
    let (code, said) = dev.said("status", &[]);
    assert!(code == Some(0) && said.matches("linearizable").count() == 3, "{said}");
    for (command, words, code) in [
        ("put", "--if-absent --keyspace latest k v", 2),
        ("put", "--if-absent --keyspace cell k v", 0),
        ("del", "--cell k", 0),
        ("get", "--cell k", 1),
    ] {
        let (status, said) = dev.said(command, &Vec::from_iter(words.split(' ')));
        assert_eq!(status, Some(code), "{command} {words}: {said}");
    }
    dev.says("redis-cli -p ");
}

#[test]
fn store_connects_from_an_address_string() {
    let dev = start(&[]);
    answers(&dev, 0, "SET sky blue", "+OK");
    let nodes = [0, 1, 2].map(|it| format!("{}=127.0.0.1:{}", it + 1, dev.port() + 10_000 + it));
    let store = quorum::Store::connect_to("dev", &nodes.join(",")).expect("valid");
    let read = store.with_timeout(LONG).get("sky").wait().expect("all are up");
    assert_eq!(read.value, Some("blue".into()));
    assert!(quorum::Store::connect_to("dev", "1=nowhere").is_err());
}

#[test]
fn keys_written_with_a_ttl_report_it_and_expire() {
    let dev = start(&[]);
    let since = Instant::now();
    answers(&dev, 0, "SETEX session 100 mine", "+OK");
    assert_eq!(asked(&dev, 1, "GET session").as_deref(), Some("mine"));
    check_ttl(&asked(&dev, 2, "TTL session").expect("an answer"), 100, since);
    assert_eq!(asked(&dev, 0, "SET session yours PX 1").as_deref(), Some("+OK"));
    answers(&dev, 1, "GET session", "$-1");
    assert_eq!(asked(&dev, 0, "TTL session").as_deref(), Some(":-2"));
    assert_eq!(dev.said("put", &["--expires-in", "1h", "cache", "warm"]).0, Some(0));
    let left = asked(&dev, 0, "PTTL cache").expect("an answer");
    let millis: u64 = left.trim_start_matches(':').parse().expect("a number");
    assert!((3_000_000..=3_600_000).contains(&millis), "{left}");
    assert_eq!(asked(&dev, 1, "SET cache hot").as_deref(), Some("+OK"));
    assert_eq!(asked(&dev, 2, "PTTL cache").as_deref(), Some(":-1"));
}

#[test]
fn node_serves_requests_with_on_disk_storage() {
    let dev = start(&["--table", "16"]);
    answers(&dev, 0, "SET sky blue", "+OK");
    assert_eq!(asked(&dev, 1, "GET sky").as_deref(), Some("blue"));
    assert_eq!(asked(&dev, 2, "DBSIZE").as_deref(), Some(":1"));
}

#[test]
fn data_moves_to_a_node_that_is_added() {
    let dev = start(&[]);
    answers(&dev, 0, "MSET sky blue sea green", "+OK");
    let dev = dev.again_with(4);
    answers(&dev, 3, "GET sky", "blue");
    // Retry until the other nodes know about the new node.
    let said = eventually("there is no preview", || {
        let (code, said) = dev.said("layout", &["--preview", "1,3,4"]);
        (code == Some(0)).then_some(said)
    });
    assert!(said.contains("will hold"), "{said}");
    let (code, said) = dev.said("layout", &["1,3,9"]);
    assert!(code != Some(0) && said.contains("n9 is not in the node list"), "{said}");
    let said = eventually("the data does not move", || {
        let (code, said) = dev.said("layout", &["1,3,4"]);
        (code == Some(0)).then_some(said)
    });
    assert_eq!(said.matches("100 %").count(), 3, "{said}");
    answers(&dev, 1, "GET sea", "green");
    let (code, said) = dev.said("layout", &[]);
    assert!(code == Some(0) && said.contains("n4") && !said.contains("n2"), "{said}");
}

#[test]
fn backup_restores_into_another_store() {
    let directory = tempfile::tempdir().expect("a directory");
    let file = directory.path().join("backup");
    let file = file.to_str().expect("text");
    let dev = start(&[]);
    answers(&dev, 0, "MSET sky blue sea green", "+OK");
    assert_eq!(asked(&dev, 0, "SETEX session 1000 mine").as_deref(), Some("+OK"));
    assert_eq!(asked(&dev, 0, "SET short lived PX 1").as_deref(), Some("+OK"));
    assert_eq!(dev.said("put", &["--cell", "leader", "me"]).0, Some(0));
    for (keyspace, value) in [("latest", "late"), ("siblings", "bread"), ("siblings", "milk")] {
        assert_eq!(dev.said("put", &["--keyspace", keyspace, "cart", value]).0, Some(0));
    }
    assert_eq!(dev.said("backup", &[file]), (Some(0), "6 keys\n".to_owned()));
    let (code, said) = dev.said("backup", &[file]);
    assert!(code != Some(0) && said.contains("exists, expected a new file"), "{said}");
    let cells = format!("{file}-cells");
    assert_eq!(dev.said("backup", &["--cells", &cells]), (Some(0), "1 keys\n".to_owned()));
    drop(dev);

    let dev = start(&[]);
    answers(&dev, 0, "SET sky grey", "+OK");
    assert_eq!(dev.said("put", &["--replace", "cart", "stale"]).0, Some(0));
    let (code, said) = dev.said("restore", &[file]);
    assert_eq!((code, &*said), (Some(0), "6 keys, and 0 that have expired\n"));
    assert!(dev.said("get", &["--keyspace", "latest", "cart"]).1.starts_with("late\n"));
    let cart = dev.said("get", &["--keyspace", "siblings", "cart"]).1;
    let mut siblings: Vec<&str> = cart.lines().filter(|line| !line.starts_with('v')).collect();
    siblings.sort_unstable();
    assert_eq!(siblings, ["bread", "milk"]);
    eventually("the third replica has all keys", || {
        let usage = dev.said("usage", &[]).1;
        let keys = usage.lines().skip(1).filter_map(|line| line.split_whitespace().nth(1));
        keys.eq(["3", "1", "1", "1"]).then_some(())
    });
    assert_eq!(asked(&dev, 1, "GET sky").as_deref(), Some("blue"));
    assert_eq!(asked(&dev, 2, "GET sea").as_deref(), Some("green"));
    let left = asked(&dev, 2, "TTL session").expect("an answer");
    let seconds: u64 = left.trim_start_matches(':').parse().expect("a number");
    assert!((900..=1000).contains(&seconds), "{left}");
    assert_eq!(dev.said("restore", &["--cells", &cells]).0, Some(0));
    assert!(dev.said("get", &["--cell", "leader"]).1.starts_with("me\n"));

    let (code, said) = dev.said("restore", &["--keyspace", "register", file]);
    assert!(code != Some(0) && said.contains("cart has 2 siblings"), "{said}");
    let (code, said) = dev.said("restore", &["--keyspace", "siblings", file]);
    assert!(code == Some(1) && said.contains("several keyspaces have the key cart"), "{said}");

    let whole = std::fs::read(file).expect("the file exists");
    for (bytes, expected) in [(40, "not a valid backup: at byte"), (0, "at byte 0")] {
        std::fs::write(file, &whole[..bytes]).expect("the write succeeds");
        let (code, said) = dev.said("restore", &[file]);
        assert!(code != Some(0) && said.contains(expected), "{said}");
    }
}

/// The value may contain any bytes. Its metadata goes to stderr.
#[test]
fn get_prints_only_the_value_and_a_newline() {
    let dev = start(&[]);
    let value = b"\xff\x00\r\n\xc3(";
    let mut front = connect(front(&dev, 0)).expect("the node listens");
    front.write_all(&request(&[b"SET", b"sky", value])).expect("the request is sent");
    let mut reply = String::new();
    BufReader::new(&front).read_line(&mut reply).expect("a reply");
    assert_eq!(reply, "+OK\r\n");

    let mut get = dev.command("get", &["sky"]);
    let output = get.stdout(Stdio::piped()).stderr(Stdio::piped()).output().expect("get runs");
    assert!(output.status.success());
    assert_eq!(output.stdout, [&value[..], b"\n"].concat());
    let about = String::from_utf8_lossy(&output.stderr);
    assert!(about.contains("Linearizable"), "{about}");
}

#[test]
fn mset_sets_several_keys_and_keys_are_binary_safe() {
    let dev = start(&[]);
    answers(&dev, 0, "MSET sky blue sea green sky grey", "+OK");
    (0..3).for_each(|place| answers(&dev, place, "GET sky", "grey"));
    assert_eq!(asked(&dev, 1, "GET sea").as_deref(), Some("green"));
    // The first key is not valid UTF-8. The other keys are valid, and resemble possible escaped forms of the first.
    let keys: [&[u8]; 3] = [b"\xff\x00", "\u{10ffff}\u{ff}\0".as_bytes(), "\u{ff}\0".as_bytes()];
    let mut front = connect(front(&dev, 0)).expect("the node listens");
    for (number, key) in keys.iter().enumerate() {
        let set = request(&[b"SET", key, number.to_string().as_bytes()]);
        front.write_all(&set).expect("the request is sent");
    }
    for key in keys {
        front.write_all(&request(&[b"GET", key])).expect("the request is sent");
    }
    let lines = BufReader::new(&front).lines().take(9).map(|line| line.expect("an answer"));
    let expected = ["+OK", "+OK", "+OK", "$1", "0", "$1", "1", "$1", "2"];
    assert_eq!(lines.collect::<Vec<_>>(), expected);
}

#[test]
fn closed_or_full_stdout_gives_the_right_exit_code() {
    unheard::check(QUORUM, 1);
}
