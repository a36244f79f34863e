//! The certificates of a site with TLS.

use std::sync::LazyLock;
use std::time::SystemTime;

use machines::{Machine, Tree};
use testkit::{Authority, Credentials};

/// The options of `run` that give each of the certificates below its role.
pub(crate) const ROLES: &str = "--readers dashboard --writers app --admins ops";
pub(crate) const READER: &str = "dashboard";
pub(crate) const WRITER: &str = "app";
pub(crate) const ADMIN: &str = "ops";

const AUTHORITY_PATH: &str = "/ca.pem";

static AUTHORITY: LazyLock<Authority> = LazyLock::new(Authority::with_fixed_lengths);

/// Returns the paths of the authority, the certificate and the key for `name`, after putting them on `machine`.
pub(crate) fn provide(machine: &Machine, name: &str) -> [String; 3] {
    let paths = [AUTHORITY_PATH.to_owned(), format!("/{name}.pem"), format!("/{name}.key")];
    if machine.copy(&paths[1]).is_none() {
        machine.put(&paths[0], Some(&Tree::File(AUTHORITY.pem().into())));
        issue(name).iter().for_each(|(path, file)| machine.put(path, Some(file)));
    }
    paths
}

/// Puts a certificate for `name` on `machine` that another authority has signed.
pub(crate) fn provide_foreign(machine: &Machine, name: &str) {
    issue_by(&Authority::with_fixed_lengths(), name)
        .iter()
        .for_each(|(path, file)| machine.put(path, Some(file)));
}

/// Returns the path of the authority's file, and the certificate of another authority.
pub(crate) fn foreign_authority() -> (String, Tree) {
    (AUTHORITY_PATH.to_owned(), Tree::File(Authority::with_fixed_lengths().pem().into()))
}

/// Returns a new certificate and its key, with their paths.
pub(crate) fn issue(name: &str) -> [(String, Tree); 2] {
    issue_by(&AUTHORITY, name)
}

/// Like [`issue`], for a certificate that expires at `expiry`.
pub(crate) fn issue_until(name: &str, expiry: SystemTime) -> [(String, Tree); 2] {
    files(name, AUTHORITY.certify_until(name, expiry).expect("a valid name"))
}

fn issue_by(authority: &Authority, name: &str) -> [(String, Tree); 2] {
    files(name, authority.certify(name).expect("a valid name"))
}

fn files(name: &str, Credentials { certificate, key }: Credentials) -> [(String, Tree); 2] {
    [("pem", certificate), ("key", key)]
        .map(|(suffix, text)| (format!("/{name}.{suffix}"), Tree::File(text.into())))
}
