//! Parses the optional commands that take an expiry or that several stores support.

use std::mem::take;

use crate::Reply;
use crate::options::{Condition, ExpireIf, Expiry, Options, SET_OPTIONS};

/// The parsed form of a [`Command::Own`](crate::Command::Own). The first field of a variant is the key.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum TypedCommand {
    /// `SET` with `KEEPTTL`, `EXAT` or `PXAT`. The second field is the value. The last is `true` for the option `GET`.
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
    /// The name and the arguments of any other command.
    Other(&'static str, Vec<Vec<u8>>),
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
            _ => Self::Other(name, args),
        })
    }
}
