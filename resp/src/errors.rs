//! The error replies that quote a client's request.

use crate::Reply;

/// The maximum number of bytes of a word that an error message quotes.
const SHOWN: usize = 128;

pub(crate) fn wrong(name: &[u8]) -> Reply {
    let name = shown(name).to_ascii_lowercase();
    Reply::err(format_args!("wrong number of arguments for '{name}' command"))
}

pub(crate) fn unknown(words: &[&[u8]]) -> Reply {
    let mut args = String::new();
    for arg in &words[1..] {
        let Some(room @ 1..) = SHOWN.checked_sub(args.len()) else { break };
        args += &format!("'{}' ", shown(arg.get(..room).unwrap_or(arg)));
    }
    let name = shown(words[0]);
    Reply::err(format_args!("unknown command '{name}', with args beginning with: {args}"))
}

pub(crate) fn shown(word: &[u8]) -> String {
    String::from_utf8_lossy(word.get(..SHOWN).unwrap_or(word)).into_owned()
}
