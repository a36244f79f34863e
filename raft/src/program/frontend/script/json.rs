//! The `cjson` library of scripts: `encode`, `decode` and `null`, with the default settings of Redis.
//!
//! Lua strings are bytes. The usual JSON libraries require UTF-8, so they would refuse values that Redis accepts.

mod decoder;

use mlua::{Lua, LuaString, Table, Value};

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
        decoder::decode(lua, &text.as_bytes(), DEPTH_MAX).map_err(|why| library_error(lua, why))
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
