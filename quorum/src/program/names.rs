//! Maps Redis keys, which are arbitrary bytes, to store keys, which are UTF-8 strings.

use quorum::{Key, Keyspace};

/// The prefix of an escaped key. It is a Unicode noncharacter, so ordinary text does not contain it. Each following
/// character encodes one byte of the Redis key.
const BYTES: char = '\u{10ffff}';

/// Returns the store key for the Redis key `key`. Plain UTF-8 text is unchanged, and any other key is escaped.
pub(crate) fn named(key: Vec<u8>) -> Key {
    let is_plain =
        |key: &Key| key.keyspace() == Keyspace::Register && !key.as_str().starts_with(BYTES);
    match String::from_utf8(key).map(Key::from) {
        Ok(key) if is_plain(&key) => key,
        // Without escaping, this key would be mistaken for an escaped key or a key in another keyspace.
        Ok(key) => bytes_named(key.as_str().as_bytes()),
        Err(no_text) => bytes_named(no_text.as_bytes()),
    }
}

/// Returns the store key prefixes that cover all Redis keys starting with `prefix`, both plain and escaped. The
/// resulting key ranges are in ascending order and do not overlap.
pub(crate) fn prefixes_named(prefix: &[u8]) -> Vec<Key> {
    // A prefix may end in the middle of a character.
    let text = named(prefix.utf8_chunks().next().map_or("", |chunk| chunk.valid()).into());
    match text.as_str() {
        "" => vec![text],
        name if name.starts_with(BYTES) => vec![bytes_named(prefix)],
        _ => vec![text, bytes_named(prefix)],
    }
}

/// Returns the Redis key for the store key `name`. This is the inverse of [`named`].
pub(crate) fn bytes_of(name: &Key) -> Vec<u8> {
    match name.name().strip_prefix(BYTES) {
        Some(bytes) => bytes.chars().filter_map(|byte| u8::try_from(byte).ok()).collect(),
        None => name.name().into(),
    }
}

fn bytes_named(key: &[u8]) -> Key {
    std::iter::once(BYTES).chain(key.iter().copied().map(char::from)).collect::<String>().into()
}
