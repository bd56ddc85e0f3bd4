//! The ids of the scheme `digest`, and the comparison of hashes.

use base64::prelude::{BASE64_STANDARD, Engine};
use sha1::{Digest, Sha1};
use std::hint::black_box;
use zabkeeper_tree::api::{AclScheme, ZkId};

/// The id that the credentials `user:password` give a connection: the user, a colon, and the hash
/// of the credentials.
pub fn digest_id(credentials: &[u8]) -> String {
    let user = credentials.split(|byte| *byte == b':').next().unwrap_or_default();
    let mut id = String::from_utf8_lossy(user).into_owned();
    id.push(':');
    BASE64_STANDARD.encode_string(Sha1::digest(credentials), &mut id);
    id
}

/// A connection's id as operators may see it, such as `digest:ann`. `None` unless it is a login.
pub fn login_name(id: &ZkId) -> Option<String> {
    let name = match id.scheme {
        AclScheme::Sasl | AclScheme::X509 => &id.id,
        AclScheme::Digest => {
            let user = id.id.split(':').next().unwrap_or_default();
            // Credentials without a colon become the user's name as a whole.
            let may_be_secret =
                digest_id(user.as_bytes()) == id.id || user.contains(char::REPLACEMENT_CHARACTER);
            if may_be_secret { "?" } else { user }
        }
        _ => return None,
    };
    Some(format!("{}:{name}", id.scheme.name()))
}

/// Takes the same time wherever the texts differ.
pub(crate) fn is_same_secret(a: &[u8], b: &[u8]) -> bool {
    let differences = a.iter().zip(b).fold(0, |sum, (a, b)| sum | (a ^ b));
    black_box(differences) == 0 && a.len() == b.len()
}
