//! The `cjson` library of scripts: `encode`, `decode` and `null`, with the default settings of Redis.

use std::fmt;

use mlua::{Lua, LuaString, Table, Value};
use serde::de::{DeserializeSeed, Deserializer, Error, MapAccess, SeqAccess, Visitor};

use super::convert::{general, number};
use super::limits::MEMORY;
use super::position::library_error;

/// The maximum nesting depth of tables.
const DEPTH_MAX: usize = 1000;

pub(super) fn library(lua: &Lua) -> mlua::Result<Table> {
    let encode = |lua: &Lua, value: Value| {
        let mut text = Vec::new();
        encode(&value, 1, &mut text).map_err(|why| library_error(lua, why))?;
        lua.create_string(text)
    };
    let decode = |lua: &Lua, text: LuaString| {
        let text = text.as_bytes();
        let mut parser = serde_json::Deserializer::from_slice(&text);
        let value = Decoder(lua).deserialize(&mut parser);
        value.and_then(|value| parser.end().map(|()| value)).map_err(|why| library_error(lua, why))
    };
    let library = lua.create_table()?;
    library.raw_set("encode", lua.create_function(encode)?)?;
    library.raw_set("decode", lua.create_function(decode)?)?;
    library.raw_set("null", Value::NULL)?;
    Ok(library)
}

fn encode(value: &Value, depth: usize, to: &mut Vec<u8>) -> Result<(), String> {
    match (value, number(value)) {
        (_, Some(number)) if number.is_finite() => to.extend(general(number, 14).bytes()),
        (_, Some(_)) => return Err("Cannot serialise number: must not be NaN or Inf".to_owned()),
        (Value::Nil | Value::LightUserData(_), _) => to.extend(b"null"),
        (Value::Boolean(is), _) => to.extend(is.to_string().bytes()),
        (Value::String(text), _) => encode_string(&text.as_bytes(), to)?,
        (Value::Table(_), _) if depth > DEPTH_MAX => {
            return Err(format!("Cannot serialise, excessive nesting ({depth})"));
        }
        (Value::Table(table), _) => encode_table(table, depth + 1, to)?,
        (other, _) => {
            return Err(format!("Cannot serialise {}: type not supported", other.type_name()));
        }
    }
    check_length(to)
}

/// Enforces the memory limit on the output, which is built outside Lua's heap.
fn check_length(text: &[u8]) -> Result<(), String> {
    if text.len() > MEMORY / 2 { Err("not enough memory".to_owned()) } else { Ok(()) }
}

/// Lua strings are bytes, so they are escaped here and not by `serde_json`, which requires UTF-8.
fn encode_string(text: &[u8], to: &mut Vec<u8>) -> Result<(), String> {
    to.push(b'"');
    for &byte in text {
        match byte {
            b'"' | b'\\' | b'/' => to.extend([b'\\', byte]),
            0x08 => to.extend(b"\\b"),
            0x0c => to.extend(b"\\f"),
            b'\t' | b'\n' | b'\r' => to.extend(byte.escape_ascii()),
            0..0x20 | 0x7f => to.extend(format!("\\u{byte:04x}").bytes()),
            _ => to.push(byte),
        }
        check_length(to)?;
    }
    to.push(b'"');
    Ok(())
}

/// A table is an array if it is not empty and all its keys are positive integers.
fn encode_table(table: &Table, depth: usize, to: &mut Vec<u8>) -> Result<(), String> {
    let pairs = || table.pairs::<Value, Value>().flatten();
    let indices = pairs().try_fold((0, 0), |(count, last), (key, _)| {
        key.as_integer().filter(|&index| index > 0).map(|index| (count + 1, index.max(last)))
    });
    match indices {
        Some((count, last)) if last > 10 && last > 2 * count => {
            return Err("Cannot serialise table: excessively sparse array".to_owned());
        }
        Some((_, last @ 1..)) => {
            for index in 1..=last {
                to.push(if index == 1 { b'[' } else { b',' });
                encode(&table.raw_get(index).unwrap_or(Value::Nil), depth, to)?;
            }
            to.push(b']');
        }
        _ => {
            to.push(b'{');
            for (index, (key, value)) in pairs().enumerate() {
                to.extend((index > 0).then_some(b','));
                match (&key, number(&key)) {
                    (Value::String(text), _) => encode_string(&text.as_bytes(), to)?,
                    (_, Some(number)) => encode_string(general(number, 14).as_bytes(), to)?,
                    _ => {
                        let kind = key.type_name();
                        return Err(format!(
                            "Cannot serialise {kind}: table key must be a number or string"
                        ));
                    }
                }
                to.push(b':');
                encode(&value, depth, to)?;
            }
            to.push(b'}');
        }
    }
    Ok(())
}

/// Builds Lua values directly, so that the memory limit applies while the text is parsed.
#[derive(Clone, Copy)]
struct Decoder<'a>(&'a Lua);

impl<'de> DeserializeSeed<'de> for Decoder<'_> {
    type Value = Value;

    fn deserialize<D: Deserializer<'de>>(self, parser: D) -> Result<Value, D::Error> {
        parser.deserialize_any(self)
    }
}

impl<'de> Visitor<'de> for Decoder<'_> {
    type Value = Value;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a JSON value")
    }

    fn visit_unit<E>(self) -> Result<Value, E> {
        Ok(Value::NULL)
    }

    fn visit_bool<E>(self, is: bool) -> Result<Value, E> {
        Ok(Value::Boolean(is))
    }

    fn visit_i64<E>(self, number: i64) -> Result<Value, E> {
        Ok(Value::Number(number as f64))
    }

    fn visit_u64<E>(self, number: u64) -> Result<Value, E> {
        Ok(Value::Number(number as f64))
    }

    fn visit_f64<E>(self, number: f64) -> Result<Value, E> {
        Ok(Value::Number(number))
    }

    fn visit_str<E: Error>(self, text: &str) -> Result<Value, E> {
        self.0.create_string(text).map(Value::String).map_err(E::custom)
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<Value, A::Error> {
        let table = self.0.create_table().map_err(Error::custom)?;
        while let Some(item) = items.next_element_seed(self)? {
            table.raw_push(item).map_err(Error::custom)?;
        }
        Ok(Value::Table(table))
    }

    fn visit_map<A: MapAccess<'de>>(self, mut pairs: A) -> Result<Value, A::Error> {
        let table = self.0.create_table().map_err(Error::custom)?;
        while let Some((key, value)) = pairs.next_entry_seed(self, self)? {
            table.raw_set(key, value).map_err(Error::custom)?;
        }
        Ok(Value::Table(table))
    }
}
