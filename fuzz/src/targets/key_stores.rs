//! The readers of Java's key stores.

use ring::digest::{SHA1_FOR_LEGACY_USE_ONLY, digest};
use std::path::Path;
use zabkeeper_server::tls::decode_store;

/// The password of the stores in the corpus.
const PASSWORD: &str = "store-secret";

/// Reads a file as a key store and as a trust store. If the first byte is odd, the others get the
/// digest of a JKS store.
pub fn key_stores(input: &[u8]) {
    let Some((mode, body)) = input.split_first() else { return };
    let mut bytes = body.to_vec();
    if mode % 2 == 1 {
        let password: Vec<u8> = PASSWORD.encode_utf16().flat_map(u16::to_be_bytes).collect();
        let hashed = [password.as_slice(), b"Mighty Aphrodite", body].concat();
        bytes.extend_from_slice(digest(&SHA1_FOR_LEGACY_USE_ONLY, &hashed).as_ref());
    }
    for result in decode_store(Path::new("fuzzed.jks"), &bytes, PASSWORD) {
        match result {
            Ok(certificates) => assert!(certificates > 0),
            Err(error) => {
                let text = error.to_string();
                assert!(text.contains("fuzzed.jks") && !text.contains(PASSWORD), "{text}");
            }
        }
    }
}
