//! Fuzz target for the files with certificates, keys and tokens.

use crate::pki::PKI;
use std::path::Path;
use zabkeeper_client::parts::tls::{
    Identity, Roots, TlsFile, TlsFileError, format_token, parse_token,
};

/// In an input, these bytes stand for the generated CA, certificate and key, and for another key.
/// UTF-8 does not use them.
const CA_MARKER: u8 = 0xf8;
const CERTIFICATE_MARKER: u8 = 0xf9;
const KEY_MARKER: u8 = 0xfa;
const OTHER_KEY_MARKER: u8 = 0xfb;
/// Two bytes with a distance from the end of the file so far follow, and the byte to put there.
const PATCH_MARKER: u8 = 0xfc;

const MAX_FILE_BYTES: usize = 32 << 10;

/// An error that shares this many consecutive bytes with a key has quoted it.
const QUOTE_BYTES: usize = 16;

/// Fuzz target for a file that is read as CAs, as a certificate with its key, and as a token.
pub fn key_files(input: &[u8]) {
    let bytes = expand_markers(input);
    if let Ok(token) = parse_token(&String::from_utf8_lossy(&bytes)) {
        let text = String::from_utf8_lossy(&bytes).trim().to_ascii_lowercase();
        assert_eq!(format_token(&token), text);
    }
    let file = TlsFile::from_bytes(Path::new("fuzzed.pem"), bytes);
    match Roots::parse(&file) {
        Ok(roots) => {
            assert!(!roots.store.is_empty() && roots.certificates.iter().all(|it| it.is_ca));
        }
        Err(error) => check_error(&error),
    }
    match Identity::parse(&file, &file) {
        Ok(identity) => {
            assert_eq!(identity.certified_key.keys_match(), Ok(()));
            assert!(!identity.info.is_ca && !identity.info.names.is_empty());
            check_quotes_no_key(&format!("{identity:?}"));
        }
        Err(error) => check_error(&error),
    }
}

fn expand_markers(input: &[u8]) -> Vec<u8> {
    let mut file = Vec::new();
    let mut rest = input;
    while let Some((first, tail)) = rest.split_first()
        && file.len() < MAX_FILE_BYTES
    {
        rest = tail;
        match (*first, tail) {
            (CA_MARKER, _) => file.extend(PKI.node.ca_pem.bytes()),
            (CERTIFICATE_MARKER, _) => file.extend(PKI.node.chain_pem.bytes()),
            (KEY_MARKER, _) => file.extend(PKI.node.key_pem.bytes()),
            (OTHER_KEY_MARKER, _) => file.extend(PKI.user.key_pem.bytes()),
            (PATCH_MARKER, [low, high, byte, tail @ ..]) if !file.is_empty() => {
                let distance = usize::from(u16::from_le_bytes([*low, *high])) % file.len();
                let index = file.len() - 1 - distance;
                file[index] = *byte;
                rest = tail;
            }
            (byte, _) => file.push(byte),
        }
    }
    file
}

fn check_error(error: &TlsFileError) {
    assert!(error.to_string().contains("fuzzed.pem"), "{error}");
    check_quotes_no_key(&format!("{error} {error:?}"));
}

fn check_quotes_no_key(text: &str) {
    let lines = PKI.node.key_pem.lines().chain(PKI.user.key_pem.lines());
    for line in lines.filter(|line| !line.starts_with('-')) {
        for start in 0..line.len().saturating_sub(QUOTE_BYTES) {
            assert!(!text.contains(&line[start..start + QUOTE_BYTES]), "a key is quoted");
        }
    }
}
