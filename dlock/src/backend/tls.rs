//! TLS for the connections to engines.

#[cfg(feature = "engine-tls")]
pub(super) mod client;
#[cfg(any(feature = "engine-tls", feature = "etcd"))]
pub(super) mod files;
#[cfg(feature = "engine-tls")]
mod verifier;

use std::sync::Arc;

use rustls::crypto::{CryptoProvider, ring};

/// Returns the provider that the program has installed, or else the built-in one.
#[cfg_attr(feature = "etcd", allow(dead_code, reason = "`tonic` makes the same choice itself"))]
pub(super) fn provider() -> Arc<CryptoProvider> {
    CryptoProvider::get_default().cloned().unwrap_or_else(|| Arc::new(ring::default_provider()))
}
