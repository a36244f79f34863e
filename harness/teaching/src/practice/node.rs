//! A simulated node that delegates its handlers to an external process.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::{Duration, Instant};
use std::{fmt, mem, thread};

use cluster::{
    Boot, CorruptRecords, EffectsOf, Epoch, Input, InputOf, InvalidConfig, Members, Node, NodeId,
    Now, Redirect, RequestId, Role, Standing, Timestamp,
};
use serde_json::Value;

use failures::checkers::guarantee::{Guarantee, Violation};
use failures::operations::{Answer, Op};
use failures::system::{Pattern, Seen};

use super::lin_kv::LIN_KV;
use super::message::{Ask, Entry, Message};
use super::process::Process;
use super::protocol::{self, CLIENT, CLOCK, DISK, Line, Protocol, is_client};
use super::session::Session;
use super::words::{self, Body};

/// The maximum interval between two exchanges with the process.
const TICK: Duration = Duration::from_millis(10);
/// The approximate number of bytes sent to the process before waiting for its reply.
const BYTES_AT_ONCE: usize = 16 << 10;
/// The maximum number of lines that the process may write before it replies to `init` or to a tick.
const LINES_AT_ONCE: u64 = 100_000;
/// The maximum number of lines that a process may write in real time. It bounds the size of the trace.
const LINES_IN_REAL_TIME: u64 = 200_000;
/// The number of characters of a line that an error message shows.
const SHOWN_CHARS: usize = 200;

/// A node that delegates its handlers to a process, which starts at the first flush.
///
/// In the extended protocol, each batch ends with a tick. The lines that the process writes until it replies to that
/// tick become the effects of the batch. In Maelstrom's protocol, the node slows the simulator down to real time, and
/// the effects of a batch are the lines that the process has written by then.
pub(super) struct ProgramNode {
    id: NodeId,
    members: Members,
    session: Arc<Session>,
    seed: u64,
    /// The contents of the disk at boot.
    disk: Body,
    process: Option<Process>,
    /// The lines not yet sent to the process.
    lines: String,
    /// The `msg_id` of the `init` request.
    init_id: u64,
    /// The pending client requests, by `msg_id`.
    requests: BTreeMap<u64, RequestId>,
    /// The number of lines read from the process.
    read: u64,
    /// The virtual time of the last tick or poll.
    ticked: Timestamp,
    /// The real time of the last poll.
    polled: Instant,
    /// Whether the next tick is due.
    is_due: bool,
    leader: Option<NodeId>,
    epoch: Epoch,
}

impl ProgramNode {
    /// Queues a line for the process. `body` must format as JSON.
    fn tell(&mut self, src: &str, body: &impl fmt::Display) {
        self.lines += &protocol::line(src, self.id, body);
    }

    /// Queues a tick and returns its `msg_id`.
    fn tick(&mut self, now: Now) -> u64 {
        let msg_id = self.session.msg_id();
        self.ticked = now.monotonic;
        self.tell(CLOCK, &protocol::tick(msg_id, millis(now.monotonic)));
        msg_id
    }

    /// Queues a line to be handled at `now`. A virtual clock advances only on ticks, so a tick is queued first if
    /// needed.
    fn tell_at(&mut self, now: Now, src: &str, body: &impl fmt::Display) {
        if self.session.protocol == Protocol::Extended
            && millis(self.ticked) != millis(now.monotonic)
        {
            self.tick(now);
        }
        self.tell(src, body);
    }

    /// Starts the process and sends `init`.
    fn start(&mut self, now: Now, out: &mut EffectsOf<Self>) -> Result<Process, String> {
        let process = Process::start(&self.session.program, &self.session.log(self.id));
        let mut process = process.map_err(|error| format!("cannot be started: {error}"))?;
        let mut body = protocol::init(self.init_id, self.id, &self.members);
        match self.session.protocol {
            // The program may buffer its reply until the first tick.
            Protocol::Extended => {
                let disk = mem::take(&mut self.disk);
                protocol::extend_init(&mut body, millis(now.monotonic), self.seed, disk);
                self.lines.insert_str(0, &protocol::line(CLIENT, self.id, &body));
            }
            Protocol::Maelstrom => {
                process.write(&protocol::line(CLIENT, self.id, &body))?;
                self.await_reply(&mut process, "init", self.init_id, out)?;
                process.set_nonblocking()?;
            }
        }
        Ok(process)
    }

    /// Sends all queued lines to the process, and executes its output.
    fn exchange(&mut self, now: Now, out: &mut EffectsOf<Self>) -> Result<(), String> {
        let mut process = match self.process.take() {
            Some(process) => process,
            None => self.start(now, out)?,
        };
        self.is_due = false;
        match self.session.protocol {
            Protocol::Extended => {
                let tick = self.tick(now);
                process.write(&mem::take(&mut self.lines))?;
                self.await_reply(&mut process, "tick", tick, out)?;
            }
            Protocol::Maelstrom => self.poll(&mut process, now, out)?,
        }
        self.process = Some(process);
        Ok(())
    }

    /// Executes the output of the process up to its reply to the request `msg_id` of type `kind`.
    fn await_reply(
        &mut self,
        process: &mut Process,
        kind: &str,
        msg_id: u64,
        out: &mut EffectsOf<Self>,
    ) -> Result<(), String> {
        let (before, begin, patience) = (self.read, Instant::now(), self.session.program.patience);
        while self.execute(&process.read()?, out)? != Some(msg_id) {
            if self.read - before > LINES_AT_ONCE || begin.elapsed() > patience {
                return Err(format!("keeps writing without replying to `{kind}`"));
            }
        }
        Ok(())
    }

    /// Waits until real time has advanced as far as virtual time, and then exchanges the lines that are ready.
    fn poll(
        &mut self,
        process: &mut Process,
        now: Now,
        out: &mut EffectsOf<Self>,
    ) -> Result<(), String> {
        // The simulator never catches up after a delay, because that would shorten the clients' timeouts.
        thread::sleep(now.monotonic.since(self.ticked).saturating_sub(self.polled.elapsed()));
        (self.ticked, self.polled) = (now.monotonic, Instant::now());
        while let Some(line) = process.try_read()? {
            self.execute(&line, out)?;
            if self.read > LINES_IN_REAL_TIME {
                return Err(format!("wrote more than {LINES_IN_REAL_TIME} lines in one run"));
            }
        }
        process.try_write(&mem::take(&mut self.lines))
    }

    /// Executes one output line of the process. If the line replies to `init` or to a tick, returns that `msg_id`.
    fn execute(&mut self, line: &str, out: &mut EffectsOf<Self>) -> Result<Option<u64>, String> {
        self.read += 1;
        let parsed = serde_json::from_str(line).map_err(|error| {
            format!(
                "writes a line that is not a message ({error}): expected a JSON object with src, dest and body; \
                 print debug output to standard error"
            )
        });
        parsed.and_then(|line| self.route(line, out)).map_err(|what| {
            let shown: String = line.chars().take(SHOWN_CHARS).collect();
            format!("{what}, in line {} of its output: {shown}", self.read)
        })
    }

    /// Passes `line` to its destination. The result is that of [`Self::execute`].
    fn route(&mut self, line: Line, out: &mut EffectsOf<Self>) -> Result<Option<u64>, String> {
        let Line { src, dest, mut body } = line;
        let member = |name| words::node(name).filter(|&node| self.members.contains(node));
        let peer = member(&dest);
        let is_forwarded = peer.is_some() && (is_client(&src) || member(&src).is_some());
        if src != self.id.to_string() && !is_forwarded {
            return Err(format!("sends as {src:?}, expected its own name, \"{}\"", self.id));
        }
        if let Some(peer) = peer {
            out.send(peer, Message::Peer { src, body: Value::Object(body).to_string() });
            return Ok(None);
        }
        match (dest.as_str(), self.session.protocol) {
            (DISK, Protocol::Extended) => {
                let value = body.remove("value").unwrap_or_default().to_string();
                let Some(Value::String(key)) = body.remove("key") else {
                    return Err("writes to the disk without a `key`, expected a string".to_owned());
                };
                out.persist(Entry { key, value });
                Ok(None)
            }
            (CLOCK, Protocol::Extended) => {
                if body.get("type").and_then(Value::as_str) != Some("tick_ok") {
                    return Err("answers `tick` with something other than `tick_ok`".to_owned());
                }
                (self.leader, self.epoch) = (words::leader(&body)?, words::epoch(&body)?);
                words::required(&body, "in_reply_to").map(Some)
            }
            (LIN_KV, Protocol::Maelstrom) => {
                self.tell(LIN_KV, &self.session.lin_kv.serve(&Value::Object(body)));
                Ok(None)
            }
            _ if is_client(&dest) => match words::required(&body, "in_reply_to")? {
                msg_id if msg_id == self.init_id => Ok(Some(msg_id)),
                _ => self.reply(body, out).map(|()| None),
            },
            _ => {
                let nodes = self.members.count();
                Err(format!("sends to {dest:?}, expected a client or one of the {nodes} nodes"))
            }
        }
    }

    /// Delivers a reply to a client. As in Maelstrom, any node may reply, and only the first reply counts.
    fn reply(&mut self, body: Body, out: &mut EffectsOf<Self>) -> Result<(), String> {
        let msg_id = words::required(&body, "in_reply_to")?;
        let Some((receiver, op)) = self.session.requests().get(&msg_id).cloned() else {
            return Err(format!("answers message {msg_id}, which no client has sent"));
        };
        let answer = words::answer(&op, &body)?;
        if receiver != self.id {
            out.send(receiver, Message::Reply { body: Value::Object(body).to_string() });
        } else if let Some(request) = self.requests.remove(&msg_id) {
            out.respond(request, answer);
        }
        Ok(())
    }
}

/// Converts a timestamp to milliseconds, the unit that programs receive.
fn millis(at: Timestamp) -> u64 {
    at.as_nanos() / 1_000_000
}

impl Node for ProgramNode {
    type Config = Arc<Session>;
    type Request = Ask;
    type Response = Answer;
    type Message = Message;
    type Record = Entry;
    type Event = Infallible;

    fn validate(_: &Arc<Session>, _: &Members) -> Result<(), InvalidConfig> {
        Ok(())
    }

    fn boot(
        session: &Arc<Session>,
        boot: Boot<Entry>,
        _out: &mut EffectsOf<Self>,
    ) -> Result<Self, CorruptRecords> {
        let mut disk = Body::new();
        for Entry { key, value } in boot.records {
            match serde_json::from_str(&value).unwrap_or_default() {
                Value::Null => disk.remove(&key),
                value => disk.insert(key, value),
            };
        }
        Ok(Self {
            id: boot.id,
            members: boot.members,
            session: Arc::clone(session),
            // Use 32 bits, so that every language can parse the seed as a number.
            seed: boot.seed >> 32,
            disk,
            process: None,
            lines: String::new(),
            init_id: session.msg_id(),
            requests: BTreeMap::new(),
            read: 0,
            ticked: boot.now.monotonic,
            polled: Instant::now(),
            is_due: true,
            leader: None,
            epoch: Epoch::ZERO,
        })
    }

    fn handle(&mut self, now: Now, input: InputOf<Self>, out: &mut EffectsOf<Self>) {
        match input {
            Input::Request { id, body: Ask(op) } => {
                let msg_id = self.session.msg_id();
                let client = match self.session.protocol {
                    Protocol::Extended => CLIENT.to_owned(),
                    // A Maelstrom client has at most one pending request.
                    Protocol::Maelstrom => format!("c{msg_id}"),
                };
                self.tell_at(now, &client, &words::request(&op, msg_id));
                self.requests.insert(msg_id, id);
                self.session.requests().insert(msg_id, (self.id, op));
            }
            Input::Message { body: Message::Peer { src, body }, .. } => {
                self.tell_at(now, &src, &body);
            }
            Input::Message { from, body: Message::Reply { body } } => {
                if let Err(what) = self.reply(serde_json::from_str(&body).unwrap_or_default(), out)
                {
                    self.session.fail(from, what);
                }
            }
            Input::Timer => self.is_due = true,
            Input::Durable(_) | Input::Ended { .. } => {}
        }
        // Neither side reads while it writes, so the data in flight must fit in the socket buffer.
        if self.lines.len() > BYTES_AT_ONCE {
            self.flush(now, out);
        }
    }

    fn flush(&mut self, now: Now, out: &mut EffectsOf<Self>) {
        if self.session.fault().is_some() {
            self.process = None;
        } else if (self.is_due || !self.lines.is_empty())
            && let Err(what) = self.exchange(now, out)
        {
            self.session.fail(self.id, what);
        }
    }

    fn deadline(&self) -> Option<Timestamp> {
        self.session.fault().is_none().then(|| self.ticked + TICK)
    }

    fn standing(&self, _: Now) -> Standing {
        let leads = self.leader == Some(self.id);
        let role = if leads { Role::Leader } else { Role::Follower };
        Standing { role, epoch: self.epoch, leader: self.leader }
    }

    fn redirect(response: &Answer) -> Option<Redirect> {
        match response {
            Err(failures::operations::Refusal::NotLeader(to)) => Some(Redirect { to: *to }),
            Ok(_) | Err(_) => None,
        }
    }
}

/// Adapts students' programs to the suite, and checks them for election safety.
pub(super) struct Programs;

impl Pattern for Programs {
    type Node = ProgramNode;
    /// The leader of each epoch.
    type Monitor = BTreeMap<Epoch, NodeId>;

    fn request(op: Op) -> Ask {
        Ask(op)
    }

    fn answer(response: Answer) -> Answer {
        response
    }

    fn observe(
        leaders: &mut Self::Monitor,
        (id, node, now): Seen<'_, ProgramNode>,
        _all: &mut dyn Iterator<Item = Seen<'_, ProgramNode>>,
    ) -> Result<(), Violation> {
        let standing = node.standing(now);
        if standing.role != Role::Leader {
            return Ok(());
        }
        let first = *leaders.entry(standing.epoch).or_insert(id);
        if first == id {
            return Ok(());
        }
        let what = format!("{first} and {id} both led in {}", standing.epoch);
        Err(Violation::new(Guarantee::ElectionSafety, what))
    }
}
