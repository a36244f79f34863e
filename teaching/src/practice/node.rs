//! A simulated node that delegates its handlers to an external process.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::fmt;
use std::hash::{Hash, Hasher};
use std::sync::Arc;
use std::time::{Duration, Instant};

use cluster::{
    Boot, CorruptRecords, EffectsOf, Epoch, Input, InputOf, InvalidConfig, Members, Node, NodeId,
    Now, Redirect, RequestId, Role, Standing, Timestamp,
};
use serde::Deserialize;
use serde_json::{Value, json};

use failures::checkers::guarantee::{Guarantee, Violation};
use failures::operations::{Answer, Op};
use failures::system::{Pattern, Seen};

use super::process::Process;
use super::words::{self, Body};
use super::{Fault, Session};

/// The maximum interval between two ticks.
const TICK: Duration = Duration::from_millis(10);
/// The approximate number of bytes sent to the process before waiting for its reply.
const BYTES_AT_ONCE: usize = 16 << 10;
/// The maximum number of lines that the process may write before it replies to a tick.
const LINES_AT_ONCE: u64 = 100_000;
/// The sender of ticks.
const CLOCK: &str = "clock";
/// The destination to which a program sends data that must survive a crash.
const DISK: &str = "disk";
/// The sender of client requests.
const CLIENT: &str = "c1";
/// The number of characters of a line, and the number of log lines, that an error message shows.
const SHOWN_CHARS: usize = 200;
const SHOWN_LINES: usize = 12;

/// A client request.
#[derive(Clone, Debug)]
pub(super) struct Ask(Op);

impl Hash for Ask {
    fn hash<H: Hasher>(&self, state: &mut H) {
        words::request(&self.0, 0).to_string().hash(state);
    }
}

/// A message between nodes, as the JSON text of its body.
#[derive(Clone, Hash)]
pub(super) struct Message(String);

impl fmt::Debug for Message {
    /// Formats the message type followed by the other fields.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut body: Body = serde_json::from_str(&self.0).unwrap_or_default();
        let kind = body.remove("type").unwrap_or_default();
        f.write_str(kind.as_str().unwrap_or("message"))?;
        let fields: Vec<String> =
            body.iter().map(|(key, value)| format!("{key}: {value}")).collect();
        if fields.is_empty() { Ok(()) } else { write!(f, " {{ {} }}", fields.join(", ")) }
    }
}

/// A key and value written to the disk. A null value deletes the key.
#[derive(Clone, Hash, Debug)]
pub(super) struct Entry {
    key: String,
    /// JSON text.
    value: String,
}

/// A line that a program writes.
#[derive(Deserialize)]
struct Line {
    src: String,
    dest: String,
    body: Body,
}

/// A node that delegates its handlers to a process, which starts at the first flush.
///
/// Each batch ends with a tick. The lines that the process writes until it replies to that tick become the effects of
/// the batch.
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
    /// The last `msg_id` assigned to a message that expects a reply.
    asked: u64,
    /// The pending client requests, by `msg_id`.
    requests: BTreeMap<u64, (RequestId, Op)>,
    /// The number of lines read from the process.
    read: u64,
    /// The time of the last tick.
    ticked: Timestamp,
    /// Whether the next tick is due.
    is_due: bool,
    leader: Option<NodeId>,
    epoch: Epoch,
}

impl ProgramNode {
    /// Queues a line for the process. `body` must format as JSON.
    fn tell(&mut self, src: &str, body: &impl fmt::Display) {
        let dest = self.id;
        self.lines += &format!("{{\"src\":\"{src}\",\"dest\":\"{dest}\",\"body\":{body}}}\n");
    }

    /// Returns a new `msg_id` for a message that expects a reply.
    fn number(&mut self) -> u64 {
        self.asked += 1;
        self.asked
    }

    /// Queues a tick and returns its `msg_id`.
    fn tick(&mut self, now: Now) -> u64 {
        let msg_id = self.number();
        self.ticked = now.monotonic;
        let body = json!({ "type": "tick", "msg_id": msg_id, "now": millis(now.monotonic) });
        self.tell(CLOCK, &body);
        msg_id
    }

    /// Queues a line to be handled at `now`. The program's clock advances only on ticks, so a tick is queued first if
    /// needed.
    fn tell_at(&mut self, now: Now, src: &str, body: &impl fmt::Display) {
        if millis(self.ticked) != millis(now.monotonic) {
            self.tick(now);
        }
        self.tell(src, body);
    }

    /// Starts the process, and queues the `init` message ahead of all other lines.
    fn start(&mut self, now: Now) -> Result<Process, String> {
        let process = Process::start(&self.session.program, &self.session.log(self.id));
        let process = process.map_err(|error| format!("cannot be started: {error}"))?;
        let node_ids: Vec<String> = self.members.iter().map(|id| id.to_string()).collect();
        let msg_id = self.number();
        let body = json!({
            "type": "init", "msg_id": msg_id, "node_id": self.id.to_string(), "node_ids": node_ids,
            "now": millis(now.monotonic), "seed": self.seed, "disk": std::mem::take(&mut self.disk),
        });
        let later = std::mem::take(&mut self.lines);
        self.tell(CLIENT, &body);
        self.lines += &later;
        Ok(process)
    }

    /// Sends all queued lines to the process, and executes its output until it has handled them.
    fn exchange(&mut self, now: Now, out: &mut EffectsOf<Self>) -> Result<(), String> {
        let mut process = match self.process.take() {
            Some(process) => process,
            None => self.start(now)?,
        };
        let last = self.tick(now);
        self.is_due = false;
        process.write(&std::mem::take(&mut self.lines))?;
        let (before, begin, patience) = (self.read, Instant::now(), self.session.program.patience);
        loop {
            let line = process.read()?;
            self.read += 1;
            let answered = self.carry_out(&line, out).map_err(|what| {
                let shown: String = line.chars().take(SHOWN_CHARS).collect();
                format!("{what}, in line {} of its output: {shown}", self.read)
            })?;
            if answered == Some(last) {
                break;
            }
            if self.read - before > LINES_AT_ONCE || begin.elapsed() > patience {
                return Err("keeps writing without replying to `tick`".to_owned());
            }
        }
        self.process = Some(process);
        Ok(())
    }

    /// Executes one output line of the process. If the line replies to a tick, returns the tick's `msg_id`.
    fn carry_out(&mut self, line: &str, out: &mut EffectsOf<Self>) -> Result<Option<u64>, String> {
        let Line { src, dest, mut body } = serde_json::from_str(line).map_err(|error| {
            format!(
                "writes a line that is not a message ({error}): expected a JSON object with src, dest and body; \
                 print debug output to standard error"
            )
        })?;
        if src != self.id.to_string() {
            return Err(format!("sends as {src:?}, expected its own name, \"{}\"", self.id));
        }
        if dest == DISK {
            let value = body.remove("value").unwrap_or_default().to_string();
            let Some(Value::String(key)) = body.remove("key") else {
                return Err("writes to the disk without a `key`, expected a string".to_owned());
            };
            out.persist(Entry { key, value });
            return Ok(None);
        }
        if let Some(node) = words::node(&dest) {
            if !self.members.contains(node) {
                return Err(format!(
                    "sends to {dest}, expected one of the {} nodes",
                    self.members.count()
                ));
            }
            out.send(node, Message(Value::Object(body).to_string()));
            return Ok(None);
        }
        let number = words::required(&body, "in_reply_to")?;
        if dest == CLOCK {
            if body.get("type").and_then(Value::as_str) != Some("tick_ok") {
                return Err("answers `tick` with something other than `tick_ok`".to_owned());
            }
            (self.leader, self.epoch) = (words::leader(&body)?, words::epoch(&body)?);
            return Ok(Some(number));
        }
        match self.requests.remove(&number) {
            Some((request, op)) => out.respond(request, words::answer(&op, &body)?),
            // The reply to `init` needs no check, because the program could not know its name without having read it.
            None if number == 1 => {}
            None => {
                return Err(format!("answers message {number}, which is not a pending request"));
            }
        }
        Ok(None)
    }

    /// Records a program failure, which ends the run for all nodes.
    fn fail(&mut self, mut what: String) {
        let printed = self.session.printed(self.id);
        let lines: Vec<&str> = printed.lines().collect();
        for line in &lines[lines.len().saturating_sub(SHOWN_LINES)..] {
            what += &format!("\n  {line}");
        }
        // Only the first failure is kept.
        let _ = self.session.fault.set(Fault { node: self.id, what });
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
            asked: 0,
            requests: BTreeMap::new(),
            read: 0,
            ticked: boot.now.monotonic,
            is_due: true,
            leader: None,
            epoch: Epoch::ZERO,
        })
    }

    fn handle(&mut self, now: Now, input: InputOf<Self>, out: &mut EffectsOf<Self>) {
        match input {
            Input::Request { id, body: Ask(op) } => {
                let msg_id = self.number();
                self.tell_at(now, CLIENT, &words::request(&op, msg_id));
                self.requests.insert(msg_id, (id, op));
            }
            Input::Message { from, body } => self.tell_at(now, &from.to_string(), &body.0),
            Input::Timer => self.is_due = true,
            Input::Durable(_) | Input::Ended { .. } => {}
        }
        // Neither side reads while it writes, so the data in flight must fit in the socket buffer.
        if self.lines.len() > BYTES_AT_ONCE {
            self.flush(now, out);
        }
    }

    fn flush(&mut self, now: Now, out: &mut EffectsOf<Self>) {
        if self.session.fault.get().is_some() {
            self.process = None;
        } else if (self.is_due || !self.lines.is_empty())
            && let Err(what) = self.exchange(now, out)
        {
            self.fail(what);
        }
    }

    fn deadline(&self) -> Option<Timestamp> {
        self.session.fault.get().is_none().then(|| self.ticked + TICK)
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
