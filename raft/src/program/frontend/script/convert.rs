//! Conversions between Lua values and replies, by the rules of Redis.

use bytes::Bytes;
use mlua::{Lua, Table, Value};
use resp::Reply;

use super::protocol::Returned;

/// The maximum nesting depth of the tables in a reply. A limit is needed because a table can contain itself.
const DEPTH_MAX: usize = 100;

/// The protocol version that a script has chosen with `redis.setresp`.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Version {
    Two,
    Three,
}

/// Converts an argument of `redis.call` to a command argument. Returns `None` unless it is a string or a number.
pub(super) fn word(value: &Value) -> Option<Vec<u8>> {
    match value {
        Value::String(text) => Some(text.as_bytes().to_vec()),
        _ => number(value).map(|number| general(number, 17).into_bytes()),
    }
}

pub(super) fn number(value: &Value) -> Option<f64> {
    value.as_number().or_else(|| value.as_integer().map(|number| number as f64))
}

/// Formats `number` as C's `%g` does, with a precision of `digits`.
pub(super) fn general(number: f64, digits: usize) -> String {
    if number.fract() == 0.0 && number.abs() < 1e14 {
        return (number as i64).to_string();
    }
    let scientific = format!("{number:.*e}", digits - 1);
    let Some((mantissa, exponent)) = scientific.split_once('e') else {
        return scientific.to_ascii_lowercase();
    };
    let trimmed = |text: &str| match text.contains('.') {
        true => text.trim_end_matches('0').trim_end_matches('.').to_owned(),
        false => text.to_owned(),
    };
    match exponent.parse::<i32>().unwrap_or(0) {
        exponent if (-4..digits as i32).contains(&exponent) => {
            trimmed(&format!("{number:.*}", (digits as i32 - 1 - exponent) as usize))
        }
        exponent => format!("{}e{exponent:+03}", trimmed(mantissa)),
    }
}

/// Converts the reply of a command for the script. Errors and statuses become tables.
pub(super) fn to_lua(lua: &Lua, reply: Reply, version: Version) -> mlua::Result<Value> {
    let named = |name: &str, text: &str| lua.create_table_from([(name, text)]).map(Value::Table);
    match reply {
        Reply::Ok => named("ok", "OK"),
        Reply::Word(word) => named("ok", word),
        Reply::Error(what) => named("err", &what),
        Reply::Integer(number) => Ok(Value::Number(number as f64)),
        Reply::Bytes(bytes) => lua.create_string(&bytes).map(Value::String),
        Reply::Nil if version == Version::Three => Ok(Value::Nil),
        Reply::Nil => Ok(Value::Boolean(false)),
        Reply::Array(replies) => {
            let table = lua.create_table_with_capacity(replies.len(), 0)?;
            for (index, reply) in replies.into_iter().enumerate() {
                table.raw_set(index + 1, to_lua(lua, reply, version)?)?;
            }
            Ok(Value::Table(table))
        }
    }
}

/// Converts the return value of a script. Fails as soon as the result exceeds `bytes_max`, because a small table can
/// refer to the same long string many times.
pub(super) fn from_lua(
    value: &Value,
    version: Version,
    bytes_max: usize,
) -> Result<Returned, String> {
    let mut conversion = Conversion { version, room: bytes_max + size_of::<Returned>() };
    let too_long = || format!("ERR reply is too long, expected at most {bytes_max} bytes");
    conversion.value(value, 0).ok_or_else(too_long)
}

/// A conversion with a byte budget. The methods return `None` once the budget is exhausted.
struct Conversion {
    version: Version,
    room: usize,
}

impl Conversion {
    fn spend(&mut self, bytes: usize) -> Option<()> {
        self.room = self.room.checked_sub(bytes)?;
        Some(())
    }

    fn value(&mut self, value: &Value, depth: usize) -> Option<Returned> {
        self.spend(size_of::<Returned>())?;
        Some(match value {
            Value::String(text) => {
                self.spend(text.as_bytes().len())?;
                Returned::Bytes(Bytes::copy_from_slice(&text.as_bytes()))
            }
            Value::Integer(number) => Returned::Integer(*number),
            Value::Number(number) => Returned::Integer(*number as i64),
            Value::Boolean(is) if self.version == Version::Three => Returned::Boolean(*is),
            Value::Boolean(true) => Returned::Integer(1),
            Value::Table(_) if depth == DEPTH_MAX => {
                Returned::Error("ERR reached lua stack limit".to_owned())
            }
            Value::Table(table) => self.table(table, depth + 1)?,
            _ => Returned::Nil,
        })
    }

    fn text(&mut self, text: &mlua::LuaString) -> Option<String> {
        self.spend(text.as_bytes().len())?;
        Some(text.to_string_lossy())
    }

    /// Converts a table to an array that ends at the first nil, unless a field such as `err` selects another reply
    /// type.
    fn table(&mut self, table: &Table, depth: usize) -> Option<Returned> {
        let field = |name: &str| table.raw_get(name).unwrap_or(Value::Nil);
        if let Value::String(text) = field("err") {
            return self.text(&text).map(Returned::Error);
        }
        if let Value::String(text) = field("ok") {
            return self.text(&text).map(Returned::Status);
        }
        if let Some(number) = number(&field("double")) {
            return Some(Returned::Double(general(number, 17)));
        }
        if let Value::String(text) = field("big_number") {
            return Some(Returned::BigNumber(self.text(&text)?.replace(['\r', '\n'], " ")));
        }
        if let Value::Table(verbatim) = field("verbatim_string")
            && let Ok(Value::String(text)) = verbatim.raw_get("string")
        {
            return self.text(&text).map(Returned::Text);
        }
        if let Value::Table(map) = field("map") {
            let pairs = map.pairs::<Value, Value>().flatten();
            let pair = |(key, value)| Some((self.value(&key, depth)?, self.value(&value, depth)?));
            return pairs.map(pair).collect::<Option<_>>().map(Returned::Map);
        }
        if let Value::Table(set) = field("set") {
            let items = set.pairs::<Value, Value>().flatten();
            let items = items.map(|(item, _)| self.value(&item, depth));
            return items.collect::<Option<_>>().map(Returned::Set);
        }
        let items = table.sequence_values::<Value>().flatten().map(|item| self.value(&item, depth));
        items.collect::<Option<_>>().map(Returned::Array)
    }
}
