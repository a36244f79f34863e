//! Generates the certificates of a server.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use testkit::{Authority, Credentials};

use crate::error::Result;

/// Writes `ca.crt`, `server.crt` and `server.key` for `localhost`, and the unrelated authority `other.crt`.
pub(crate) fn write(directory: &Path) -> Result<()> {
    let authority = |name: &str| -> Result<_> {
        let issuer = Authority::named(name)?;
        fs::write(directory.join(name), issuer.pem())?;
        Ok(issuer)
    };
    authority("other.crt")?;
    let Credentials { certificate, key } = authority("ca.crt")?.certify("localhost")?;
    fs::write(directory.join("server.crt"), certificate)?;
    let key_file = directory.join("server.key");
    fs::write(&key_file, key)?;
    Ok(fs::set_permissions(key_file, fs::Permissions::from_mode(0o600))?)
}
