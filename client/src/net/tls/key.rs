//! Loads a private key, which may come from a Java key store.
//!
//! `keytool` stores an elliptic-curve key without its public part. `ring` needs that part, so it is
//! taken from the certificate. `ring` then checks that the two belong together.

use super::config::provider;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::sign::SigningKey;
use std::sync::Arc;
use x509_parser::der_parser::parse_der;
use x509_parser::parse_x509_certificate;

const BIT_STRING_TAG: u8 = 0x03;
const OCTET_STRING_TAG: u8 = 0x04;
const SEQUENCE_TAG: u8 = 0x30;
/// The field `publicKey` of `ECPrivateKey` (RFC 5915).
const PUBLIC_KEY_TAG: u8 = 0xa1;
const EC_KEY_VERSION: [u8; 3] = [0x02, 1, 1];

/// `None` if the key is damaged, or of an unsupported type.
pub fn load_key(
    key: &PrivateKeyDer<'_>,
    chain: &[CertificateDer<'_>],
) -> Option<Arc<dyn SigningKey>> {
    let load = |key| provider().key_provider.load_private_key(key).ok();
    if let Some(key) = load(key.clone_key()) {
        return Some(key);
    }
    let scalar = ec_scalar(key)?;
    chain.iter().find_map(|der| {
        let (_, certificate) = parse_x509_certificate(der).ok()?;
        let point = &certificate.public_key().subject_public_key.data;
        load(PrivateKeyDer::Sec1(encode_ec_key(scalar, point)?.into()))
    })
}

fn ec_scalar<'a>(key: &'a PrivateKeyDer<'_>) -> Option<&'a [u8]> {
    let ec_key = match key {
        PrivateKeyDer::Pkcs8(_) => sequence_field(key.secret_der(), 2)?,
        _ => key.secret_der(),
    };
    sequence_field(ec_key, 1)
}

fn sequence_field(der: &[u8], index: usize) -> Option<&[u8]> {
    let (_, sequence) = parse_der(der).ok()?;
    sequence.as_sequence().ok()?.get(index)?.as_slice().ok()
}

fn encode_ec_key(scalar: &[u8], point: &[u8]) -> Option<Vec<u8>> {
    let bits = encode(BIT_STRING_TAG, &[&[0], point].concat())?;
    let fields = [
        EC_KEY_VERSION.to_vec(),
        encode(OCTET_STRING_TAG, scalar)?,
        encode(PUBLIC_KEY_TAG, &bits)?,
    ];
    encode(SEQUENCE_TAG, &fields.concat())
}

/// `None` above 255 bytes, which no supported curve needs.
fn encode(tag: u8, content: &[u8]) -> Option<Vec<u8>> {
    let length = u8::try_from(content.len()).ok()?;
    let header: &[u8] = if length < 0x80 { &[tag, length] } else { &[tag, 0x81, length] };
    Some([header, content].concat())
}

#[cfg(test)]
mod tests {
    use super::*;
    use rcgen::{CertificateParams, KeyPair, PKCS_ECDSA_P256_SHA256, PKCS_ECDSA_P384_SHA384};

    /// A key as `keytool` stores it. Its curve is left out too, since nothing reads it.
    fn without_public_part(pair: &KeyPair) -> PrivateKeyDer<'static> {
        let full = PrivateKeyDer::Pkcs8(pair.serialize_der().into());
        let scalar = encode(OCTET_STRING_TAG, ec_scalar(&full).unwrap()).unwrap();
        let ec_key = encode(SEQUENCE_TAG, &[&EC_KEY_VERSION[..], &scalar].concat()).unwrap();
        let version_and_algorithm = vec![0x02, 1, 0, SEQUENCE_TAG, 0];
        let fields = [version_and_algorithm, encode(OCTET_STRING_TAG, &ec_key).unwrap()];
        PrivateKeyDer::Pkcs8(encode(SEQUENCE_TAG, &fields.concat()).unwrap().into())
    }

    #[test]
    fn key_without_its_public_part_is_completed_only_by_its_own_certificate() {
        for algorithm in [&PKCS_ECDSA_P256_SHA256, &PKCS_ECDSA_P384_SHA384] {
            let pairs = [(); 2].map(|()| KeyPair::generate_for(algorithm).unwrap());
            let sign = |pair| CertificateParams::default().self_signed(pair).unwrap().into();
            let chain = pairs.each_ref().map(sign);
            let key = without_public_part(&pairs[1]);
            assert!(load_key(&key, &chain[..1]).is_none());
            let loaded = load_key(&key, &chain).unwrap();
            assert!(loaded.public_key().unwrap().ends_with(pairs[1].public_key_raw()));
        }
    }
}
