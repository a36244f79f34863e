//! A provider that connects `rustls` to the primitives of `ring`, without the cargo feature of that name.
//!
//! The crate `rustls-ring` does the same from `rustls` 0.24 on, and can then replace this module. The other independent
//! providers need a recent processor or a system library.

mod digests;
mod keys;
mod records;
#[cfg(test)]
mod tests;

use digests::{SHA256, SHA384};
use records::Aead;
use ring::aead::{AES_128_GCM, AES_256_GCM, CHACHA20_POLY1305};
use rustls::crypto::tls12::PrfUsingHmac;
use rustls::crypto::tls13::HkdfUsingHmac;
use rustls::crypto::{
    CipherSuiteCommon, CryptoProvider, KeyExchangeAlgorithm, WebPkiSupportedAlgorithms,
};
use rustls::{
    CipherSuite, SignatureScheme as Scheme, SupportedCipherSuite, Tls12CipherSuite,
    Tls13CipherSuite,
};
use webpki::ring as verify;

/// The number of records under one key. RFC 8446, section 5.5, allows 2^24.5 for AES-GCM.
const RECORDS_MAX: u64 = 1 << 24;
const ELLIPTIC: &[Scheme] =
    &[Scheme::ED25519, Scheme::ECDSA_NISTP384_SHA384, Scheme::ECDSA_NISTP256_SHA256];
const RSA: &[Scheme] = &[
    Scheme::RSA_PSS_SHA256,
    Scheme::RSA_PSS_SHA384,
    Scheme::RSA_PKCS1_SHA256,
    Scheme::RSA_PKCS1_SHA384,
];

/// Defines a suite of TLS 1.3, or of TLS 1.2 if it has signature schemes.
macro_rules! suite {
    ($name:ident, $hash:ident) => {
        CipherSuiteCommon {
            suite: CipherSuite::$name,
            hash_provider: &$hash,
            confidentiality_limit: RECORDS_MAX,
        }
    };
    ($name:ident, $hash:ident, $cipher:ident) => {
        SupportedCipherSuite::Tls13(&Tls13CipherSuite {
            common: suite!($name, $hash),
            hkdf_provider: &HkdfUsingHmac(&$hash),
            aead_alg: &Aead(&$cipher),
            quic: None,
        })
    };
    ($name:ident, $hash:ident, $cipher:ident, $schemes:ident) => {
        SupportedCipherSuite::Tls12(&Tls12CipherSuite {
            common: suite!($name, $hash),
            prf_provider: &PrfUsingHmac(&$hash),
            kx: KeyExchangeAlgorithm::ECDHE,
            sign: $schemes,
            aead_alg: &Aead(&$cipher),
        })
    };
}

static SUITES: [SupportedCipherSuite; 7] = [
    suite!(TLS13_AES_256_GCM_SHA384, SHA384, AES_256_GCM),
    suite!(TLS13_AES_128_GCM_SHA256, SHA256, AES_128_GCM),
    suite!(TLS13_CHACHA20_POLY1305_SHA256, SHA256, CHACHA20_POLY1305),
    suite!(TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384, SHA384, AES_256_GCM, ELLIPTIC),
    suite!(TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256, SHA256, AES_128_GCM, ELLIPTIC),
    suite!(TLS_ECDHE_RSA_WITH_AES_256_GCM_SHA384, SHA384, AES_256_GCM, RSA),
    suite!(TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256, SHA256, AES_128_GCM, RSA),
];

static SIGNATURES: WebPkiSupportedAlgorithms = WebPkiSupportedAlgorithms {
    all: webpki::ALL_VERIFICATION_ALGS,
    mapping: &[
        (Scheme::ED25519, &[verify::ED25519]),
        // Only TLS 1.2 uses the second entries, because its schemes do not name a curve.
        (Scheme::ECDSA_NISTP256_SHA256, &[verify::ECDSA_P256_SHA256, verify::ECDSA_P384_SHA256]),
        (Scheme::ECDSA_NISTP384_SHA384, &[verify::ECDSA_P384_SHA384, verify::ECDSA_P256_SHA384]),
        (Scheme::RSA_PSS_SHA256, &[verify::RSA_PSS_2048_8192_SHA256_LEGACY_KEY]),
        (Scheme::RSA_PSS_SHA384, &[verify::RSA_PSS_2048_8192_SHA384_LEGACY_KEY]),
        (Scheme::RSA_PKCS1_SHA256, &[verify::RSA_PKCS1_2048_8192_SHA256]),
        (Scheme::RSA_PKCS1_SHA384, &[verify::RSA_PKCS1_2048_8192_SHA384]),
    ],
};

pub(super) fn provider() -> CryptoProvider {
    CryptoProvider {
        cipher_suites: SUITES.to_vec(),
        kx_groups: keys::GROUPS.iter().map(|group| group as _).collect(),
        signature_verification_algorithms: SIGNATURES,
        secure_random: &keys::Keys,
        key_provider: &keys::Keys,
    }
}
