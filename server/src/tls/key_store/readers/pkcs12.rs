//! PKCS12 (RFC 7292): a MAC over several parts, each of which is a plain or an encrypted list of
//! bags. A bag holds a key or a certificate.

use super::ber::{EXPLICIT_0, IMPLICIT_0, OCTET_STRING, Reader, SEQUENCE, SET};
use super::derivation::{Budget, Derivation, Password, Purpose};
use super::encryption::Encrypted;
use crate::tls::key_store::error::StoreProblem::{self, UnsupportedAlgorithm};
use ring::hmac;
use zabkeeper_client::parts::tls::CertificateInfo;

const PLAIN_DATA: &str = "1.2.840.113549.1.7.1";
const ENCRYPTED_DATA: &str = "1.2.840.113549.1.7.6";
const PLAIN_KEY_BAG: &str = "1.2.840.113549.1.12.10.1.1";
const ENCRYPTED_KEY_BAG: &str = "1.2.840.113549.1.12.10.1.2";
const CERTIFICATE_BAG: &str = "1.2.840.113549.1.12.10.1.3";
const X509_CERTIFICATE: &str = "1.2.840.113549.1.9.22.1";
const LOCAL_KEY_ID: &str = "1.2.840.113549.1.9.21";
/// The attribute without which Java does not trust a certificate.
const TRUSTED_KEY_USAGE: &str = "2.16.840.1.113894.746875.1.1";
/// Java's clients accept no longer chain by default.
const MAX_CHAIN_LEN: usize = 10;

/// The only key in PKCS #8 form, and its chain.
pub(super) fn key(bytes: &[u8], password: &str) -> Result<(Vec<u8>, Vec<Vec<u8>>), StoreProblem> {
    let (mut bags, password) = open(bytes, password, Bags::with_keys())?;
    let bag = bags.keys.pop().ok_or(StoreProblem::NoKey)?;
    if !bags.keys.is_empty() {
        return Err(StoreProblem::SeveralKeys);
    }
    let key = match bag.key {
        Key::Plain(key) => key,
        Key::Encrypted(key) => key.decrypt(&password)?,
    };
    Ok((key, build_chain(bags.certificates, bag.key_id)))
}

pub(super) fn trusted(bytes: &[u8], password: &str) -> Result<Vec<Vec<u8>>, StoreProblem> {
    let (bags, _) = open(bytes, password, Bags::without_keys())?;
    Ok(bags.certificates.into_iter().filter(|bag| bag.is_trusted).map(|bag| bag.der).collect())
}

/// Adds the store's bags to `bags`. It sums up all visible work before it does any. A key within an
/// encrypted part counts as soon as that part is open.
fn open<'a>(
    bytes: &[u8],
    password: &'a str,
    mut bags: Bags,
) -> Result<(Bags, Password<'a>), StoreProblem> {
    let mut fields = Reader::new(bytes).enter(SEQUENCE)?;
    let _version = fields.number()?;
    let content = match fields.identified()? {
        (oid, mut content) if oid == PLAIN_DATA => {
            content.enter(EXPLICIT_0)?.bytes(OCTET_STRING)?
        }
        (oid, _) => return Err(UnsupportedAlgorithm(oid)),
    };
    let mac = if fields.is_empty() { None } else { Some(Mac::parse(fields.enter(SEQUENCE)?)?) };
    let mut budget = Budget::new();
    let mut passwords = vec![Password::new(password)];
    if let Some(mac) = &mac {
        passwords.extend(password.is_empty().then_some(Password::ABSENT));
        budget.spend(mac.derivation.rounds(passwords.len()))?;
    }
    let encrypted_parts = read_parts(&content, &mut bags, &mut budget)?;
    let is_right = |password: &Password<'_>| mac.iter().all(|mac| mac.verifies(&content, password));
    let password = passwords.into_iter().find(is_right).ok_or(StoreProblem::WrongPassword)?;
    for part in encrypted_parts {
        bags.read(&part.decrypt(&password)?, &mut budget)?;
    }
    Ok((bags, password))
}

/// Adds the bags of the plain parts to `bags`, and returns the other parts.
fn read_parts(
    content: &[u8],
    bags: &mut Bags,
    budget: &mut Budget,
) -> Result<Vec<Encrypted>, StoreProblem> {
    let mut encrypted_parts = Vec::new();
    let mut parts = Reader::new(content).enter(SEQUENCE)?;
    while !parts.is_empty() {
        let (oid, mut part) = parts.identified()?;
        let mut part = part.enter(EXPLICIT_0)?;
        match oid.as_str() {
            PLAIN_DATA => bags.read(&part.bytes(OCTET_STRING)?, budget)?,
            ENCRYPTED_DATA => {
                let mut fields = part.enter(SEQUENCE)?;
                let _version = fields.number()?;
                let encrypted = Encrypted::parse(&mut fields.identified()?.1, IMPLICIT_0)?;
                budget.spend(encrypted.rounds())?;
                encrypted_parts.push(encrypted);
            }
            _ => return Err(UnsupportedAlgorithm(oid)),
        }
    }
    Ok(encrypted_parts)
}

struct Mac {
    algorithm: hmac::Algorithm,
    tag: Vec<u8>,
    derivation: Derivation,
}

impl Mac {
    fn parse(mut fields: Reader<'_>) -> Result<Self, StoreProblem> {
        let mut digest = fields.enter(SEQUENCE)?;
        let (oid, _) = digest.identified()?;
        let algorithm = match oid.as_str() {
            "1.3.14.3.2.26" => hmac::HMAC_SHA1_FOR_LEGACY_USE_ONLY,
            "2.16.840.1.101.3.4.2.1" => hmac::HMAC_SHA256,
            "2.16.840.1.101.3.4.2.2" => hmac::HMAC_SHA384,
            "2.16.840.1.101.3.4.2.3" => hmac::HMAC_SHA512,
            _ => return Err(UnsupportedAlgorithm(oid)),
        };
        let tag = digest.bytes(OCTET_STRING)?;
        Ok(Self { algorithm, tag, derivation: Derivation::parse(&mut fields)? })
    }

    fn verifies(&self, content: &[u8], password: &Password<'_>) -> bool {
        let hash = self.algorithm.digest_algorithm();
        let key = self.derivation.pkcs12(hash, password, Purpose::Mac, hash.output_len());
        hmac::verify(&hmac::Key::new(self.algorithm, &key), content, &self.tag).is_ok()
    }
}

struct Bags {
    /// A trust store is usable whatever protects its keys.
    reads_keys: bool,
    keys: Vec<KeyBag>,
    certificates: Vec<CertificateBag>,
}

struct KeyBag {
    key: Key,
    key_id: Option<Vec<u8>>,
}

enum Key {
    Plain(Vec<u8>),
    Encrypted(Encrypted),
}

struct CertificateBag {
    der: Vec<u8>,
    key_id: Option<Vec<u8>>,
    is_trusted: bool,
}

impl Bags {
    const fn with_keys() -> Self {
        Self { reads_keys: true, keys: Vec::new(), certificates: Vec::new() }
    }

    const fn without_keys() -> Self {
        Self { reads_keys: false, keys: Vec::new(), certificates: Vec::new() }
    }

    /// Adds a list of bags. It skips those of other kinds, such as secrets.
    fn read(&mut self, list: &[u8], budget: &mut Budget) -> Result<(), StoreProblem> {
        let mut list = Reader::new(list).enter(SEQUENCE)?;
        while !list.is_empty() {
            let (kind, mut fields) = list.identified()?;
            let mut value = fields.enter(EXPLICIT_0)?;
            let key_id = find_attribute(fields, LOCAL_KEY_ID)?;
            let key_id = key_id.map(|mut values| values.bytes(OCTET_STRING)).transpose()?;
            match kind.as_str() {
                PLAIN_KEY_BAG if self.reads_keys => {
                    self.keys.push(KeyBag { key: Key::Plain(value.rest().to_vec()), key_id });
                }
                ENCRYPTED_KEY_BAG if self.reads_keys => {
                    let key = Encrypted::parse_key(&mut value)?;
                    budget.spend(key.rounds())?;
                    self.keys.push(KeyBag { key: Key::Encrypted(key), key_id });
                }
                CERTIFICATE_BAG => {
                    let (format, mut certificate) = value.identified()?;
                    if format == X509_CERTIFICATE {
                        let der = certificate.enter(EXPLICIT_0)?.bytes(OCTET_STRING)?;
                        let is_trusted = find_attribute(fields, TRUSTED_KEY_USAGE)?.is_some();
                        self.certificates.push(CertificateBag { der, key_id, is_trusted });
                    }
                }
                _ => {}
            }
        }
        Ok(())
    }
}

/// The values of an attribute. `fields` is what follows the value of a bag.
fn find_attribute<'a>(
    mut fields: Reader<'a>,
    wanted: &str,
) -> Result<Option<Reader<'a>>, StoreProblem> {
    let mut attributes = if fields.is_empty() { fields } else { fields.enter(SET)? };
    while !attributes.is_empty() {
        let (oid, mut values) = attributes.identified()?;
        if oid == wanted {
            return values.enter(SET).map(Some);
        }
    }
    Ok(None)
}

/// The store has no chains, so this follows the issuers from the certificate with the key's id, or
/// else from the first one. Trusted entries come last, since they may be older CAs of the same name.
fn build_chain(mut bags: Vec<CertificateBag>, key_id: Option<Vec<u8>>) -> Vec<Vec<u8>> {
    bags.sort_by_key(|bag| (key_id.is_none() || bag.key_id != key_id, bag.is_trusted));
    let parse = |bag: CertificateBag| (CertificateInfo::parse(&bag.der), bag.der);
    let mut unused: Vec<_> = bags.into_iter().map(parse).collect();
    let mut chain = Vec::new();
    let mut next = (!unused.is_empty()).then_some(0);
    while let Some(index) = next.filter(|_| chain.len() < MAX_CHAIN_LEN) {
        let (info, der) = unused.remove(index);
        chain.push(der);
        let Some(info) = info.filter(|info| info.issuer != info.subject) else { break };
        next = unused.iter().position(|(other, _)| {
            other.as_ref().is_some_and(|other| other.subject == info.issuer)
        });
    }
    chain
}
