//! Parses and validates single fields of a case file.

use std::fmt;
use std::time::Duration;

use humantime_serde::re::humantime::parse_duration;
use serde::{Deserialize, Deserializer, Serialize, de};
use toml::Spanned;

/// The maximum for any duration in a case file.
pub(super) const DURATION_MAX: Duration = Duration::from_secs(3_600);

/// A parsed value, or the offset and description of a problem.
pub(super) type Parsed<T> = Result<T, (Place, String)>;

/// A byte offset in a file.
#[derive(Clone, Copy)]
pub(super) struct Place(pub(super) usize);

impl Place {
    /// Returns the offset at which `value` starts.
    pub(super) fn of<T>(value: &Spanned<T>) -> Self {
        Self(value.span().start)
    }
}

/// A human-readable duration, such as `350ms` or `1s 200ms`.
#[derive(Clone, Copy, PartialEq, Default, Serialize)]
#[serde(transparent)]
pub(super) struct Span(#[serde(with = "humantime_serde")] pub(super) Duration);

impl<'de> Deserialize<'de> for Span {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct Text;
        impl de::Visitor<'_> for Text {
            type Value = Span;

            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("a duration")
            }

            fn visit_str<E: de::Error>(self, text: &str) -> Result<Span, E> {
                // humantime panics if a carry from the nanoseconds overflows its sum, so each term is parsed separately.
                let is_same_term =
                    |a: &u8, b: &u8| !a.is_ascii_alphabetic() || b.is_ascii_alphabetic();
                let terms = text.trim_end().as_bytes().chunk_by(is_same_term);
                let spans = terms.map(|term| parse_duration(str::from_utf8(term).ok()?).ok());
                let sum = spans.reduce(|sum, span| sum?.checked_add(span?)).flatten();
                sum.map(Span).ok_or_else(|| E::invalid_value(de::Unexpected::Str(text), &self))
            }
        }
        deserializer.deserialize_str(Text)
    }
}

pub(super) fn one_of(field: Spanned<String>, name: &str, allowed: &[&str]) -> Parsed<String> {
    let (place, value) = (Place::of(&field), field.into_inner());
    if allowed.contains(&value.as_str()) {
        return Ok(value);
    }
    Err((place, format!("`{name}` is {value:?}, expected one of {allowed:?}")))
}

pub(super) fn bounded(field: &Spanned<Span>, name: &str) -> Parsed<Duration> {
    let Span(span) = *field.get_ref();
    if span <= DURATION_MAX {
        return Ok(span);
    }
    Err((Place::of(field), format!("`{name}` is longer than 1h, the longest allowed")))
}

pub(super) fn within<T: Copy + PartialOrd + fmt::Display>(
    field: &Spanned<T>,
    name: &str,
    least: T,
    most: T,
) -> Parsed<T> {
    let value = *field.get_ref();
    if (least..=most).contains(&value) {
        Ok(value)
    } else {
        let problem = format!("`{name}` is {value}, expected {least} to {most}");
        Err((Place::of(field), problem))
    }
}
