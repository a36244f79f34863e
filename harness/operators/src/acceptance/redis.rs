//! Checks the Redis commands that involve all keys or the passage of time.

use std::collections::BTreeSet;

use anyhow::{Context, bail, ensure};
use cluster::Rng;
use platform::thread::sleep;

use super::{Outcome, Tester, same};
use crate::program::Program;
use crate::redis::{Connection, Frame};
use crate::site::{HostId, SECOND, Site};

/// Commands of `raft`, with the beginnings of their replies. `KEY` stands for a new key.
const TRANSCRIPT: &[(&str, &str)] = &[
    ("SET KEY 5 EX 100", "OK"),
    ("EXPIRE KEY 50 GT", "0"),
    ("EXPIRE KEY 200 GT", "1"),
    ("EXPIRE KEY 300 LT", "0"),
    ("EXPIRE KEY 150 LT", "1"),
    ("EXPIREAT KEY 4000000000", "1"),
    ("EXPIREAT KEY 4000000000 GT", "0"),
    ("EXPIREAT KEY 4000000000 LT", "0"),
    ("EXPIRETIME KEY", "4000000000"),
    ("SET KEY 6 PXAT 4100000000500", "OK"),
    ("PEXPIRETIME KEY", "4100000000500"),
    ("GETEX KEY EXAT 4200000000", "6"),
    ("EXPIRETIME KEY", "4200000000"),
    ("PERSIST KEY", "1"),
    ("EXPIRE KEY 100 GT", "0"),
    ("EXPIRE KEY 100 XX LT", "0"),
    ("EXPIRE KEY 100 LT", "1"),
    ("EXPIRE KEY 200 XX LT", "0"),
    ("EXPIRE KEY 90 XX LT", "1"),
    ("GETSET KEY 9223372036854775807", "6"),
    ("INCR KEY", "ERR increment or decrement would overflow"),
    ("SET KEY 100000000000000000", "OK"),
    ("INCRBYFLOAT KEY 0.25", "100000000000000000.25"),
    ("INCRBYFLOAT KEY -100000000000000001.5", "-1.25"),
    ("INCRBYFLOAT KEY 1.250000000000000005", "0.00000000000000001"),
    ("INCRBYFLOAT KEY 1e30", "1000000000000000000000000000000"),
    ("SET KEY 1e2", "OK"),
    ("INCRBYFLOAT KEY -0.25", "99.75"),
    ("INCRBYFLOAT KEY inf", "ERR"),
    ("GETRANGE KEY -2 -1", "75"),
    ("SETRANGE KEY 100000000 x", "ERR"),
    ("EVAL return(redis.call('DBSIZE')) 0", "ERR"),
    ("EVALSHA 0000000000000000000000000000000000000000 0", "NOSCRIPT"),
    ("EVAL return(1) 2 KEY", "ERR"),
    ("EVAL return(redis.call('GET',ARGV[1])) 0 KEY", "99.75"),
    ("EVAL return(redis.call('ECHO',redis.call('PING').ok)) 0", "PONG"),
    ("EVAL return(redis.call('SELECT',1)) 0", "ERR DB index"),
    ("EVAL return(redis.call('NOTHING')) 0", "ERR Unknown Redis command"),
    ("EVAL return(redis.call('TIME',1)) 0", "ERR Wrong number"),
    ("EVAL return(redis.call('GET')) 0", "ERR Wrong number"),
    ("EVAL redis.call('SET',KEYS[1],'kept');return(redis.error_reply('MINE')) 1 KEY", "ERR MINE"),
    ("GET KEY", "kept"),
    ("SCRIPT LOAD return(1)", "930269f31393d0be681588b6ab08dccee7d6bb67"),
    ("SCRIPT EXISTS 930269f31393d0be681588b6ab08dccee7d6bb67", "1"),
    ("SCRIPT KILL", "NOTBUSY"),
    ("SCRIPT FLUSH", "OK"),
    ("SCRIPT EXISTS 930269f31393d0be681588b6ab08dccee7d6bb67", "0"),
    ("EVALSHA 930269f31393d0be681588b6ab08dccee7d6bb67 0", "NOSCRIPT"),
    ("EVAL return(1) 0", "1"),
    ("EVALSHA 930269f31393d0be681588b6ab08dccee7d6bb67 0", "1"),
    ("UNLINK KEY", "1"),
];

pub(super) struct Client(Connection);

impl Client {
    pub(super) fn open(site: &Site, host: HostId) -> Outcome<Self> {
        Ok(Self(Connection::open(site, host)?))
    }

    /// Sends `commands` as a pipeline, and returns the texts in their replies.
    fn call(&mut self, commands: impl IntoIterator<Item = String>) -> Outcome<Vec<String>> {
        let commands = Vec::from_iter(commands);
        let describe = || format!("{} commands from {:.60?}", commands.len(), commands.first());
        Ok(self.0.call(&commands).with_context(describe)?.into_iter().flat_map(texts).collect())
    }

    pub(super) fn ask(&mut self, command: &str) -> Outcome<Vec<String>> {
        self.call([command.to_owned()])
    }

    fn size(&mut self) -> Outcome<usize> {
        Ok(self.ask("DBSIZE")?[0].parse()?)
    }

    fn scan(&mut self, options: &str) -> Outcome<BTreeSet<String>> {
        let (mut cursor, mut found) = ("0".to_owned(), BTreeSet::new());
        for _ in 0..10_000 {
            let mut page = self.ask(&format!("SCAN {cursor} {options}"))?;
            cursor = page.remove(0);
            found.extend(page);
            if cursor == "0" {
                return Ok(found);
            }
        }
        bail!("SCAN does not end")
    }
}

fn texts(reply: Frame) -> Vec<String> {
    match reply {
        Frame::SimpleString(text) | Frame::BulkString(text) => {
            vec![String::from_utf8_lossy(&text).into()]
        }
        Frame::Error(text) => vec![text],
        Frame::Integer(number) => vec![number.to_string()],
        Frame::Array(parts) => parts.into_iter().flat_map(texts).collect(),
        Frame::Null => vec!["nil".to_owned()],
    }
}

pub(super) fn check(tester: &mut Tester) -> Outcome {
    let (_, host) = tester.any_member();
    tester.site.note(format_args!("# a Redis client uses db-{host}"));
    tester.apply(move |site, mut rng| {
        let mut client = Client::open(site, host)?;
        check_listings(&mut client, &mut rng)?;
        match site.program {
            Program::Raft => check_map(site, &mut client, &mut rng),
            _ => check_levels(&mut client),
        }
    })
}

/// Runs the clients of the procedures again. This time, none of their commands may fail.
pub(super) fn check_random(tester: &mut Tester) -> Outcome {
    let (_, host) = tester.any_member();
    tester.site.note(format_args!("# a Redis client sends random commands to db-{host}"));
    tester.apply(move |site, mut rng| {
        crate::redis::use_healthy_port(site, host, 80)?;
        if site.program == Program::Raft {
            let connections = site
                .members()
                .into_values()
                .take(3)
                .chain([host])
                .map(|it| Connection::open(site, it));
            same(
                "the failed increments of a contended counter",
                crate::redis::contend(site, connections.collect::<Result<_, _>>()?, &mut rng),
                [""; 0],
            )?;
        }
        Ok(())
    })
}

/// Writes many keys, of which some expire, and deletes the others.
fn check_listings(client: &mut Client, rng: &mut Rng) -> Outcome {
    let (prefix, before) = (format!("many-{:x}-", rng.next()), client.size()?);
    let keys = Vec::from_iter((0..rng.within(20..=90)).map(|it| format!("{prefix}{it:02}")));
    let (brief, lasting) = keys.split_at(keys.len() / 3);
    let set =
        |key: &String| format!("SET {key} {key}{}", if brief.contains(key) { " EX 6" } else { "" });
    same("the replies to SET", client.call(keys.iter().map(set))?, vec!["OK"; keys.len()])?;
    same("MGET", client.ask(&format!("MGET {}", keys.join(" ")))?, &keys[..])?;
    same("DBSIZE", client.size()?, before + keys.len())?;
    sleep(7 * SECOND);
    same("DBSIZE after the expiry", client.size()?, before + lasting.len())?;
    let count = 1 << rng.below(8);
    let found = client.scan(&format!("MATCH {prefix}[0-9]? COUNT {count} TYPE string"))?;
    same("SCAN", Vec::from_iter(found), lasting)?;
    same("SCAN for lists", client.scan("TYPE list")?.len(), 0)?;
    // With the small limits of a simulation, each key may need its own read through the leader.
    let all = before + lasting.len();
    let listed = client.0.call_slow("KEYS *", all as u32 * SECOND / 25).context("KEYS")?;
    same("KEYS", listed.into_iter().flat_map(texts).count(), all)?;
    same("DEL", client.ask(&format!("DEL {}", keys.join(" ")))?, [lasting.len().to_string()])?;
    same("DBSIZE after DEL", client.size()?, before)
}

fn check_map(site: &Site, client: &mut Client, rng: &mut Rng) -> Outcome {
    let key = format!("typed-{:x}", rng.next());
    for (command, expected) in TRANSCRIPT {
        let reply = client.ask(&command.replace(" KEY", &format!(" {key}")))?.concat();
        ensure!(
            reply.starts_with(expected),
            "`{command}` returns {reply:?}, expected {expected:?}"
        );
    }
    check_long_replies(client, &key)?;
    let random = client.ask("RANDOMKEY")?.concat();
    same(
        "the existence of a random key",
        client.ask(&format!("EXISTS {random}"))?,
        [u8::from(client.size()? > 0).to_string()],
    )?;
    // A flush must also abort the transactions that watch a key.
    site.ledger().start_over();
    let commands = [
        &format!("SET {key} x"),
        &format!("WATCH {key}"),
        "FLUSHALL",
        "MULTI",
        "DBSIZE",
        "EXEC",
        "DBSIZE",
    ];
    same(
        "a flush",
        client.call(commands.map(str::to_owned))?,
        ["OK", "OK", "OK", "OK", "QUEUED", "nil", "0"],
    )
}

/// Reads a value several times in one command or transaction. A simulation draws a limit that admits it only once.
fn check_long_replies(client: &mut Client, key: &str) -> Outcome {
    const LENGTH: usize = 40 << 10;
    let describe = |it: String| if it.len() == LENGTH { "value".to_owned() } else { it };
    let mut call = |commands: &[&str]| {
        let replies = client.call(commands.iter().map(|it| it.replace("KEY", key)))?;
        anyhow::Ok(Vec::from_iter(replies.into_iter().map(describe)))
    };
    call(&[&format!("SETRANGE KEY {} x", LENGTH - 1)])?;
    let [refusal] = <[_; 1]>::try_from(call(&["MGET KEY KEY"])?).unwrap_or_default();
    ensure!(refusal.starts_with("ERR"), "a long MGET gives {refusal:?}");
    same("a pipeline", call(&["GET KEY", "GETEX KEY PERSIST", "GET KEY"])?, ["value"; 3])?;
    // The writes of a transaction take effect even if their replies do not fit.
    let replies = call(&["MULTI", "GET KEY", "GET KEY", "GETSET KEY x", "EXEC", "GETDEL KEY"])?;
    same("a long transaction", &replies[4..], ["value", &refusal, &refusal, "x"])
}

fn check_levels(client: &mut Client) -> Outcome {
    for (level, guarantee) in [("ONE", "convergent"), ("DEFAULT", "")] {
        same("CONSISTENCY", client.ask(&format!("CONSISTENCY {level}"))?, ["OK"])?;
        let reply = client.ask("CONSISTENCY")?.join(" ").to_lowercase();
        ensure!(reply.contains(guarantee), "the level {level} is described as {reply:?}");
    }
    for command in ["SCAN 123456789", "APPEND any x", "FLUSHALL", "CONSISTENCY MOST"] {
        let reply = client.ask(command)?.concat();
        ensure!(reply.starts_with("ERR"), "`{command}` returns {reply:?}");
    }
    Ok(())
}

/// Checks that the node on `host`, which has no majority, refuses each kind of command without effect.
pub(super) fn check_outage(site: &Site, host: HostId) -> Outcome {
    let commands =
        ["GET a", "SET a 1", "MGET a b", "MSET a 1 b 2", "DEL a b", "EXISTS a", "SCAN 0", "DBSIZE"];
    let mut client = Client::open(site, host)?;
    for command in commands {
        let reply = client.ask(command)?.concat();
        ensure!(
            reply.starts_with("CLUSTERDOWN"),
            "without a majority, `{command}` gives {reply:?}"
        );
    }
    Ok(())
}
