//! Tests that values which cannot be read back are rejected with their likely cause.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;

use cluster::encoding::{self, round_trip};
use serde::{Deserialize, Serialize};

#[derive(Debug, Serialize, Deserialize)]
enum Unreadable {
    Flat {
        #[serde(flatten)]
        map: BTreeMap<String, u8>,
    },
    Json(serde_json::Value),
    Unread(u8, #[serde(skip_deserializing)] u8),
    Refused(#[serde(deserialize_with = "refuse")] u8),
    #[serde(skip_serializing)]
    Unwritten,
}

fn refuse<'de, D: serde::Deserializer<'de>>(_: D) -> Result<u8, D::Error> {
    encoding::explain("too new".to_owned());
    Err(serde::de::Error::custom(""))
}

#[test]
fn failed_round_trip_names_its_cause() {
    for (value, cause) in [
        (Unreadable::Flat { map: BTreeMap::new() }, "length is not known"),
        (Unreadable::Json(1.into()), "expects names"),
        (Unreadable::Unread(1, 2), "expects something else"),
        (Unreadable::Refused(1), "`Deserialize` refuses it"),
        (Unreadable::Unwritten, "`Serialize` fails"),
    ] {
        let error = round_trip(&value).unwrap_err();
        assert!(error.contains(cause), "{error}");
    }
    let error = encoding::read::<Unreadable>(&[3, 1]).unwrap_err();
    assert!(error.ends_with("expected a Unreadable: too new"), "{error}");
    assert!(encoding::unreadable::<u8>().contains("`u8`"));
}

#[test]
fn undecodable_bytes_are_described_in_words() {
    let error = |bytes| encoding::read::<bool>(bytes).unwrap_err();
    assert_eq!(error(b""), "the bytes end too early, expected a bool");
    assert_eq!(error(b"\x02"), "a malformed number, flag or string, expected a bool");
    assert_eq!(encoding::read_prefix(b"\x01rest"), Ok((true, &b"rest"[..])));
}

#[test]
#[allow(deprecated)]
fn append_keeps_its_released_errors() {
    let append = |value| encoding::append(&value, &mut Vec::new());
    assert_eq!(append(Unreadable::Refused(1)), Ok(()));
    assert_eq!(append(Unreadable::Unwritten), Err(postcard_1::Error::SerdeSerCustom));
    let flat = Unreadable::Flat { map: BTreeMap::new() };
    assert_eq!(append(flat), Err(postcard_1::Error::SerializeSeqLengthUnknown));
}

#[test]
fn encoding_matches_postcard_for_compact_and_formatted_values() {
    let (address, mut bytes) = (Ipv4Addr::LOCALHOST, Vec::new());
    encoding::encode(&(address, format_args!("{address}")), &mut bytes).unwrap();
    assert_eq!(bytes, b"\x7f\0\0\x01\x09127.0.0.1");
    assert_eq!(encoding::encoded_size(&address), 4);
}
