//! Which commands there are, as Redis describes them.

use crate::command::{integer, wrong};
use crate::reply::Answer;
use crate::{Reply, VERSION};

/// One command.
pub(crate) struct Entry {
    /// In capitals.
    pub(crate) name: &'static str,
    /// How many words it has with its name; if negative, at least so many.
    arity: i64,
    /// Whether it changes nothing.
    pub(crate) reads: bool,
    /// The places of its first and its last key, and from one key to the next. No keys: zeros.
    keys: [i64; 3],
    /// What it does, or returns.
    summary: &'static str,
}

const fn read(name: &'static str, arity: i64, keys: [i64; 3], summary: &'static str) -> Entry {
    Entry { name, arity, reads: true, keys, summary }
}

const fn write(name: &'static str, arity: i64, keys: [i64; 3], summary: &'static str) -> Entry {
    Entry { name, arity, reads: false, keys, summary }
}

const NONE: [i64; 3] = [0, 0, 0];
const ONE: [i64; 3] = [1, 1, 1];
const ALL: [i64; 3] = [1, -1, 1];
const PAIRS: [i64; 3] = [1, -1, 2];

/// What every store serves.
const COMMON: &[Entry] = &[
    read("GET", 2, ONE, "The value of a key"),
    write("SET", -3, ONE, "Sets a key, if it is to be set at all"),
    write("SETEX", 4, ONE, "Sets a key that expires after seconds"),
    write("PSETEX", 4, ONE, "Sets a key that expires after milliseconds"),
    write("GETSET", 3, ONE, "Sets a key and returns what it held"),
    write("DEL", -2, ALL, "Deletes keys"),
    write("UNLINK", -2, ALL, "Deletes keys"),
    read("EXISTS", -2, ALL, "How many of the keys are there"),
    read("TOUCH", -2, ALL, "How many of the keys are there"),
    read("MGET", -2, ALL, "The values of keys"),
    write("MSET", -3, PAIRS, "Sets keys"),
    write("INCR", 2, ONE, "Adds one to a number"),
    write("DECR", 2, ONE, "Takes one from a number"),
    write("INCRBY", 3, ONE, "Adds to a number"),
    write("DECRBY", 3, ONE, "Takes from a number"),
    read("INFO", -1, NONE, "What the server says of itself, by sections"),
    read("ROLE", 1, NONE, "Whether the server is a master"),
    read("QUIT", -1, NONE, "Ends the connection"),
    read("RESET", 1, NONE, "Makes the connection as new"),
    read("PING", -1, NONE, "Answers"),
    read("ECHO", 2, NONE, "Answers with a text"),
    read("SELECT", 2, NONE, "Chooses database 0"),
    read("AUTH", -2, NONE, "Names a user"),
    read("HELLO", -1, NONE, "Chooses the version of the protocol"),
    read("CLIENT", -2, NONE, "What is known of this connection"),
    read("COMMAND", -1, NONE, "Which commands there are"),
    read("CONFIG", -2, NONE, "Settings: there are none"),
    read("MULTI", 1, NONE, "Begins a transaction"),
    read("EXEC", 1, NONE, "Carries out a transaction"),
    read("DISCARD", 1, NONE, "Forgets a transaction"),
    read("WATCH", -2, ALL, "Has the next transaction depend on keys staying as they are"),
    read("UNWATCH", 1, NONE, "Watches no key any more"),
];

/// What some stores serve besides: [`OWN`](crate::Store::OWN) says which.
const SOME: &[Entry] = &[
    write("SETNX", 3, ONE, "Sets a key that is not there"),
    write("MSETNX", -3, PAIRS, "Sets keys if none of them is there"),
    write("GETDEL", 2, ONE, "The value of a key, which is deleted"),
    write("GETEX", -2, ONE, "The value of a key, which is given another end"),
    write("APPEND", 3, ONE, "Adds to the end of a value"),
    write("SETRANGE", 4, ONE, "Writes over a part of a value"),
    read("GETRANGE", 4, ONE, "A part of a value"),
    read("SUBSTR", 4, ONE, "A part of a value"),
    read("STRLEN", 2, ONE, "The length of a value"),
    write("INCRBYFLOAT", 3, ONE, "Adds to a decimal number"),
    write("EXPIRE", -3, ONE, "Has a key expire after seconds"),
    write("PEXPIRE", -3, ONE, "Has a key expire after milliseconds"),
    write("EXPIREAT", -3, ONE, "Has a key expire at a second of Unix time"),
    write("PEXPIREAT", -3, ONE, "Has a key expire at a millisecond of Unix time"),
    write("PERSIST", 2, ONE, "Has a key not expire"),
    read("TTL", 2, ONE, "For how many seconds a key lasts"),
    read("PTTL", 2, ONE, "For how many milliseconds a key lasts"),
    read("EXPIRETIME", 2, ONE, "The second of Unix time at which a key expires"),
    read("PEXPIRETIME", 2, ONE, "The millisecond of Unix time at which a key expires"),
    read("TYPE", 2, ONE, "The type of what a key holds"),
    write("RENAME", 3, [1, 2, 1], "Gives a key another name"),
    write("RENAMENX", 3, [1, 2, 1], "Gives a key another name, if there is no such key"),
    read("KEYS", 2, NONE, "The keys that fit a pattern"),
    read("SCAN", -2, NONE, "Some keys, and where the next ones begin"),
    read("DBSIZE", 1, NONE, "How many keys there are"),
    read("RANDOMKEY", 1, NONE, "A key, by chance"),
    write("FLUSHDB", -1, NONE, "Deletes all keys"),
    write("FLUSHALL", -1, NONE, "Deletes all keys"),
    write("EVAL", -3, NONE, "Runs a script"),
    write("EVALSHA", -3, NONE, "Runs a script that the server knows by its digest"),
    write("SCRIPT", -2, NONE, "Which scripts the server knows"),
];

impl Entry {
    /// Whether it may have so many words, its name among them.
    pub(crate) fn takes(&self, words: usize) -> bool {
        let words = i64::try_from(words).unwrap_or(i64::MAX);
        if self.arity < 0 { words >= -self.arity } else { words == self.arity }
    }

    /// As `COMMAND` tells of it.
    fn described(&self) -> Reply {
        let flag = Reply::Word(if self.reads { "readonly" } else { "write" });
        let [first, last, step] = self.keys.map(Reply::Integer);
        let none = || Reply::Array(Vec::new());
        Reply::Array(vec![
            Reply::Bytes(self.name.to_ascii_lowercase().into_bytes()),
            Reply::Integer(self.arity),
            Reply::Array(vec![flag]),
            first,
            last,
            step,
            none(),
            none(),
            none(),
            none(),
        ])
    }
}

/// The command of this name, in capitals, of a store with these of its `own`, if it is one of Redis's.
pub(crate) fn entry(name: &[u8], own: &[&str]) -> Option<&'static Entry> {
    let named = |entry: &&Entry| entry.name.as_bytes() == name;
    let some = || SOME.iter().find(named).filter(|entry| own.contains(&entry.name));
    COMMON.iter().find(named).or_else(some)
}

/// The keys among the `args` of Redis's command of this name; none if Redis has no such command.
pub(crate) fn keys<'a>(
    name: &str,
    args: &'a [Vec<u8>],
) -> impl Iterator<Item = &'a Vec<u8>> + use<'a> {
    let entry = SOME.iter().find(|entry| entry.name == name);
    let [first, last, step] = entry.map_or(NONE, |entry| entry.keys);
    // The name has place 0, and a last place of -1 means the end.
    let count = usize::try_from(last).unwrap_or(args.len());
    args.iter().take(count).skip(first.max(1) as usize - 1).step_by(step.max(1) as usize)
}

/// Returns the keys of the command `words`, as `COMMAND GETKEYS` does.
fn keys_of(words: &[&[u8]], own: &[&str]) -> Reply {
    let Some(entry) = entry(&words[0].to_ascii_uppercase(), own) else {
        return Reply::err("Invalid command specified");
    };
    let is_script = matches!(entry.name, "EVAL" | "EVALSHA");
    if entry.keys == NONE && !is_script {
        return Reply::err("The command has no key arguments");
    }
    if !entry.takes(words.len()) {
        return Reply::err("Invalid number of arguments specified for command");
    }
    let [first, last, step] = entry.keys;
    let (keys, step) = if is_script {
        let count = integer(words[2]).and_then(|count| usize::try_from(count).ok());
        (count.and_then(|count| words[3..].get(..count)).unwrap_or_default(), 1)
    } else {
        let last = usize::try_from(last).unwrap_or(words.len() - 1);
        (&words[first as usize..=last], step as usize)
    };
    Reply::Array(keys.iter().step_by(step).map(|key| Reply::Bytes(key.to_vec())).collect())
}

/// Whether Redis has a command of this name that changes nothing.
pub(crate) fn reads(name: &str) -> bool {
    SOME.iter().any(|entry| entry.name == name && entry.reads)
}

/// What `COMMAND DOCS` answers: `redis-cli` helps its users by that.
pub(crate) fn docs(names: &[&[u8]], own: &[&str]) -> Answer {
    let is_wanted = |entry: &&Entry| {
        names.is_empty()
            || names.iter().any(|name| name.eq_ignore_ascii_case(entry.name.as_bytes()))
    };
    let text = |text: &str| Answer::from(Reply::Bytes(text.as_bytes().to_vec()));
    let told = |entry: &Entry| {
        let about = vec![
            (text("summary"), text(entry.summary)),
            (text("since"), text(VERSION)),
            (text("group"), text("generic")),
        ];
        (text(&entry.name.to_ascii_lowercase()), Answer::Map(about))
    };
    Answer::Map(served(own).filter(is_wanted).map(told).collect())
}

fn served(own: &[&str]) -> impl Iterator<Item = &'static Entry> {
    COMMON.iter().chain(SOME.iter().filter(|entry| own.contains(&entry.name)))
}

/// What `COMMAND` answers to these words after its name.
pub(crate) fn command(args: &[&[u8]], own: &[&str]) -> Option<Reply> {
    let (sub, names) = match args {
        [sub, names @ ..] => (sub.to_ascii_uppercase(), names),
        [] => (Vec::new(), args),
    };
    match (&sub[..], names) {
        (b"" | b"INFO", []) => Some(Reply::Array(served(own).map(Entry::described).collect())),
        (b"COUNT", []) => Some(Reply::Integer(served(own).count() as i64)),
        (b"INFO", names) => {
            let told = names.iter().map(|name| {
                entry(&name.to_ascii_uppercase(), own).map_or(Reply::Nil, Entry::described)
            });
            Some(Reply::Array(told.collect()))
        }
        (b"GETKEYS", words @ [_, _, ..]) => Some(keys_of(words, own)),
        (b"COUNT" | b"GETKEYS", _) => Some(wrong(&[b"command|", &sub[..]].concat())),
        (b"LIST", []) => {
            let name = |entry: &Entry| Reply::Bytes(entry.name.to_ascii_lowercase().into_bytes());
            Some(Reply::Array(served(own).map(name).collect()))
        }
        _ => None,
    }
}
