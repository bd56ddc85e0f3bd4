//! The readers of JKS, PKCS12 and encrypted PEM keys.

mod ber;
mod derivation;
mod encryption;
mod jks;
mod pkcs12;

use super::entries::{Certificates, KeyAndChain};
use super::error::StoreProblem;
use super::format::BinaryFormat;
use base64::prelude::{BASE64_STANDARD, Engine};
use ber::Reader;
use derivation::{Budget, Password};
use encryption::Encrypted;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use zabkeeper_client::parts::tls::CertificateInfo;

pub(super) fn key(
    format: BinaryFormat,
    bytes: &[u8],
    password: &str,
) -> Result<KeyAndChain, StoreProblem> {
    let (key, chain) = match format {
        BinaryFormat::Jks => jks::key(bytes, password)?,
        BinaryFormat::Pkcs12 => pkcs12::key(bytes, password)?,
    };
    let chain = parse_certificates(chain, StoreProblem::NoChain)?;
    Ok(KeyAndChain { key: PrivateKeyDer::Pkcs8(key.into()), chain })
}

pub(super) fn trusted(
    format: BinaryFormat,
    bytes: &[u8],
    password: &str,
) -> Result<Certificates, StoreProblem> {
    let trusted = match format {
        BinaryFormat::Jks => jks::trusted(bytes, password)?,
        BinaryFormat::Pkcs12 => pkcs12::trusted(bytes, password)?,
    };
    parse_certificates(trusted, StoreProblem::NoTrustedEntry)
}

/// Decrypts the text of a block `ENCRYPTED PRIVATE KEY`.
pub(super) fn pem_key(
    base64: &str,
    password: &str,
) -> Result<PrivateKeyDer<'static>, StoreProblem> {
    let base64: String = base64.split_whitespace().collect();
    let der = BASE64_STANDARD.decode(base64).map_err(|_| StoreProblem::Damaged)?;
    let key = Encrypted::parse_key(&mut Reader::new(&der))?;
    Budget::new().spend(key.rounds())?;
    Ok(PrivateKeyDer::Pkcs8(key.decrypt(&Password::new(password))?.into()))
}

fn parse_certificates(
    certificates: Vec<Vec<u8>>,
    if_empty: StoreProblem,
) -> Result<Certificates, StoreProblem> {
    if certificates.is_empty() {
        return Err(if_empty);
    }
    let parse = |bytes: Vec<u8>| {
        let der = CertificateDer::from(bytes);
        let info = CertificateInfo::parse(&der).ok_or(StoreProblem::Damaged)?;
        Ok((der, info))
    };
    certificates.into_iter().map(parse).collect()
}
