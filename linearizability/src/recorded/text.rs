//! Decodes the bytes of a history file.

use std::borrow::Cow;

use super::RecordedError;
use super::events::malformed;
use super::formats;

/// Decodes `bytes` as UTF-8, or as UTF-16 if they start with its byte order mark, as Windows PowerShell writes them.
pub(super) fn decode(bytes: &[u8]) -> Result<Cow<'_, str>, RecordedError> {
    let utf16 = |rest: &[u8], unit: fn([u8; 2]) -> u16| {
        let units: Vec<u16> =
            rest.chunks(2).map(|pair| unit([pair[0], *pair.get(1).unwrap_or(&0)])).collect();
        match String::from_utf16(&units) {
            Ok(text) if formats::detect(&text).is_ok() => Ok(Cow::Owned(text)),
            // The file is binary data that happens to start with a byte order mark.
            _ => Err(RecordedError::NotText { line: 1 }),
        }
    };
    match bytes {
        [0xff, 0xfe, rest @ ..] => return utf16(rest, u16::from_le_bytes),
        [0xfe, 0xff, rest @ ..] => return utf16(rest, u16::from_be_bytes),
        [0x1f, 0x8b, ..] => {
            return Err(malformed(1, "a gzip file", "text: unpack it first"));
        }
        _ => {}
    }
    match std::str::from_utf8(bytes) {
        Ok(text) => Ok(Cow::Borrowed(text.trim_prefix('\u{feff}'))),
        Err(error) => {
            let before = &bytes[..error.valid_up_to()];
            let line = 1 + before.iter().filter(|&&byte| byte == b'\n').count();
            Err(RecordedError::NotText { line })
        }
    }
}
