//! ZooKeeper's rules for the names of nodes, and lists of names.

use alloc::string::String;

/// True if ZooKeeper allows this segment in the path of a write. Its rules are stricter than those
/// of [`Path`](crate::api::Path).
pub fn is_valid_znode_name(name: &str) -> bool {
    let is_forbidden = |character: char| {
        matches!(character, '/' | '\0'..='\u{1f}' | '\u{7f}'..='\u{9f}' | '\u{e000}'..='\u{f8ff}')
            || character >= '\u{fff0}'
    };
    !matches!(name, "" | "." | "..") && !name.contains(is_forbidden)
}

/// A list of names or paths in a single allocation, since a node can have a million children.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub struct NameList {
    /// Each name ends with a NUL.
    text: String,
    len: usize,
}

impl NameList {
    /// Appends a name, which must not contain a NUL.
    pub fn push(&mut self, name: &str) {
        self.text.push_str(name);
        self.text.push('\0');
        self.len += 1;
    }

    /// Number of names.
    pub const fn len(&self) -> usize {
        self.len
    }

    /// True if the list has no names.
    pub const fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// Size of the names in a reply, in bytes.
    pub const fn encoded_bytes(&self) -> usize {
        self.text.len() + 3 * self.len
    }

    /// The names, in the order in which they were added.
    pub fn iter(&self) -> impl Iterator<Item = &str> {
        self.text.split_terminator('\0')
    }
}
