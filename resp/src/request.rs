//! Parses received bytes into requests. A request is a list of *words*: the command name and its arguments.

use std::borrow::Cow;

use redis_protocol::resp2::decode::decode_range;
use redis_protocol::resp2::types::RangeFrame;

use crate::{Limits, integer};

/// A complete request: the words, and the offset at which the request ends.
#[derive(PartialEq, Eq, Debug)]
pub(crate) struct Request<'a> {
    pub(crate) words: Vec<Cow<'a, [u8]>>,
    pub(crate) end: usize,
}

/// A protocol error: the input is not a valid request, and more input cannot make it valid.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub(crate) enum Malformed {
    #[error("Protocol error: invalid multibulk length, expected 0 to {0}")]
    Count(usize),
    #[error("Protocol error: expected '$', got '{}'", .0.escape_ascii())]
    NoString(u8),
    #[error("Protocol error: invalid bulk length, expected 0 to {0}")]
    Length(usize),
    #[error("Protocol error: too big request, expected at most {0} bytes")]
    TooLong(usize),
    #[error("Protocol error: expected a command, got HTTP")]
    Http,
    #[error("Protocol error: unbalanced quotes in request")]
    Quotes,
    /// The peer may be a cluster node or a native client that connected to the wrong port and is waiting for a reply.
    #[error("Protocol error: expected a command, got a zero byte: this port is for Redis clients")]
    Binary,
    #[error("Protocol error: unauthenticated {0} length")]
    Unauthenticated(&'static str),
}

/// The parser's progress in an incomplete request. The next attempt resumes from here. Otherwise a request that arrives
/// in many pieces would be parsed from the start for each piece.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug)]
pub(crate) struct Understood {
    /// The number of complete words.
    words: usize,
    /// The offset after the complete words. For an inline command, the offset at which to resume the search for the
    /// newline.
    at: usize,
}

/// The maximum length of a header line, which holds the length of an array or a bulk string.
const HEADER_MAX: usize = 32;

/// Parses the first request in `bytes`. Returns `None` if the request is incomplete. `understood` carries the progress
/// from earlier attempts to parse the same request.
pub(crate) fn first<'a>(
    bytes: &'a [u8],
    understood: &mut Understood,
    limits: &Limits,
) -> Result<Option<Request<'a>>, Malformed> {
    let found = match bytes.first() {
        Some(b'*') => array(bytes, understood, limits)?,
        _ => line(bytes, understood, limits)?,
    };
    if found.is_some() {
        *understood = Understood::default();
    }
    // An incomplete request that already exceeds the limit is rejected too.
    let end = found.as_ref().map_or(bytes.len(), |request| request.end);
    if end > limits.request_max { Err(Malformed::TooLong(limits.request_max)) } else { Ok(found) }
}

/// Like [`first`], but with the small limits for a client that has not authenticated.
pub(crate) fn first_unauthenticated<'a>(
    bytes: &'a [u8],
    understood: &mut Understood,
) -> Result<Option<Request<'a>>, Malformed> {
    let limits = Limits { request_max: 16 << 10, words_max: 10, ..Limits::default() };
    first(bytes, understood, &limits).map_err(|malformed| match malformed {
        Malformed::Count(_) => Malformed::Unauthenticated("multibulk"),
        Malformed::Length(_) | Malformed::TooLong(_) => Malformed::Unauthenticated("bulk"),
        other => other,
    })
}

/// Parses an array of bulk strings, the format that client libraries send.
fn array<'a>(
    bytes: &'a [u8],
    understood: &mut Understood,
    limits: &Limits,
) -> Result<Option<Request<'a>>, Malformed> {
    let count_bad = Malformed::Count(limits.words_max);
    let Some((count, start)) = number(bytes, 1).map_err(|()| count_bad.clone())? else {
        return Ok(None);
    };
    // As in Redis, an empty or null array is ignored without an error.
    let count = usize::try_from(count.max(0)).unwrap_or(usize::MAX);
    if count > limits.words_max {
        return Err(count_bad);
    }
    let before = understood.words;
    understood.at = understood.at.max(start);
    let mut words = Vec::new();
    while understood.words < count {
        let Some((word, length)) = string(&bytes[understood.at..], limits)? else {
            return Ok(None);
        };
        words.push(Cow::Borrowed(word));
        understood.words += 1;
        understood.at += length;
    }
    match before {
        0 => Ok(Some(Request { words, end: understood.at })),
        // The request is complete, but earlier attempts did not keep their words. Parse it once more from the start.
        _ => array(bytes, &mut Understood::default(), limits),
    }
}

/// Parses the bulk string at the start of `bytes`. Returns the contents and the encoded length, or `None` if the string
/// is incomplete.
fn string<'a>(bytes: &'a [u8], limits: &Limits) -> Result<Option<(&'a [u8], usize)>, Malformed> {
    match bytes.first() {
        None => return Ok(None),
        Some(b'$') => {}
        // This includes nested arrays, into which the decoder would recurse without limit.
        Some(&other) => return Err(Malformed::NoString(other)),
    }
    let length_bad = Malformed::Length(limits.request_max);
    match number(bytes, 1) {
        Ok(None) => return Ok(None),
        Ok(Some((length, _))) if (0..=limits.request_max as i64).contains(&length) => {}
        Ok(Some(_)) | Err(()) => return Err(length_bad),
    }
    match decode_range(bytes) {
        Ok(Some((RangeFrame::BulkString((start, end)), taken))) => {
            Ok(Some((&bytes[start..end], taken)))
        }
        Ok(None) => Ok(None),
        Ok(Some(_)) | Err(_) => Err(length_bad),
    }
}

/// Parses the number on the line that begins at `start`. Returns the number and the offset of the next line, or `None`
/// if the line is incomplete.
fn number(bytes: &[u8], start: usize) -> Result<Option<(i64, usize)>, ()> {
    let line = &bytes[start..bytes.len().min(start + HEADER_MAX)];
    let Some(end) = line.windows(2).position(|pair| pair == b"\r\n") else {
        return if line.len() < HEADER_MAX { Ok(None) } else { Err(()) };
    };
    Ok(Some((integer(&line[..end]).ok_or(())?, start + end + 2)))
}

/// Parses an inline command: a line of words, which may be quoted.
fn line<'a>(
    bytes: &'a [u8],
    understood: &mut Understood,
    limits: &Limits,
) -> Result<Option<Request<'a>>, Malformed> {
    let new = &bytes[understood.at..];
    let Some(length) = new.iter().position(|&byte| byte == b'\n') else {
        understood.at = bytes.len();
        return if new.contains(&0) { Err(Malformed::Binary) } else { Ok(None) };
    };
    let end = understood.at + length;
    let mut words = Vec::new();
    let mut rest = bytes[..end].trim_ascii_start();
    while !rest.is_empty() {
        let (next, after) = word(rest)?;
        // A web page can make a browser send commands in an HTTP body. One of these words always precedes the body.
        if words.is_empty()
            && [&b"POST"[..], b"Host:"].iter().any(|it| next.eq_ignore_ascii_case(it))
        {
            return Err(Malformed::Http);
        }
        words.push(next);
        if words.len() > limits.words_max {
            return Err(Malformed::Count(limits.words_max));
        }
        rest = after.trim_ascii_start();
    }
    Ok(Some(Request { words, end: end + 1 }))
}

/// Returns the first word of `line`, without quotes, and the rest of the line.
fn word(line: &[u8]) -> Result<(Cow<'_, [u8]>, &[u8]), Malformed> {
    let ends = |byte: &u8| byte.is_ascii_whitespace() || matches!(byte, b'"' | b'\'');
    let (plain, rest) = line.split_at(line.iter().position(ends).unwrap_or(line.len()));
    match rest {
        [quote @ (b'"' | b'\''), inside @ ..] => {
            let mut word = plain.to_vec();
            let after = quoted(*quote, inside, &mut word)?;
            Ok((Cow::Owned(word), after))
        }
        _ => Ok((Cow::Borrowed(plain), rest)),
    }
}

/// Appends the bytes before the closing `quote` to `word`, and returns the input after the quote, which must end the
/// word.
///
/// The escapes are those of Redis. In double quotes, `\n`, `\r`, `\t`, `\b`, `\a` and `\xff` each stand for one byte,
/// and `\` before any other byte stands for that byte. In single quotes, the only escape is `\'`.
fn quoted<'a>(quote: u8, mut rest: &'a [u8], word: &mut Vec<u8>) -> Result<&'a [u8], Malformed> {
    let hex = |digit: u8| char::from(digit).to_digit(16).unwrap_or_default() as u8;
    loop {
        let (byte, after) = match rest {
            [] => return Err(Malformed::Quotes),
            [byte, after @ ..] if *byte == quote => {
                let is_end = after.first().is_none_or(u8::is_ascii_whitespace);
                return if is_end { Ok(after) } else { Err(Malformed::Quotes) };
            }
            [b'\\', b'\'', after @ ..] if quote == b'\'' => (b'\'', after),
            [b'\\', escaped, after @ ..] if quote == b'"' => match (escaped, after) {
                (b'x', [high, low, after @ ..])
                    if high.is_ascii_hexdigit() && low.is_ascii_hexdigit() =>
                {
                    (16 * hex(*high) + hex(*low), after)
                }
                (b'n', _) => (b'\n', after),
                (b'r', _) => (b'\r', after),
                (b't', _) => (b'\t', after),
                (b'b', _) => (0x08, after),
                (b'a', _) => (0x07, after),
                _ => (*escaped, after),
            },
            [byte, after @ ..] => (*byte, after),
        };
        word.push(byte);
        rest = after;
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn limits() -> Limits {
        Limits { request_max: 100, words_max: 5, ..Limits::default() }
    }

    /// Parses the first request in `bytes` without progress from earlier attempts.
    fn at_once(bytes: &[u8]) -> Result<Option<Request<'_>>, Malformed> {
        first(bytes, &mut Understood::default(), &limits())
    }

    #[track_caller]
    fn check(bytes: &str, words: &[&str], rest: &str) {
        let found = at_once(bytes.as_bytes()).expect("a request").expect("complete");
        let read: Vec<_> = found.words.iter().map(|word| std::str::from_utf8(word)).collect();
        let words: Vec<_> = words.iter().map(|&word| Ok(word)).collect();
        assert_eq!((read, &bytes[found.end..]), (words, rest));
        let mut understood = Understood::default();
        for cut in 0..found.end {
            let part = &bytes.as_bytes()[..cut];
            assert_eq!(at_once(part), Ok(None), "cut at {cut}");
            assert_eq!(first(part, &mut understood, &limits()), Ok(None), "byte by byte to {cut}");
        }
        let whole = first(bytes.as_bytes(), &mut understood, &limits());
        assert_eq!((whole, understood), (Ok(Some(found)), Understood::default()));
    }

    #[track_caller]
    fn refused(bytes: &str, why: &str) {
        let refused = at_once(bytes.as_bytes()).expect_err("the request is malformed");
        assert_eq!(refused.to_string(), format!("Protocol error: {why}"));
    }

    #[test]
    fn parser_returns_one_complete_request_and_leaves_the_remaining_input() {
        check("*2\r\n$3\r\nGET\r\n$1\r\na\r\n*1", &["GET", "a"], "*1");
        check("*1\r\n$4\r\na\r\nb\r\n", &["a\r\nb"], "");
        check("*1\r\n$0\r\n\r\n", &[""], "");
        check("*0\r\n", &[], "");
        check("*-1\r\nPING\r\n", &[], "PING\r\n");
        check("set a  1\r\nget a\n", &["set", "a", "1"], "get a\n");
        check("\r\n", &[], "");
    }

    #[test]
    fn quoted_words_are_parsed_as_in_redis() {
        check("set a \"b  c\"\r\n", &["set", "a", "b  c"], "");
        check("set '' \"\"\n", &["set", "", ""], "");
        check(concat!(r#"\x41 "\x41\x4a" '\x41'"#, "\n"), &[r"\x41", "AJ", r"\x41"], "");
        check(
            concat!(r#""\n\r\t\b\a\q\\\"\xfg" 'it\'s'"#, "\n"),
            &["\n\r\t\x08\x07q\\\"xfg", "it's"],
            "",
        );
        check("a\"b c\" d\n", &["ab c", "d"], "");
        for line in ["\"a", "'a", "a\"", "it's", "\"a\"b", "'a'\"b\"", "\"a\\\"", "'a\\'", "\"\\"] {
            refused(&format!("{line}\r\n"), "unbalanced quotes in request");
        }
    }

    #[test]
    fn malformed_requests_are_rejected_with_the_reason() {
        refused("*6\r\n", "invalid multibulk length, expected 0 to 5");
        refused("*9999999999999999999\r\n", "invalid multibulk length, expected 0 to 5");
        refused("*+1\r\n", "invalid multibulk length, expected 0 to 5");
        refused("*1\r\n$01\r\na\r\n", "invalid bulk length, expected 0 to 100");
        refused("*x\r\n", "invalid multibulk length, expected 0 to 5");
        refused(&format!("*{}", "1".repeat(40)), "invalid multibulk length, expected 0 to 5");
        refused(&"*1\r\n".repeat(1_000_000), "expected '$', got '*'");
        refused("a b c d e f\r\n", "invalid multibulk length, expected 0 to 5");
        refused("POST / HTTP/1.1\r\n", "expected a command, got HTTP");
        refused("host: localhost\r\n", "expected a command, got HTTP");
        refused("*1\r\n:1\r\n", "expected '$', got ':'");
        refused("\u{7}\0", "expected a command, got a zero byte: this port is for Redis clients");
        refused("*1\r\n$-1\r\n", "invalid bulk length, expected 0 to 100");
        refused("*1\r\n$101\r\n", "invalid bulk length, expected 0 to 100");
        refused(&"x".repeat(101), "too big request, expected at most 100 bytes");
        let pair = format!("*2\r\n$60\r\n{}\r\n$60\r\n{}\r\n", "a".repeat(60), "b".repeat(60));
        refused(&pair, "too big request, expected at most 100 bytes");
        refused(&pair[..110], "too big request, expected at most 100 bytes");
    }

    /// The test overwrites the bytes already parsed, except for the array header. The parser must not notice.
    #[test]
    fn an_incomplete_request_is_not_parsed_again_from_the_start() {
        for (begun, more) in [("*3\r\n$1\r\na\r\n$1\r\nb\r\n", "$1\r\n"), ("set a", " 1")] {
            let mut understood = Understood::default();
            assert_eq!(first(begun.as_bytes(), &mut understood, &limits()), Ok(None));
            let mut bytes = [begun, more].concat().into_bytes();
            bytes[4..begun.len()].fill(b'\n');
            assert_eq!(first(&bytes, &mut understood, &limits()), Ok(None), "{begun:?}");
        }
    }

    proptest! {
        /// The parser terminates and stays within bounds on any input.
        #[test]
        fn arbitrary_input_is_parsed_within_bounds(bytes in prop::collection::vec(prop::sample::select(
            b"*$:+-0123459\r\nabx \xFF\"'\\".to_vec()), 0..150)) {
            if let Ok(Some(found)) = at_once(&bytes) {
                prop_assert!(found.end <= bytes.len().min(100));
                prop_assert!(found.words.iter().map(|word| word.len()).sum::<usize>() <= found.end);
            }
        }
    }
}
