//! The passwords that ZooKeeper gives its sessions.

use crate::api::session::Secret;
use zabkeeper_core::types::{SessionId, Version};

/// The feature level from which a new session can get its [`session_password`].
pub const DERIVED_PASSWORDS_FEATURE_LEVEL: Version = Version::new(5);

/// The password of a session in ZooKeeper, which does not store it, but seeds `java.util.Random`
/// with the id. So everybody who knows the id knows the password.
pub fn session_password(id: SessionId) -> Secret {
    const ZOOKEEPER_SEED: u64 = 0xb341_5c00;
    const MULTIPLIER: u64 = 0x5_deec_e66d;
    const INCREMENT: u64 = 11;
    // The generator has 48 bits. Higher bits never influence lower ones, so they need no mask.
    let mut state = id.get() ^ ZOOKEEPER_SEED ^ MULTIPLIER;
    let mut password = [0; Secret::BYTES];
    for word in password.as_chunks_mut().0 {
        state = state.wrapping_mul(MULTIPLIER).wrapping_add(INCREMENT);
        *word = ((state >> 16) as u32).to_le_bytes();
    }
    Secret::new(password)
}
