//! What clients are answered.

use redis_protocol::resp2::encode::encode_borrowed;
use redis_protocol::resp2::types::BorrowedFrame;

/// What a client is answered.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Reply {
    /// `OK`.
    Ok,
    /// Another word, as `PONG`. No line breaks.
    Word(&'static str),
    /// An error: first a word in capitals, which programs look at, then what people read. Line breaks
    /// become blanks.
    Error(String),
    /// A whole number.
    Integer(i64),
    /// A string of bytes.
    Bytes(Vec<u8>),
    /// There is none.
    Nil,
    /// Several replies.
    Array(Vec<Reply>),
}

/// The version of the protocol that a client speaks.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) enum Protocol {
    #[default]
    Two,
    Three,
}

/// A reply of any type of the protocol. It extends [`Reply`], which cannot gain variants.
///
/// Clients that speak version 2 get the closest type of that version.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum Answer {
    /// One of the basic types.
    Reply(Reply),
    /// A status such as `OK`. Line breaks become spaces.
    Status(String),
    /// An array.
    Array(Vec<Answer>),
    /// A set. In version 2, an array.
    Set(Vec<Answer>),
    /// Keys and their values. In version 2, an array of both in turn.
    Map(Vec<(Answer, Answer)>),
    /// Text for people. In version 2, a string.
    Text(String),
    /// A floating-point number, as text. In version 2, a string.
    Double(String),
    /// An integer of any size, as text. In version 2, a string.
    BigNumber(String),
    /// In version 2, the integer 1 or 0.
    Boolean(bool),
    /// The null array. In version 3, null.
    NoArray,
}

impl From<Reply> for Answer {
    fn from(reply: Reply) -> Self {
        Self::Reply(reply)
    }
}

impl Answer {
    /// Returns about how much memory it holds.
    pub(crate) fn bytes(&self) -> usize {
        let beyond = match self {
            Self::Reply(reply) => return reply.bytes(),
            Self::Status(text) | Self::Text(text) | Self::Double(text) | Self::BigNumber(text) => {
                text.len()
            }
            Self::Array(items) | Self::Set(items) => items.iter().map(Self::bytes).sum(),
            Self::Map(pairs) => pairs.iter().map(|(key, value)| key.bytes() + value.bytes()).sum(),
            Self::Boolean(_) | Self::NoArray => 0,
        };
        size_of::<Self>() + beyond
    }

    /// Adds its bytes to `to`.
    pub(crate) fn write(&self, protocol: Protocol, to: &mut Vec<u8>) {
        match (self, protocol) {
            (Self::Reply(reply), _) => reply.write(protocol, to),
            (Self::Status(text), _) => line('+', text, to),
            (Self::Array(items) | Self::Set(items), _) => {
                let is_set = matches!((self, protocol), (Self::Set(_), Protocol::Three));
                line(if is_set { '~' } else { '*' }, &items.len().to_string(), to);
                items.iter().for_each(|item| item.write(protocol, to));
            }
            (Self::Double(text), Protocol::Three) => line(',', text, to),
            (Self::BigNumber(text), Protocol::Three) => line('(', text, to),
            (Self::Boolean(is), Protocol::Three) => line('#', if *is { "t" } else { "f" }, to),
            (Self::Boolean(is), Protocol::Two) => Reply::Integer((*is).into()).write(protocol, to),
            (Self::Map(pairs), _) => {
                let head = match protocol {
                    Protocol::Two => format!("*{}\r\n", 2 * pairs.len()),
                    Protocol::Three => format!("%{}\r\n", pairs.len()),
                };
                to.extend_from_slice(head.as_bytes());
                for (name, value) in pairs {
                    name.write(protocol, to);
                    value.write(protocol, to);
                }
            }
            (Self::Text(text) | Self::Double(text) | Self::BigNumber(text), Protocol::Two) => {
                put(&BorrowedFrame::BulkString(text.as_bytes()), to);
            }
            (Self::Text(text), Protocol::Three) => {
                to.extend_from_slice(format!("={}\r\ntxt:{text}\r\n", text.len() + 4).as_bytes());
            }
            (Self::NoArray, Protocol::Two) => to.extend_from_slice(b"*-1\r\n"),
            (Self::NoArray, Protocol::Three) => Reply::Nil.write(protocol, to),
        }
    }
}

impl Reply {
    /// An error of the kind that has no name of its own.
    pub fn err(what: impl std::fmt::Display) -> Self {
        Self::Error(format!("ERR {what}"))
    }

    /// The error for a reply of several values that are more than [`REPLY_MAX`](crate::REPLY_MAX).
    pub fn too_long() -> Self {
        Self::err(format_args!("too long a reply, expected at most {} bytes", crate::REPLY_MAX))
    }

    /// How much memory it holds, or about that much.
    pub(crate) fn bytes(&self) -> usize {
        let beyond = match self {
            Self::Array(replies) => replies.iter().map(Self::bytes).sum(),
            Self::Error(what) => what.len(),
            Self::Bytes(bytes) => bytes.len(),
            Self::Ok | Self::Word(_) | Self::Integer(_) | Self::Nil => 0,
        };
        size_of::<Self>() + beyond
    }

    /// Adds its bytes to `to`.
    pub(crate) fn write(&self, protocol: Protocol, to: &mut Vec<u8>) {
        match self {
            Self::Array(replies) => {
                to.extend_from_slice(format!("*{}\r\n", replies.len()).as_bytes());
                replies.iter().for_each(|reply| reply.write(protocol, to));
            }
            Self::Ok => put(&BorrowedFrame::SimpleString(b"OK"), to),
            Self::Word(word) => put(&BorrowedFrame::SimpleString(word.as_bytes()), to),
            Self::Error(what) => put(&BorrowedFrame::Error(&what.replace(['\r', '\n'], " ")), to),
            Self::Integer(number) => put(&BorrowedFrame::Integer(*number), to),
            Self::Bytes(bytes) => put(&BorrowedFrame::BulkString(bytes), to),
            Self::Nil if protocol == Protocol::Three => to.extend_from_slice(b"_\r\n"),
            Self::Nil => put(&BorrowedFrame::Null, to),
        }
    }
}

/// Appends a frame that consists of one line.
fn line(kind: char, text: &str, to: &mut Vec<u8>) {
    to.extend_from_slice(format!("{kind}{}\r\n", text.replace(['\r', '\n'], " ")).as_bytes());
}

fn put(frame: &BorrowedFrame<'_>, to: &mut Vec<u8>) {
    let start = to.len();
    to.resize(start + frame.encode_len(false), 0);
    encode_borrowed(&mut to[start..], frame, false).expect("there is room for all of it");
}

#[cfg(test)]
mod tests {
    use super::*;

    #[track_caller]
    fn check(answer: impl Into<Answer>, two: &str, three: &str) {
        let answer = answer.into();
        for (protocol, bytes) in [(Protocol::Two, two), (Protocol::Three, three)] {
            let mut written = b"before".to_vec();
            answer.write(protocol, &mut written);
            assert_eq!(String::from_utf8_lossy(&written), format!("before{bytes}"));
        }
    }

    #[track_caller]
    fn alike(reply: Reply, bytes: &str) {
        check(reply, bytes, bytes);
    }

    #[test]
    fn each_reply_has_its_form() {
        alike(Reply::Ok, "+OK\r\n");
        alike(Reply::Word("PONG"), "+PONG\r\n");
        alike(Reply::err("no\r\nway"), "-ERR no  way\r\n");
        alike(Reply::Integer(-7), ":-7\r\n");
        alike(Reply::Bytes(b"a\r\nb".to_vec()), "$4\r\na\r\nb\r\n");
        alike(Reply::Bytes(Vec::new()), "$0\r\n\r\n");
        check(Reply::Nil, "$-1\r\n", "_\r\n");
        let nested = Reply::Array(vec![Reply::Nil, Reply::Array(Vec::new())]);
        check(nested, "*2\r\n$-1\r\n*0\r\n", "*2\r\n_\r\n*0\r\n");
    }

    #[test]
    fn what_version_3_has_a_form_for_is_told_in_it() {
        let pairs = vec![
            (Reply::Integer(1).into(), Reply::Nil.into()),
            (Reply::Integer(2).into(), Reply::Ok.into()),
        ];
        check(
            Answer::Map(pairs),
            "*4\r\n:1\r\n$-1\r\n:2\r\n+OK\r\n",
            "%2\r\n:1\r\n_\r\n:2\r\n+OK\r\n",
        );
        check(Answer::Text("a\r\n".to_owned()), "$3\r\na\r\n\r\n", "=7\r\ntxt:a\r\n\r\n");
        check(Answer::NoArray, "*-1\r\n", "_\r\n");
    }
}
