//! Certificates for tests.

use std::fs;
use std::path::PathBuf;

use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, IsCa, KeyPair, date_time_ymd};

/// A certificate authority, with a temporary directory for the files that it issues.
pub(crate) struct Authority {
    directory: tempfile::TempDir,
    issuer: CertifiedIssuer<'static, KeyPair>,
}

impl Authority {
    pub(crate) fn new() -> Self {
        let mut params = CertificateParams::new(Vec::new()).expect("parameters");
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let key = KeyPair::generate().expect("a key");
        let issuer = CertifiedIssuer::self_signed(params, key).expect("a certificate");
        let authority = Self { directory: tempfile::tempdir().expect("a directory"), issuer };
        fs::write(authority.path("ca.pem"), authority.issuer.pem()).expect("it is written");
        authority
    }

    pub(crate) fn path(&self, file: &str) -> PathBuf {
        self.directory.path().join(file)
    }

    /// Issues a certificate for `host` that is valid until the end of `year`, as `<name>.pem` and `<name>.key`.
    pub(crate) fn sign(&self, name: &str, host: &str, year: i32) {
        let mut params = CertificateParams::new(vec![host.to_owned()]).expect("parameters");
        params.not_after = date_time_ymd(year, 12, 31);
        self.issue(name, params);
    }

    /// Like [`sign`](Self::sign), but with an intermediate that expires at the end of `year`, before the certificate
    /// does.
    #[allow(dead_code, reason = "not every program has tests that need it")]
    pub(crate) fn sign_through_intermediate(&self, name: &str, host: &str, year: i32) {
        let mut params = CertificateParams::new(Vec::new()).expect("parameters");
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params.distinguished_name.push(rcgen::DnType::CommonName, "intermediate");
        params.not_after = date_time_ymd(year, 12, 31);
        let [own_key, key] = [(); 2].map(|()| KeyPair::generate().expect("a key"));
        let intermediate =
            CertifiedIssuer::signed_by(params, own_key, &self.issuer).expect("an issuer");
        let params = CertificateParams::new(vec![host.to_owned()]).expect("parameters");
        let chain = params.signed_by(&key, &intermediate).expect("a certificate").pem()
            + &intermediate.pem();
        fs::write(self.path(&format!("{name}.key")), key.serialize_pem()).expect("it is written");
        fs::write(self.path(&format!("{name}.pem")), chain).expect("it is written");
    }

    pub(crate) fn issue(&self, name: &str, params: CertificateParams) {
        let key = KeyPair::generate().expect("a key");
        let certificate = params.signed_by(&key, &self.issuer).expect("a certificate");
        // Write the key first, so that a concurrent reader sees a mismatched pair and rejects it.
        fs::write(self.path(&format!("{name}.key")), key.serialize_pem()).expect("it is written");
        fs::write(self.path(&format!("{name}.pem")), certificate.pem()).expect("it is written");
    }
}
