//! Decodes JSON into Lua values directly, so that the memory limit applies while the text is parsed.

use anyhow::{Result, anyhow, bail, ensure};
use mlua::{Lua, Table, Value};

/// Decodes `text`, which may have at most `depth_max` nested arrays and objects.
pub(super) fn decode(lua: &Lua, text: &[u8], depth_max: usize) -> Result<Value> {
    let mut decoder = Decoder { lua, length: text.len(), rest: text };
    let value = decoder.value(depth_max)?;
    ensure!(decoder.peek().is_none(), decoder.expected("the end"));
    Ok(value)
}

struct Decoder<'a> {
    lua: &'a Lua,
    /// The length of the whole text, in bytes.
    length: usize,
    rest: &'a [u8],
}

impl Decoder<'_> {
    fn value(&mut self, depth_left: usize) -> Result<Value> {
        match self.peek() {
            Some(b'"') => self.string(),
            Some(b'[' | b'{') if depth_left == 0 => bail!("Found too many nested data structures"),
            Some(b'[') => self.table(b"]", |this, table| {
                table.raw_push(this.value(depth_left - 1)?).map_err(of_lua)
            }),
            Some(b'{') => self.table(b"}", |this, table| {
                ensure!(this.peek() == Some(b'"'), this.expected("object key string"));
                let key = this.string()?;
                ensure!(this.take_token(b":"), this.expected("colon"));
                table.raw_set(key, this.value(depth_left - 1)?).map_err(of_lua)
            }),
            _ if self.take(b"null") => Ok(Value::NULL),
            _ if self.take(b"true") => Ok(Value::Boolean(true)),
            _ if self.take(b"false") => Ok(Value::Boolean(false)),
            _ => self.number(),
        }
    }

    /// Decodes an array or an object, from its opening bracket to `end`.
    fn table(
        &mut self,
        end: &[u8],
        add_element: impl Fn(&mut Self, &Table) -> Result<()>,
    ) -> Result<Value> {
        let table = self.lua.create_table().map_err(of_lua)?;
        self.rest.split_off_first();
        let mut is_complete = self.take_token(end);
        while !is_complete {
            add_element(self, &table)?;
            is_complete = self.take_token(end);
            ensure!(is_complete || self.take(b","), self.expected("comma or closing bracket"));
        }
        Ok(Value::Table(table))
    }

    /// Like Redis, accepts the spellings `+1`, `01`, `1.`, `inf` and `nan` too.
    fn number(&mut self) -> Result<Value> {
        let is_part = |byte: &&u8| byte.is_ascii_alphanumeric() || b"+-.".contains(byte);
        let (word, rest) = self.rest.split_at(self.rest.iter().take_while(is_part).count());
        let number = str::from_utf8(word)?.parse().map_err(|_| self.expected("value"))?;
        self.rest = rest;
        Ok(Value::Number(number))
    }

    fn string(&mut self) -> Result<Value> {
        let mut text = Vec::new();
        self.rest.split_off_first();
        loop {
            match self.rest.split_off_first() {
                Some(b'"') => {
                    return self.lua.create_string(text).map(Value::String).map_err(of_lua);
                }
                Some(b'\\') => {
                    let escaped = self.escape().ok_or_else(|| self.expected("escape code"))?;
                    text.extend(escaped.encode_utf8(&mut [0; 4]).bytes());
                }
                Some(&byte) => text.push(byte),
                None => return Err(self.expected("end of string")),
            }
        }
    }

    /// Decodes the text after a backslash.
    fn escape(&mut self) -> Option<char> {
        Some(match *self.rest.split_off_first()? {
            byte @ (b'"' | b'\\' | b'/') => byte.into(),
            b'b' => '\x08',
            b'f' => '\x0c',
            b'n' => '\n',
            b'r' => '\r',
            b't' => '\t',
            b'u' => {
                let first = self.code_unit()?;
                let is_half = char::from_u32(first.into()).is_none();
                let second = if is_half && self.take(b"\\u") { self.code_unit() } else { None };
                char::decode_utf16([first].into_iter().chain(second)).next()?.ok()?
            }
            _ => return None,
        })
    }

    fn code_unit(&mut self) -> Option<u16> {
        let push =
            |unit: u16, &digit: &u8| Some(unit << 4 | char::from(digit).to_digit(16)? as u16);
        self.rest.split_off(..4)?.iter().try_fold(0, push)
    }

    /// Skips whitespace, and returns the next byte.
    fn peek(&mut self) -> Option<u8> {
        self.rest = self.rest.trim_ascii_start();
        self.rest.first().copied()
    }

    /// Skips `prefix`. Returns `false` if the text continues differently.
    fn take(&mut self, prefix: &[u8]) -> bool {
        self.rest.strip_prefix(prefix).map(|rest| self.rest = rest).is_some()
    }

    /// Like [`take`](Self::take), but skips whitespace first.
    fn take_token(&mut self, token: &[u8]) -> bool {
        self.peek().is_some() && self.take(token)
    }

    fn expected(&self, what: &str) -> anyhow::Error {
        anyhow!("Expected {what} at character {}", self.length - self.rest.len() + 1)
    }
}

/// Lua's errors cannot be sent to other threads, so only the message is kept.
#[allow(clippy::needless_pass_by_value, reason = "it is an argument of `map_err`")]
fn of_lua(error: mlua::Error) -> anyhow::Error {
    anyhow!("{error}")
}
