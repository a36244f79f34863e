//! Random numbers, key exchange and private keys.

use std::sync::Arc;

use ring::agreement::{self, EphemeralPrivateKey, PublicKey, UnparsedPublicKey};
use ring::rand::{SecureRandom as _, SystemRandom};
use ring::signature::{self, EcdsaKeyPair, Ed25519KeyPair, KeyPair, RsaEncoding, RsaKeyPair};
use rustls::crypto::{
    ActiveKeyExchange, GetRandomFailed, KeyProvider, SecureRandom, SharedSecret, SupportedKxGroup,
};
use rustls::pki_types::{PrivateKeyDer, SubjectPublicKeyInfoDer, alg_id};
use rustls::sign::{Signer, SigningKey, public_key_to_spki};
use rustls::{Error, NamedGroup, PeerMisbehaved, SignatureAlgorithm, SignatureScheme as Scheme};

pub(super) static GROUPS: [Group; 3] = [
    Group(NamedGroup::X25519, &agreement::X25519),
    Group(NamedGroup::secp256r1, &agreement::ECDH_P256),
    Group(NamedGroup::secp384r1, &agreement::ECDH_P384),
];

#[derive(Debug)]
pub(super) struct Group(NamedGroup, &'static agreement::Algorithm);

struct Exchange(NamedGroup, PublicKey, EphemeralPrivateKey);

impl SupportedKxGroup for Group {
    fn start(&self) -> Result<Box<dyn ActiveKeyExchange>, Error> {
        let secret =
            EphemeralPrivateKey::generate(self.1, &SystemRandom::new()).or(Err(GetRandomFailed))?;
        Ok(Box::new(Exchange(
            self.0,
            secret.compute_public_key().or(Err(GetRandomFailed))?,
            secret,
        )))
    }

    fn name(&self) -> NamedGroup {
        self.0
    }
}

impl ActiveKeyExchange for Exchange {
    fn complete(self: Box<Self>, peer: &[u8]) -> Result<SharedSecret, Error> {
        let peer = UnparsedPublicKey::new(self.2.algorithm(), peer);
        agreement::agree_ephemeral(self.2, &peer, |shared| shared.into())
            .or(Err(PeerMisbehaved::InvalidKeyShare.into()))
    }

    fn pub_key(&self) -> &[u8] {
        self.1.as_ref()
    }

    fn group(&self) -> NamedGroup {
        self.0
    }
}

#[derive(Debug)]
pub(super) struct Keys;

impl SecureRandom for Keys {
    fn fill(&self, bytes: &mut [u8]) -> Result<(), GetRandomFailed> {
        SystemRandom::new().fill(bytes).or(Err(GetRandomFailed))
    }
}

impl KeyProvider for Keys {
    fn load_private_key(&self, key: PrivateKeyDer<'static>) -> Result<Arc<dyn SigningKey>, Error> {
        let der = key.secret_der();
        let key = PrivateKey::rsa(der)
            .or_else(|| PrivateKey::ecdsa(der))
            .or_else(|| PrivateKey::ed25519(der));
        Ok(Arc::new(key.ok_or_else(|| {
            Error::General("the key is not RSA, P-256, P-384 or Ed25519".to_owned())
        })?))
    }
}

/// A key with the ways in which it can sign, in order of preference.
#[derive(Debug)]
struct PrivateKey(SignatureAlgorithm, Vec<Signing>);

#[derive(Clone, Debug)]
enum Signing {
    Rsa(Scheme, Arc<RsaKeyPair>, &'static dyn RsaEncoding),
    Ecdsa(Scheme, Arc<EcdsaKeyPair>),
    Ed25519(Arc<Ed25519KeyPair>),
}

impl PrivateKey {
    fn rsa(der: &[u8]) -> Option<Self> {
        let pair =
            Arc::new(RsaKeyPair::from_pkcs8(der).or_else(|_| RsaKeyPair::from_der(der)).ok()?);
        let paddings: [(_, &dyn RsaEncoding); 4] = [
            (Scheme::RSA_PSS_SHA256, &signature::RSA_PSS_SHA256),
            (Scheme::RSA_PSS_SHA384, &signature::RSA_PSS_SHA384),
            (Scheme::RSA_PKCS1_SHA256, &signature::RSA_PKCS1_SHA256),
            (Scheme::RSA_PKCS1_SHA384, &signature::RSA_PKCS1_SHA384),
        ];
        let ways =
            paddings.map(|(scheme, padding)| Signing::Rsa(scheme, Arc::clone(&pair), padding));
        Some(Self(SignatureAlgorithm::RSA, ways.into()))
    }

    fn ecdsa(der: &[u8]) -> Option<Self> {
        let curves = [
            (Scheme::ECDSA_NISTP256_SHA256, &signature::ECDSA_P256_SHA256_ASN1_SIGNING),
            (Scheme::ECDSA_NISTP384_SHA384, &signature::ECDSA_P384_SHA384_ASN1_SIGNING),
        ];
        curves.into_iter().find_map(|(scheme, curve)| {
            let random = SystemRandom::new();
            let pair = match sec1::EcPrivateKey::try_from(der) {
                Ok(key) => EcdsaKeyPair::from_private_key_and_public_key(
                    curve,
                    key.private_key,
                    key.public_key?,
                    &random,
                ),
                Err(_) => EcdsaKeyPair::from_pkcs8(curve, der, &random),
            };
            Some(Self(
                SignatureAlgorithm::ECDSA,
                vec![Signing::Ecdsa(scheme, Arc::new(pair.ok()?))],
            ))
        })
    }

    fn ed25519(der: &[u8]) -> Option<Self> {
        let pair = Ed25519KeyPair::from_pkcs8_maybe_unchecked(der).ok()?;
        Some(Self(SignatureAlgorithm::ED25519, vec![Signing::Ed25519(Arc::new(pair))]))
    }
}

impl SigningKey for PrivateKey {
    fn choose_scheme(&self, offered: &[Scheme]) -> Option<Box<dyn Signer>> {
        Some(Box::new(self.1.iter().find(|way| offered.contains(&way.scheme()))?.clone()))
    }

    fn public_key(&self) -> Option<SubjectPublicKeyInfoDer<'_>> {
        Some(match self.1.first()? {
            Signing::Rsa(_, pair, _) => public_key_to_spki(&alg_id::RSA_ENCRYPTION, pair.public()),
            Signing::Ecdsa(Scheme::ECDSA_NISTP256_SHA256, pair) => {
                public_key_to_spki(&alg_id::ECDSA_P256, pair.public_key())
            }
            Signing::Ecdsa(_, pair) => public_key_to_spki(&alg_id::ECDSA_P384, pair.public_key()),
            Signing::Ed25519(pair) => public_key_to_spki(&alg_id::ED25519, pair.public_key()),
        })
    }

    fn algorithm(&self) -> SignatureAlgorithm {
        self.0
    }
}

impl Signer for Signing {
    fn sign(&self, message: &[u8]) -> Result<Vec<u8>, Error> {
        let signed = match self {
            Self::Rsa(_, pair, padding) => {
                let mut bytes = vec![0; pair.public().modulus_len()];
                pair.sign(*padding, &SystemRandom::new(), message, &mut bytes).and(Ok(bytes))
            }
            Self::Ecdsa(_, pair) => {
                pair.sign(&SystemRandom::new(), message).map(|it| it.as_ref().into())
            }
            Self::Ed25519(pair) => Ok(pair.sign(message).as_ref().into()),
        };
        signed.or(Err(Error::FailedToGetRandomBytes))
    }

    fn scheme(&self) -> Scheme {
        match *self {
            Self::Rsa(scheme, ..) | Self::Ecdsa(scheme, _) => scheme,
            Self::Ed25519(_) => Scheme::ED25519,
        }
    }
}
