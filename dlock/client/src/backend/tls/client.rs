//! Builds the TLS configuration for each new connection, from the current files.

use std::sync::Arc;

use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::{ClientConfig, InconsistentKeys, SupportedProtocolVersion};

use super::files::TlsFiles;
pub(crate) use super::verifier::Check;
use super::verifier::Verifier;
use crate::backend::error::{Error, ErrorKind};

pub(crate) struct Tls {
    files: TlsFiles,
    pub(crate) check: Check,
    versions: Vec<&'static SupportedProtocolVersion>,
}

impl Tls {
    pub(crate) fn new(
        files: TlsFiles,
        check: Check,
        versions: &[&'static SupportedProtocolVersion],
    ) -> Result<Self, Error> {
        let tls = Self { files, check, versions: versions.to_vec() };
        tls.config().map_err(Error::invalid)?;
        Ok(tls)
    }

    /// An error is transient, because a renewal may have replaced only one file of a pair so far.
    pub(crate) fn config(&self) -> Result<ClientConfig, Error> {
        let provider = super::provider();
        let roots = self.files.roots.as_ref().map(|file| file.current().items.clone());
        let verifier = Verifier::new(self.check, roots, provider.signature_verification_algorithms);
        let builder = ClientConfig::builder_with_provider(Arc::clone(&provider))
            .with_protocol_versions(&self.versions)
            .map_err(Error::invalid)?
            .dangerous()
            .with_custom_certificate_verifier(Arc::new(verifier));
        let Some((chain, key)) = &self.files.identity else {
            return Ok(builder.with_no_client_auth());
        };
        let unusable = |error| {
            Error::new(
                ErrorKind::Unavailable,
                format_args!("cannot use sslcert with sslkey: {error}"),
            )
        };
        let key = provider.key_provider.load_private_key(key.current().items[0].clone_key());
        let identity = CertifiedKey::new(chain.current().items.clone(), key.map_err(unusable)?);
        // The server may accept a certificate that `rustls` cannot parse.
        match identity.keys_match() {
            Err(error) if error == InconsistentKeys::KeyMismatch.into() => Err(unusable(error)),
            _ => Ok(builder.with_client_cert_resolver(Arc::new(SingleCertAndKey::from(identity)))),
        }
    }
}
