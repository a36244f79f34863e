//! An application that uses the Redis port of any running node, and compares every reply with a model.
//!
//! After a command with an unknown outcome, the application continues with new keys.

mod connection;
mod counter;
mod model;
mod stray;

use std::time::Duration;

use cluster::Rng;
use platform::thread::sleep;

pub(crate) use self::connection::{Connection, Frame};
pub(crate) use self::counter::{contend, count};
use self::model::{Call, LIFETIME, Model, Support, refusal, status};
pub(crate) use self::stray::write_through_stray;
use crate::program::Program;
use crate::site::{HostId, SECOND, Site, WITHOUT};

const CELLS: &str = "--redis-keyspace cell";

/// The reason why the application cannot continue.
#[derive(Debug)]
enum Stop {
    /// The command had no effect.
    Refused,
    /// The state of the keys is unknown.
    Unknown,
    /// The reply differs from the model's.
    Wrong(String),
}

struct Application<'a> {
    site: &'a Site,
    support: Support,
    model: Model,
    rng: Rng,
}

pub(crate) fn use_port(site: &Site) -> ! {
    let mut application = Application::new(site);
    loop {
        if let Some(mut connection) = Connection::to_any_node(site, &mut application.rng) {
            match (0..4).try_for_each(|_| application.step(&mut connection)) {
                Ok(()) | Err(Stop::Refused) => {}
                Err(Stop::Unknown) => application.model = Model::new(&mut application.rng),
                Err(Stop::Wrong(detail)) => {
                    site.ledger().fail("a Redis command has a wrong reply", detail);
                }
            }
        }
        sleep(application.rng.span(Duration::ZERO..=2 * SECOND));
    }
}

/// Sends random commands to a healthy cluster, which must serve all of them.
pub(crate) fn use_healthy_port(site: &Site, host: HostId, steps: usize) -> anyhow::Result<()> {
    let (mut application, mut connection) = (Application::new(site), Connection::open(site, host)?);
    (0..steps)
        .try_for_each(|_| application.step(&mut connection))
        .map_err(|it| anyhow::anyhow!("{it:?}"))
}

impl<'a> Application<'a> {
    fn new(site: &'a Site) -> Self {
        let support = match site.program {
            Program::Raft => Support::All,
            _ if site.options.contains(CELLS) => Support::Cells,
            _ => Support::Plain,
        };
        let mut rng = Rng::from_seed(platform::random());
        Self { site, support, model: Model::new(&mut rng), rng }
    }

    fn step(&mut self, connection: &mut Connection) -> Result<(), Stop> {
        match self.rng.below(20) {
            0 => self.list(connection),
            1 => self.expire(connection),
            2..5 if self.support == Support::All => self.transact(connection),
            16..19 if self.support == Support::All => self.script(connection),
            16 if self.support == Support::Plain => self.raise_level(connection),
            19 => self.identify(connection),
            kind => {
                let before = self.model.clone();
                let calls = self.draw(if kind < 10 { 8 } else { 1 });
                self.check(connection, &calls).inspect_err(|_| self.model = before)
            }
        }
    }

    /// Applies up to `max` random commands to the model.
    fn draw(&mut self, max: u64) -> Vec<Call> {
        (0..self.rng.within(1..=max))
            .map(|_| self.model.draw(self.support, &mut self.rng))
            .collect()
    }

    /// Sends `commands`, and returns their replies in the model's form.
    fn send(&self, connection: &mut Connection, commands: &[String]) -> Result<Vec<Frame>, Stop> {
        let replies = connection.call(commands).map_err(|_| Stop::Unknown)?;
        if self.support == Support::Cells
            && replies.iter().any(|it| matches!(it, Frame::Error(text) if text.ends_with(CELLS)))
            && !self.site.hosts(|it| it.line.ends_with(&format!("{WITHOUT}{CELLS}"))).is_empty()
        {
            // A node that lacks the option names it in its replies, until its peers make it exit.
            return Err(Stop::Unknown);
        }
        let replies = Vec::from_iter(replies.into_iter().map(simplified));
        let has = |kind: &str| replies.contains(&Frame::Error(kind.to_owned()));
        match has("CLUSTERDOWN") || has("TRYAGAIN") {
            true if commands.len() == 1 => Err(Stop::Refused),
            // The scripts of other clients may evict a script from a small cache.
            is_refused if is_refused || has("UNKNOWN") || has("NOSCRIPT") => Err(Stop::Unknown),
            _ => {
                self.site.ledger().successes += replies.len() as u64;
                Ok(replies)
            }
        }
    }

    fn check(&self, connection: &mut Connection, calls: &[Call]) -> Result<(), Stop> {
        let (commands, expected): (Vec<_>, Vec<_>) = calls.iter().cloned().unzip();
        compare(&commands, &self.send(connection, &commands)?, &expected)
    }

    /// Runs a transaction. If it watches a key, it may first write that key itself.
    fn transact(&mut self, connection: &mut Connection) -> Result<(), Stop> {
        let (key, kind) = (self.model.any_key(&mut self.rng), self.rng.below(3));
        let mut calls = Vec::from_iter((kind > 0).then(|| (format!("WATCH {key}"), status("OK"))));
        if kind == 2 {
            self.model.remove(&key);
            calls.extend([
                (format!("SET {key} x"), status("OK")),
                (format!("DEL {key}"), Frame::Integer(1)),
            ]);
        }
        let before = self.model.clone();
        let (queued, results): (Vec<_>, Vec<_>) = self.draw(4).into_iter().unzip();
        calls.push(("MULTI".to_owned(), status("OK")));
        calls.extend(queued.into_iter().map(|command| (command, status("QUEUED"))));
        let (mut commands, mut expected): (Vec<_>, Vec<_>) = calls.into_iter().unzip();
        commands.push("EXEC".to_owned());
        let replies = self.send(connection, &commands)?;
        // A write of another client to the same stripe may abort the transaction too.
        let is_aborted = kind == 2 || kind == 1 && replies.last() == Some(&Frame::Null);
        if is_aborted {
            self.model = before;
        }
        expected.push(if is_aborted { Frame::Null } else { Frame::Array(results) });
        compare(&commands, &replies, &expected)
    }

    /// Runs commands through a script, which may leave their keys undeclared. A last script writes, and then fails.
    fn script(&mut self, connection: &mut Connection) -> Result<(), Stop> {
        const RELAY: &str = "return(redis.pcall(unpack(ARGV)))";
        let start = match &self.send(connection, &[format!("SCRIPT LOAD {RELAY}")])?[0] {
            Frame::BulkString(digest) if self.rng.below(2) == 0 => {
                format!("EVALSHA {}", digest.escape_ascii())
            }
            _ => format!("EVAL {RELAY}"),
        };
        let key = self.model.any_key(&mut self.rng);
        let relay = |(command, reply)| (format!("{start} 1 {key} {command}"), reply);
        let mut calls = Vec::from_iter(self.draw(4).into_iter().map(relay));
        calls.push((format!("EVAL redis.call('SET',KEYS[1],'x');error('no') 1 {key}"), refusal()));
        self.check(connection, &calls)
    }

    /// Chooses a consistency level of `quorum` at which the model still holds.
    fn raise_level(&mut self, connection: &mut Connection) -> Result<(), Stop> {
        let level = ["ALL", "QUORUM", "DEFAULT", "3 3"][self.rng.index(4)];
        let calls = [
            (format!("CONSISTENCY {level}"), status("OK")),
            ("CONSISTENCY 0 9".to_owned(), refusal()),
        ];
        self.check(connection, &calls)
    }

    /// Sends the health check of a load balancer.
    fn identify(&self, connection: &mut Connection) -> Result<(), Stop> {
        match &self.send(connection, &["INFO".to_owned()])?[0] {
            Frame::BulkString(text) if String::from_utf8_lossy(text).contains("role:master") => {
                Ok(())
            }
            reply => Err(Stop::Wrong(format!("INFO returned {reply:?}"))),
        }
    }

    /// Gives a key a short lifetime, and waits until every node must consider it expired.
    fn expire(&mut self, connection: &mut Connection) -> Result<(), Stop> {
        let key = self.model.any_key(&mut self.rng);
        self.check(connection, &[(format!("SET {key} x PX 50"), status("OK"))])?;
        self.model.remove(&key);
        sleep(SECOND / 4);
        Ok(())
    }

    /// Lists the keys with `KEYS` or with `SCAN`.
    fn list(&mut self, connection: &mut Connection) -> Result<(), Stop> {
        let (pattern, mut found) = (format!("{}*", self.model.prefix), Vec::new());
        let mut command =
            if self.rng.below(2) == 0 { format!("KEYS {pattern}") } else { scan(b"0", &pattern) };
        loop {
            let reply = self.send(connection, std::slice::from_ref(&command))?.remove(0);
            let Frame::Array(parts) = reply else {
                return Err(Stop::Wrong(format!("{command} returned {reply:?}")));
            };
            let [Frame::BulkString(cursor), Frame::Array(page)] = &parts[..] else {
                found = parts;
                break;
            };
            found.extend(page.iter().cloned());
            if cursor == b"0" {
                break;
            }
            command = scan(cursor, &pattern);
        }
        found.sort_by_key(|key| format!("{key:?}"));
        compare(&[command], &found, &self.model.names())
    }
}

fn scan(cursor: &[u8], pattern: &str) -> String {
    format!("SCAN {} MATCH {pattern} COUNT 50", String::from_utf8_lossy(cursor))
}

/// Reduces each error to its first word.
fn simplified(reply: Frame) -> Frame {
    match reply {
        // A script exceeds its time limit if the node is paused, or waits for its reads.
        Frame::Error(text) if text.contains("took too long") => Frame::Error("TRYAGAIN".to_owned()),
        Frame::Error(text) => Frame::Error(text.split(' ').take(1).collect()),
        Frame::Array(parts) => Frame::Array(parts.into_iter().map(simplified).collect()),
        reply => reply,
    }
}

fn compare(commands: &[String], replies: &[Frame], expected: &[Frame]) -> Result<(), Stop> {
    match fit(replies, expected) {
        true => Ok(()),
        false => {
            Err(Stop::Wrong(format!("{commands:?} returned {replies:?}, expected {expected:?}")))
        }
    }
}

/// Compares replies. A remaining lifetime may have shrunk by the duration of a run.
fn fit(replies: &[Frame], expected: &[Frame]) -> bool {
    let fits = |pair| match pair {
        (&Frame::Integer(left), &Frame::Integer(LIFETIME)) => {
            (LIFETIME - 600..=LIFETIME).contains(&left)
        }
        (Frame::Array(replies), Frame::Array(expected)) => fit(replies, expected),
        (reply, expected) => reply == expected,
    };
    replies.len() == expected.len() && replies.iter().zip(expected).all(fits)
}
