//! Java's own format: a list of entries with big-endian lengths, and a digest at the end.

use super::ber::{OCTET_STRING, Reader, SEQUENCE};
use crate::tls::key_store::error::StoreProblem::{self, Damaged};
use ring::digest::{Context, Digest, SHA1_FOR_LEGACY_USE_ONLY, SHA1_OUTPUT_LEN};
use subtle::ConstantTimeEq;

/// The format hashes this text between the password and the entries.
const DIGEST_TEXT: &[u8] = b"Mighty Aphrodite";
const KEY_PROTECTOR: &str = "1.3.6.1.4.1.42.2.17.1.1";
const KEY_ENTRY: usize = 1;
const TRUSTED_ENTRY: usize = 2;
const DATE_BYTES: usize = 8;

struct Entries<'a> {
    keys: Vec<KeyEntry<'a>>,
    trusted: Vec<Vec<u8>>,
}

struct KeyEntry<'a> {
    protected_key: &'a [u8],
    chain: Vec<Vec<u8>>,
}

/// The only key in PKCS #8 form, and its chain.
pub(super) fn key(bytes: &[u8], password: &str) -> Result<(Vec<u8>, Vec<Vec<u8>>), StoreProblem> {
    let password = encode(password);
    let mut keys = read_entries(bytes, &password)?.keys;
    let entry = keys.pop().ok_or(StoreProblem::NoKey)?;
    if !keys.is_empty() {
        return Err(StoreProblem::SeveralKeys);
    }
    Ok((decrypt_key(entry.protected_key, &password)?, entry.chain))
}

pub(super) fn trusted(bytes: &[u8], password: &str) -> Result<Vec<Vec<u8>>, StoreProblem> {
    Ok(read_entries(bytes, &encode(password))?.trusted)
}

fn encode(password: &str) -> Vec<u8> {
    password.encode_utf16().flat_map(u16::to_be_bytes).collect()
}

fn read_entries<'a>(bytes: &'a [u8], password: &[u8]) -> Result<Entries<'a>, StoreProblem> {
    let (body, digest) = bytes.split_last_chunk::<SHA1_OUTPUT_LEN>().ok_or(Damaged)?;
    if !is_equal(&sha1(&[password, DIGEST_TEXT, body]), digest) {
        return Err(StoreProblem::WrongPassword);
    }
    let mut input = Input(body);
    let _magic = input.number(4)?;
    let has_certificate_types = match input.number(4)? {
        1 => false,
        2 => true,
        _ => return Err(Damaged),
    };
    let mut entries = Entries { keys: Vec::new(), trusted: Vec::new() };
    for _ in 0..input.number(4)? {
        let kind = input.number(4)?;
        let _alias = input.with_length(2)?;
        input.take(DATE_BYTES)?;
        match kind {
            KEY_ENTRY => {
                let protected_key = input.with_length(4)?;
                let mut chain = Vec::new();
                for _ in 0..input.number(4)? {
                    chain.push(input.certificate(has_certificate_types)?);
                }
                entries.keys.push(KeyEntry { protected_key, chain });
            }
            TRUSTED_ENTRY => entries.trusted.push(input.certificate(has_certificate_types)?),
            _ => return Err(Damaged),
        }
    }
    Ok(entries)
}

/// The key is combined with a chain of hashes, and lies between their seed and its own hash.
fn decrypt_key(protected_key: &[u8], password: &[u8]) -> Result<Vec<u8>, StoreProblem> {
    let mut fields = Reader::new(protected_key).enter(SEQUENCE)?;
    let (oid, _) = fields.identified()?;
    if oid != KEY_PROTECTOR {
        return Err(StoreProblem::UnsupportedAlgorithm(oid));
    }
    let data = fields.bytes(OCTET_STRING)?;
    let (seed, rest) = data.split_first_chunk::<SHA1_OUTPUT_LEN>().ok_or(Damaged)?;
    let (encrypted, check) = rest.split_last_chunk::<SHA1_OUTPUT_LEN>().ok_or(Damaged)?;
    let mut key = Vec::with_capacity(encrypted.len());
    let mut mask = sha1(&[password, seed]);
    for chunk in encrypted.chunks(SHA1_OUTPUT_LEN) {
        key.extend(chunk.iter().zip(mask.as_ref()).map(|(byte, mask)| byte ^ mask));
        mask = sha1(&[password, mask.as_ref()]);
    }
    if !is_equal(&sha1(&[password, &key]), check) {
        return Err(StoreProblem::WrongKeyPassword);
    }
    Ok(key)
}

fn sha1(parts: &[&[u8]]) -> Digest {
    let mut context = Context::new(&SHA1_FOR_LEGACY_USE_ONLY);
    for part in parts {
        context.update(part);
    }
    context.finish()
}

fn is_equal(digest: &Digest, expected: &[u8]) -> bool {
    digest.as_ref().ct_eq(expected).into()
}

struct Input<'a>(&'a [u8]);

impl<'a> Input<'a> {
    fn take(&mut self, length: usize) -> Result<&'a [u8], StoreProblem> {
        self.0.split_off(..length).ok_or(Damaged)
    }

    fn number(&mut self, width: usize) -> Result<usize, StoreProblem> {
        Ok(self.take(width)?.iter().fold(0, |number, byte| number << 8 | usize::from(*byte)))
    }

    /// Takes a length of `width` bytes, and then that many bytes.
    fn with_length(&mut self, width: usize) -> Result<&'a [u8], StoreProblem> {
        let length = self.number(width)?;
        self.take(length)
    }

    fn certificate(&mut self, has_type: bool) -> Result<Vec<u8>, StoreProblem> {
        if has_type {
            self.with_length(2)?;
        }
        Ok(self.with_length(4)?.to_vec())
    }
}
