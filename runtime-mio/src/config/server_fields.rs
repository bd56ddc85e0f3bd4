//! The fields of a configuration file that only `zabkeeper-server` understands.

use super::fields::ROOT_FIELDS;
use super::json::{JsonValue, ObjectFields};
use std::fmt;
use std::path::{Path, PathBuf};

/// They stay unparsed, so that an embedded node can refuse them, and a server can read them later.
#[derive(Clone, Default)]
pub struct ServerFields {
    file: String,
    path: Option<PathBuf>,
    fields: Vec<(String, JsonValue)>,
}

impl ServerFields {
    /// Takes what is left of `root`. `path` is its file, unless it was parsed from a text.
    pub(super) fn take(root: &mut ObjectFields<'_>, path: Option<&Path>) -> Self {
        let take = |name: &&str| Some(((*name).to_owned(), root.take(name)?));
        let fields = ROOT_FIELDS.iter().filter_map(take).collect();
        Self { file: root.file().to_owned(), path: path.map(Path::to_owned), fields }
    }

    /// The name of a setting whose value differs from what an embedded node does.
    pub(crate) fn first_in_effect(&self) -> Option<&'static str> {
        self.fields.iter().find_map(|(name, value)| match (name.as_str(), value) {
            ("AnonymousAccess", JsonValue::Bool(true))
            | ("AdminKeyApi", JsonValue::Bool(false)) => None,
            ("AdminHostNames", JsonValue::List(names)) if names.is_empty() => None,
            ("ZooKeeperAddr" | "ZooKeeper", _) => Some("ZooKeeperAddr or ZooKeeper"),
            _ => ROOT_FIELDS.into_iter().find(|known| known == name),
        })
    }

    pub fn root(&self) -> ObjectFields<'_> {
        ObjectFields::root(&self.file, self.fields.clone())
    }

    /// The file from whose directory relative paths are resolved.
    pub fn path(&self) -> Option<&Path> {
        self.path.as_deref()
    }
}

/// Leaves out the values, which may contain the digest of a password.
impl fmt::Debug for ServerFields {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self.fields.iter().map(|(name, _)| name)).finish()
    }
}
