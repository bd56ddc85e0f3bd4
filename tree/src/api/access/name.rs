//! The names of users and roles.

use alloc::string::String;
use core::fmt;
use core::str::FromStr;

/// The name of a user or role. It must fit into a certificate, so it is one label of a DNS name.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct AccessName(String);

/// The reason why a text is not an [`AccessName`].
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct AccessNameError;

impl AccessName {
    /// Maximum length of a name in bytes.
    pub const MAX_BYTES: usize = 63;
    /// The built-in user. It has all permissions, needs no record, and cannot be removed.
    pub const ADMIN: &str = "admin";

    /// Accepts lower-case letters, digits, and hyphens between them.
    pub fn parse(text: &str) -> Result<Self, AccessNameError> {
        let is_allowed = |byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'-');
        let is_valid = (1..=Self::MAX_BYTES).contains(&text.len())
            && text.bytes().all(is_allowed)
            && !text.starts_with('-')
            && !text.ends_with('-');
        if is_valid { Ok(Self(text.into())) } else { Err(AccessNameError) }
    }

    /// The name as text.
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl FromStr for AccessName {
    type Err = AccessNameError;

    fn from_str(text: &str) -> Result<Self, AccessNameError> {
        Self::parse(text)
    }
}

impl fmt::Display for AccessName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(&self.0)
    }
}

impl fmt::Display for AccessNameError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a name has 1 to 63 lower-case letters, digits, and hyphens between them")
    }
}

impl core::error::Error for AccessNameError {}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_dns_labels_are_names() {
        for valid in ["a", "billing-2", "7", &"x".repeat(63)] {
            assert_eq!(AccessName::parse(valid).unwrap().as_str(), valid);
        }
        for invalid in ["", "-a", "a-", "A", "a.b", "*", "a b", "a\n", "é", &"x".repeat(64)] {
            assert_eq!(AccessName::parse(invalid), Err(AccessNameError), "{invalid}");
        }
    }
}
