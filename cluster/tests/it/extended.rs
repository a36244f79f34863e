//! [`Extended`] adds variants to a released enum, and stays compatible with its stored and transmitted values.

use std::hash::{BuildHasher, RandomState};

use cluster::{Extended, encoding};
use proptest::prelude::*;
use serde::{Deserialize, Serialize};

/// A released enum with every form of variant.
#[derive(Clone, Debug, PartialEq, Hash, Serialize, Deserialize)]
enum Released {
    Unit,
    Newtype(String),
    Tuple(u8, i64),
    Struct { bytes: Vec<u8> },
}

/// Variants with the same indexes and contents as those of [`Released`], so only the wrapper distinguishes them.
#[derive(Clone, Debug, PartialEq, Hash, Serialize, Deserialize)]
enum Added {
    Unit,
    Newtype(String),
}

type Successor = Extended<Released, Added>;

fn released() -> impl Strategy<Value = Released> {
    prop_oneof![
        Just(Released::Unit),
        any::<String>().prop_map(Released::Newtype),
        any::<(u8, i64)>().prop_map(|(a, b)| Released::Tuple(a, b)),
        any::<Vec<u8>>().prop_map(|bytes| Released::Struct { bytes }),
    ]
}

fn added() -> impl Strategy<Value = Added> {
    prop_oneof![Just(Added::Unit), any::<String>().prop_map(Added::Newtype)]
}

fn encoded(value: &impl Serialize) -> Vec<u8> {
    let mut bytes = Vec::new();
    encoding::encode(value, &mut bytes).unwrap();
    bytes
}

proptest! {
    #[test]
    fn variant_of_an_earlier_release_keeps_its_encoding_hash_and_format(old in released()) {
        let new = Successor::from(old.clone());
        prop_assert_eq!(encoded(&new), encoded(&old));
        prop_assert_eq!(encoding::read(&encoded(&old)), Ok(new.clone()));
        let json = serde_json::to_string(&old).unwrap();
        prop_assert_eq!(&serde_json::to_string(&new).unwrap(), &json);
        prop_assert_eq!(&serde_json::from_str::<Successor>(&json).unwrap(), &new);
        let hasher = RandomState::new();
        prop_assert_eq!(hasher.hash_one(&new), hasher.hash_one(&old));
        prop_assert_eq!(format!("{new:?}"), format!("{old:?}"));
    }

    #[test]
    fn added_variant_round_trips_and_an_earlier_release_rejects_it(added in added()) {
        let new = Successor::Extension(added);
        prop_assert_eq!(encoding::read(&encoded(&new)), Ok(new.clone()));
        prop_assert!(encoding::read::<Released>(&encoded(&new)).is_err());
        let json = serde_json::to_string(&new).unwrap();
        prop_assert_eq!(serde_json::from_str::<Successor>(&json).unwrap(), new);
        prop_assert!(serde_json::from_str::<Released>(&json).is_err());
    }

    #[test]
    fn extended_enum_decodes_like_the_released_enum_except_for_added_variants(bytes in any::<Vec<u8>>()) {
        let new = encoding::read::<Successor>(&bytes).ok().and_then(|new| new.into_released().ok());
        prop_assert_eq!(new, encoding::read::<Released>(&bytes).ok());
    }
}

#[test]
fn added_variant_is_encoded_with_variant_index_127() {
    assert_eq!(encoded(&Successor::Extension(Added::Newtype("a".into()))), [127, 1, 1, b'a']);
}

#[test]
fn added_variant_hashes_differently_from_the_released_variant_with_the_same_index() {
    let hasher = RandomState::new();
    let (old, new) = (Successor::from(Released::Unit), Successor::Extension(Added::Unit));
    assert_ne!(hasher.hash_one(old), hasher.hash_one(new));
}
