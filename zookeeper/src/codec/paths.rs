//! The paths in requests. Each operation has its own rules, which decide the error that a client
//! gets. Bytes that are not UTF-8 are never replaced, because the result could name another key.

use crate::jute::{MalformedRecord, Reader};
use zabkeeper_tree::api::{MAX_PATH_BYTES, Path, ZkError, is_valid_znode_name};

/// A name that cannot be created, even with a sequence number. It lets the store check the parent
/// before it rejects the path.
const UNCREATABLE_NAME: &str = "\u{1}";

/// A name that no key has, not even one of the native port.
const MISSING_NAME: &str = ".";

const UNDELETABLE_PATHS: [&[u8]; 4] =
    [b"/", b"/zookeeper", b"/zookeeper/quota", b"/zookeeper/config"];

/// A path as the client has sent it.
#[derive(Clone, Copy)]
pub(super) struct RawPath<'a>(&'a [u8]);

/// The node that a create or delete refers to.
pub(super) struct ChildPath {
    pub(super) parent: Path,
    pub(super) name: String,
}

impl<'a> RawPath<'a> {
    pub(super) fn read(reader: &mut Reader<'a>) -> Result<Self, MalformedRecord> {
        reader.buffer()?.map(Self).ok_or(MalformedRecord)
    }

    pub(super) fn has_nul(self) -> bool {
        self.0.contains(&0)
    }

    /// The key that a read or watch refers to, or `None` if there can be no such key. The empty
    /// path is the root.
    pub(super) fn lookup(self) -> Option<Path> {
        if self.0.first().is_some_and(|first| *first != b'/') {
            return None;
        }
        Path::parse(str::from_utf8(self.0).ok()?).ok()
    }

    /// The path of a setData, setACL or check.
    pub(super) fn validate(self) -> Result<Path, ZkError> {
        self.lookup()
            .filter(|path| !self.0.is_empty() && path.segments().all(is_valid_znode_name))
            .ok_or(ZkError::BadArguments)
    }

    /// Splits the path of a create or delete at its last `/`.
    pub(super) fn split(self) -> Result<SplitPath<'a>, ZkError> {
        match self.0.iter().rposition(|byte| *byte == b'/') {
            Some(slash) if !self.has_nul() => Ok(SplitPath { path: self.0, slash }),
            _ => Err(ZkError::BadArguments),
        }
    }
}

/// A path with a `/`, and without a NUL.
#[derive(Clone, Copy)]
pub(super) struct SplitPath<'a> {
    path: &'a [u8],
    slash: usize,
}

impl<'a> SplitPath<'a> {
    pub(super) fn for_create(self) -> Result<ChildPath, ZkError> {
        if self.is_too_long() {
            return Err(ZkError::BadArguments);
        }
        let parent = self.parent()?;
        let name = self.name().filter(|_| parent.segments().all(is_valid_znode_name));
        Ok(ChildPath { parent, name: name.unwrap_or(UNCREATABLE_NAME).into() })
    }

    pub(super) fn for_delete(self) -> Result<ChildPath, ZkError> {
        if UNDELETABLE_PATHS.contains(&self.path) {
            return Err(ZkError::BadArguments);
        }
        let name = self.name().filter(|name| !name.is_empty() && !self.is_too_long());
        Ok(ChildPath { parent: self.parent()?, name: name.unwrap_or(MISSING_NAME).into() })
    }

    const fn is_too_long(self) -> bool {
        self.path.len() > "/".len() + MAX_PATH_BYTES
    }

    fn parent(self) -> Result<Path, ZkError> {
        RawPath(&self.path[..self.slash]).lookup().ok_or(ZkError::NoNode)
    }

    /// `None` if the name is not UTF-8. Also for `//a`, whose parent is the root although the path
    /// is not that of the root's child.
    fn name(self) -> Option<&'a str> {
        if self.path.starts_with(b"//") {
            return None;
        }
        str::from_utf8(&self.path[self.slash + 1..]).ok()
    }
}
