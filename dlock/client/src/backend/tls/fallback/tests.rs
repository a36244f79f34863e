//! Runs the fallback against the provider of `rustls`, which the tests' other dependencies enable.

use std::collections::BTreeSet;
use std::io::{Read, Write};
use std::process::Command;
use std::sync::Arc;

use rustls::InconsistentKeys::KeyMismatch;
use rustls::crypto::CryptoProvider;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::server::WebPkiClientVerifier;
use rustls::sign::CertifiedKey;
use rustls::{
    ClientConfig, ClientConnection, Connection, Error, RootCertStore, ServerConfig,
    ServerConnection,
};

/// Returns a key from the `openssl` command `generate`, with a self-signed certificate.
fn identity(generate: &str) -> Vec<u8> {
    let script = format!(
        "openssl {generate} >key; cat key
        openssl req -x509 -key key -subj /CN=db -addext subjectAltName=DNS:db -addext basicConstraints=CA:false"
    );
    let directory = tempfile::tempdir().unwrap();
    Command::new("sh").args(["-ec", &script]).current_dir(&directory).output().unwrap().stdout
}

/// Returns a client with the provider `ours` and a server, which both authenticate with `pem`.
fn pair(ours: CryptoProvider, pem: &[u8]) -> [Connection; 2] {
    let chain = vec![CertificateDer::from_pem_slice(pem).unwrap()];
    let key = || PrivateKeyDer::from_pem_slice(pem).unwrap();
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(chain.clone());
    let theirs =
        Arc::new(super::super::enabled::provider().expect("the feature `ring` is detected"));
    let verifier =
        WebPkiClientVerifier::builder_with_provider(roots.clone().into(), theirs.clone());
    let server =
        ServerConfig::builder_with_provider(theirs).with_safe_default_protocol_versions().unwrap();
    let server = server
        .with_client_cert_verifier(verifier.build().unwrap())
        .with_single_cert(chain.clone(), key());
    let client = ClientConfig::builder_with_provider(ours.into())
        .with_safe_default_protocol_versions()
        .unwrap();
    let client = client.with_root_certificates(roots).with_client_auth_cert(chain, key());
    [
        ClientConnection::new(client.unwrap().into(), "db".try_into().unwrap()).unwrap().into(),
        ServerConnection::new(server.unwrap().into()).unwrap().into(),
    ]
}

fn send(from: &mut Connection, text: &[u8]) -> Vec<u8> {
    from.writer().write_all(text).unwrap();
    let mut bytes = Vec::new();
    while from.write_tls(&mut bytes).unwrap() > 0 {}
    bytes
}

fn receive(to: &mut Connection, mut bytes: &[u8]) -> Result<Vec<u8>, Error> {
    let mut text = Vec::new();
    while !bytes.is_empty() {
        to.read_tls(&mut bytes).unwrap();
        let length = to.process_new_packets()?.plaintext_bytes_to_read();
        to.reader().take(length as u64).read_to_end(&mut text).unwrap();
    }
    Ok(text)
}

#[test]
fn every_suite_group_and_key_interoperates_and_detects_damage() {
    if !testkit::program::has("openssl") {
        return;
    }
    let (all, mut used) = (super::provider(), BTreeSet::new());
    for generate in [
        "genrsa",
        "genrsa -traditional",
        "ecparam -genkey -name prime256v1",
        "genpkey -algorithm EC -pkeyopt group:P-384",
        "genpkey -algorithm ed25519",
    ] {
        let pem = identity(generate);
        let key = all
            .key_provider
            .load_private_key(PrivateKeyDer::from_pem_slice(&pem).unwrap())
            .unwrap();
        let keys_match = |pem: &[u8]| {
            let chain = vec![CertificateDer::from_pem_slice(pem).unwrap()];
            CertifiedKey::new(chain, Arc::clone(&key)).keys_match()
        };
        assert_eq!(keys_match(&pem), Ok(()), "{generate}");
        assert_eq!(keys_match(&identity(generate)), Err(KeyMismatch.into()), "{generate}");
        for &suite in
            all.cipher_suites.iter().filter(|it| it.usable_for_signature_algorithm(key.algorithm()))
        {
            for (index, &group) in all.kx_groups.iter().enumerate() {
                let ours = CryptoProvider {
                    cipher_suites: vec![suite],
                    kx_groups: vec![group],
                    ..all.clone()
                };
                let [mut client, mut server] = pair(ours, &pem);
                for text in [&[][..], &[], &[7; 40_000]] {
                    assert_eq!(receive(&mut server, &send(&mut client, text)).unwrap(), text);
                    assert_eq!(receive(&mut client, &send(&mut server, text)).unwrap(), text);
                }
                let [first, second] = [(); 2].map(|()| send(&mut client, &[0; 32]));
                assert_ne!(first[..32], second[..32], "{suite:?} repeats a nonce");
                let mut record = send(&mut server, b"granted");
                match index {
                    0 => record[13] ^= 1,
                    1 => record = record.repeat(2),
                    _ => record = [&record[..4], &[3], &record[5..8]].concat(),
                }
                assert_eq!(receive(&mut client, &record), Err(Error::DecryptError), "{suite:?}");
                used.insert(u16::from(suite.suite()));
            }
        }
    }
    assert_eq!(used.len(), all.cipher_suites.len());
}
