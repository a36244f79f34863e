//! The lines that programs read and write, and the detection of the protocol that a program uses.

use std::fmt;
use std::path::Path;
use std::time::{Duration, Instant};

use cluster::{Members, NodeId};
use serde::Deserialize;
use serde_json::{Value, json};

use super::process::{Process, Program};
use super::words::Body;

/// The sender of ticks.
pub(super) const CLOCK: &str = "clock";
/// The destination to which a program sends data that must survive a crash.
pub(super) const DISK: &str = "disk";
/// The sender of `init`, and of all client requests in the extended protocol.
pub(super) const CLIENT: &str = "c1";
/// The time for which the detection waits for another line from a program that has started.
const SILENCE: Duration = Duration::from_secs(3);

/// A line that a program writes.
#[derive(Deserialize)]
pub(super) struct Line {
    pub(super) src: String,
    pub(super) dest: String,
    pub(super) body: Body,
}

/// Formats a line for a program. `src` must need no escaping, and `body` must format as JSON.
pub(super) fn line(src: &str, dest: NodeId, body: &impl fmt::Display) -> String {
    format!("{{\"src\":\"{src}\",\"dest\":\"{dest}\",\"body\":{body}}}\n")
}

/// Returns `true` if `name` is the name of a client, such as `c1`.
pub(super) fn is_client(name: &str) -> bool {
    name.strip_prefix('c').is_some_and(|number| number.parse::<u64>().is_ok())
}

/// Returns the body of Maelstrom's `init` request.
pub(super) fn init(msg_id: u64, node: NodeId, members: &Members) -> Value {
    let node_ids: Vec<String> = members.iter().map(|id| id.to_string()).collect();
    json!({ "type": "init", "msg_id": msg_id, "node_id": node.to_string(), "node_ids": node_ids })
}

/// Adds the fields of the extended protocol to the body of an `init` request.
pub(super) fn extend_init(init: &mut Value, now: u64, seed: u64, disk: Body) {
    init["now"] = now.into();
    init["seed"] = seed.into();
    init["disk"] = disk.into();
}

/// Returns the body of a `tick` request.
pub(super) fn tick(msg_id: u64, now: u64) -> Value {
    json!({ "type": "tick", "msg_id": msg_id, "now": now })
}

/// The protocol between the suite and a program.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Protocol {
    /// Maelstrom's protocol. The program uses real timers and writes at any time.
    Maelstrom,
    /// Maelstrom's protocol with ticks and a disk. The program runs in virtual time.
    Extended,
}

impl Protocol {
    /// Detects the protocol of `program`, which opts in to the extensions by replying to a tick.
    ///
    /// An unknown message may crash a Maelstrom node, so each probe uses a process of its own. A program that passes
    /// neither probe is assumed to use the extensions, and its first run reports the failure.
    pub(super) fn detect(program: &Program, members: &Members) -> Self {
        let node = NodeId::new(1);
        let mut body = init(1, node, members);
        let plain = line(CLIENT, node, &body);
        extend_init(&mut body, 0, 0, Body::new());
        let extended = line(CLIENT, node, &body) + &line(CLOCK, node, &tick(2, 0));
        if !replies(program, &extended, "tick_ok") && replies(program, &plain, "init_ok") {
            Self::Maelstrom
        } else {
            Self::Extended
        }
    }
}

/// Returns `true` if a new process of `program` writes a message of type `kind` after it has been sent `lines`.
fn replies(program: &Program, lines: &str, kind: &str) -> bool {
    let Ok(mut process) = Process::start(program, Path::new("/dev/null")) else { return false };
    let begin = Instant::now();
    let mut is_running = process.write(lines).is_ok();
    while is_running && let Ok(line) = process.read() {
        if serde_json::from_str::<Value>(&line).is_ok_and(|line| line["body"]["type"] == kind) {
            return true;
        }
        is_running = begin.elapsed() < program.patience && process.set_patience(SILENCE).is_ok();
    }
    false
}
