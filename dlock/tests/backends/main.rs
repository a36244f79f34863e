//! Tests of `dlock::connect` against real engines.

#![allow(clippy::print_stdout)]

#[cfg(feature = "etcd")]
mod etcd;
mod evidence;
mod faults;
mod file;
mod input;
#[cfg(feature = "kubernetes")]
mod kubernetes;
#[cfg(feature = "tls")]
mod native;
#[cfg(feature = "postgres")]
mod postgres;
mod processes;
#[cfg(feature = "redis")]
mod redis;
mod scheduler;
#[cfg(any(feature = "engine-io", feature = "tls"))]
mod server;
mod support;
