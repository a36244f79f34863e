//! Reads the password of the Redis port. Errors name the source of the password, and never its contents.

#![allow(clippy::disallowed_methods, reason = "simulated nodes have no password")]

use std::fs::File;
use std::io::{self, Read};
use std::path::Path;

use super::{Failure, RedisSecurity};
use crate::InvalidConfig;
use crate::net::node_list::clean;

/// The maximum size of a password, in bytes. It must fit into the request of an unauthenticated client.
const BYTES_MAX: usize = 4096;

/// Returns the password in `file`, or else the password in the environment, if there is one.
pub(super) fn load(file: Option<&Path>) -> Result<Option<String>, Failure> {
    let variable = RedisSecurity::PASSWORD_VARIABLE;
    let (source, password) = match (file, std::env::var_os(variable)) {
        (Some(file), _) => {
            (format!("{} (--redis-password-file)", file.display()), File::open(file).and_then(read))
        }
        (None, Some(value)) => (variable.to_owned(), read(value.as_encoded_bytes())),
        (None, None) => return Ok(None),
    };
    let invalid = |error| {
        InvalidConfig::new("password", format!("unusable ({error})"), format!("one in {source}"))
    };
    Ok(Some(password.map_err(invalid)?))
}

fn read(source: impl Read) -> io::Result<String> {
    let mut bytes = Vec::new();
    source.take(BYTES_MAX as u64 + 1).read_to_end(&mut bytes)?;
    let problem = match str::from_utf8(&bytes).map(clean) {
        _ if bytes.len() > BYTES_MAX => &format!("it is longer than {BYTES_MAX} bytes"),
        // A secret that was not filled in must not leave the port open.
        Ok("") => "it is empty",
        Ok(text) if !text.contains(['\r', '\n', '\0']) => return Ok(text.to_owned()),
        Ok(_) | Err(_) => "expected a single line of UTF-8 text",
    };
    Err(io::Error::new(io::ErrorKind::InvalidData, problem))
}
