//! A key with its value.

use std::fmt;
use zabkeeper_core::types::{Payload, Revision};
use zabkeeper_tree::api::KeyValue;

/// A key with its value, as it was read.
#[derive(Clone, PartialEq, Eq)]
pub struct Entry {
    key: String,
    /// `None` if the key has no value.
    value: Option<Payload>,
    revision: Revision,
    is_protected: bool,
}

impl Entry {
    pub(super) const fn new(key: String, value: Option<Payload>, revision: Revision) -> Self {
        Self { key, value, revision, is_protected: false }
    }

    /// The key, without a leading `/`.
    pub fn key(&self) -> &str {
        &self.key
    }

    /// The last part of the key.
    pub fn name(&self) -> &str {
        self.key.rsplit_once('/').map_or(&self.key, |(_, name)| name)
    }

    /// The value. Empty if the key has none.
    pub fn value(&self) -> &[u8] {
        self.value.as_deref().unwrap_or_default()
    }

    /// The value as text. `None` if it is not valid UTF-8.
    pub fn text(&self) -> Option<&str> {
        std::str::from_utf8(self.value()).ok()
    }

    /// The revision at which the value was set.
    pub const fn revision(&self) -> Revision {
        self.revision
    }

    /// True if an ACL forbids the client to read the key, so that the value and the revision are
    /// unknown. Only a [partial](super::Entries::partial) listing returns such entries.
    pub const fn is_protected(&self) -> bool {
        self.is_protected
    }
}

impl From<KeyValue> for Entry {
    fn from(key_value: KeyValue) -> Self {
        let is_protected = key_value.is_protected();
        let KeyValue { path, value, stat } = key_value;
        Self { is_protected, ..Self::new(path.as_str().to_owned(), value, stat.modified) }
    }
}

impl fmt::Debug for Entry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.is_protected {
            return write!(f, "{} (protected)", self.key);
        }
        write!(f, "{} = \"{}\" at {}", self.key, self.value().escape_ascii(), self.revision)
    }
}

pub(super) fn to_payload(value: impl AsRef<[u8]>) -> Payload {
    value.as_ref().into()
}
