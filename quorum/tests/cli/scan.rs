//! Iterating over a store with the Redis `SCAN` command.

use std::collections::BTreeSet;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpStream;

use testkit::Dev;

use super::{answers, asked, connect, front, request, start};

/// A binary-safe Redis connection.
struct Client(BufReader<TcpStream>);

impl Client {
    fn of(dev: &Dev, place: u16) -> Self {
        Self(BufReader::new(connect(front(dev, place)).expect("the node listens")))
    }

    /// Sends the command `words` and returns the first line of the reply.
    fn ask(&mut self, words: &[&[u8]]) -> String {
        self.0.get_mut().write_all(&request(words)).expect("the request is sent");
        self.line()
    }

    fn line(&mut self) -> String {
        let mut line = String::new();
        self.0.read_line(&mut line).expect("a line");
        line.trim_end().to_owned()
    }

    fn length(&mut self) -> usize {
        self.line()[1..].parse().expect("a length")
    }

    fn string(&mut self) -> Vec<u8> {
        let mut bytes = vec![0; self.length()];
        self.0.read_exact(&mut bytes).expect("the whole string");
        self.line();
        bytes
    }
}

/// Returns the next cursor and the keys of one page. Uses a new connection, as a client with a pool might.
fn page(dev: &Dev, cursor: &str, pattern: &[u8]) -> (String, Vec<Vec<u8>>) {
    let mut client = Client::of(dev, 1);
    assert_eq!(client.ask(&[b"SCAN", cursor.as_bytes(), b"MATCH", pattern]), "*2");
    let next = String::from_utf8(client.string()).expect("a number");
    (next, (0..client.length()).map(|_| client.string()).collect())
}

/// Returns all matching keys, sorted, and the number of pages.
fn scan(dev: &Dev, pattern: &[u8]) -> (Vec<Vec<u8>>, usize) {
    let (mut cursor, mut all, mut pages) = ("0".to_owned(), Vec::new(), 0);
    while pages == 0 || cursor != "0" {
        let (next, keys) = page(dev, &cursor, pattern);
        all.extend(keys);
        (cursor, pages) = (next, pages + 1);
        assert!(pages < 100, "the scan does not end");
    }
    all.sort();
    (all, pages)
}

/// Starts a store with text keys and binary keys that share a prefix, more than a page of each.
fn filled(options: &[&str]) -> (Dev, BTreeSet<Vec<u8>>) {
    let dev = start(options);
    answers(&dev, 0, "SET café 1", "+OK");
    let name = |start: &[u8], number: u32| [start, number.to_string().as_bytes()].concat();
    let starts: [&[u8]; 3] = [b"user:", b"user:\xff", b"job:"];
    let mut keys: BTreeSet<_> =
        starts.iter().flat_map(|start| (0..1_200).map(|number| name(start, number))).collect();
    let pairs = keys.iter().flat_map(|key| [&key[..], b"1"]);
    let words: Vec<&[u8]> = std::iter::once(&b"MSET"[..]).chain(pairs).collect();
    assert_eq!(Client::of(&dev, 0).ask(&words), "+OK");
    keys.insert("café".into());
    (dev, keys)
}

#[test]
fn a_scan_returns_each_key_once_in_several_pages() {
    for options in [&[][..], &["--redis-keyspace", "latest"]] {
        let (dev, keys) = filled(options);
        // One prefix ends in the middle of a character.
        let prefixes: [(&[u8], _); 4] =
            [(b"", 4), (b"user:", 3), (b"user:\xff", 2), (b"caf\xc3", 1)];
        for (prefix, pages_min) in prefixes {
            let (found, pages) = scan(&dev, &[prefix, b"*"].concat());
            let (expected, prefix) =
                (keys.iter().filter(|key| key.starts_with(prefix)), prefix.escape_ascii());
            assert!(found.iter().eq(expected), "{} keys for {prefix}", found.len());
            assert!(pages >= pages_min, "{pages} pages for {prefix}");
        }
        assert_eq!(asked(&dev, 2, "DBSIZE"), Some(format!(":{}", keys.len())));
        assert_eq!(asked(&dev, 2, "KEYS user:*").as_deref(), Some("*2400"));
    }
}

#[test]
fn scan_cursor_is_reusable_but_only_on_the_same_node() {
    let (dev, _) = filled(&[]);
    let (cursor, _) = page(&dev, "0", b"*");
    assert_eq!(page(&dev, &cursor, b"*").1, page(&dev, &cursor, b"*").1);
    let refused = asked(&dev, 2, &format!("SCAN {cursor}")).expect("an answer");
    assert!(refused.starts_with(&format!("-ERR invalid cursor {cursor}: expected 0")), "{refused}");
}

#[test]
fn key_that_a_scan_could_not_return_is_refused_but_can_be_deleted() {
    let dev = start(&[]);
    answers(&dev, 0, "SET last 1", "+OK");
    let (key, mut client) = (vec![b'k'; (8191 << 10) + 1], Client::of(&dev, 0));
    let refused = client.ask(&[b"SET", &key, b""]);
    assert!(refused.starts_with("-ERR") && refused.contains("8387584"), "{refused}");
    assert_eq!(client.ask(&[b"DEL", &key]), ":0");
    assert_eq!(client.ask(&[b"SET", &key[1..], b""]), "+OK");
    assert_eq!(asked(&dev, 1, "DBSIZE").as_deref(), Some(":2"));
}
