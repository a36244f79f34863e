//! The Redis frontend, which translates Redis commands into writes and queries on the replicated map.

pub(crate) mod clock;
mod scan;
pub(crate) mod script;
mod step;
mod upgrade;

use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use cluster::{NodeId, Role};
use raft::{CallError, Follower, Handle, ReadLevel, Status};
use resp::{Command, Heartbeat, Pipeline, Reply, Store, TURN_MAX, TypedCommand, integer, together};

use crate::program::map::reservations::Reservations;
use crate::program::map::{Answer, Batch, Look, Map, Millis, Outcome, Wanted, Write};
use clock::Clock;
use script::Scripts;
use step::{Step, Task, UNBATCHED};

/// The timeout for this node's status query. Load balancers use it as a health check and wait for one second.
const STATUS_TIMEOUT: Duration = Duration::from_millis(500);

/// The timeout after which a client's command fails with an error.
///
/// Some clients time out after 2 s and resend the command on another connection. If the first attempt could still take
/// effect at that point, the command would be executed twice.
const TIMEOUT: Duration = Duration::from_millis(1250);
/// The minimum timeout, for a command that has used up its time waiting behind other clients.
const TIMEOUT_MIN: Duration = Duration::from_millis(150);
/// The time since its arrival after which a plain write no longer waits for reserved keys.
const WAIT_MAX: Duration = Duration::from_millis(750);

/// Returns the maximum size of the commands batched into one log entry, in bytes. A single command may be larger.
fn batch_bytes_max() -> usize {
    platform::limit("entry bytes", 512 << 10, 32..=512)
}

/// The maximum size of a log entry, in bytes. An entry must fit into a 16 MiB frame between nodes.
pub(crate) const ENTRY_MAX: usize = 15 << 20;

/// The maximum number of values that a batch of writes may return. A single command may return more.
const OLD_MAX: usize = 8;

/// A Redis store that executes consecutive writes as one log entry, and consecutive reads as one query.
pub(crate) struct Frontend {
    here: NodeId,
    map: Handle<Map>,
    clock: Arc<Clock>,
    reservations: Arc<Reservations>,
    options: Options,
    scripts: Scripts,
}

/// The settings of a frontend.
pub(crate) struct Options {
    pub(crate) masters: Masters,
    /// The maximum size of a value, in bytes.
    pub(crate) value_max: u32,
    pub(crate) read_level: ReadLevel,
}

impl Frontend {
    /// Creates the frontend of node `here`. `map` is a handle to that node's cluster.
    pub(crate) fn new(
        here: NodeId,
        map: Handle<Map>,
        clock: Arc<Clock>,
        reservations: Arc<Reservations>,
        options: Options,
    ) -> Self {
        Self { here, map, clock, reservations, options, scripts: Scripts::default() }
    }
}

/// Access to the map on behalf of clients that have been waiting since the instant `since`.
struct Access<'a> {
    map: &'a Handle<Map>,
    scripts: &'a Scripts,
    reservations: &'a Reservations,
    read_level: ReadLevel,
    value_max: u32,
    since: Instant,
    /// The cluster's time at the instant `begun`.
    now: Millis,
    begun: Instant,
    /// Whether all members are known to decode every [`Write`].
    is_upgraded: bool,
}

/// The way in which a command is executed.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Kind {
    /// Batched with other reads into one query.
    Read,
    /// Batched with other writes into one log entry.
    Write,
    /// Batched with other scripts into one transaction.
    Script,
    Alone,
}

fn kind(command: &Command) -> Kind {
    match command {
        Command::Own { name: "EVAL" | "EVALSHA", .. } => Kind::Script,
        Command::Own { name, .. } if UNBATCHED.contains(name) => Kind::Alone,
        command if command.reads() => Kind::Read,
        _ => Kind::Write,
    }
}

/// Returns `map` with the timeout that remains for clients that started waiting at `since`.
fn with_remaining_timeout(map: &Handle<Map>, since: Instant) -> Handle<Map> {
    // A command such as `KEYS` makes any number of calls, and each of them is progress.
    Heartbeat::current().beat();
    map.with_timeout(TIMEOUT.saturating_sub(platform::since(since)).max(TIMEOUT_MIN))
}

impl Access<'_> {
    /// Returns a handle to the map with the clients' remaining timeout.
    fn map(&self) -> Handle<Map> {
        with_remaining_timeout(self.map, self.since)
    }

    /// Returns this access with the current time, for a command that has waited.
    fn refreshed(&self) -> Self {
        let begun = platform::now();
        Self { now: self.now + (begun - self.begun).as_millis() as Millis, begun, ..*self }
    }

    /// Executes the writes at the front of `pipeline`, as a single log entry if they fit.
    fn write(&self, pipeline: &mut Pipeline<()>) {
        let (mut writes, mut shapes, mut old) = (Vec::new(), Vec::new(), 0);
        // Earlier releases lack `StopIfFull`, so the first write that returns a value must end the entry.
        let old_max =
            if self.is_upgraded { platform::limit("returned values", OLD_MAX, 1..=3) } else { 1 };
        while let Some(command) =
            pipeline.take_if(|next| kind(next) == Kind::Write && old < old_max)
        {
            shapes.push(Step::of(command, self.value_max).map(|step| {
                let (mut write, shape) = step.into_write();
                if !self.is_upgraded {
                    write.downgrade();
                }
                let told = write.values_told();
                if told > 0 && old > 0 {
                    writes.push(Write::StopIfFull);
                }
                old += told;
                writes.push(write);
                shape
            }));
        }
        self.reservations.wait(None, writes.iter().flat_map(Write::keys), self.since + WAIT_MAX);
        let (outcomes, error) = self.propose(writes);
        let mut outcomes = outcomes.into_iter();
        for shape in shapes {
            pipeline.reply(match shape.map(|shape| (shape, outcomes.next())) {
                Ok((shape, Some(outcome))) => shape.told(outcome),
                Ok((_, None)) => error.as_ref().map_or(Reply::Nil, failed),
                Err(refused) => refused,
            });
        }
    }

    /// Executes `writes` in order, as one log entry, or as several if their outcomes are large. Returns the outcomes,
    /// and the error if the remaining writes failed.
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

    /// Executes the reads at the front of `pipeline` with a single query. Reads whose values do not fit into the answer
    /// stay in the pipeline.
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
                // The first read alone is too large for an answer. A later read is left for the next query.
                (Ok(_), None) if is_first => {
                    // All values of the answer belong to this read.
                    values = Vec::new().into_iter();
                    Reply::too_long()
                }
                (Ok(_), None) => return,
            };
            is_first = false;
            if pipeline.take().is_none() {
                return;
            }
            pipeline.reply(reply);
        }
    }

    /// Returns the values of `keys`, or of as many leading keys as fit into one answer.
    fn look(&self, keys: Vec<Wanted>) -> Result<Vec<Option<Bytes>>, CallError> {
        let (look, mut was_late) = (Look { now: self.now, keys }, false);
        loop {
            match self.map().read_at(self.read_level, look.clone()).wait()? {
                Answer::Values(values) => return Ok(values),
                Answer::Clocks(_) => return Ok(Vec::new()),
                Answer::Late => {
                    // A sweep aborts other transactions that watch a missing key, and is rarely needed.
                    let writes = if was_late { look.sweep() } else { Vec::new() };
                    self.map().write(Batch { now: self.now, writes }).wait()?;
                    was_late = true;
                }
            }
        }
    }

    /// Executes a command that cannot be batched.
    fn alone(&self, command: TypedCommand) -> Result<Reply, Reply> {
        match command {
            TypedCommand::Keys(pattern) => scan::keys(self, &pattern),
            TypedCommand::Scan(scan) => scan::scan(self, &scan),
            TypedCommand::Watch(keys) => {
                // Reading the keys removes those that have expired, which would otherwise count as a change later.
                let keys = keys.into_iter().map(|key| Wanted::Presence(key.into()));
                let wanted = std::iter::once(Wanted::Moment).chain(keys).collect();
                let values = self.look(wanted).map_err(|error| failed(&error))?;
                let moment = values.into_iter().flatten().next().and_then(|text| integer(&text));
                moment
                    .map(Reply::Integer)
                    .ok_or_else(|| Reply::err("the map did not return its log index"))
            }
            command => self.scripts.manage(self, command),
        }
    }
}

impl Store for Frontend {
    type Session = ();

    const OWN: &'static [&'static str] = resp::OPTIONAL_COMMANDS;

    const SLOW: &'static [&'static str] = &["KEYS"];

    const TRANSACTS: bool = true;

    /// Every node syncs once per entry, regardless of the number of writes in the entry. Reads need no sync, but are
    /// batched along with the writes.
    const GATHERS: bool = true;

    fn carry_out(&self, pipeline: &mut Pipeline<()>) {
        let begun = platform::now();
        let (map, scripts, since) = (&self.map, &self.scripts, pipeline.since().unwrap_or(begun));
        let now = match self.clock.now(|| with_remaining_timeout(map, since)) {
            Ok(now) => now,
            Err(error) => {
                while pipeline.take().is_some() {
                    pipeline.reply(failed(&error));
                }
                return;
            }
        };
        let access = Access {
            map,
            scripts,
            reservations: &self.reservations,
            read_level: self.options.read_level,
            value_max: self.options.value_max,
            since,
            now,
            begun: platform::now(),
            is_upgraded: self.clock.is_upgraded(),
        };
        while let Some(next) = pipeline.first() {
            match kind(next) {
                Kind::Read => access.read(pipeline),
                Kind::Write => access.write(pipeline),
                Kind::Script => scripts.eval(&access, pipeline),
                Kind::Alone => {
                    if let Some(Command::Own { name, args }) = pipeline.take() {
                        let reply = TypedCommand::parse(name, args).and_then(|it| access.alone(it));
                        pipeline.reply(reply.unwrap_or_else(|error| error));
                    }
                }
            }
            if platform::since(begun) >= TURN_MAX {
                pipeline.give_way();
            }
        }
    }

    /// The map keeps no per-client state, so the pipelines of different clients can be merged.
    fn carry_out_all(&self, pipelines: &mut [&mut Pipeline<()>]) {
        // Only consecutive scripts form a batch.
        pipelines.sort_by_key(|pipeline| pipeline.first().map(kind) == Some(Kind::Script));
        together(pipelines, batch_bytes_max(), |run| self.carry_out(run));
    }

    /// Reports only this node's local state, because another node might not respond.
    fn info(&self) -> String {
        let status = self.map.with_timeout(STATUS_TIMEOUT).status(self.here).wait();
        let leads = status.as_ref().is_ok_and(|status| status.role == Role::Leader);
        let role = if self.options.masters == Masters::All || leads { "master" } else { "slave" };
        let known = status.as_ref().map_or_else(|error| format!("why:{error}\r\n"), standing);
        let nodes = status.as_ref().map_or_else(|_| String::new(), nodes);
        let server = resp::about_server();
        format!(
            "{server}# Replication\r\nrole:{role}\r\nconnected_slaves:0\r\n{known}# Nodes\r\n{nodes}"
        )
    }
}

/// The nodes that report the master role to Redis clients. All nodes accept writes, and followers forward them.
#[derive(Clone, Copy, PartialEq, Eq, Debug, clap::ValueEnum)]
pub(crate) enum Masters {
    /// Every node: a client writes to the node that it is connected to
    All,
    /// Only the leader: for clients that are given all addresses and search them for the single master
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

/// Returns one line for each node in `status`: this node, its leader, and its followers if it is the leader.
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

/// Converts `error` to a Redis error reply. Only a command that fails with `UNKNOWN` may have taken effect or may still
/// do so, unless the error text states that the command took effect.
fn failed(error: &CallError) -> Reply {
    let kind = match error {
        CallError::Unavailable { .. } => "CLUSTERDOWN",
        CallError::Overloaded => "TRYAGAIN",
        CallError::Unknown { .. } => "UNKNOWN",
        _ => "ERR",
    };
    Reply::Error(format!("{kind} {error}"))
}

#[cfg(test)]
mod tests {

    use super::*;

    #[test]
    fn error_code_tells_whether_a_command_can_be_repeated() {
        let (waited, obstacles) = (TIMEOUT, Default::default);
        for (error, code, status) in [
            (CallError::Unavailable { waited, obstacles: obstacles() }, "CLUSTERDOWN", 69),
            (CallError::Overloaded, "TRYAGAIN", 69),
            (CallError::Unknown { waited, obstacles: obstacles() }, "UNKNOWN", 74),
            (CallError::TooLarge { bytes: 200, limit: 100 }, "ERR", 2),
            (CallError::NoSuchMember, "ERR", 1),
        ] {
            assert_eq!(failed(&error), Reply::Error(format!("{code} {error}")));
            assert_eq!(u8::from(crate::program::client_commands::exit(&error.into())), status);
        }
    }
}
