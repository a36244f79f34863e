//! Generates the certificates of a server.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair};

use crate::error::Result;

/// Writes `ca.crt`, `server.crt` and `server.key` for `localhost`, and the unrelated authority `other.crt`.
pub(crate) fn write(directory: &Path) -> Result<()> {
    let authority = |name: &str| -> Result<_> {
        let mut params = CertificateParams::default();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params.distinguished_name.push(DnType::CommonName, name);
        let issuer = CertifiedIssuer::self_signed(params, KeyPair::generate()?)?;
        fs::write(directory.join(name), issuer.pem())?;
        Ok(issuer)
    };
    authority("other.crt")?;
    let (ca, key) = (authority("ca.crt")?, KeyPair::generate()?);
    let certificate = CertificateParams::new(["localhost".to_owned()])?.signed_by(&key, &ca)?;
    fs::write(directory.join("server.crt"), certificate.pem())?;
    let key_file = directory.join("server.key");
    fs::write(&key_file, key.serialize_pem())?;
    Ok(fs::set_permissions(key_file, fs::Permissions::from_mode(0o600))?)
}
