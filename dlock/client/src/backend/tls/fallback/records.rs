//! The protection of records in TLS 1.3 (RFC 8446, section 5.2), and with AES-GCM in TLS 1.2 (RFC 5288).

use ring::aead::{self, Aad, LessSafeKey, UnboundKey};
use rustls::crypto::cipher::{
    AeadKey, InboundOpaqueMessage, InboundPlainMessage, Iv, KeyBlockShape, MessageDecrypter,
    MessageEncrypter, NONCE_LEN, Nonce, OutboundOpaqueMessage, OutboundPlainMessage,
    PrefixedPayload, Tls12AeadAlgorithm, Tls13AeadAlgorithm, UnsupportedOperationError,
    make_tls12_aad, make_tls13_aad,
};
use rustls::{ConnectionTrafficSecrets, ContentType, Error, ProtocolVersion};

const TAG: usize = 16;
/// The length of the part of the nonce that a record of TLS 1.2 carries.
const EXPLICIT: usize = 8;
const SALT: usize = NONCE_LEN - EXPLICIT;
const PLAINTEXT_MAX: usize = 1 << 14;

pub(super) struct Aead(pub(super) &'static aead::Algorithm);

/// One direction of a connection.
struct Direction {
    key: LessSafeKey,
    iv: Iv,
}

struct Tls12(Direction);
struct Tls13(Direction);

impl Aead {
    fn direction(&self, key: &AeadKey, iv: Iv) -> Direction {
        let key = UnboundKey::new(self.0, key.as_ref()).expect("the key has the requested length");
        Direction { key: LessSafeKey::new(key), iv }
    }
}

impl Direction {
    /// Encrypts `payload` after its first `clear` bytes, and appends the tag.
    fn seal(
        &self,
        nonce: &Nonce,
        header: &[u8],
        payload: &mut PrefixedPayload,
        clear: usize,
    ) -> Result<(), Error> {
        let nonce = aead::Nonce::assume_unique_for_key(nonce.0);
        let tag = self.key.seal_in_place_separate_tag(
            nonce,
            Aad::from(header),
            &mut payload.as_mut()[clear..],
        );
        tag.map(|tag| payload.extend_from_slice(tag.as_ref())).or(Err(Error::EncryptError))
    }

    /// Verifies and decrypts `sealed`, and returns the length of the plaintext.
    fn open(&self, nonce: &[u8], header: &[u8], sealed: &mut [u8]) -> Result<usize, Error> {
        let opened = aead::Nonce::try_assume_unique_for_key(nonce)
            .and_then(|it| self.key.open_in_place(it, Aad::from(header), sealed));
        opened.map(|plaintext| plaintext.len()).or(Err(Error::DecryptError))
    }
}

impl Tls13AeadAlgorithm for Aead {
    fn encrypter(&self, key: AeadKey, iv: Iv) -> Box<dyn MessageEncrypter> {
        Box::new(Tls13(self.direction(&key, iv)))
    }

    fn decrypter(&self, key: AeadKey, iv: Iv) -> Box<dyn MessageDecrypter> {
        Box::new(Tls13(self.direction(&key, iv)))
    }

    fn key_len(&self) -> usize {
        self.0.key_len()
    }

    fn extract_keys(
        &self,
        _: AeadKey,
        _: Iv,
    ) -> Result<ConnectionTrafficSecrets, UnsupportedOperationError> {
        Err(UnsupportedOperationError)
    }
}

impl MessageEncrypter for Tls13 {
    fn encrypt(
        &mut self,
        record: OutboundPlainMessage<'_>,
        sequence: u64,
    ) -> Result<OutboundOpaqueMessage, Error> {
        let length = self.encrypted_payload_len(record.payload.len());
        let mut payload = PrefixedPayload::with_capacity(length);
        payload.extend_from_chunks(&record.payload);
        payload.extend_from_slice(&[record.typ.into()]);
        self.0.seal(&Nonce::new(&self.0.iv, sequence), &make_tls13_aad(length), &mut payload, 0)?;
        Ok(OutboundOpaqueMessage::new(
            ContentType::ApplicationData,
            ProtocolVersion::TLSv1_2,
            payload,
        ))
    }

    fn encrypted_payload_len(&self, plaintext: usize) -> usize {
        plaintext + 1 + TAG
    }
}

impl MessageDecrypter for Tls13 {
    fn decrypt<'a>(
        &mut self,
        mut record: InboundOpaqueMessage<'a>,
        sequence: u64,
    ) -> Result<InboundPlainMessage<'a>, Error> {
        let (nonce, header) =
            (Nonce::new(&self.0.iv, sequence), make_tls13_aad(record.payload.len()));
        let length = self.0.open(&nonce.0, &header, &mut record.payload)?;
        record.payload.truncate(length);
        record.into_tls13_unpadded_message()
    }
}

impl Tls12AeadAlgorithm for Aead {
    fn encrypter(&self, key: AeadKey, salt: &[u8], first: &[u8]) -> Box<dyn MessageEncrypter> {
        Box::new(Tls12(self.direction(&key, Iv::copy(&[salt, first].concat()))))
    }

    fn decrypter(&self, key: AeadKey, salt: &[u8]) -> Box<dyn MessageDecrypter> {
        Box::new(Tls12(self.direction(&key, Iv::copy(&[salt, &[0; EXPLICIT]].concat()))))
    }

    fn key_block_shape(&self) -> KeyBlockShape {
        KeyBlockShape {
            enc_key_len: self.0.key_len(),
            fixed_iv_len: SALT,
            explicit_nonce_len: EXPLICIT,
        }
    }

    fn extract_keys(
        &self,
        _: AeadKey,
        _: &[u8],
        _: &[u8],
    ) -> Result<ConnectionTrafficSecrets, UnsupportedOperationError> {
        Err(UnsupportedOperationError)
    }
}

impl MessageEncrypter for Tls12 {
    fn encrypt(
        &mut self,
        record: OutboundPlainMessage<'_>,
        sequence: u64,
    ) -> Result<OutboundOpaqueMessage, Error> {
        let (nonce, length) = (Nonce::new(&self.0.iv, sequence), record.payload.len());
        let mut payload = PrefixedPayload::from(&nonce.0[SALT..]);
        payload.extend_from_chunks(&record.payload);
        self.0.seal(
            &nonce,
            &make_tls12_aad(sequence, record.typ, record.version, length),
            &mut payload,
            EXPLICIT,
        )?;
        Ok(OutboundOpaqueMessage::new(record.typ, record.version, payload))
    }

    fn encrypted_payload_len(&self, plaintext: usize) -> usize {
        EXPLICIT + plaintext + TAG
    }
}

impl MessageDecrypter for Tls12 {
    fn decrypt<'a>(
        &mut self,
        mut record: InboundOpaqueMessage<'a>,
        sequence: u64,
    ) -> Result<InboundPlainMessage<'a>, Error> {
        let length = record.payload.len().checked_sub(EXPLICIT + TAG).ok_or(Error::DecryptError)?;
        if length > PLAINTEXT_MAX {
            return Err(Error::PeerSentOversizedRecord);
        }
        let header = make_tls12_aad(sequence, record.typ, record.version, length);
        let (explicit, sealed) = record.payload.split_at_mut(EXPLICIT);
        self.0.open(&[&self.0.iv.as_ref()[..SALT], explicit].concat(), &header, sealed)?;
        Ok(record.into_plain_message_range(EXPLICIT..EXPLICIT + length))
    }
}
