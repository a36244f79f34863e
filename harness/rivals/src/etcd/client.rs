//! A client for etcd's JSON gateway.

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use ::cluster::{Epoch, NoAnswer, Role};
use base64::Engine;
use base64::engine::general_purpose::STANDARD as BASE64;
use serde_json::{Value, json};
use ureq::Agent;

use crate::registers::{Ask, Write, ask};
use failures::operations::{Answer, Op, Outcome, Refusal};
use failures::processes::{self, NodeView};

/// The maximum number of idle connections to one member.
const IDLE_MAX: usize = 16;
/// The timeout for client requests.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(1);
/// The timeout for status requests.
const STATUS_TIMEOUT: Duration = Duration::from_millis(300);

/// A client of one etcd member.
#[derive(Debug)]
pub struct Client {
    member: SocketAddr,
    requests: Agent,
    status_requests: Agent,
}

impl Client {
    /// Creates a client for the member that listens on `member`.
    pub(super) fn new(member: SocketAddr) -> Self {
        Self { member, requests: agent(REQUEST_TIMEOUT), status_requests: agent(STATUS_TIMEOUT) }
    }
}

impl processes::Client for Client {
    fn call(&self, op: Op) -> Result<Answer, NoAnswer> {
        execute(&self.requests, self.member, ask(&op))
    }

    fn look(&self) -> Option<NodeView> {
        let response =
            post(&self.status_requests, self.member, "/v3/maintenance/status", &json!({}));
        let Ok((200, status)) = response else { return None };
        look(&status)
    }
}

fn agent(timeout: Duration) -> Agent {
    Agent::config_builder()
        .timeout_global(Some(timeout))
        .http_status_as_error(false)
        .max_idle_connections(IDLE_MAX)
        .max_idle_connections_per_host(IDLE_MAX)
        .proxy(None)
        .build()
        .into()
}

fn execute(agent: &Agent, member: SocketAddr, ask: Ask) -> Result<Answer, NoAnswer> {
    match ask {
        Ask::Read { key } => {
            let response = post(agent, member, "/v3/kv/range", &json!({ "key": name(key) }));
            Ok(match response {
                Ok((200, range)) => value(&range).map(Outcome::Value).ok_or(Refusal::Unavailable),
                Err(Failure::Refused) => return Err(NoAnswer::Unreachable),
                // A failed read has no effect.
                Ok(_) | Err(Failure::Broken | Failure::TimedOut) => Err(Refusal::Unavailable),
            })
        }
        Ask::Write(Write { key, value }) => {
            let value = BASE64.encode(value.to_string());
            let put = json!({ "key": name(key), "value": value });
            match post(agent, member, "/v3/kv/put", &put) {
                Ok((200, _)) => Ok(Ok(Outcome::Written)),
                // Even after an error, the member may have proposed or forwarded the write.
                Ok(_) | Err(Failure::TimedOut) => Ok(Err(Refusal::Unknown)),
                Err(Failure::Refused) => Err(NoAnswer::Unreachable),
                Err(Failure::Broken) => Err(NoAnswer::Lost),
            }
        }
        // etcd does not expose its log, so state machine safety is not among its claims here.
        Ask::Committed => Ok(Err(Refusal::Unavailable)),
    }
}

fn name(key: u32) -> String {
    BASE64.encode(format!("r{key}"))
}

/// Extracts the value from the response to a single-key range request. Returns `None` if the response is malformed.
fn value(range: &Value) -> Option<Option<u64>> {
    let Some(kvs) = range.get("kvs") else { return Some(None) };
    let text = BASE64.decode(kvs.get(0)?.get("value")?.as_str()?).ok()?;
    Some(Some(std::str::from_utf8(&text).ok()?.parse().ok()?))
}

/// Extracts a member's role, term and leader from its `status` response. Returns `None` if the response is malformed.
fn look(status: &Value) -> Option<NodeView> {
    // The gateway encodes 64-bit numbers as strings, and omits fields that are zero.
    let number = |value: Option<&Value>| match value {
        None => Some(0),
        Some(value) => value.as_str()?.parse().ok(),
    };
    let name = number(status.get("header")?.get("member_id"))?;
    // A member id of zero means that there is no leader.
    let leader = Some(number(status.get("leader"))?).filter(|&leader| leader != 0);
    let role = if leader == Some(name) { Role::Leader } else { Role::Follower };
    let epoch = Epoch::new(number(status.get("raftTerm"))?);
    Some(NodeView { name, role, epoch, leader })
}

/// The reason why a request received no response.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Failure {
    /// The connection was refused. The request had no effect.
    Refused,
    /// The connection broke. The request may have taken effect.
    Broken,
    /// The request timed out. It may have taken effect, or may still take effect.
    TimedOut,
}

fn post(
    agent: &Agent,
    member: SocketAddr,
    path: &str,
    body: &Value,
) -> Result<(u16, Value), Failure> {
    let failure = |error: ureq::Error| match error {
        ureq::Error::Io(error) if error.kind() == io::ErrorKind::ConnectionRefused => {
            Failure::Refused
        }
        ureq::Error::ConnectionFailed => Failure::Refused,
        ureq::Error::Timeout(_) => Failure::TimedOut,
        // `ureq::Error` is non-exhaustive. After any other error, the request may have taken effect.
        _ => Failure::Broken,
    };
    let url = format!("http://{member}{path}");
    let mut response = agent.post(url).send(body.to_string()).map_err(failure)?;
    let text = response.body_mut().read_to_string().map_err(failure)?;
    let body = serde_json::from_str(&text).unwrap_or(Value::Null);
    Ok((response.status().as_u16(), body))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn range_response_is_parsed() {
        let held = json!({ "kvs": [{ "key": name(1), "value": "NDI=" }], "count": "1" });
        assert_eq!(value(&held), Some(Some(42)));
        assert_eq!(value(&json!({ "header": {} })), Some(None));
        assert_eq!(value(&json!({ "kvs": [{ "value": "?" }] })), None);
    }

    #[test]
    fn status_response_is_parsed() {
        let status = |leader: &str| json!({ "header": { "member_id": "7" }, "leader": leader, "raftTerm": "3" });
        let seen = |leader: &str| look(&status(leader)).map(|look| (look.role, look.leader));
        assert_eq!(seen("7"), Some((Role::Leader, Some(7))));
        assert_eq!(seen("8"), Some((Role::Follower, Some(8))));
        assert_eq!(seen("0"), Some((Role::Follower, None)));
        assert_eq!(seen("?"), None);
    }

    #[test]
    fn write_to_a_closed_port_fails_as_unreachable() {
        let free = std::net::TcpListener::bind("127.0.0.1:0").expect("a port is free");
        let nobody = free.local_addr().expect("the listener has an address");
        drop(free);
        let write = Ask::Write(Write { key: 1, value: 2 });
        assert_eq!(execute(&agent(REQUEST_TIMEOUT), nobody, write), Err(NoAnswer::Unreachable));
    }
}
