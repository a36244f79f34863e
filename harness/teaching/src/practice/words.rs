//! Converts the suite's operations and replies to and from message bodies.
//!
//! Register requests follow Maelstrom's `lin-kv` workload, and errors use the codes of its protocol. Maelstrom has no
//! workload for leaders or locks, so those messages are specific to this project.

use std::time::Duration;

use cluster::{Epoch, NodeId};
use serde_json::{Map, Value, json};

use failures::operations::{Answer, Op, Outcome, Refusal};

/// The fields of a message's body.
pub(super) type Body = Map<String, Value>;

/// The error codes of Maelstrom's protocol that the suite uses.
pub(super) mod code {
    /// The request may have had an effect.
    pub(crate) const TIMEOUT: u64 = 0;
    /// The type of the request is unknown.
    pub(crate) const NOT_SUPPORTED: u64 = 10;
    /// Like a timeout, the request may have had an effect.
    pub(crate) const CRASH: u64 = 13;
    /// The key of a read does not exist.
    pub(crate) const KEY_DOES_NOT_EXIST: u64 = 20;
    /// The lock is held by another client, or is not held by the requesting client.
    pub(crate) const PRECONDITION_FAILED: u64 = 22;
    /// The first program-defined code. Such codes are treated as an unknown outcome.
    pub(crate) const OWN: u64 = 1_000;
}

/// Returns the message type of the request for `op`.
pub(super) fn name(op: &Op) -> &'static str {
    match op {
        Op::Lead => "lead",
        Op::Read { .. } => "read",
        Op::Write { .. } => "write",
        Op::Acquire { .. } => "acquire",
        Op::Renew { .. } => "renew",
        Op::Release { .. } => "release",
        Op::Inspect { .. } => "inspect",
        Op::Open | Op::Change(_) | Op::Committed => unreachable!("no exercise uses this operation"),
    }
}

/// Returns the request body for `op`.
pub(super) fn request(op: &Op, msg_id: u64) -> Value {
    let millis = |span: &Duration| span.as_millis() as u64;
    let mut body = match op {
        Op::Read { key, .. } => json!({ "key": key }),
        Op::Write { key, value, .. } => json!({ "key": key, "value": value }),
        Op::Acquire { lock, owner, ttl, .. } => {
            json!({ "lock": lock, "owner": owner, "ttl": millis(ttl) })
        }
        Op::Renew { lock, owner, token, ttl } => {
            json!({ "lock": lock, "owner": owner, "token": token, "ttl": millis(ttl) })
        }
        Op::Release { lock, owner, token } => {
            json!({ "lock": lock, "owner": owner, "token": token })
        }
        Op::Inspect { lock } => json!({ "lock": lock }),
        Op::Lead | Op::Open | Op::Change(_) | Op::Committed => json!({}),
    };
    body["type"] = name(op).into();
    body["msg_id"] = msg_id.into();
    body
}

/// Parses `body` as the reply to `op`.
///
/// # Errors
/// Returns a description of the invalid field and the expected value.
pub(super) fn answer(op: &Op, body: &Body) -> Result<Answer, String> {
    let (asked, kind) = (name(op), body.get("type").and_then(Value::as_str).unwrap_or_default());
    if kind == "error" {
        return refusal(op, body);
    }
    if kind.strip_suffix("_ok") != Some(asked) {
        return Err(format!("answers `{asked}` with `{kind}`, expected `{asked}_ok` or `error`"));
    }
    Ok(Ok(match op {
        Op::Lead => Outcome::Leading(epoch(body)?),
        Op::Read { .. } => Outcome::Value(optional(body, "value")?),
        Op::Write { .. } => Outcome::Written,
        Op::Acquire { ttl, .. } => {
            let token = required(body, "token")?;
            // The exercise does not require any order of service.
            Outcome::Acquired { token, arrival: 0, valid_for: *ttl }
        }
        Op::Renew { ttl, .. } => Outcome::Renewed { valid_for: *ttl },
        Op::Release { .. } => Outcome::Released { holds_left: 0 },
        Op::Inspect { .. } => Outcome::Holder { token: optional(body, "token")? },
        Op::Open | Op::Change(_) | Op::Committed => unreachable!("no exercise uses this operation"),
    }))
}

fn refusal(op: &Op, body: &Body) -> Result<Answer, String> {
    let refusal = match (required(body, "code")?, op) {
        (code::KEY_DOES_NOT_EXIST, Op::Read { .. }) => return Ok(Ok(Outcome::Value(None))),
        (code::PRECONDITION_FAILED, Op::Acquire { .. }) => Refusal::Busy,
        (code::PRECONDITION_FAILED, Op::Renew { .. } | Op::Release { .. }) => Refusal::NotHolder,
        (code::TIMEOUT | code::CRASH | code::OWN.., _) => Refusal::Unknown,
        (_, _) => match leader(body)? {
            Some(leader) => Refusal::NotLeader(Some(leader)),
            None => Refusal::Unavailable,
        },
    };
    Ok(Err(refusal))
}

/// Returns the `leader` field of `body`, if present.
pub(super) fn leader(body: &Body) -> Result<Option<NodeId>, String> {
    match body.get("leader") {
        None | Some(Value::Null) => Ok(None),
        Some(value) => {
            let node = value.as_str().and_then(node);
            node.map(Some).ok_or_else(|| wrong("leader", value, "a node such as \"n1\", or null"))
        }
    }
}

/// Returns the `epoch` field of `body`, or zero if it is absent.
pub(super) fn epoch(body: &Body) -> Result<Epoch, String> {
    Ok(Epoch::new(optional(body, "epoch")?.unwrap_or(0)))
}

/// Parses a node name such as `n1`.
pub(super) fn node(name: &str) -> Option<NodeId> {
    name.strip_prefix('n')?.parse().ok().map(NodeId::new)
}

/// Returns the non-negative integer in `field`, which must be present.
pub(super) fn required(body: &Body, field: &str) -> Result<u64, String> {
    optional(body, field)?.ok_or_else(|| format!("has no `{field}`, expected a whole number"))
}

fn optional(body: &Body, field: &str) -> Result<Option<u64>, String> {
    match body.get(field) {
        None | Some(Value::Null) => Ok(None),
        Some(value) => {
            value.as_u64().map(Some).ok_or_else(|| wrong(field, value, "a whole number"))
        }
    }
}

fn wrong(field: &str, found: &Value, expected: &str) -> String {
    format!("has `{field}` {found}, expected {expected}")
}
