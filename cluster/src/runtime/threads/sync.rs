//! The scheduler's synchronisation primitives. Tests substitute a model checker's versions.

pub(super) use std::sync::Mutex;
pub(super) use std::sync::atomic::{AtomicU8, AtomicU64, AtomicUsize};

pub(super) use platform::sync::Condvar;
