//! A successor type that adds variants to a released enum without changing that enum or its encoding.

use std::fmt;
use std::hash::{Hash, Hasher};
use std::marker::PhantomData;

use serde::de::value::EnumAccessDeserializer;
use serde::de::{DeserializeSeed, EnumAccess, IntoDeserializer, VariantAccess, Visitor};
use serde::{Deserialize, Deserializer, Serialize, Serializer};

/// The variant index that introduces an extension. It is the largest index that postcard encodes in one byte.
const EXTENSION_INDEX: u32 = 127;
/// The variant name that introduces an extension in self-describing formats.
const EXTENSION_NAME: &str = "$extension";

/// The variants of the released enum `R`, and the newer variants of `X`.
///
/// Adding a variant to an exhaustive enum breaks every `match` on it. To add a request, reply, error, message or record,
/// put it into a `#[non_exhaustive]` enum `X` and use `Extended<R, X>` in place of `R`.
///
/// A released value is encoded, hashed and formatted exactly as it is without the wrapper. Stored records therefore
/// need no migration, and nodes of both releases exchange released messages. A reader that only knows `R` fails to
/// decode an extension and never mistakes it for a released variant, so send or store an extension only when every
/// reader supports it.
///
/// `R` must be an enum with serde's default representation and at most 127 variants.
///
/// # Examples
/// ```
/// use cluster::Extended;
/// use serde::{Deserialize, Serialize};
///
/// #[derive(Debug, PartialEq, Serialize, Deserialize)]
/// enum Request {
///     Get(u32),
/// }
///
/// #[derive(Debug, PartialEq, Serialize, Deserialize)]
/// #[non_exhaustive]
/// enum NewRequest {
///     Watch(u32),
/// }
///
/// let from_old_client = serde_json::to_string(&Request::Get(7))?;
/// let request: Extended<Request, NewRequest> = serde_json::from_str(&from_old_client)?;
/// assert_eq!(request.into_released(), Ok(Request::Get(7)));
/// # Ok::<(), serde_json::Error>(())
/// ```
#[derive(Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Extended<R, X> {
    /// A variant that the earlier release has.
    Released(R),
    /// A variant that was added later.
    Extension(X),
}

impl<R, X> Extended<R, X> {
    /// Returns the released value, for code that only handles `R`.
    ///
    /// # Errors
    /// Returns the extension if `R` has no variant for this value.
    pub fn into_released(self) -> Result<R, X> {
        match self {
            Self::Released(released) => Ok(released),
            Self::Extension(extension) => Err(extension),
        }
    }

    /// Like [`into_released`](Self::into_released), but borrows the value.
    ///
    /// # Errors
    /// Returns the extension if `R` has no variant for this value.
    pub fn as_released(&self) -> Result<&R, &X> {
        match self {
            Self::Released(released) => Ok(released),
            Self::Extension(extension) => Err(extension),
        }
    }
}

impl<R, X> From<R> for Extended<R, X> {
    fn from(released: R) -> Self {
        Self::Released(released)
    }
}

impl<R: fmt::Debug, X: fmt::Debug> fmt::Debug for Extended<R, X> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Released(released) => released.fmt(f),
            Self::Extension(extension) => extension.fmt(f),
        }
    }
}

impl<R: Hash, X: Hash> Hash for Extended<R, X> {
    fn hash<H: Hasher>(&self, state: &mut H) {
        match self {
            Self::Released(released) => released.hash(state),
            // A derived `Hash` starts with the discriminant, which is an `isize`.
            Self::Extension(extension) => (EXTENSION_INDEX as isize, extension).hash(state),
        }
    }
}

impl<R: Serialize, X: Serialize> Serialize for Extended<R, X> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match self {
            Self::Released(released) => released.serialize(serializer),
            Self::Extension(extension) => serializer.serialize_newtype_variant(
                "Extended",
                EXTENSION_INDEX,
                EXTENSION_NAME,
                extension,
            ),
        }
    }
}

impl<'de, R: Deserialize<'de>, X: Deserialize<'de>> Deserialize<'de> for Extended<R, X> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_enum("Extended", &[], ExtendedVisitor(PhantomData))
    }
}

struct ExtendedVisitor<R, X>(PhantomData<(R, X)>);

impl<'de, R: Deserialize<'de>, X: Deserialize<'de>> Visitor<'de> for ExtendedVisitor<R, X> {
    type Value = Extended<R, X>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an enum")
    }

    fn visit_enum<A: EnumAccess<'de>>(self, access: A) -> Result<Self::Value, A::Error> {
        let (tag, content) = access.variant::<Tag>()?;
        if tag.is_extension() {
            return content.newtype_variant().map(Extended::Extension);
        }
        R::deserialize(EnumAccessDeserializer::new(Peeked { tag, content })).map(Extended::Released)
    }
}

/// The identifier of a variant: its index in a binary format, or its name in a self-describing format.
#[derive(Deserialize)]
#[serde(untagged)]
enum Tag {
    Index(u32),
    Name(String),
}

impl Tag {
    fn is_extension(&self) -> bool {
        match self {
            Self::Index(index) => *index == EXTENSION_INDEX,
            Self::Name(name) => name == EXTENSION_NAME,
        }
    }
}

/// An enum whose tag has already been read. It passes the tag to the released enum's `Deserialize` again.
struct Peeked<V> {
    tag: Tag,
    content: V,
}

impl<'de, V: VariantAccess<'de>> EnumAccess<'de> for Peeked<V> {
    type Error = V::Error;
    type Variant = V;

    fn variant_seed<S: DeserializeSeed<'de>>(self, seed: S) -> Result<(S::Value, V), V::Error> {
        let variant = match self.tag {
            Tag::Index(index) => seed.deserialize(index.into_deserializer()),
            Tag::Name(name) => seed.deserialize(name.into_deserializer()),
        };
        variant.map(|variant| (variant, self.content))
    }
}
