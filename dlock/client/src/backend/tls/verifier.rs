//! Verifies a server's certificate.
//!
//! Common `openssl` commands make certificates that `psql` accepts and `rustls` rejects. If the user names the trusted
//! authorities, this module also accepts these forms:
//!
//! - a certificate that is itself listed as an authority;
//! - an X.509 version 1 certificate that a listed authority has signed;
//! - a certificate that has the host in its common name, and no alternative names.

use std::sync::{Arc, LazyLock};

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{verify_server_cert_signed_by_trust_anchor, verify_server_name};
use rustls::crypto::{WebPkiSupportedAlgorithms, verify_tls13_signature_with_raw_key};
use rustls::pki_types::{
    CertificateDer, ServerName, SignatureVerificationAlgorithm, SubjectPublicKeyInfoDer, UnixTime,
};
use rustls::server::ParsedCertificate;
use rustls::{CertificateError, DigitallySignedStruct, Error, RootCertStore, SignatureScheme};
use x509_cert::der::oid::db::rfc4519::COMMON_NAME;
use x509_cert::der::{Decode, Encode};
use x509_cert::ext::pkix::{BasicConstraints, NameConstraints, SubjectAltName};
use x509_cert::{Certificate, Version};

static SYSTEM_ROOTS: LazyLock<Arc<RootCertStore>> =
    LazyLock::new(|| store_of(rustls_native_certs::load_native_certs().certs));

/// The level of verification for the server's certificate.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Check {
    Nothing,
    /// A trusted authority has issued it. With the system's authorities, this means [`Name`](Self::Name), because
    /// anyone can obtain a certificate for some name from them.
    Authority,
    /// A trusted authority has issued it for the host.
    Name,
}

#[derive(Debug)]
pub(super) struct Verifier {
    check: Check,
    /// The authorities that the user has named, or `None` for those of the system.
    named: Option<Vec<CertificateDer<'static>>>,
    algorithms: WebPkiSupportedAlgorithms,
}

impl Verifier {
    pub(super) fn new(
        check: Check,
        named: Option<Vec<CertificateDer<'static>>>,
        algorithms: WebPkiSupportedAlgorithms,
    ) -> Self {
        let check = if check == Check::Authority && named.is_none() { Check::Name } else { check };
        Self { check, named, algorithms }
    }

    /// Returns `true` if a named authority is `certificate`, or has signed it as version 1.
    fn vouches_for(&self, certificate: &Certificate, now: UnixTime) -> bool {
        let body = certificate.tbs_certificate();
        let has_signed = |authority: &Certificate| {
            let own = authority.tbs_certificate();
            let may_sign = match own.get_extension::<BasicConstraints>().ok()? {
                Some((_, constraints)) => constraints.ca,
                None => own.subject() == own.issuer(),
            };
            let (message, signature) = (body.to_der().ok()?, certificate.signature().as_bytes()?);
            Some(
                may_sign
                    && own.subject() == body.issuer()
                    && is_signed(
                        &key_of(authority).ok()?,
                        self.algorithms.all,
                        &message,
                        signature,
                    ),
            )
        };
        let validity = body.validity().not_before.to_unix_duration().as_secs()
            ..=body.validity().not_after.to_unix_duration().as_secs();
        let mut authorities = self.named.iter().flatten().filter_map(|it| parse(it).ok());
        validity.contains(&now.as_secs())
            && authorities.any(|it| {
                it == *certificate || body.version() == Version::V1 && has_signed(&it) == Some(true)
            })
    }
}

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        _ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        if self.check == Check::Nothing {
            return Ok(ServerCertVerified::assertion());
        }
        // The older forms would bypass the name constraints of an authority.
        let allows_older_forms = self
            .named
            .as_ref()
            .is_some_and(|named| named.iter().chain(intermediates).all(is_unconstrained));
        let older = parse(certificate).ok().filter(|_| allows_older_forms);
        let strict = || ParsedCertificate::try_from(certificate);
        if !older.as_ref().is_some_and(|it| self.vouches_for(it, now)) {
            let roots = self.named.clone().map_or_else(|| Arc::clone(&SYSTEM_ROOTS), store_of);
            verify_server_cert_signed_by_trust_anchor(
                &strict()?,
                &roots,
                intermediates,
                now,
                self.algorithms.all,
            )?;
        }
        if self.check == Check::Name && !older.is_some_and(|it| has_only_common_name(&it, name)) {
            verify_server_name(&strict().or(Err(CertificateError::NotValidForName))?, name)?;
        }
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let key = server_key(certificate)?;
        let mut schemes = self.algorithms.mapping.iter().filter(|it| it.0 == signature.scheme);
        match schemes
            .any(|(_, algorithms)| is_signed(&key, algorithms, message, signature.signature()))
        {
            true => Ok(HandshakeSignatureValid::assertion()),
            false => Err(CertificateError::BadSignature.into()),
        }
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls13_signature_with_raw_key(
            message,
            &server_key(certificate)?,
            signature,
            &self.algorithms,
        )
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}

fn store_of(authorities: Vec<CertificateDer<'static>>) -> Arc<RootCertStore> {
    let mut store = RootCertStore::empty();
    store.add_parsable_certificates(authorities);
    Arc::new(store)
}

fn parse(certificate: &CertificateDer<'_>) -> Result<Certificate, Error> {
    Ok(Certificate::from_der(certificate).or(Err(CertificateError::BadEncoding))?)
}

fn key_of(certificate: &Certificate) -> Result<SubjectPublicKeyInfoDer<'static>, Error> {
    let key = certificate.tbs_certificate().subject_public_key_info().to_der();
    Ok(key.or(Err(CertificateError::BadEncoding))?.into())
}

fn server_key(certificate: &CertificateDer<'_>) -> Result<SubjectPublicKeyInfoDer<'static>, Error> {
    let strict = ParsedCertificate::try_from(certificate).map(|it| it.subject_public_key_info());
    strict.or_else(|_| key_of(&parse(certificate)?))
}

fn is_signed(
    key: &SubjectPublicKeyInfoDer<'_>,
    algorithms: &[&dyn SignatureVerificationAlgorithm],
    message: &[u8],
    signature: &[u8],
) -> bool {
    webpki::RawPublicKeyEntity::try_from(key).is_ok_and(|key| {
        algorithms.iter().any(|&it| key.verify_signature(it, message, signature).is_ok())
    })
}

fn is_unconstrained(authority: &CertificateDer<'_>) -> bool {
    parse(authority)
        .is_ok_and(|it| matches!(it.tbs_certificate().get_extension::<NameConstraints>(), Ok(None)))
}

fn has_only_common_name(certificate: &Certificate, name: &ServerName<'_>) -> bool {
    let (body, host) = (certificate.tbs_certificate(), name.to_str());
    let common = body.subject().iter().find(|it| it.oid == COMMON_NAME);
    let is_common = |text: &str| {
        common.is_some_and(|it| it.value.value().eq_ignore_ascii_case(text.as_bytes()))
    };
    let domain = host.split_once('.').filter(|_| matches!(name, ServerName::DnsName(_)));
    matches!(body.get_extension::<SubjectAltName>(), Ok(None))
        && (is_common(&host) || domain.is_some_and(|(_, it)| is_common(&format!("*.{it}"))))
}
