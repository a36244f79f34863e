//! Tests of `dlock::connect` against real engines.

#![allow(clippy::print_stdout)]

#[cfg(feature = "etcd")]
mod etcd;
mod evidence;
mod faults;
mod file;
#[cfg(feature = "kubernetes")]
mod gateway;
mod input;
#[cfg(feature = "kubernetes")]
mod kubernetes;
mod memory;
mod mixed;
#[cfg(feature = "tls")]
mod native;
#[cfg(feature = "postgres")]
mod postgres;
#[cfg(feature = "postgres")]
mod postgres_deployments;
#[cfg(feature = "postgres")]
mod postgres_settings;
mod processes;
#[cfg(feature = "redis")]
mod redis;
#[cfg(feature = "redis")]
mod redis_failovers;
mod scheduler;
#[cfg(any(feature = "engine-io", feature = "tls"))]
mod server;
mod support;
mod windows;
