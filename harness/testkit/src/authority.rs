//! Issues certificates.

use std::fs;
use std::path::PathBuf;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{SystemTime, UNIX_EPOCH};

use rcgen::{
    BasicConstraints, CertificateParams, CertifiedIssuer, DnType, Error, IsCa, KeyPair,
    PKCS_ECDSA_P256_SHA256, PKCS_ED25519, SignatureAlgorithm, date_time_ymd,
};
use tempfile::TempDir;

type Issuer = CertifiedIssuer<'static, KeyPair>;

/// A certificate and its key.
pub struct Credentials {
    /// The certificate chain, in PEM format.
    pub certificate: String,
    /// The private key, in PEM format.
    pub key: String,
}

/// A certificate authority.
///
/// [`certify`](Self::certify) returns credentials in memory. The `sign` methods write them to a temporary directory,
/// as `<name>.pem` and `<name>.key`.
pub struct Authority {
    issuer: Issuer,
    directory: OnceLock<TempDir>,
}

impl Authority {
    /// Creates an authority with a new key. All such authorities have the same name.
    pub fn new() -> Self {
        Self::self_signed(CertificateParams::default(), &PKCS_ECDSA_P256_SHA256)
            .expect("a certificate")
    }

    /// Creates an authority with the common name `name`.
    pub fn named(name: &str) -> Result<Self, Error> {
        Self::self_signed(with_name(CertificateParams::default(), name), &PKCS_ECDSA_P256_SHA256)
    }

    /// Creates an authority whose certificates and handshakes always have the same length, as a simulation requires.
    pub fn with_fixed_lengths() -> Self {
        let params = with_serial(CertificateParams::default());
        Self::self_signed(params, &PKCS_ED25519).expect("a certificate")
    }

    /// Returns the authority's own certificate, in PEM format.
    pub fn pem(&self) -> String {
        self.issuer.pem()
    }

    /// Returns new credentials for `host`.
    pub fn certify(&self, host: &str) -> Result<Credentials, Error> {
        issue(&self.issuer, &with_serial(CertificateParams::new([host.to_owned()])?))
    }

    /// Like [`certify`](Self::certify), but the certificate expires at `expiry`.
    pub fn certify_until(&self, host: &str, expiry: SystemTime) -> Result<Credentials, Error> {
        let mut params = with_serial(CertificateParams::new([host.to_owned()])?);
        params.not_after =
            date_time_ymd(1970, 1, 1) + expiry.duration_since(UNIX_EPOCH).unwrap_or_default();
        issue(&self.issuer, &params)
    }

    /// Returns the path of `file` in the temporary directory. The authority's own certificate is `ca.pem`.
    pub fn path(&self, file: &str) -> PathBuf {
        let directory = self.directory.get_or_init(|| {
            let directory = tempfile::tempdir().expect("a directory");
            fs::write(directory.path().join("ca.pem"), self.pem()).expect("it is written");
            directory
        });
        directory.path().join(file)
    }

    /// Issues a certificate for `host` that is valid until the end of `year`.
    ///
    /// The certificate has the same name as an authority from [`new`](Self::new), so OpenSSL rejects it as self-signed.
    pub fn sign(&self, name: &str, host: &str, year: i32) {
        self.sign_with(name, &until(for_host(host), year));
    }

    /// Like [`sign`](Self::sign), but with `host` as the common name, so that OpenSSL accepts the certificate.
    pub fn sign_for_openssl(&self, name: &str, host: &str, year: i32) {
        self.sign_with(name, &with_name(until(for_host(host), year), host));
    }

    /// Like [`sign`](Self::sign), but the certificate expires at `expiry`.
    pub fn sign_until(&self, name: &str, host: &str, expiry: SystemTime) {
        self.write(name, self.certify_until(host, expiry).expect("a certificate"));
    }

    /// Like [`sign`](Self::sign), but with an intermediate that expires at the end of `year`, before the certificate
    /// does.
    pub fn sign_through_intermediate(&self, name: &str, host: &str, year: i32) {
        let mut params = until(with_name(CertificateParams::default(), "intermediate"), year);
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let key = KeyPair::generate().expect("a key");
        let intermediate = Issuer::signed_by(params, key, &self.issuer).expect("an issuer");
        let mut credentials = issue(&intermediate, &for_host(host)).expect("a certificate");
        credentials.certificate += &intermediate.pem();
        self.write(name, credentials);
    }

    fn self_signed(
        mut params: CertificateParams,
        algorithm: &'static SignatureAlgorithm,
    ) -> Result<Self, Error> {
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let issuer = Issuer::self_signed(params, KeyPair::generate_for(algorithm)?)?;
        Ok(Self { issuer, directory: OnceLock::new() })
    }

    fn sign_with(&self, name: &str, params: &CertificateParams) {
        self.write(name, issue(&self.issuer, params).expect("a certificate"));
    }

    fn write(&self, name: &str, Credentials { certificate, key }: Credentials) {
        // Write the key first, so that a concurrent reader sees a mismatched pair and rejects it.
        fs::write(self.path(&format!("{name}.key")), key).expect("it is written");
        fs::write(self.path(&format!("{name}.pem")), certificate).expect("it is written");
    }
}

impl Default for Authority {
    fn default() -> Self {
        Self::new()
    }
}

fn issue(issuer: &Issuer, params: &CertificateParams) -> Result<Credentials, Error> {
    let key = KeyPair::generate_for(issuer.key().algorithm())?;
    Ok(Credentials { certificate: params.signed_by(&key, issuer)?.pem(), key: key.serialize_pem() })
}

fn for_host(host: &str) -> CertificateParams {
    CertificateParams::new([host.to_owned()]).expect("a host name")
}

fn with_name(mut params: CertificateParams, name: &str) -> CertificateParams {
    params.distinguished_name.push(DnType::CommonName, name);
    params
}

/// Sets a unique serial number of a fixed length.
fn with_serial(mut params: CertificateParams) -> CertificateParams {
    static NEXT: AtomicU64 = AtomicU64::new(1 << 62);
    params.serial_number = Some(NEXT.fetch_add(1, Ordering::Relaxed).into());
    params
}

fn until(mut params: CertificateParams, year: i32) -> CertificateParams {
    params.not_after = date_time_ymd(year, 12, 31);
    params
}
