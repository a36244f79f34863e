//! The Lua state that scripts run in.

use std::cell::{Cell, RefCell};
use std::rc::Rc;

use bytes::Bytes;
use mlua::chunk::ChunkMode;
use mlua::{Function, Lua, LuaOptions, StdLib, Table, Value, Variadic};
use resp::{REPLY_MAX, Reply};

use super::cache::digest;
use super::convert::{self, Version};
use super::limits::{ERROR_MAX, MEMORY, RETAINED_MAX};
use super::position::{SOURCE, line};
use super::protocol::{Job, Returned};
use super::view::View;
use super::{bit, json};
use crate::program::frontend::ENTRY_MAX;

/// The bytecode of `prelude.lua`.
pub(super) struct Prelude(Vec<u8>);

impl Prelude {
    /// Compiles the prelude. Also seeds `math.random`, whose state is global to the process.
    pub(super) fn compile() -> mlua::Result<Self> {
        let lua = Lua::new();
        lua.load("math.randomseed(...)").call::<()>(platform::random() as i32)?;
        let chunk = lua.load(include_str!("prelude.lua")).set_name("=prelude");
        Ok(Self(chunk.into_function()?.dump(false)))
    }
}

/// A compiled script.
pub(super) struct Script {
    function: Function,
    pub(super) is_read_only: bool,
}

pub(super) struct Sandbox {
    lua: Lua,
    /// The read-only globals that a script sees.
    environment: Table,
    /// Calls a script with an error handler, its keys and its arguments.
    run: Function,
    /// Returns whether everything that scripts can reach is in its initial state.
    is_pristine: Function,
    /// The compiled scripts, by their source.
    compiled: Table,
    /// The error handler, which stores the error's text and line in `error`.
    handler: Function,
    error: Rc<Cell<Option<Failure>>>,
    version: Rc<Cell<Version>>,
}

struct Failure {
    text: String,
    line: Option<usize>,
}

/// An error reply that is raised as a Lua error.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
struct Raised(String);

fn raised(text: &str) -> mlua::Error {
    mlua::Error::external(Raised(format!("ERR {text}")))
}

impl Sandbox {
    pub(super) fn new(prelude: &Prelude, view: &Rc<RefCell<View>>) -> mlua::Result<Self> {
        let libraries = StdLib::TABLE | StdLib::STRING | StdLib::MATH;
        let lua = Lua::new_with(libraries, LuaOptions::default())?;
        let version = Rc::new(Cell::new(Version::Two));
        let chunk = lua.load(&prelude.0).set_mode(ChunkMode::Binary);
        let (environment, run, is_pristine) = chunk.call(host(&lua, view, &version)?)?;
        let (compiled, error) = (lua.create_table()?, Rc::new(Cell::new(None)));
        let noted = Rc::clone(&error);
        let handler = lua.create_function(move |lua, error: Value| {
            noted.set(Some(Failure { line: line(lua), text: error_text(lua, &error) }));
            Ok(())
        })?;
        lua.set_memory_limit(MEMORY)?;
        Ok(Self { lua, environment, run, is_pristine, compiled, handler, error, version })
    }

    /// Returns `true` if the scripts so far have left no changes and little garbage.
    pub(super) fn is_reusable(&self) -> bool {
        self.lua.used_memory() <= RETAINED_MAX && self.is_pristine.call(()).unwrap_or(false)
    }

    /// Compiles `source`, or returns the error reply.
    pub(super) fn compile(&self, source: &[u8]) -> Result<Script, String> {
        let (is_read_only, body) = shebang(source).map_err(|why| format!("ERR {why}"))?;
        match self.function(body) {
            Ok(function) => Ok(Script { function, is_read_only }),
            Err(mlua::Error::SyntaxError { message, .. }) => {
                Err(format!("ERR Error compiling script (new function): {message}"))
            }
            Err(error) => Err(described(&error)),
        }
    }

    fn function(&self, body: &[u8]) -> mlua::Result<Function> {
        let source = self.lua.create_string(body)?;
        if let Some(function) = self.compiled.raw_get(&source)? {
            return Ok(function);
        }
        let chunk = self.lua.load(body).set_name(SOURCE).set_mode(ChunkMode::Text);
        let function = chunk.set_environment(self.environment.clone()).into_function()?;
        self.compiled.raw_set(source, &function)?;
        Ok(function)
    }

    /// Runs `script` and returns its reply, or the error reply if it fails.
    pub(super) fn run(
        &self,
        script: &Script,
        job: &Job,
        value_max: u32,
    ) -> Result<Returned, String> {
        let lua = &self.lua;
        let strings = |words: &[Bytes]| {
            let table = lua.create_table_with_capacity(words.len(), 0)?;
            words.iter().try_for_each(|word| table.raw_push(lua.create_string(word)?))?;
            Ok::<_, mlua::Error>(table)
        };
        self.version.set(Version::Two);
        self.error.set(None);
        let call = || {
            let (keys, args) = (strings(&job.keys)?, strings(&job.args)?);
            self.run.call::<(bool, Value)>((&script.function, &self.handler, keys, args))
        };
        match call().map_err(|error| described(&error))? {
            (true, value) => {
                let room = REPLY_MAX.max(value_max as usize);
                convert::from_lua(&value, self.version.get(), room)
            }
            (false, _) => Err(match self.error.take() {
                Some(Failure { text, line: Some(line) }) => {
                    format!("{text} script: {}, on {SOURCE}:{line}.", digest(&job.source))
                }
                Some(Failure { text, line: None }) => text,
                // Lua calls no handler when it runs out of memory.
                None => out_of_memory(),
            }),
        }
    }
}

/// Returns the functions that `prelude.lua` builds on.
fn host(lua: &Lua, view: &Rc<RefCell<View>>, version: &Rc<Cell<Version>>) -> mlua::Result<Table> {
    let host = lua.create_table()?;
    for (name, raises) in [("call", true), ("pcall", false)] {
        let (view, version) = (Rc::clone(view), Rc::clone(version));
        let call = move |lua: &Lua, args: Variadic<Value>| {
            let reply = words(&args).and_then(|words| view.borrow_mut().call(&words));
            match reply.unwrap_or_else(|refused| refused) {
                Reply::Error(text) if raises => Err(mlua::Error::external(Raised(text))),
                reply => convert::to_lua(lua, reply, version.get()),
            }
        };
        host.raw_set(name, lua.create_function(call)?)?;
    }
    let version = Rc::clone(version);
    let setresp = move |lua: &Lua, args: Variadic<Value>| {
        let [number] = &args[..] else {
            return Err(raised("redis.setresp() requires one argument."));
        };
        version.set(match lua.coerce_integer(number.clone())? {
            Some(2) => Version::Two,
            Some(3) => Version::Three,
            _ => return Err(raised("RESP version must be 2 or 3.")),
        });
        Ok(())
    };
    let sha1hex = |lua: &Lua, args: Variadic<Value>| {
        let [text] = &args[..] else { return Err(raised("wrong number of arguments")) };
        let text = lua.coerce_string(text.clone())?;
        Ok(text.map_or_else(|| digest(b""), |text| digest(&text.as_bytes())))
    };
    // Turns an error that Rust has raised into the value that Redis would have raised.
    let caught = |lua: &Lua, error: Value| match &error {
        Value::Error(error) => match cause(error).downcast_ref::<Raised>() {
            Some(Raised(text)) => convert::to_lua(lua, Reply::Error(text.clone()), Version::Two),
            None => lua.create_string(cause(error).to_string()).map(Value::String),
        },
        _ => Ok(error),
    };
    let library = |lua: &Lua, name: Value| match name.as_string() {
        Some(name) if *name == "bit" => bit::library(lua).map(Some),
        Some(name) if *name == "cjson" => json::library(lua).map(Some),
        _ => Ok(None),
    };
    host.raw_set("setresp", lua.create_function(setresp)?)?;
    host.raw_set("sha1hex", lua.create_function(sha1hex)?)?;
    host.raw_set("caught", lua.create_function(caught)?)?;
    host.raw_set("library", lua.create_function(library)?)?;
    host.raw_set("fail", lua.create_function(|_, text: String| Err::<(), _>(raised(&text)))?)?;
    let parts = resp::VERSION.split('.').filter_map(|part| part.parse::<u32>().ok());
    host.raw_set("version", resp::VERSION)?;
    host.raw_set("version_number", parts.fold(0, |number, part| number << 8 | part))?;
    Ok(host)
}

/// Converts `args` to the arguments of a command. Checks their total size first, because a script can pass the same
/// long string many times.
fn words(args: &[Value]) -> Result<Vec<Vec<u8>>, Reply> {
    let lengths = args.iter().filter_map(Value::as_string).map(|text| text.as_bytes().len());
    if lengths.sum::<usize>() > ENTRY_MAX {
        return Err(Reply::err(format_args!(
            "the script's command is too long, expected at most {ENTRY_MAX} bytes"
        )));
    }
    let words: Option<_> = args.iter().map(convert::word).collect();
    words.ok_or_else(|| Reply::err("Lua redis lib command arguments must be strings or integers"))
}

/// Parses a first line such as `#!lua flags=no-writes`. Returns whether the script is read-only, and its Lua source.
fn shebang(source: &[u8]) -> Result<(bool, &[u8]), String> {
    if !source.starts_with(b"#!") {
        return Ok((false, source));
    }
    let end = source.iter().position(|&byte| byte == b'\n').ok_or("Invalid script shebang")?;
    let line = String::from_utf8_lossy(&source[..end]);
    let mut parts = line.split_whitespace();
    if let Some(engine) = parts.next().filter(|&engine| engine != "#!lua") {
        return Err(format!("Unexpected engine in script shebang: {engine}"));
    }
    let mut is_read_only = false;
    for option in parts {
        let flags = option.strip_prefix("flags=");
        let flags = flags.ok_or_else(|| format!("Unknown lua shebang option: {option}"))?;
        for flag in flags.split_terminator(',') {
            match flag {
                "no-writes" => is_read_only = true,
                "allow-oom" | "allow-stale" | "no-cluster" | "allow-cross-slot-keys" => {}
                _ => return Err(format!("Unexpected flag in script shebang: {flag}")),
            }
        }
    }
    // Keep the line break, so that line numbers stay correct.
    Ok((is_read_only, &source[end..]))
}

/// Returns the error reply for a value that a script has raised.
fn error_text(lua: &Lua, error: &Value) -> String {
    let text = |text: mlua::LuaString| {
        let bytes = text.as_bytes();
        String::from_utf8_lossy(&bytes[..bytes.len().min(ERROR_MAX)]).into_owned()
    };
    match error {
        Value::Error(error) => described(error),
        Value::Table(table) => {
            table.raw_get("err").map_or_else(|_| "ERR unknown error".into(), text)
        }
        other => match lua.coerce_string(other.clone()) {
            Ok(Some(string)) => format!("ERR {}", text(string)),
            _ => format!("ERR {}", other.to_string().unwrap_or_default()),
        },
    }
}

fn described(error: &mlua::Error) -> String {
    match (cause(error).downcast_ref::<Raised>(), cause(error)) {
        (Some(Raised(text)), _) => text.clone(),
        (None, mlua::Error::MemoryError(_)) => out_of_memory(),
        (None, cause) => format!("ERR {cause}"),
    }
}

/// Returns `error` without the tracebacks around it.
fn cause(error: &mlua::Error) -> &mlua::Error {
    match error {
        mlua::Error::CallbackError { cause: inner, .. } => cause(inner),
        error => error,
    }
}

fn out_of_memory() -> String {
    format!("ERR not enough memory for the script, expected at most {MEMORY} bytes")
}
