//! The command table, with the metadata that Redis's `COMMAND` reports.

use crate::errors::wrong;
use crate::reply::Answer;
use crate::{Reply, VERSION, integer};

pub(crate) struct Entry {
    /// The name, in upper case.
    pub(crate) name: &'static str,
    /// The number of words, including the name. A negative value `-n` means at least `n` words.
    arity: i64,
    /// Whether the command is read-only.
    pub(crate) reads: bool,
    /// The position of the first key, the position of the last key, and the step between keys. All zero if there are no
    /// keys.
    keys: [i64; 3],
    /// The description for `COMMAND DOCS`.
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

/// The commands that are available with every store.
const COMMON: &[Entry] = &[
    read("GET", 2, ONE, "Returns the value of a key"),
    write("SET", -3, ONE, "Sets the value of a key, optionally with a condition"),
    write("SETEX", 4, ONE, "Sets a key with a time to live in seconds"),
    write("PSETEX", 4, ONE, "Sets a key with a time to live in milliseconds"),
    write("GETSET", 3, ONE, "Sets a key and returns its previous value"),
    write("DEL", -2, ALL, "Deletes keys"),
    write("UNLINK", -2, ALL, "Deletes keys"),
    read("EXISTS", -2, ALL, "Counts the given keys that exist"),
    read("TOUCH", -2, ALL, "Counts the given keys that exist"),
    read("MGET", -2, ALL, "Returns the values of several keys"),
    write("MSET", -3, PAIRS, "Sets several keys"),
    write("INCR", 2, ONE, "Increments an integer value by one"),
    write("DECR", 2, ONE, "Decrements an integer value by one"),
    write("INCRBY", 3, ONE, "Increments an integer value by a given amount"),
    write("DECRBY", 3, ONE, "Decrements an integer value by a given amount"),
    read("INFO", -1, NONE, "Returns information and statistics about the server"),
    read("ROLE", 1, NONE, "Returns the replication role"),
    read("QUIT", -1, NONE, "Closes the connection"),
    read("RESET", 1, NONE, "Resets the connection"),
    read("PING", -1, NONE, "Checks that the server responds"),
    read("ECHO", 2, NONE, "Returns the given string"),
    read("SELECT", 2, NONE, "Selects a database (only 0 exists)"),
    read("AUTH", -2, NONE, "Authenticates the connection"),
    read("HELLO", -1, NONE, "Selects the protocol version"),
    read("CLIENT", -2, NONE, "Gets or sets properties of the connection"),
    read("COMMAND", -1, NONE, "Describes the supported commands"),
    read("CONFIG", -2, NONE, "Returns configuration parameters (there are none)"),
    read("MULTI", 1, NONE, "Begins a transaction"),
    read("EXEC", 1, NONE, "Executes a transaction"),
    read("DISCARD", 1, NONE, "Discards a transaction"),
    read("WATCH", -2, ALL, "Aborts the next transaction if any of the keys changes"),
    read("UNWATCH", 1, NONE, "Stops watching all keys"),
];

/// The optional commands, which a store enables by listing them in [`OWN`](crate::Store::OWN).
const SOME: &[Entry] = &[
    write("SETNX", 3, ONE, "Sets a key if it does not exist"),
    write("MSETNX", -3, PAIRS, "Sets several keys if none of them exists"),
    write("GETDEL", 2, ONE, "Returns the value of a key and deletes the key"),
    write("GETEX", -2, ONE, "Returns the value of a key and changes its expiry"),
    write("APPEND", 3, ONE, "Appends a string to a value"),
    write("SETRANGE", 4, ONE, "Overwrites part of a value"),
    read("GETRANGE", 4, ONE, "Returns a substring of a value"),
    read("SUBSTR", 4, ONE, "Returns a substring of a value"),
    read("STRLEN", 2, ONE, "Returns the length of a value"),
    write("INCRBYFLOAT", 3, ONE, "Increments a floating-point value by a given amount"),
    write("EXPIRE", -3, ONE, "Sets a key's time to live in seconds"),
    write("PEXPIRE", -3, ONE, "Sets a key's time to live in milliseconds"),
    write("EXPIREAT", -3, ONE, "Sets a key's expiry to a Unix time in seconds"),
    write("PEXPIREAT", -3, ONE, "Sets a key's expiry to a Unix time in milliseconds"),
    write("PERSIST", 2, ONE, "Removes a key's expiry"),
    read("TTL", 2, ONE, "Returns a key's time to live in seconds"),
    read("PTTL", 2, ONE, "Returns a key's time to live in milliseconds"),
    read("EXPIRETIME", 2, ONE, "Returns a key's expiry as a Unix time in seconds"),
    read("PEXPIRETIME", 2, ONE, "Returns a key's expiry as a Unix time in milliseconds"),
    read("TYPE", 2, ONE, "Returns the type of a key's value"),
    write("RENAME", 3, [1, 2, 1], "Renames a key"),
    write("RENAMENX", 3, [1, 2, 1], "Renames a key if the new name does not exist"),
    read("KEYS", 2, NONE, "Returns the keys that match a pattern"),
    read("SCAN", -2, NONE, "Iterates over the keys with a cursor"),
    read("DBSIZE", 1, NONE, "Returns the number of keys"),
    read("RANDOMKEY", 1, NONE, "Returns a random key"),
    write("FLUSHDB", -1, NONE, "Deletes all keys"),
    write("FLUSHALL", -1, NONE, "Deletes all keys"),
    write("EVAL", -3, NONE, "Runs a script"),
    write("EVALSHA", -3, NONE, "Runs a cached script by its SHA-1 digest"),
    write("SCRIPT", -2, NONE, "Manages the script cache"),
];

/// The value of [`OWN`](crate::Store::OWN) for a store that supports all optional commands and all options of `SET`.
pub const OPTIONAL_COMMANDS: &[&str] = &{
    let (mut names, mut index) = (["SET"; SOME.len() + 1], 0);
    while index < SOME.len() {
        names[index] = SOME[index].name;
        index += 1;
    }
    names
};

impl Entry {
    /// Returns `true` if the command accepts `words` words, including the name.
    pub(crate) fn takes(&self, words: usize) -> bool {
        let words = i64::try_from(words).unwrap_or(i64::MAX);
        if self.arity < 0 { words >= -self.arity } else { words == self.arity }
    }

    /// Returns the command's entry in the reply to `COMMAND`.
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

/// Looks up the upper-case `name` among the common commands and the optional commands listed in `own`.
pub(crate) fn entry(name: &[u8], own: &[&str]) -> Option<&'static Entry> {
    let named = |entry: &&Entry| entry.name.as_bytes() == name;
    let some = || SOME.iter().find(named).filter(|entry| own.contains(&entry.name));
    COMMON.iter().find(named).or_else(some)
}

/// Returns the keys among the `args` of the optional command `name`. An unknown command has no keys.
pub(crate) fn keys<'a>(
    name: &str,
    args: &'a [Vec<u8>],
) -> impl Iterator<Item = &'a Vec<u8>> + use<'a> {
    let entry = SOME.iter().find(|entry| entry.name == name);
    let [first, last, step] = entry.map_or(NONE, |entry| entry.keys);
    // Position 0 is the command name. A last position of -1 means the last argument.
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

/// Returns `true` if `name` is a read-only optional command.
pub(crate) fn reads(name: &str) -> bool {
    SOME.iter().any(|entry| entry.name == name && entry.reads)
}

/// Returns the reply to `COMMAND DOCS`, which `redis-cli` uses for its help and hints.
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

/// Returns the reply to `COMMAND` with the arguments `args`, or `None` if the subcommand is not handled here.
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
