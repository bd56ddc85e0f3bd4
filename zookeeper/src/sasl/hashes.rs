//! The hashes that both sides compute.

use md5::{Digest, Md5};
use zabkeeper_tree::api::Secret;

pub(super) const REALM: &str = "zk-sasl-md5";
pub(super) const DIGEST_URI: &str = "zookeeper/zk-sasl-md5";
/// A nonce is used only once.
pub(super) const NONCE_COUNT: &str = "00000001";
/// The quality of protection that leaves later packets as they are.
pub(super) const QOP: &str = "auth";

/// The hash of `user:realm:password`. It is enough to authenticate as the user.
pub(super) fn password_hash(user: &[u8], realm: &[u8], password: &[u8]) -> Secret {
    Secret::new(hash_joined(&[user, realm, password]))
}

/// Encodes a user or password for [`password_hash`] as RFC 2831, Java and Cyrus SASL do.
pub(super) fn latin1_or_utf8(text: &str) -> Vec<u8> {
    let latin1: Result<Vec<u8>, _> = text.chars().map(u8::try_from).collect();
    latin1.unwrap_or_else(|_| text.into())
}

/// The values of an exchange that enter its proofs.
pub(super) struct ProofInput<'a> {
    pub(super) nonce: &'a [u8],
    pub(super) client_nonce: &'a [u8],
    pub(super) digest_uri: &'a [u8],
    pub(super) authorization_id: Option<&'a [u8]>,
}

impl ProofInput<'_> {
    /// The value of the directive `response`.
    pub(super) fn client_proof(&self, password_hash: &Secret) -> String {
        self.proof(password_hash, b"AUTHENTICATE")
    }

    /// The value of the directive `rspauth`.
    pub(super) fn server_proof(&self, password_hash: &Secret) -> String {
        self.proof(password_hash, b"")
    }

    fn proof(&self, password_hash: &Secret, method: &[u8]) -> String {
        let mut a1 = vec![password_hash.reveal(), self.nonce, self.client_nonce];
        a1.extend(self.authorization_id);
        hex(&hash_joined(&[
            hex(&hash_joined(&a1)).as_bytes(),
            self.nonce,
            NONCE_COUNT.as_bytes(),
            self.client_nonce,
            QOP.as_bytes(),
            hex(&hash_joined(&[method, self.digest_uri])).as_bytes(),
        ]))
    }
}

fn hash_joined(parts: &[&[u8]]) -> [u8; 16] {
    Md5::digest(parts.join(&b':')).into()
}

pub(super) fn hex(bytes: &[u8; 16]) -> String {
    format!("{:032x}", u128::from_be_bytes(*bytes))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn proofs_match_the_example_of_rfc_2831() {
        let password_hash = password_hash(b"chris", b"elwood.innosoft.com", b"secret");
        let input = ProofInput {
            nonce: b"OA6MG9tEQGm2hh",
            client_nonce: b"OA6MHXh6VqTrRk",
            digest_uri: b"imap/elwood.innosoft.com",
            authorization_id: None,
        };
        assert_eq!(input.client_proof(&password_hash), "d388dad90d4bbd760a152321f2143af7");
        assert_eq!(input.server_proof(&password_hash), "ea40f60335c427b5527b84dbabcdfffd");
    }
}
