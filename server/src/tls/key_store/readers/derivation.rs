//! Derives keys from a password, and limits the work that a store may ask for.

use super::ber::{OCTET_STRING, Reader};
use crate::tls::key_store::error::StoreProblem;
use crate::tls::key_store::settings::MAX_ROUNDS;
use md5::{Digest, Md5};
use ring::{digest, pbkdf2};
use std::num::NonZeroU32;

/// The rounds of hashing that a store has left.
pub(super) struct Budget(u64);

impl Budget {
    pub(super) const fn new() -> Self {
        Self(MAX_ROUNDS)
    }

    pub(super) fn spend(&mut self, rounds: u64) -> Result<(), StoreProblem> {
        self.0 = self.0.checked_sub(rounds).ok_or(StoreProblem::TooManyRounds)?;
        Ok(())
    }
}

/// A password in the encodings that the algorithms need.
pub(super) struct Password<'a> {
    utf8: &'a [u8],
    terminated_utf16: Vec<u8>,
}

impl<'a> Password<'a> {
    /// Some programs encode an empty password without its terminator.
    pub(super) const ABSENT: Self = Self { utf8: &[], terminated_utf16: Vec::new() };

    pub(super) fn new(text: &'a str) -> Self {
        let units = text.encode_utf16().chain([0]);
        Self { utf8: text.as_bytes(), terminated_utf16: units.flat_map(u16::to_be_bytes).collect() }
    }
}

/// What the function of PKCS12 derives.
#[derive(Clone, Copy)]
pub(super) enum Purpose {
    Key = 1,
    Iv = 2,
    Mac = 3,
}

/// The parameters that all functions have.
pub(super) struct Derivation {
    salt: Vec<u8>,
    iterations: NonZeroU32,
}

impl Derivation {
    /// Takes the salt and the number of iterations, which a MAC omits if it is 1.
    pub(super) fn parse(fields: &mut Reader<'_>) -> Result<Self, StoreProblem> {
        let salt = fields.bytes(OCTET_STRING)?;
        let iterations = if fields.is_empty() { 1 } else { fields.number()? };
        let iterations = u32::try_from(iterations).map_err(|_| StoreProblem::TooManyRounds)?;
        Ok(Self { salt, iterations: NonZeroU32::new(iterations).ok_or(StoreProblem::Damaged)? })
    }

    /// The rounds for a result that is as long as `hashes` outputs of the hash function.
    pub(super) fn rounds(&self, hashes: usize) -> u64 {
        u64::from(self.iterations.get()) * hashes as u64
    }

    /// PBKDF1 of RFC 8018.
    pub(super) fn pbkdf1_md5(&self, password: &Password<'_>) -> [u8; 16] {
        let first = Md5::digest([password.utf8, &self.salt].concat());
        (1..self.iterations.get()).fold(first, |hash, _| Md5::digest(hash)).into()
    }

    pub(super) fn pbkdf2(
        &self,
        algorithm: pbkdf2::Algorithm,
        password: &Password<'_>,
        length: usize,
    ) -> Vec<u8> {
        let mut key = vec![0; length];
        pbkdf2::derive(algorithm, self.iterations, &self.salt, password.utf8, &mut key);
        key
    }

    /// The function in appendix B of RFC 7292.
    pub(super) fn pkcs12(
        &self,
        algorithm: &'static digest::Algorithm,
        password: &Password<'_>,
        purpose: Purpose,
        length: usize,
    ) -> Vec<u8> {
        let block_len = algorithm.block_len();
        let mut input = vec![purpose as u8; block_len];
        for part in [&self.salt, &password.terminated_utf16] {
            input.extend(part.iter().cycle().take(part.len().next_multiple_of(block_len)));
        }
        let mut output = Vec::new();
        while output.len() < length {
            let mut hash = digest::digest(algorithm, &input);
            for _ in 1..self.iterations.get() {
                hash = digest::digest(algorithm, hash.as_ref());
            }
            output.extend_from_slice(hash.as_ref());
            let addend: Vec<u8> = hash.as_ref().iter().copied().cycle().take(block_len).collect();
            for block in input.chunks_mut(block_len).skip(1) {
                add_with_one(block, &addend);
            }
        }
        output.truncate(length);
        output
    }
}

/// Adds `addend + 1` to `number`. Both are big-endian, and equally long.
fn add_with_one(number: &mut [u8], addend: &[u8]) {
    let mut carry = 1;
    for (digit, added) in number.iter_mut().zip(addend).rev() {
        [carry, *digit] = (u16::from(*digit) + u16::from(*added) + u16::from(carry)).to_be_bytes();
    }
}
