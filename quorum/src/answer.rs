//! Typed replies, and their encoding as the released [`Reply`].
//!
//! `Reply` is exhaustive and is the wire format, so newer results travel as bytes in [`Reply::Value`]. Only the request
//! determines the meaning of those bytes.

use cluster::encoding;
use serde::Serialize;

use crate::config::Guarantee;
use crate::keyspace::siblings::Siblings;
use crate::layout::LayoutStatus;
use crate::request::{Keys, Reply, Request, Status};
use crate::usage::Usage;
use crate::version::{Value, Version};

/// The result of a read.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Read {
    /// The value, or `None` if the key was deleted, has expired or was never written.
    pub value: Option<Value>,
    /// The version of the write that was read.
    pub version: Version,
    /// The consistency guarantee of this read.
    pub guarantee: Guarantee,
}

/// The result of a successful request, with one variant for each kind of result. See
/// [`Store::call`](crate::Store::call).
#[derive(Clone, PartialEq, Debug)]
#[non_exhaustive]
pub enum Answer {
    /// The result of a read, except of a key with siblings.
    Value(Read),
    /// The values of a key with siblings, and the guarantee of the read.
    Siblings(Siblings, Guarantee),
    /// The version and the guarantee of a write that is durable on a write quorum.
    Written(Version, Guarantee),
    /// The current value of a CAS register that was not written, because the condition did not hold.
    ConditionFailed(Read),
    /// A page of keys, and the guarantee of the listing.
    Keys(Keys, Guarantee),
    /// The layout, after a query, a preview or a completed change.
    Layout(LayoutStatus),
    /// The layout, after a change that was refused or aborted. [`LayoutStatus::refused`] contains the reason.
    LayoutRefused(LayoutStatus),
    /// The storage usage of a node.
    Usage(Usage),
    /// The status of a node.
    Status(Status),
}

impl Answer {
    /// Decodes the `reply` to `request`. Returns `None` if the reply does not match the request.
    pub fn decode(request: &Request, reply: Reply) -> Option<Self> {
        Expected::of(request).decode(reply)
    }
}

/// The kind of result that a request expects.
#[derive(Clone, Copy)]
pub(crate) enum Expected {
    Value,
    Siblings,
    Written,
    WrittenOrValue,
    Keys,
    Layout,
    Usage,
    Status,
}

impl Expected {
    pub(crate) fn of(request: &Request) -> Self {
        match request {
            Request::Get { key, .. } | Request::Read { key, .. } if key.has_siblings() => {
                Self::Siblings
            }
            Request::Get { .. } | Request::Read { .. } => Self::Value,
            Request::Write { condition: Some(_), .. } => Self::WrittenOrValue,
            Request::Put { .. }
            | Request::Delete { .. }
            | Request::Write { .. }
            | Request::Replace { .. } => Self::Written,
            Request::List { .. } => Self::Keys,
            Request::Layout { .. } => Self::Layout,
            Request::Usage => Self::Usage,
            Request::Status => Self::Status,
        }
    }

    pub(crate) fn decode(self, reply: Reply) -> Option<Answer> {
        let read = match (self, reply) {
            (_, Reply::Value { value, version, guarantee }) => Read { value, version, guarantee },
            (Self::Written | Self::WrittenOrValue, Reply::Written { version, guarantee }) => {
                return Some(Answer::Written(version, guarantee));
            }
            (Self::Status, Reply::Status(status)) => return Some(Answer::Status(status)),
            _ => return None,
        };
        Some(match self {
            Self::Value => Answer::Value(read),
            Self::WrittenOrValue => Answer::ConditionFailed(read),
            Self::Siblings => Answer::Siblings((&read.value?).try_into().ok()?, read.guarantee),
            Self::Keys => Answer::Keys((&read.value?).try_into().ok()?, read.guarantee),
            Self::Usage => Answer::Usage((&read.value?).try_into().ok()?),
            Self::Layout => match LayoutStatus::try_from(&read.value?).ok()? {
                status if status.refused.is_some() => Answer::LayoutRefused(status),
                status => Answer::Layout(status),
            },
            Self::Written | Self::Status => return None,
        })
    }
}

impl Reply {
    /// Encodes a result for which `Reply` has no variant: a page of keys, a layout or a node's usage.
    pub(crate) fn encoded(result: &impl Serialize, guarantee: Guarantee) -> Self {
        Self::Value { value: Some(Value::encoded(result)), version: Version::ZERO, guarantee }
    }
}

macro_rules! decode_from_value {
    ($($result:ty),*) => {$(
        impl TryFrom<&Value> for $result {
            /// A description of the decoding error.
            type Error = String;

            fn try_from(value: &Value) -> Result<Self, String> {
                encoding::read(value.as_bytes())
            }
        }
    )*};
}

decode_from_value!(Keys, LayoutStatus, Usage);

impl From<Keys> for Value {
    fn from(keys: Keys) -> Self {
        Self::encoded(&keys)
    }
}
