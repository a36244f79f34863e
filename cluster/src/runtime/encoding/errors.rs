//! The reasons why a value cannot be encoded or decoded. The messages of postcard's errors are only their names.

use std::convert::Infallible;
use std::fmt::Display;

use postcard::{DecodeError, DeserializerError, SerializerError, UnexpectedEnd};

/// The error returned when a value cannot be encoded.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum EncodeError {
    /// A struct skips a field, so the reader would mistake the next field for it.
    #[error("it leaves a field out (`skip_serializing_if`)")]
    SkippedField,
    /// A sequence or a map does not state its length first.
    #[error("its length is not known in advance (`flatten`)")]
    UnknownLength,
    /// The value's implementation of `Serialize` returned an error.
    #[error("its `Serialize` fails")]
    Refused,
}

impl From<SerializerError<Infallible, Infallible>> for EncodeError {
    fn from(error: SerializerError<Infallible, Infallible>) -> Self {
        match error {
            SerializerError::SeqLengthUnknown => Self::UnknownLength,
            _ => Self::Refused,
        }
    }
}

impl serde::ser::Error for EncodeError {
    fn custom<T: Display>(_: T) -> Self {
        Self::Refused
    }
}

/// The reason why bytes cannot be decoded.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum Undecodable {
    #[error("the bytes end too early")]
    Short,
    #[error("a malformed number, flag or string")]
    Malformed,
    #[error("its reader expects names (`untagged`, `tag`, `flatten`, `serde_json::Value`)")]
    NeedsNames,
    #[error("its `Deserialize` refuses it")]
    Refused,
}

impl From<DeserializerError<UnexpectedEnd, Infallible>> for Undecodable {
    fn from(error: DeserializerError<UnexpectedEnd, Infallible>) -> Self {
        match error {
            DeserializerError::Decode(DecodeError::Pop(_)) => Self::Short,
            DeserializerError::UnsupportedDeserAny
            | DeserializerError::UnsupportedDeserIdent
            | DeserializerError::UnsupportedDeserIgnoredAny => Self::NeedsNames,
            DeserializerError::Custom(_) => Self::Refused,
            _ => Self::Malformed,
        }
    }
}
