//! The linearizable key-value service that Maelstrom offers to nodes.

use std::collections::HashMap;
use std::sync::Mutex;

use serde_json::{Value, json};

use super::words::code;

/// The address of the service.
pub(super) const LIN_KV: &str = "lin-kv";

/// A map of JSON values that no fault affects.
#[derive(Default, Debug)]
pub(super) struct LinKv(Mutex<HashMap<Value, Value>>);

impl LinKv {
    /// Executes the body of a request, and returns the body of the reply.
    pub(super) fn serve(&self, request: &Value) -> Value {
        let mut reply = self
            .execute(request)
            .unwrap_or_else(|(code, text)| json!({ "type": "error", "code": code, "text": text }));
        reply["in_reply_to"] = request["msg_id"].clone();
        reply
    }

    fn execute(&self, request: &Value) -> Result<Value, (u64, &'static str)> {
        let mut values = self.0.lock().expect("no holder panics");
        let key = &request["key"];
        let current = values.get(key).ok_or((code::KEY_DOES_NOT_EXIST, "no such key"));
        let (kind, value) = match request["type"].as_str() {
            Some("read") => return Ok(json!({ "type": "read_ok", "value": current? })),
            Some("write") => ("write_ok", &request["value"]),
            Some("cas") => {
                let creates = current.is_err() && request["create_if_not_exists"] == true;
                if !creates && *current? != request["from"] {
                    return Err((code::PRECONDITION_FAILED, "the key has another value"));
                }
                ("cas_ok", &request["to"])
            }
            _ => return Err((code::NOT_SUPPORTED, "expected read, write or cas")),
        };
        values.insert(key.clone(), value.clone());
        Ok(json!({ "type": kind }))
    }
}
