//! Recognizes the format of a store. Its name says little: `keytool` writes PKCS12 into `.jks` files.

use super::error::StoreProblem;

const JKS_MAGIC: [u8; 4] = [0xfe, 0xed, 0xfe, 0xed];
const JCEKS_MAGIC: [u8; 4] = [0xce; 4];
/// The integer 3, which is the first field of a PKCS12 store.
const PKCS12_VERSION: [u8; 3] = [0x02, 1, 3];
const OID_TAG: u8 = 0x06;

#[derive(Clone, Copy, Debug)]
pub(super) enum BinaryFormat {
    Jks,
    Pkcs12,
}

/// `None` for all other files, which are left to the reader of PEM and its errors.
pub(super) fn detect(bytes: &[u8]) -> Result<Option<BinaryFormat>, StoreProblem> {
    let fields = enter_sequence(bytes);
    if bytes.starts_with(&JKS_MAGIC) {
        return Ok(Some(BinaryFormat::Jks));
    }
    if fields.is_some_and(|fields| fields.starts_with(&PKCS12_VERSION)) {
        return Ok(Some(BinaryFormat::Pkcs12));
    }
    if bytes.starts_with(&JCEKS_MAGIC) {
        return Err(StoreProblem::Jceks);
    }
    // BCFKS begins with the algorithm of its encrypted data, one level deeper than a key does.
    let algorithm = fields.and_then(enter_sequence).and_then(enter_sequence);
    if algorithm.is_some_and(|algorithm| algorithm.starts_with(&[OID_TAG])) {
        return Err(StoreProblem::Bcfks);
    }
    Ok(None)
}

/// Skips the header of an ASN.1 sequence. It ignores the length, since the file may be cut off.
fn enter_sequence(bytes: &[u8]) -> Option<&[u8]> {
    let [0x30, length, rest @ ..] = bytes else { return None };
    rest.get(usize::from(length.saturating_sub(0x80))..)
}
