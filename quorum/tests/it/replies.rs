//! Extracts the results from replies. Each function panics if the reply is of another kind.

use std::fmt::Debug;

use quorum::{Key, Keys, Reply, Request, Value, Version};

#[track_caller]
pub(crate) fn written(reply: &Reply) -> Version {
    let Reply::Written { version, .. } = reply else { panic!("not written: {reply:?}") };
    *version
}

/// Returns the value and the version from the reply to a read or to a failed conditional write.
#[track_caller]
pub(crate) fn held(reply: &Reply) -> (Option<Value>, Version) {
    let Reply::Value { value, version, .. } = reply else { panic!("no value: {reply:?}") };
    (value.clone(), *version)
}

/// Returns a result that is encoded in the reply's value.
#[track_caller]
pub(crate) fn decoded<T: for<'a> TryFrom<&'a Value, Error: Debug>>(reply: &Reply) -> T {
    T::try_from(&held(reply).0.expect("a value")).expect("a valid encoding")
}

/// Returns a request for the first page of the keys that start with `prefix`.
pub(crate) fn list(prefix: impl Into<Key>, max: usize) -> Request {
    Request::List { prefix: prefix.into(), after: None, max }
}

/// Returns the keys of a listing that fits into one page.
#[track_caller]
pub(crate) fn listed(reply: &Reply) -> Vec<Key> {
    let Keys { keys, next } = decoded(reply);
    assert_eq!(next, None);
    keys
}
