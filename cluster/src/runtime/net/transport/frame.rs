//! The encoding and decoding of frames. The documentation of the `net` module describes the layout.

use serde::Serialize;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use crate::net::limits::GREETING_MAX;
use crate::net::refusal::{Reason, Refused};
use crate::runtime::encoding;
use crate::{NoAnswer, TooLong};

/// The version of the wire protocol, which covers frames and the handshake.
pub const PROTOCOL: u8 = 4;
/// The magic bytes at the start of every frame.
pub(crate) const MAGIC: [u8; 2] = [0xC7, 0x5E];
/// The size of the header, in bytes.
pub(crate) const HEADER: usize = 16;
/// The start of the text of each refusal that a damaged frame causes. Earlier releases use the same words.
pub(super) const A_FRAME: &str = "a frame ";

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[repr(u8)]
pub(crate) enum Kind {
    /// The first frame from the connecting side, which identifies the sender and the target node.
    Hello = 1,
    /// The reply to a hello, which identifies the accepting node's incarnation.
    Welcome = 2,
    /// The reason for closing the connection.
    Refusal = 3,
    /// A protocol message between nodes.
    Message = 4,
    /// A request from a client.
    Request = 5,
    /// A response to a client.
    Response = 6,
    /// A shutdown notice to a client. All accepted requests have been answered, and other requests had no effect.
    Farewell = 7,
    /// A client's request for the node's gauges.
    GaugesRequest = 8,
    /// The reply to a gauges request.
    Gauges = 9,
    /// The latest mark of the sender's disk, sent between nodes.
    Mark = 10,
    /// A node's roster, sent to a client, or its changed entries, sent to a peer.
    Roster = 11,
    /// A client's request to change the roster.
    RosterChange = 12,
    /// The reply to a roster change.
    RosterReply = 13,
    /// The lineage of a founded cluster, sent between nodes.
    Lineage = 14,
}

impl Kind {
    const ALL: [Self; 14] = [
        Self::Hello,
        Self::Welcome,
        Self::Refusal,
        Self::Message,
        Self::Request,
        Self::Response,
        Self::Farewell,
        Self::GaugesRequest,
        Self::Gauges,
        Self::Mark,
        Self::Roster,
        Self::RosterChange,
        Self::RosterReply,
        Self::Lineage,
    ];

    fn of(byte: u8) -> Option<Self> {
        Self::ALL.into_iter().find(|kind| *kind as u8 == byte)
    }
}

/// A completely received frame.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Frame<'a> {
    pub(crate) kind: Kind,
    pub(crate) body: &'a [u8],
}

impl Frame<'_> {
    /// Returns the size of the frame in bytes, including the header.
    pub(crate) fn len(&self) -> usize {
        HEADER + self.body.len()
    }
}

/// The error returned when a value cannot be encoded as a frame body. Nothing was written.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Unsendable {
    #[error("a body of {bytes} bytes, where {limit} is the limit")]
    TooLong { bytes: usize, limit: usize },
    #[error("the value cannot be encoded: {0}")]
    Shapeless(encoding::EncodeError),
}

impl Unsendable {
    /// Returns the error that the client sees for an unsendable request.
    pub(crate) fn of_request(&self) -> NoAnswer {
        match *self {
            Self::TooLong { bytes, limit } => TooLong::Request { bytes, limit }.into(),
            Self::Shapeless(_) => TooLong::UNREADABLE_REQUEST.into(),
        }
    }

    /// Returns the error that the client sees for an unsendable response.
    pub(crate) fn of_answer(&self) -> NoAnswer {
        match *self {
            Self::TooLong { bytes, limit } => TooLong::Answer { bytes, limit }.into(),
            Self::Shapeless(_) => TooLong::UNREADABLE_ANSWER.into(),
        }
    }
}

/// Appends a frame with the body `value` to `out`.
pub(crate) fn append(
    kind: Kind,
    value: &impl Serialize,
    body_max: usize,
    out: &mut Vec<u8>,
) -> Result<(), Unsendable> {
    append_with(kind, body_max, out, |body| encoding::encode_within(body_max, value, body))
}

/// Appends a refusal frame. In every protocol version, the body is a reason byte followed by human-readable text.
pub(crate) fn append_refusal(refused: &Refused, out: &mut Vec<u8>) {
    let detail = &refused.detail[..refused.detail.floor_char_boundary(GREETING_MAX - 1)];
    let written = |body: &mut Vec<u8>| {
        body.push(refused.reason as u8);
        body.extend_from_slice(detail.as_bytes());
        Ok(1 + detail.len())
    };
    append_with(Kind::Refusal, GREETING_MAX, out, written).expect("it is short enough");
}

/// Appends a farewell frame, which announces that the node is shutting down.
pub(crate) fn append_farewell(out: &mut Vec<u8>) {
    append_with(Kind::Farewell, 0, out, |_| Ok(0)).expect("it is short enough");
}

/// Decodes a body written by [`append_refusal`], from any protocol version.
pub(crate) fn read_refusal(body: &[u8]) -> Refused {
    let (code, detail) = body.split_first().map_or((0, &[][..]), |(code, rest)| (*code, rest));
    let reason = Reason::of(code).unwrap_or(Reason::Garbled);
    let detail = String::from_utf8_lossy(&detail[..detail.len().min(GREETING_MAX)]);
    // Remove control characters, because the text may be printed to a terminal.
    let detail = detail.chars().filter(|letter| !letter.is_control()).collect();
    Refused { reason, detail }
}

/// Returns `true` if `refused` shows that an intact frame could not be decoded, as a newer hello is by an earlier release.
pub(crate) fn is_undecodable(refused: &Refused) -> bool {
    refused.reason == Reason::Garbled && !refused.detail.starts_with(A_FRAME)
}

fn append_with(
    kind: Kind,
    body_max: usize,
    out: &mut Vec<u8>,
    write: impl FnOnce(&mut Vec<u8>) -> Result<usize, encoding::EncodeError>,
) -> Result<(), Unsendable> {
    let start = out.len();
    out.extend_from_slice(&[0; HEADER]);
    let problem = match write(out).map(|bytes| (bytes, u32::try_from(bytes))) {
        Ok((bytes, Ok(len))) if bytes <= body_max => {
            let (header, body) = out[start..].split_at_mut(HEADER);
            let [magic0, magic1] = MAGIC;
            header[..4].copy_from_slice(&[magic0, magic1, PROTOCOL, kind as u8]);
            header[4..8].copy_from_slice(&len.to_le_bytes());
            let sum = checksum(header, body);
            header[8..].copy_from_slice(&sum.to_le_bytes());
            return Ok(());
        }
        Ok((bytes, _)) => Unsendable::TooLong { bytes, limit: body_max },
        Err(problem) => Unsendable::Shapeless(problem),
    };
    out.truncate(start);
    Err(problem)
}

/// Returns the error message for data in a foreign protocol. Quotes a readable first line, which often identifies the
/// other service.
fn foreign(bytes: &[u8]) -> String {
    // An alert or a handshake record, followed by the major version.
    if let [0x15 | 0x16, 3, ..] = bytes {
        return "the data is not in this protocol: the other side requires TLS".to_owned();
    }
    let line = bytes.split(|byte| b"\r\n".contains(byte)).next().unwrap_or_default();
    let line = &line[..line.len().min(100)];
    match std::str::from_utf8(line) {
        Ok(line) if line.len() > 3 && !line.contains(char::is_control) => {
            format!("the data is not in this protocol: {line:?}")
        }
        Ok(_) | Err(_) => "the data is not in this protocol".to_owned(),
    }
}

/// Parses the first frame in `bytes`, or returns `None` if the frame is incomplete.
///
/// Errors are reported as early as possible. For example, an excessive length is rejected before the body arrives.
pub(crate) fn next(bytes: &[u8], body_max: usize) -> Result<Option<Frame<'_>>, Refused> {
    let seen = bytes.len().min(MAGIC.len());
    if bytes[..seen] != MAGIC[..seen] {
        return Err(Refused::new(Reason::Foreign, foreign(bytes)));
    }
    let Some((header, rest)) = bytes.split_at_checked(HEADER) else { return Ok(None) };
    let kind = Kind::of(header[3]);
    if header[2] != PROTOCOL && kind != Some(Kind::Refusal) {
        let detail = format!("a frame of protocol {}, expected {PROTOCOL}", header[2]);
        return Err(Refused::new(Reason::Version, detail));
    }
    let Some(kind) = kind else {
        return Err(Refused::new(Reason::Garbled, format!("{A_FRAME}of kind {}", header[3])));
    };
    let len = u32::from_le_bytes(header[4..8].try_into().expect("four bytes"));
    let len = usize::try_from(len).unwrap_or(usize::MAX);
    if len > body_max {
        let detail = format!("a frame of {len} bytes, where {body_max} is the limit");
        return Err(Refused::new(Reason::TooLong, detail));
    }
    let Some(body) = rest.get(..len) else { return Ok(None) };
    let sum = u64::from_le_bytes(header[8..].try_into().expect("eight bytes"));
    if sum != checksum(header, body) {
        return Err(Refused::new(Reason::Garbled, format!("{A_FRAME}whose checksum is wrong")));
    }
    Ok(Some(Frame { kind, body }))
}

pub(crate) fn read<T: serde::de::DeserializeOwned>(body: &[u8]) -> Result<T, Refused> {
    encoding::read(body).map_err(|problem| Refused::new(Reason::Garbled, problem))
}

/// Decodes a body that begins with a tag. The error includes the tag if it is readable, so that only that request
/// fails.
pub(crate) fn read_tagged<T: serde::de::DeserializeOwned>(
    body: &[u8],
) -> Result<T, (Option<u64>, Refused)> {
    read(body).map_err(|refused| {
        let tag = postcard::take_from_bytes(body);
        (tag.ok().map(|(tag, _)| tag), refused)
    })
}

/// Returns the XXH3 hash of the body, seeded with the first eight bytes of the header.
fn checksum(header: &[u8], body: &[u8]) -> u64 {
    let seed = u64::from_le_bytes(header[..8].try_into().expect("eight bytes"));
    xxh3_64_with_seed(body, seed)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const MAX: usize = 4096;

    /// The declared length must not be used for an allocation.
    #[test]
    fn sequence_length_beyond_the_input_is_rejected() {
        // A length of 2^62 elements, as a varint.
        let mut body = vec![0x80; 8];
        body.push(0x40);
        for bytes in [&body[..], &[&body[..], &[0; 100]].concat()] {
            assert!(read::<Vec<u64>>(bytes).is_err());
            assert!(read::<Vec<Vec<u8>>>(bytes).is_err());
            assert!(read::<String>(bytes).is_err());
            assert!(read::<std::collections::BTreeMap<u64, u64>>(bytes).is_err());
        }
    }

    #[test]
    fn oversized_body_leaves_the_buffer_unchanged() {
        let mut out = vec![7];
        // Each element has a two-byte length prefix and fills half a frame, so the limit is exceeded early.
        let long = vec![vec![0u8; MAX / 2]; 10];
        let refused = append(Kind::Message, &long, MAX, &mut out).expect_err("it is too long");
        let told = format!("a body of {} bytes, where {MAX} is the limit", 1 + 10 * (2 + MAX / 2));
        assert_eq!(refused.to_string(), told);
        assert_eq!(out, [7]);
        assert!(out.capacity() < 4 * MAX, "no more than a frame was written: {}", out.capacity());
    }

    #[test]
    fn refusal_round_trips_with_long_details_truncated() {
        for reason in Reason::ALL {
            let refused = Refused::new(reason, "ä".repeat(2000));
            let mut out = Vec::new();
            append_refusal(&refused, &mut out);
            // A refusal is accepted with any protocol version.
            out[2] = 99;
            let sum = checksum(&out[..HEADER], &out[HEADER..]);
            out[8..HEADER].copy_from_slice(&sum.to_le_bytes());
            let frame = next(&out, GREETING_MAX).expect("sound").expect("whole");
            let read = read_refusal(frame.body);
            assert_eq!((frame.kind, read.reason), (Kind::Refusal, reason));
            assert!(refused.detail.starts_with(&read.detail) && read.detail.len() > 1000);
        }
        assert_eq!(read_refusal(b"\x02bell: \x07").detail, "bell: ");
    }

    proptest! {
        /// Complete frames are decoded in order, and a truncated frame is not returned.
        #[test]
        fn frames_round_trip_in_order(
            bodies in prop::collection::vec(prop::collection::vec(any::<u8>(), 0..100), 1..5),
            cut in any::<prop::sample::Index>(),
        ) {
            let mut out = Vec::new();
            for body in &bodies {
                append(Kind::Message, body, MAX, &mut out).expect("short enough");
            }
            let mut rest = &out[..cut.index(out.len())];
            let mut whole = 0;
            while let Some(frame) = next(rest, MAX).expect("sound") {
                prop_assert_eq!(&read::<Vec<u8>>(frame.body).expect("a body"), &bodies[whole]);
                rest = &rest[frame.len()..];
                whole += 1;
            }
            prop_assert!(whole < bodies.len());
        }

        #[test]
        fn any_flipped_bit_is_detected(
            body in prop::collection::vec(any::<u8>(), 0..100),
            place in any::<prop::sample::Index>(),
            bit in 0u32..8,
        ) {
            let mut out = Vec::new();
            append(Kind::Message, &body, MAX, &mut out).expect("short enough");
            let place = place.index(out.len());
            out[place] ^= 1u8 << bit;
            // Pad the input, so that a frame with an increased length is complete and fails its checksum.
            out.resize(out.len() + MAX, 0);
            prop_assert!(next(&out, MAX).is_err(), "byte {}, bit {}", place, bit);
        }
    }

    #[test]
    fn foreign_data_is_quoted_only_if_it_is_a_readable_line() {
        for (data, end) in
            [("-ERR\r\nx", "\"-ERR\""), ("abc", "protocol"), ("bell\x07", "protocol")]
        {
            assert!(next(data.as_bytes(), MAX).unwrap_err().detail.ends_with(end), "{data:?}");
        }
    }
}
