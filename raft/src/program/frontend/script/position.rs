//! Finds the position in a script at which an error occurred.

use std::fmt;

use mlua::Lua;

/// The name of a script in error messages.
pub(super) const SOURCE: &str = "@user_script";

/// Returns the current line of the script, if the script is among the innermost stack frames.
pub(super) fn line(lua: &Lua) -> Option<usize> {
    (0..8).find_map(|level| {
        lua.inspect_stack(level, |frame| {
            frame.current_line().filter(|_| frame.source().source.as_deref() == Some(SOURCE))
        })?
    })
}

/// Returns the error of a library function, with the position of its caller as Lua's own functions report it.
pub(super) fn library_error(lua: &Lua, what: impl fmt::Display) -> mlua::Error {
    let place = line(lua).map_or_else(String::new, |line| format!("{}:{line}: ", &SOURCE[1..]));
    mlua::Error::external(format!("{place}{what}"))
}
