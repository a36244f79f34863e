//! Loads the TLS credentials of a drill.

use std::fmt::Display;
use std::path::Path;

use cluster::net::{Tls, TlsError};

/// The name of the file with the trusted issuers.
pub(super) const AUTHORITY: &str = "ca.pem";

/// Loads the credentials of `owner`, which is a node or a client, from `directory`.
pub(super) fn load(directory: &Path, owner: impl Display) -> Result<Tls, TlsError> {
    let file = |extension| directory.join(format!("{owner}.{extension}"));
    Tls::from_pem_files(directory.join(AUTHORITY), file("pem"), file("key"))
}
