//! Calls and timers that need no async runtime, and the interface of leader elections.
//!
//! Applications use these items through `cluster::call` and `cluster::election`. They have their own crate, so that
//! `dlock-client` builds without `cluster`.

#![cfg_attr(not(test), warn(clippy::disallowed_methods))]

mod call;
mod compat;
pub mod election;
#[doc(hidden)]
pub mod spinner;
mod task;
mod timer_thread;

pub use call::{Call, Running};
#[doc(hidden)]
#[allow(deprecated, reason = "keeps existing programs compiling")]
pub use compat::Alarmed;
pub use task::spawn;
#[doc(hidden)]
pub use timer_thread::AlarmKey;
pub use timer_thread::{Alarm, TimerThread};
