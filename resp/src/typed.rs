//! Parses the optional commands.

use std::mem::take;

use crate::errors::{shown, wrong};
use crate::options::{Condition, ExpireIf, Expiry, Options, SET_OPTIONS, float, number};
use crate::{Reply, Scan, Transaction};

/// The length of a SHA-1 digest in hexadecimal.
const DIGEST: usize = 40;

/// The parsed form of a [`Command::Own`](crate::Command::Own). The fields are in the order of the arguments.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum TypedCommand {
    /// `SET` with `KEEPTTL`, `EXAT` or `PXAT`. The last field is `true` for the option `GET`.
    Set(Vec<u8>, Vec<u8>, Condition, Expiry, bool),
    /// `SETNX key value`.
    SetNx(Vec<u8>, Vec<u8>),
    /// `GETDEL key`.
    GetDel(Vec<u8>),
    /// `GETEX key [option]`. Redis reports an invalid expiry time only if the key exists.
    GetEx(Vec<u8>, Result<Expiry, Reply>),
    /// `EXPIRE`, `PEXPIRE`, `EXPIREAT`, `PEXPIREAT` or `PERSIST`.
    Expire(Vec<u8>, Expiry, ExpireIf),
    /// `TTL` or `PTTL`, with the unit of the reply in milliseconds.
    Ttl(Vec<u8>, i64),
    /// `EXPIRETIME` or `PEXPIRETIME`, with the unit of the reply in milliseconds.
    ExpireTime(Vec<u8>, i64),
    /// `MSETNX key value …`.
    MSetNx(Vec<(Vec<u8>, Vec<u8>)>),
    /// `STRLEN key`.
    StrLen(Vec<u8>),
    /// `GETRANGE key start end` or `SUBSTR`. The range is inclusive, and negative offsets count from the end.
    GetRange(Vec<u8>, i64, i64),
    /// `SETRANGE key offset value`.
    SetRange(Vec<u8>, u64, Vec<u8>),
    /// `APPEND key value`.
    Append(Vec<u8>, Vec<u8>),
    /// `INCRBYFLOAT key increment`. The increment is a valid [`float`], and remains text so that no digits are lost.
    IncrByFloat(Vec<u8>, Vec<u8>),
    /// `TYPE key`.
    Type(Vec<u8>),
    /// `RENAME key newkey`.
    Rename(Vec<u8>, Vec<u8>),
    /// `RENAMENX key newkey`.
    RenameNx(Vec<u8>, Vec<u8>),
    /// `KEYS pattern`.
    Keys(Vec<u8>),
    /// `SCAN cursor [option …]`.
    Scan(Scan),
    /// `DBSIZE`.
    DbSize,
    /// `RANDOMKEY`.
    RandomKey,
    /// `FLUSHDB` or `FLUSHALL`.
    Flush,
    /// `EVAL` or `EVALSHA`.
    Eval(Eval),
    /// `SCRIPT LOAD source`.
    ScriptLoad(Vec<u8>),
    /// `SCRIPT EXISTS digest …`.
    ScriptExists(Vec<Vec<u8>>),
    /// `SCRIPT FLUSH`.
    ScriptFlush,
    /// `SCRIPT KILL`.
    ScriptKill,
    /// `WATCH key …`.
    Watch(Vec<Vec<u8>>),
    /// `EXEC`, with the queued commands.
    Exec(Transaction),
    /// The name and the arguments of a command that this crate does not know.
    Other(&'static str, Vec<Vec<u8>>),
}

/// The arguments of `EVAL` or `EVALSHA`.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct Eval {
    /// The source of the script, or its digest.
    pub script: Vec<u8>,
    /// Whether `script` is a digest (`EVALSHA`).
    pub by_digest: bool,
    /// The script's `KEYS`.
    pub keys: Vec<Vec<u8>>,
    /// The script's `ARGV`.
    pub args: Vec<Vec<u8>>,
}

impl TypedCommand {
    /// Parses the fields of a [`Command::Own`](crate::Command::Own).
    ///
    /// # Errors
    /// Returns Redis's error reply if the arguments are invalid.
    pub fn parse(name: &'static str, mut args: Vec<Vec<u8>>) -> Result<Self, Reply> {
        Ok(match (name, &mut args[..]) {
            ("SET", [key, value, options @ ..]) => {
                let Options { condition, expiry, returns_old } =
                    Options::parse(options, SET_OPTIONS, name)?;
                Self::Set(take(key), take(value), condition, expiry?, returns_old)
            }
            ("SETNX", [key, value]) => Self::SetNx(take(key), take(value)),
            ("GETDEL", [key]) => Self::GetDel(take(key)),
            ("GETEX", [key]) => Self::GetEx(take(key), Ok(Expiry::Keep)),
            ("GETEX", [key, options @ ..]) => {
                let allowed = ["EX", "PX", "EXAT", "PXAT", "PERSIST"];
                Self::GetEx(take(key), Options::parse(options, &allowed, name)?.expiry)
            }
            ("EXPIRE" | "PEXPIRE" | "EXPIREAT" | "PEXPIREAT", [key, count, options @ ..]) => {
                let condition = ExpireIf::parse(options)?;
                Self::Expire(take(key), Expiry::parse(name, count, name)?, condition)
            }
            ("PERSIST", [key]) => Self::Expire(take(key), Expiry::Never, ExpireIf::Expiring),
            ("TTL", [key]) => Self::Ttl(take(key), 1000),
            ("PTTL", [key]) => Self::Ttl(take(key), 1),
            ("EXPIRETIME", [key]) => Self::ExpireTime(take(key), 1000),
            ("PEXPIRETIME", [key]) => Self::ExpireTime(take(key), 1),
            ("MSETNX", words) if words.len().is_multiple_of(2) => {
                let pairs = words.chunks_mut(2).map(|it| (take(&mut it[0]), take(&mut it[1])));
                Self::MSetNx(pairs.collect())
            }
            ("MSETNX", _) => return Err(wrong(name.as_bytes())),
            ("STRLEN", [key]) => Self::StrLen(take(key)),
            ("GETRANGE" | "SUBSTR", [key, start, end]) => {
                Self::GetRange(take(key), number(start)?, number(end)?)
            }
            ("SETRANGE", [key, offset, value]) => {
                let offset = u64::try_from(number(offset)?);
                let offset = offset.map_err(|_| Reply::err("offset is out of range"))?;
                Self::SetRange(take(key), offset, take(value))
            }
            ("APPEND", [key, value]) => Self::Append(take(key), take(value)),
            ("INCRBYFLOAT", [_, by]) if float(by).is_none() => return Err(Reply::not_a_float()),
            ("INCRBYFLOAT", [key, by]) => Self::IncrByFloat(take(key), take(by)),
            ("TYPE", [key]) => Self::Type(take(key)),
            ("RENAME", [from, to]) => Self::Rename(take(from), take(to)),
            ("RENAMENX", [from, to]) => Self::RenameNx(take(from), take(to)),
            ("KEYS", [pattern]) => Self::Keys(take(pattern)),
            ("SCAN", args) => Self::Scan(Scan::parse(args)?),
            ("DBSIZE", []) => Self::DbSize,
            ("RANDOMKEY", []) => Self::RandomKey,
            ("FLUSHDB" | "FLUSHALL", options) if is_flush_mode(options) => Self::Flush,
            ("FLUSHDB" | "FLUSHALL", _) => return Err(Reply::syntax_error()),
            ("EVALSHA", [digest, ..]) if digest.len() != DIGEST => return Err(Reply::no_script()),
            ("EVAL" | "EVALSHA", [script, count, rest @ ..]) => {
                let count = usize::try_from(number(count)?);
                let count = count.map_err(|_| Reply::err("Number of keys can't be negative"))?;
                let too_many = || Reply::err("Number of keys can't be greater than number of args");
                let (keys, args) = rest.split_at_mut_checked(count).ok_or_else(too_many)?;
                let (script, keys, args) = (take(script), take_all(keys), take_all(args));
                Self::Eval(Eval { script, by_digest: name == "EVALSHA", keys, args })
            }
            ("SCRIPT", [subcommand, args @ ..]) => Self::parse_script(&shown(subcommand), args)?,
            (Transaction::WATCH, _) => Self::Watch(args),
            (Transaction::EXEC, _) => {
                Self::Exec(Transaction::read(args).ok_or_else(Reply::syntax_error)?)
            }
            _ => Self::Other(name, args),
        })
    }

    fn parse_script(subcommand: &str, args: &mut [Vec<u8>]) -> Result<Self, Reply> {
        match (&*subcommand.to_ascii_lowercase(), args) {
            ("load", [source]) => Ok(Self::ScriptLoad(take(source))),
            ("exists", digests @ [_, ..]) => Ok(Self::ScriptExists(take_all(digests))),
            ("flush", options) if is_flush_mode(options) => Ok(Self::ScriptFlush),
            ("flush", _) => Err(Reply::err("SCRIPT FLUSH only support SYNC|ASYNC option")),
            ("kill", []) => Ok(Self::ScriptKill),
            ("load" | "exists" | "kill", _) => {
                Err(wrong(format!("script|{subcommand}").as_bytes()))
            }
            _ => Err(Reply::err(format!("unknown subcommand '{subcommand}'. Try SCRIPT HELP."))),
        }
    }
}

/// Returns `true` if `options` matches `[SYNC | ASYNC]`.
fn is_flush_mode(options: &[Vec<u8>]) -> bool {
    match options {
        [mode] => mode.eq_ignore_ascii_case(b"SYNC") || mode.eq_ignore_ascii_case(b"ASYNC"),
        _ => options.is_empty(),
    }
}

fn take_all(words: &mut [Vec<u8>]) -> Vec<Vec<u8>> {
    words.iter_mut().map(take).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{OPTIONAL_COMMANDS, table};

    #[test]
    fn every_optional_command_parses_into_a_typed_variant() {
        for name in OPTIONAL_COMMANDS {
            let entry = table::entry(name.as_bytes(), OPTIONAL_COMMANDS).expect("a known command");
            for count in (0..6).filter(|count| entry.takes(count + 1)) {
                let parsed = TypedCommand::parse(name, vec![b"1".to_vec(); count]);
                assert!(!matches!(parsed, Ok(TypedCommand::Other(..))), "{parsed:?}");
            }
        }
    }
}
