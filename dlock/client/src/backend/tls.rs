//! TLS for the connections to engines.
//!
//! `rustls` selects a provider by its cargo features, and panics if a build enables two. This crate therefore enables
//! none. It uses the program's provider, and has a fallback for programs without one.

#[cfg(feature = "engine-tls")]
pub(super) mod client;
mod fallback;
#[cfg(any(feature = "engine-tls", feature = "etcd"))]
pub(super) mod files;
#[cfg(feature = "engine-tls")]
mod verifier;

use std::sync::Arc;

use rustls::crypto::CryptoProvider;

/// Returns the provider that the program has installed, or that its features select, or else the fallback.
pub(super) fn provider() -> Arc<CryptoProvider> {
    let installed = CryptoProvider::get_default().cloned();
    installed.unwrap_or_else(|| Arc::new(enabled::provider().unwrap_or_else(fallback::provider)))
}

/// Installs [`provider`] for the process, unless it has one. `kube` and `tonic` accept no other.
#[cfg(any(feature = "etcd", feature = "kubernetes-unpinned-0_29"))]
pub(super) fn install_provider() {
    let _ = Arc::unwrap_or_clone(provider()).install_default();
}

/// Finds out which providers the other crates of the build have enabled.
#[allow(
    dead_code,
    deprecated,
    unused_imports,
    clippy::useless_conversion,
    reason = "each depends on those crates"
)]
mod enabled {
    use rustls::crypto::CryptoProvider;

    use self::{absent as aws_lc_rs, absent as ring};

    mod absent {
        pub(super) fn default_provider() -> Option<super::CryptoProvider> {
            None
        }
    }

    pub(super) fn provider() -> Option<CryptoProvider> {
        // This import shadows the two aliases above, but only with modules that exist.
        use rustls::crypto::*;
        Option::from(aws_lc_rs::default_provider()).or_else(|| ring::default_provider().into())
    }
}
