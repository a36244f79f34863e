//! The `bit` library of scripts: operations on signed 32-bit integers.

use mlua::{Lua, Table, Value, Variadic};

use super::position::library_error;

type Unary = fn(i32) -> i32;
type Binary = fn(i32, i32) -> i32;

const UNARY: [(&str, Unary); 3] = [("tobit", |x| x), ("bnot", |x| !x), ("bswap", i32::swap_bytes)];
/// These take any number of operands.
const FOLDS: [(&str, Binary); 3] =
    [("band", |x, y| x & y), ("bor", |x, y| x | y), ("bxor", |x, y| x ^ y)];
const SHIFTS: [(&str, Binary); 5] = [
    ("lshift", |x, by| x.wrapping_shl(by as u32)),
    ("rshift", |x, by| (x as u32).wrapping_shr(by as u32) as i32),
    ("arshift", |x, by| x.wrapping_shr(by as u32)),
    ("rol", |x, by| x.rotate_left(by as u32)),
    ("ror", |x, by| x.rotate_right(by as u32)),
];

pub(super) fn library(lua: &Lua) -> mlua::Result<Table> {
    let library = lua.create_table()?;
    for (name, apply) in UNARY {
        let call = move |lua: &Lua, args: Variadic<Value>| operand(lua, name, &args, 0).map(apply);
        library.raw_set(name, lua.create_function(call)?)?;
    }
    for (name, apply) in FOLDS {
        let call = move |lua: &Lua, args: Variadic<Value>| {
            let next = |sum, index| Ok(apply(sum, operand(lua, name, &args, index)?));
            (1..args.len()).try_fold(operand(lua, name, &args, 0)?, next)
        };
        library.raw_set(name, lua.create_function(call)?)?;
    }
    for (name, apply) in SHIFTS {
        let call = move |lua: &Lua, args: Variadic<Value>| {
            Ok(apply(operand(lua, name, &args, 0)?, operand(lua, name, &args, 1)?))
        };
        library.raw_set(name, lua.create_function(call)?)?;
    }
    // A negative digit count selects uppercase.
    let tohex = |lua: &Lua, args: Variadic<Value>| {
        let text = format!("{:08x}", operand(lua, "tohex", &args, 0)?);
        let digits = if args.len() > 1 { operand(lua, "tohex", &args, 1)? } else { 8 };
        let text = &text[8 - digits.unsigned_abs().min(8) as usize..];
        Ok(if digits < 0 { text.to_ascii_uppercase() } else { text.to_owned() })
    };
    library.raw_set("tohex", lua.create_function(tohex)?)?;
    Ok(library)
}

/// Returns the low 32 bits of the argument at `index` of the function `name`.
fn operand(lua: &Lua, name: &str, args: &[Value], index: usize) -> mlua::Result<i32> {
    let arg = args.get(index);
    let number = lua.coerce_number(arg.cloned().unwrap_or(Value::Nil))?.ok_or_else(|| {
        let (place, found) = (index + 1, arg.map_or("no value", Value::type_name));
        library_error(
            lua,
            format_args!("bad argument #{place} to '{name}' (number expected, got {found})"),
        )
    })?;
    Ok(number.round_ties_even() as i64 as i32)
}
