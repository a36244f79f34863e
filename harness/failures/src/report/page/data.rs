//! Encodes a recording as columns of numbers, so that a page with 100,000 events stays small and loads in a fraction of
//! a second.

use std::collections::HashMap;

use cluster::{NodeId, Role, Timestamp};
use serde_json::{Value, json};

use crate::report::recording::{Band, Message, Place, Recording, StateChange};

/// Returns `recording` as JSON that is safe to embed in a `script` element.
pub(super) fn json(recording: &Recording) -> String {
    embedded(&columns(recording))
}

/// Returns `data` as JSON that is safe to embed in a `script` element.
pub fn embedded(data: &Value) -> String {
    // Escape `<`, so that the data cannot close the element or open an HTML comment.
    data.to_string().replace('<', "\\u003c").replace('\u{2028}', "\\u2028")
}

/// Converts `recording` to columnar JSON.
///
/// Columns of ascending timestamps are delta-encoded. A node is encoded as an index into `nodes`, and a string as an
/// index into `strings`. Conditions, endings and kinds are encoded as their discriminants.
pub fn columns(recording: &Recording) -> Value {
    let mut strings = Strings::default();
    let place = |node: NodeId| place_of(recording, node);
    json!({
        "nodes": column(&recording.nodes, NodeId::to_string),
        "end": recording.end.as_nanos(),
        "healed": recording.healed.map(Timestamp::as_nanos),
        "gauges": recording.gauges,
        "findings": findings(recording),
        "states": states(recording),
        "messages": messages(recording, &mut strings),
        "bands": column(&recording.bands, |it| band(it, &place)),
        "events": events(recording, &mut strings),
        "operations": operations(recording, &mut strings),
        "holds": holds(recording),
        "accesses": accesses(recording),
        "windows": recording.windows.iter().map(|window| {
            let serving: Vec<String> = window.serving.iter().map(NodeId::to_string).collect();
            json!({
                "from": window.from.as_nanos(),
                "until": window.until.as_nanos(),
                "serving": serving.join(" "),
            })
        }).collect::<Vec<_>>(),
        "strings": strings.all,
    })
}

/// A table of interned strings.
#[derive(Default)]
struct Strings<'a> {
    all: Vec<&'a str>,
    known: HashMap<&'a str, usize>,
}

impl<'a> Strings<'a> {
    fn place(&mut self, text: &'a str) -> usize {
        *self.known.entry(text).or_insert_with(|| {
            self.all.push(text);
            self.all.len() - 1
        })
    }
}

/// Returns the index of `node` in the recording's node list, or -1 if the node is not listed.
fn place_of(recording: &Recording, node: NodeId) -> i64 {
    let place = recording.nodes.iter().position(|known| *known == node);
    place.and_then(|place| i64::try_from(place).ok()).unwrap_or(-1)
}

fn column<'a, T, V: Into<Value>>(rows: &'a [T], field: impl FnMut(&'a T) -> V) -> Value {
    rows.iter().map(field).collect()
}

/// Delta-encodes `times`, in nanoseconds.
fn differences(times: impl Iterator<Item = Timestamp>) -> Vec<u64> {
    let mut last = Timestamp::ZERO;
    times
        .map(|at| {
            let passed = at.as_nanos().saturating_sub(last.as_nanos());
            last = last.max(at);
            passed
        })
        .collect()
}

fn findings(recording: &Recording) -> Vec<Value> {
    let finding = |it: &crate::report::recording::Finding| {
        json!({
            "guarantee": it.guarantee.name(),
            "claimed": it.claimed,
            "at": it.at.map(Timestamp::as_nanos),
            "nodes": column(&it.nodes, |&node| place_of(recording, node)),
            "operations": it.operations,
            "holds": it.holds,
            "core": it.contradiction.as_ref().map(|found| &found.core),
            "stuck": it.contradiction.as_ref().map(|found| found.stuck),
        })
    };
    recording.findings.iter().map(finding).collect()
}

fn states(recording: &Recording) -> Value {
    let all = &recording.states;
    let role = |state: &StateChange| match state.role {
        None => -1,
        Some(Role::Follower) => 0,
        Some(Role::Candidate) => 1,
        Some(Role::Leader) => 2,
        Some(Role::Replica) => 3,
    };
    // Store only the gauges that changed since the node's previous state, as a flat list of index and value pairs.
    let mut last: HashMap<NodeId, Vec<Option<u64>>> = HashMap::new();
    let gauges: Vec<Vec<u64>> = all
        .iter()
        .map(|state| {
            let known =
                last.entry(state.node).or_insert_with(|| vec![None; recording.gauges.len()]);
            let mut changed = Vec::new();
            for &(gauge, value) in &state.gauges {
                if known[gauge] != Some(value) {
                    known[gauge] = Some(value);
                    changed.extend([gauge as u64, value]);
                }
            }
            changed
        })
        .collect();
    json!({
        "at": differences(all.iter().map(|it| it.at)),
        "node": column(all, |it| place_of(recording, it.node)),
        "condition": column(all, |it| it.condition as u8),
        "role": column(all, role),
        "epoch": column(all, |it| it.epoch),
        "leader": column(all, |it| it.leader.map_or(-1, |leader| place_of(recording, leader))),
        "gauges": gauges,
    })
}

fn messages<'a>(recording: &'a Recording, strings: &mut Strings<'a>) -> Value {
    let all = &recording.messages;
    let arrival = |message: &Message, which: usize| {
        let at = message.arrivals.get(which);
        at.map_or(-1, |at| {
            let passed = at.as_nanos().saturating_sub(message.sent.as_nanos());
            i64::try_from(passed).unwrap_or(i64::MAX)
        })
    };
    json!({
        "sent": differences(all.iter().map(|it| it.sent)),
        "from": column(all, |it| place_of(recording, it.from)),
        "to": column(all, |it| place_of(recording, it.to)),
        "first": column(all, |it| arrival(it, 0)),
        "second": column(all, |it| arrival(it, 1)),
        "heard": column(all, |it| u8::from(it.heard)),
        "text": column(all, |it| strings.place(&it.text)),
    })
}

fn band(band: &Band, place: &dyn Fn(NodeId) -> i64) -> Value {
    let places = |nodes: &[NodeId]| nodes.iter().map(|&node| place(node)).collect::<Vec<_>>();
    let (kind, nodes) = match &band.place {
        Place::Node(node) => ("node", vec![vec![place(*node)]]),
        Place::Between(sides) => ("between", sides.iter().map(|side| places(side)).collect()),
        Place::OneWay(from, to) => ("one-way", vec![places(from), places(to)]),
        Place::Links => ("links", Vec::new()),
    };
    json!({
        "from": band.from.as_nanos(),
        "until": band.until.as_nanos(),
        "kind": kind,
        "nodes": nodes,
        "label": band.label,
    })
}

fn events<'a>(recording: &'a Recording, strings: &mut Strings<'a>) -> Value {
    let all = &recording.events;
    json!({
        "at": differences(all.iter().map(|it| it.at)),
        "node": column(all, |it| it.node.map_or(-1, |node| place_of(recording, node))),
        "kind": column(all, |it| it.kind as u8),
        "text": column(all, |it| strings.place(&it.text)),
    })
}

fn operations<'a>(recording: &'a Recording, strings: &mut Strings<'a>) -> Value {
    let all = &recording.operations;
    json!({
        "invoked": differences(all.iter().map(|it| it.invoked)),
        "lasted": column(all, |it| it.returned.as_nanos().saturating_sub(it.invoked.as_nanos())),
        "process": column(all, |it| it.process),
        "client": column(all, |it| it.client()),
        "node": column(all, |it| place_of(recording, it.node)),
        "end": column(all, |it| it.end as u8),
        "kind": column(all, |it| it.kind as u8),
        "label": column(all, |it| strings.place(&it.label)),
        "text": column(all, |it| strings.place(&it.text)),
    })
}

fn holds(recording: &Recording) -> Value {
    let all = &recording.holds;
    let nanos = |of: fn(&crate::checkers::history::Hold) -> Timestamp| {
        column(all, |it| of(it).as_nanos().min(recording.end.as_nanos()))
    };
    json!({
        "lock": column(all, |it| it.lock),
        "owner": column(all, |it| it.owner),
        "token": column(all, |it| it.token),
        "granted": nanos(|it| it.granted),
        "lease": nanos(|it| it.lease_until),
        "believed": nanos(|it| it.believed_until),
    })
}

fn accesses(recording: &Recording) -> Value {
    let all = &recording.accesses;
    json!({
        "at": column(all, |it| it.at.as_nanos()),
        "lock": column(all, |it| it.lock),
        "owner": column(all, |it| it.owner),
        "token": column(all, |it| it.token),
        "accepted": column(all, |it| u8::from(it.accepted)),
    })
}
