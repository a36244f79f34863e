//! Reads the PEM files that the URL parameters `sslrootcert`, `sslcert` and `sslkey` name.

use std::fs::File;
use std::io::{self, Read};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};

use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};

use crate::backend::error::Error;
use crate::backend::task::locked;
use crate::backend::url::Url;

const FILE_MAX: u64 = 4 << 20;

pub(crate) struct TlsFiles {
    /// The trusted authorities, if they differ from those of the system.
    pub(crate) roots: Option<PemFile<CertificateDer<'static>>>,
    /// The client's certificate chain and private key.
    pub(crate) identity:
        Option<(PemFile<CertificateDer<'static>>, PemFile<PrivateKeyDer<'static>>)>,
}

/// A file that may be renewed while the client runs.
pub(crate) struct PemFile<T> {
    path: PathBuf,
    latest: Mutex<Arc<Pem<T>>>,
}

/// The contents of a PEM file with at least one item.
pub(crate) struct Pem<T> {
    pub(crate) text: Vec<u8>,
    pub(crate) items: Vec<T>,
}

impl TlsFiles {
    /// Removes the parameters from `url`, and reads their files.
    pub(in crate::backend) fn take(url: &mut Url) -> Result<Self, Error> {
        let (chain, key) = (PemFile::take(url, "sslcert")?, PemFile::take(url, "sslkey")?);
        if chain.is_some() != key.is_some() {
            return Err(Error::invalid(
                "sslcert and sslkey must be given together; name an authority with sslrootcert",
            ));
        }
        Ok(Self { roots: PemFile::take(url, "sslrootcert")?, identity: chain.zip(key) })
    }
}

impl<T: PemObject> PemFile<T> {
    fn take(url: &mut Url, parameter: &str) -> Result<Option<Self>, Error> {
        let Some(name) = url.take(parameter) else { return Ok(None) };
        let invalid =
            |error| Error::invalid(format_args!("cannot read {parameter} {name}: {error}"));
        let path = std::path::absolute(&name).map_err(invalid)?;
        Ok(Some(Self { latest: Mutex::new(read(&path).map_err(invalid)?), path }))
    }

    /// Reads the file again. Returns the previous contents if it is a pipe, was deleted or is half written.
    pub(crate) fn current(&self) -> Arc<Pem<T>> {
        let mut latest = locked(&self.latest);
        if let Some(Ok(renewed)) = self.path.is_file().then(|| read(&self.path)) {
            *latest = renewed;
        }
        Arc::clone(&latest)
    }
}

fn read<T: PemObject>(path: &Path) -> io::Result<Arc<Pem<T>>> {
    let mut text = Vec::new();
    if File::open(path)?.take(FILE_MAX + 1).read_to_end(&mut text)? as u64 > FILE_MAX {
        return Err(io::Error::other("the file exceeds 4 MiB"));
    }
    // PEM is ASCII, so this removes a byte order mark and converts UTF-16.
    text.retain(|&byte| byte != 0 && byte.is_ascii());
    match T::pem_slice_iter(&text).collect::<Result<Vec<_>, _>>() {
        Ok(items) if !items.is_empty() => Ok(Arc::new(Pem { text, items })),
        _ => Err(io::Error::other(
            "the file has no valid, unencrypted PEM section of the expected type",
        )),
    }
}
