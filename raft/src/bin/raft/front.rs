//! What stands between the commands of Redis and the machine.

pub(crate) mod clock;
mod scan;
pub(crate) mod script;
mod step;

use std::hash::{BuildHasher, RandomState};
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use cluster::{NodeId, Role};
use raft::{CallError, Follower, Handle, Status};
use resp::{Command, Pipeline, Reply, Store, TURN_MAX, Transaction, integer, together};

use crate::map::{Answer, Batch, Look, Map, Millis, Outcome, Wanted, Write};
use clock::Clock;
use script::Scripts;
use step::{Step, Task};

/// How long this node may take to say how it is: load balancers ask, and wait for a second.
const STATUS_PATIENCE: Duration = Duration::from_millis(500);

/// After how long what a client has asked is answered with an error. The least patient clients read for 2 s, and then
/// send the same again, on another connection: what still had its effect then would have it twice.
const PATIENCE: Duration = Duration::from_millis(1250);
/// So long is tried what was asked before that: it was kept waiting by others.
const PATIENCE_MIN: Duration = Duration::from_millis(150);

/// How many bytes of commands are gathered into one entry, unless one command has more.
const ENTRY: usize = 512 << 10;

/// The largest entry of the log, in bytes: it must fit into a frame of 16 MiB between nodes.
pub(crate) const ENTRY_MAX: usize = 15 << 20;

/// How many values the writes that are taken at once may return, unless one command returns more.
const OLD_MAX: usize = 8;

/// What the map serves beyond what every store does.
const OWN: &[&str] = &[
    "SET",
    "SETNX",
    "MSETNX",
    "GETDEL",
    "GETEX",
    "APPEND",
    "SETRANGE",
    "GETRANGE",
    "SUBSTR",
    "STRLEN",
    "INCRBYFLOAT",
    "EXPIRE",
    "PEXPIRE",
    "EXPIREAT",
    "PEXPIREAT",
    "PERSIST",
    "TTL",
    "PTTL",
    "EXPIRETIME",
    "PEXPIRETIME",
    "TYPE",
    "RENAME",
    "RENAMENX",
    "KEYS",
    "SCAN",
    "DBSIZE",
    "RANDOMKEY",
    "FLUSHDB",
    "FLUSHALL",
    "EVAL",
    "EVALSHA",
    "SCRIPT",
];

/// A store of whose commands each run of writes is one entry, and each run of reads one query.
pub(crate) struct Front {
    here: NodeId,
    map: Handle<Map>,
    clock: Arc<Clock>,
    masters: Masters,
    value_max: u32,
    scripts: Scripts,
}

impl Front {
    /// In front of the node `here`, of the nodes behind `map`.
    pub(crate) fn new(
        here: NodeId,
        map: Handle<Map>,
        clock: Arc<Clock>,
        masters: Masters,
        value_max: u32,
    ) -> Self {
        Self { here, map, clock, masters, value_max, scripts: Scripts::default() }
    }
}

/// The map, for clients that have waited since a moment.
struct Access<'a> {
    map: &'a Handle<Map>,
    scripts: &'a Scripts,
    value_max: u32,
    since: Instant,
    now: Millis,
}

/// How a command is carried out.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Kind {
    /// With others, by one query.
    Read,
    /// With others, by one entry.
    Write,
    Alone,
}

fn kind(command: &Command) -> Kind {
    match command {
        Command::Own {
            name: "KEYS" | "SCAN" | "EVAL" | "EVALSHA" | "SCRIPT" | Transaction::WATCH,
            ..
        } => Kind::Alone,
        command if command.reads() => Kind::Read,
        _ => Kind::Write,
    }
}

/// Returns `map` with the timeout that is left for clients that have waited `since` then.
fn patient(map: &Handle<Map>, since: Instant) -> Handle<Map> {
    map.with_timeout(PATIENCE.saturating_sub(since.elapsed()).max(PATIENCE_MIN))
}

impl Access<'_> {
    /// The map, for as long as the clients still wait.
    fn map(&self) -> Handle<Map> {
        patient(self.map, self.since)
    }

    /// Carries out the writes that `pipeline` asks first: as one entry, if they are no more than that holds.
    fn write(&self, pipeline: &mut Pipeline<()>) {
        let (mut writes, mut shapes, mut old) = (Vec::new(), Vec::new(), 0);
        while let Some(command) =
            pipeline.take_if(|next| kind(next) == Kind::Write && old < OLD_MAX)
        {
            shapes.push(Step::of(command, self.value_max).map(|step| {
                let (write, shape) = step.into_write();
                let told = write.values_told();
                if told > 0 && old > 0 {
                    writes.push(Write::StopIfFull);
                }
                old += told;
                writes.push(write);
                shape
            }));
        }
        let (outcomes, error) = self.propose(writes);
        let mut outcomes = outcomes.into_iter();
        for shape in shapes {
            pipeline.reply(shape.map_or_else(
                |refused| refused,
                |shape| match outcomes.next() {
                    Some(outcome) => shape.told(outcome),
                    None => error.as_ref().map_or(Reply::Nil, failed),
                },
            ));
        }
    }

    /// Carries out `writes` in order: as one entry, or as several if their outcomes are large. Returns the outcomes, and
    /// the error of the remaining writes if there is one.
    fn propose(&self, mut writes: Vec<Write>) -> (Vec<Outcome>, Option<CallError>) {
        let mut outcomes = Vec::new();
        while !writes.is_empty() {
            let stop = writes.iter().position(|write| matches!(write, Write::StopIfFull));
            let (certain, optional) =
                stop.map_or((0, Vec::new()), |stop| (stop, writes[stop..].to_vec()));
            let done = match self.map().write(Batch { now: self.now, writes }).wait() {
                Ok(done) => done,
                Err(error) => return (outcomes, Some(error)),
            };
            let mut skipped = done.len().saturating_sub(certain);
            let is_done = |write: &Write| {
                matches!(write, Write::StopIfFull)
                    || skipped.checked_sub(1).map(|left| skipped = left).is_some()
            };
            writes = optional.into_iter().skip_while(is_done).collect();
            outcomes.extend(done);
        }
        (outcomes, None)
    }

    /// Answers the reads that `pipeline` asks first: by one query, as far as that goes.
    fn read(&self, pipeline: &mut Pipeline<()>) {
        let (mut wanted, mut asked) = (Vec::new(), Vec::new());
        for next in pipeline.waiting().take_while(|next| kind(next) == Kind::Read) {
            asked.push(Step::of(next.clone(), self.value_max).map(
                |Step { task, shape }| match task {
                    Task::Look(mut keys) => {
                        let count = keys.len();
                        wanted.append(&mut keys);
                        (count, shape)
                    }
                    Task::Write(_) => (0, shape),
                },
            ));
        }
        let values = if wanted.is_empty() { Ok(Vec::new()) } else { self.look(wanted) };
        let error = values.as_ref().err().map(failed);
        let (mut values, mut is_first) = (values.unwrap_or_default().into_iter(), true);
        for asked in asked {
            let is_whole = asked.as_ref().is_ok_and(|(count, _)| *count <= values.len());
            let reply = match (asked, &error) {
                (Err(refused), _) => refused,
                (Ok(_), Some(error)) => error.clone(),
                (Ok((count, shape)), None) if is_whole => {
                    shape.shown(&mut values.by_ref().take(count))
                }
                // More than one answer holds; or the rest of what is asked, which comes in the next.
                (Ok(_), None) if is_first => Reply::too_long(),
                (Ok(_), None) => return,
            };
            is_first = false;
            if pipeline.take().is_none() {
                return;
            }
            pipeline.reply(reply);
        }
    }

    /// What these keys hold, or the first of them: as many as one answer holds.
    fn look(&self, keys: Vec<Wanted>) -> Result<Vec<Option<Bytes>>, CallError> {
        loop {
            match self.map().read(Look { now: self.now, keys: keys.clone() }).wait()? {
                Answer::Values(values) => return Ok(values),
                Answer::Clocks(_) => return Ok(Vec::new()),
                Answer::Late => {
                    drop(self.map().write(Batch { now: self.now, writes: Vec::new() }).wait()?);
                }
            }
        }
    }

    /// What is carried out by itself.
    fn alone(&self, command: Command) -> Result<resp::Answer, Reply> {
        let reply = match command {
            Command::Own { name: "KEYS", args } => scan::keys(self, &args[0]),
            Command::Own { name: "SCAN", args } => scan::scan(self, &args),
            Command::Own { name: "SCRIPT", args } => self.scripts.manage(self, args),
            Command::Own { name: name @ ("EVAL" | "EVALSHA"), args } => {
                return self.scripts.eval(self, name == "EVALSHA", args);
            }
            Command::Own { name: Transaction::WATCH, args } => {
                // Reading the keys removes those that have expired, which would otherwise count as a change later.
                let keys = args.into_iter().map(|key| Wanted::Presence(key.into()));
                let wanted = std::iter::once(Wanted::Moment).chain(keys).collect();
                let values = self.look(wanted).map_err(|error| failed(&error))?;
                let moment = values.into_iter().flatten().next().and_then(|text| integer(&text));
                moment.map(Reply::Integer).ok_or_else(|| Reply::err("the map knows no moment"))
            }
            _ => Err(Reply::err("no such command here")),
        };
        reply.map(Into::into)
    }
}

impl Store for Front {
    type Session = ();

    const OWN: &'static [&'static str] = OWN;

    const SLOW: &'static [&'static str] = &["KEYS"];

    const TRANSACTS: bool = true;

    /// An entry is synced by every node, however many writes it holds. Reads are gathered with them, though they
    /// cost no sync.
    const GATHERS: bool = true;

    fn carry_out(&self, pipeline: &mut Pipeline<()>) {
        let begun = Instant::now();
        let (map, scripts, since) = (&self.map, &self.scripts, pipeline.since().unwrap_or(begun));
        let now = match self.clock.now(|| patient(map, since)) {
            Ok(now) => now,
            Err(error) => {
                while pipeline.take().is_some() {
                    pipeline.reply(failed(&error));
                }
                return;
            }
        };
        let access = Access { map, scripts, value_max: self.value_max, since, now };
        while let Some(next) = pipeline.first() {
            match kind(next) {
                Kind::Read => access.read(pipeline),
                Kind::Write => access.write(pipeline),
                Kind::Alone => {
                    if let Some(command) = pipeline.take() {
                        pipeline.answer(access.alone(command).unwrap_or_else(Into::into));
                    }
                }
            }
            if begun.elapsed() >= TURN_MAX {
                pipeline.give_way();
            }
        }
    }

    /// To the map, one client is as another.
    fn carry_out_all(&self, pipelines: &mut [&mut Pipeline<()>]) {
        together(pipelines, ENTRY, |run| self.carry_out(run));
    }

    /// What this node knows by itself: no other is asked, which may hang.
    fn info(&self) -> String {
        let status = self.map.with_timeout(STATUS_PATIENCE).status(self.here).wait();
        let leads = status.as_ref().is_ok_and(|status| status.role == Role::Leader);
        let role = if self.masters == Masters::All || leads { "master" } else { "slave" };
        let known = status.as_ref().map_or_else(|error| format!("why:{error}\r\n"), standing);
        let nodes = status.as_ref().map_or_else(|_| String::new(), nodes);
        let server = resp::about_server();
        format!(
            "{server}# Replication\r\nrole:{role}\r\nconnected_slaves:0\r\n{known}# Nodes\r\n{nodes}"
        )
    }
}

/// Which nodes tell Redis clients that they are masters. All take writes, and followers hand them on.
#[derive(Clone, Copy, PartialEq, Eq, Debug, clap::ValueEnum)]
pub(crate) enum Masters {
    /// Every node: a client writes to whichever it is connected to
    All,
    /// The leader alone: for clients that are given all addresses, and look for the one master among them
    Leader,
}

fn standing(status: &Status) -> String {
    let leader = status.leader.map_or("none".to_owned(), |leader| leader.to_string());
    let Status { node, term, commit, applied, .. } = status;
    format!(
        "node:{node}\r\nleader:{leader}\r\nterm:{}\r\ncommit:{}\r\napplied:{}\r\n",
        term.get(),
        commit.get(),
        applied.get()
    )
}

/// The nodes that `status` tells of, a line each: its own, who leads, and the followers of a leader.
fn nodes(status: &Status) -> String {
    let Status { node, role, term, commit, applied, leader, followers, .. } = status;
    let (term, commit, applied) = (term.get(), commit.get(), applied.get());
    let own = format!("{node}:role={role:?},term={term},commit={commit},applied={applied}\r\n");
    let leader = leader.filter(|leader| leader != node);
    let leader = leader.map(|leader| format!("{leader}:role=Leader,term={term}\r\n"));
    let follower =
        |it: &Follower| format!("{}:role=Follower,matched={}\r\n", it.node, it.matched.get());
    std::iter::once(own).chain(leader).chain(followers.iter().map(follower)).collect()
}

/// A random number.
fn chance() -> u64 {
    RandomState::new().hash_one(0)
}

/// In the words that Redis has for it. Only `UNKNOWN` may have had an effect, or have one yet, but for what says
/// that it had.
fn failed(error: &CallError) -> Reply {
    let kind = match error {
        CallError::Unavailable { .. } => "CLUSTERDOWN",
        CallError::Overloaded => "TRYAGAIN",
        CallError::Unknown { .. } => "UNKNOWN",
        CallError::TooLarge { .. }
        | CallError::AnswerTooLarge { .. }
        | CallError::NoSuchMember
        | CallError::NotCaughtUp
        | CallError::UnfitMember
        | CallError::LastVoter
        | CallError::Witness(_)
        | CallError::QueryPanicked => "ERR",
    };
    Reply::Error(format!("{kind} {error}"))
}
