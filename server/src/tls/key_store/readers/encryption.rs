//! Data that is encrypted with a password, by the schemes of RFC 7292 and RFC 8018.

use super::ber::{INTEGER, OCTET_STRING, Reader, SEQUENCE};
use super::derivation::{Derivation, Password, Purpose};
use crate::tls::key_store::error::StoreProblem::{self, UnsupportedAlgorithm};
use cbc::cipher::block_padding::Pkcs7;
use cbc::cipher::{BlockCipherDecrypt, BlockModeDecrypt, InnerIvInit, KeyInit};
use ring::{digest, pbkdf2};

const PBES2: &str = "1.2.840.113549.1.5.13";
const PBKDF2: &str = "1.2.840.113549.1.5.12";
const HMAC_SHA1: &str = "1.2.840.113549.2.7";
/// The block size of DES and RC2.
const SHORT_IV_BYTES: usize = 8;

pub(super) struct Encrypted {
    scheme: Scheme,
    derivation: Derivation,
    cipher: Cipher,
    data: Vec<u8>,
}

enum Scheme {
    Pkcs12,
    Pbes1Md5,
    Pbes2 { function: pbkdf2::Algorithm, hash_bytes: usize, iv: Vec<u8> },
}

#[derive(Clone, Copy)]
enum Cipher {
    Aes128,
    Aes192,
    Aes256,
    Des,
    TripleDes,
    Rc2 { key_bytes: usize },
}

impl Encrypted {
    /// Takes an algorithm, and then the data, which has the tag `data_tag`.
    pub(super) fn parse(fields: &mut Reader<'_>, data_tag: u8) -> Result<Self, StoreProblem> {
        let (oid, mut parameters) = fields.identified()?;
        let data = fields.bytes(data_tag)?;
        let (scheme, cipher) = match oid.as_str() {
            PBES2 => return Self::parse_pbes2(parameters.enter(SEQUENCE)?, data),
            "1.2.840.113549.1.5.3" => (Scheme::Pbes1Md5, Cipher::Des),
            "1.2.840.113549.1.12.1.3" => (Scheme::Pkcs12, Cipher::TripleDes),
            "1.2.840.113549.1.12.1.5" => (Scheme::Pkcs12, Cipher::Rc2 { key_bytes: 16 }),
            "1.2.840.113549.1.12.1.6" => (Scheme::Pkcs12, Cipher::Rc2 { key_bytes: 5 }),
            _ => return Err(UnsupportedAlgorithm(oid)),
        };
        let derivation = Derivation::parse(&mut parameters.enter(SEQUENCE)?)?;
        Ok(Self { scheme, derivation, cipher, data })
    }

    /// Takes an `EncryptedPrivateKeyInfo`.
    pub(super) fn parse_key(reader: &mut Reader<'_>) -> Result<Self, StoreProblem> {
        Self::parse(&mut reader.enter(SEQUENCE)?, OCTET_STRING)
    }

    fn parse_pbes2(mut parameters: Reader<'_>, data: Vec<u8>) -> Result<Self, StoreProblem> {
        let (oid, mut function) = parameters.identified()?;
        // Java has no other function. scrypt could also ask for any amount of memory.
        if oid != PBKDF2 {
            return Err(UnsupportedAlgorithm(oid));
        }
        let mut fields = function.enter(SEQUENCE)?;
        let derivation = Derivation::parse(&mut fields)?;
        if fields.is_at(INTEGER) {
            // The length of the key follows from the cipher.
            fields.number()?;
        }
        let oid = if fields.is_empty() { HMAC_SHA1.to_owned() } else { fields.identified()?.0 };
        let (function, hash_bytes) = match oid.as_str() {
            HMAC_SHA1 => (pbkdf2::PBKDF2_HMAC_SHA1, digest::SHA1_OUTPUT_LEN),
            "1.2.840.113549.2.9" => (pbkdf2::PBKDF2_HMAC_SHA256, digest::SHA256_OUTPUT_LEN),
            "1.2.840.113549.2.10" => (pbkdf2::PBKDF2_HMAC_SHA384, digest::SHA384_OUTPUT_LEN),
            "1.2.840.113549.2.11" => (pbkdf2::PBKDF2_HMAC_SHA512, digest::SHA512_OUTPUT_LEN),
            _ => return Err(UnsupportedAlgorithm(oid)),
        };
        let (oid, mut iv) = parameters.identified()?;
        let cipher = match oid.as_str() {
            "2.16.840.1.101.3.4.1.2" => Cipher::Aes128,
            "2.16.840.1.101.3.4.1.22" => Cipher::Aes192,
            "2.16.840.1.101.3.4.1.42" => Cipher::Aes256,
            "1.2.840.113549.3.7" => Cipher::TripleDes,
            _ => return Err(UnsupportedAlgorithm(oid)),
        };
        let scheme = Scheme::Pbes2 { function, hash_bytes, iv: iv.bytes(OCTET_STRING)? };
        Ok(Self { scheme, derivation, cipher, data })
    }

    /// The cost of [`Self::decrypt`].
    pub(super) fn rounds(&self) -> u64 {
        let key_bytes = self.cipher.key_bytes();
        self.derivation.rounds(match self.scheme {
            // One more hash yields the IV.
            Scheme::Pkcs12 => key_bytes.div_ceil(digest::SHA1_OUTPUT_LEN) + 1,
            Scheme::Pbes1Md5 => 1,
            Scheme::Pbes2 { hash_bytes, .. } => key_bytes.div_ceil(hash_bytes),
        })
    }

    /// Returns an ASN.1 sequence.
    pub(super) fn decrypt(self, password: &Password<'_>) -> Result<Vec<u8>, StoreProblem> {
        let Self { scheme, derivation, cipher, mut data } = self;
        let (key, iv) = match scheme {
            Scheme::Pkcs12 => {
                let sha1 = &digest::SHA1_FOR_LEGACY_USE_ONLY;
                let key = derivation.pkcs12(sha1, password, Purpose::Key, cipher.key_bytes());
                (key, derivation.pkcs12(sha1, password, Purpose::Iv, SHORT_IV_BYTES))
            }
            Scheme::Pbes1Md5 => {
                let hash = derivation.pbkdf1_md5(password);
                let (key, iv) = hash.split_at(cipher.key_bytes());
                (key.to_vec(), iv.to_vec())
            }
            Scheme::Pbes2 { function, iv, .. } => {
                (derivation.pbkdf2(function, password, cipher.key_bytes()), iv)
            }
        };
        // With one of 256 wrong passwords, the padding looks right.
        let plain = cipher.decrypt(&key, &iv, &mut data).filter(|plain| is_one_sequence(plain));
        plain.map(<[u8]>::to_vec).ok_or(StoreProblem::WrongPassword)
    }
}

impl Cipher {
    const fn key_bytes(self) -> usize {
        match self {
            Self::Des => 8,
            Self::Aes128 => 16,
            Self::Aes192 | Self::TripleDes => 24,
            Self::Aes256 => 32,
            Self::Rc2 { key_bytes } => key_bytes,
        }
    }

    fn decrypt<'a>(self, key: &[u8], iv: &[u8], data: &'a mut [u8]) -> Option<&'a [u8]> {
        match self {
            Self::Aes128 => decrypt_cbc::<aes::Aes128Dec>(key, iv, data),
            Self::Aes192 => decrypt_cbc::<aes::Aes192Dec>(key, iv, data),
            Self::Aes256 => decrypt_cbc::<aes::Aes256Dec>(key, iv, data),
            Self::Des => decrypt_cbc::<des::Des>(key, iv, data),
            Self::TripleDes => decrypt_cbc::<des::TdesEde3>(key, iv, data),
            Self::Rc2 { .. } => decrypt_cbc::<rc2::Rc2>(key, iv, data),
        }
    }
}

fn decrypt_cbc<'a, C: BlockCipherDecrypt + KeyInit>(
    key: &[u8],
    iv: &[u8],
    data: &'a mut [u8],
) -> Option<&'a [u8]> {
    let decryptor = cbc::Decryptor::inner_iv_slice_init(C::new_from_slice(key).ok()?, iv).ok()?;
    decryptor.decrypt_padded::<Pkcs7>(data).ok()
}

fn is_one_sequence(bytes: &[u8]) -> bool {
    let mut reader = Reader::new(bytes);
    reader.enter(SEQUENCE).is_ok() && reader.is_empty()
}
