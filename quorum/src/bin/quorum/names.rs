//! The names that the store has for the keys of Redis clients, which are any bytes.

use quorum::{Key, Keyspace};

/// What begins the names of keys that are no text: no text may have it. Their bytes follow, a character each.
const BYTES: char = '\u{10ffff}';

/// The name under which the store has `key`: itself, if it is text.
pub(crate) fn named(key: Vec<u8>) -> Key {
    let is_plain =
        |key: &Key| key.keyspace() == Keyspace::Register && !key.as_str().starts_with(BYTES);
    match String::from_utf8(key).map(Key::from) {
        Ok(key) if is_plain(&key) => key,
        // It would be taken for a key of another kind.
        Ok(key) => bytes_named(key.as_str().as_bytes()),
        Err(no_text) => bytes_named(no_text.as_bytes()),
    }
}

/// What the names of all keys begin with that begin with `prefix`: of those that are text, and of the others. The ranges
/// are in their order, and do not overlap.
pub(crate) fn prefixes_named(prefix: &[u8]) -> Vec<Key> {
    // A prefix may end in the middle of a character.
    let text = named(prefix.utf8_chunks().next().map_or("", |chunk| chunk.valid()).into());
    match text.as_str() {
        "" => vec![text],
        name if name.starts_with(BYTES) => vec![bytes_named(prefix)],
        _ => vec![text, bytes_named(prefix)],
    }
}

/// What [`named`] was given.
pub(crate) fn bytes_of(name: &Key) -> Vec<u8> {
    match name.name().strip_prefix(BYTES) {
        Some(bytes) => bytes.chars().filter_map(|byte| u8::try_from(byte).ok()).collect(),
        None => name.name().into(),
    }
}

fn bytes_named(key: &[u8]) -> Key {
    std::iter::once(BYTES).chain(key.iter().copied().map(char::from)).collect::<String>().into()
}
