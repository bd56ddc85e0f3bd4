//! Paths of keys.

use super::key::{Key, SEPARATOR};
use alloc::string::String;
use alloc::sync::Arc;
use core::cmp::Ordering;
use core::fmt;
use core::str::FromStr;

/// Maximum length of a path in bytes of UTF-8, without the leading `/`.
pub const MAX_PATH_BYTES: usize = 4096;

/// Path of a key: UTF-8 segments joined by `/`, with at most [`MAX_PATH_BYTES`] bytes.
///
/// No segment is empty, `.` or `..`, and none contains a NUL. The leading `/` is not stored, so the
/// text of the root is empty. Cloning shares the text.
///
/// Paths are ordered segment by segment, so a key is directly followed by all keys below it: `a`,
/// `a/b`, `a/b/c`, `a-b`.
#[derive(Clone, PartialEq, Eq, Hash)]
pub struct Path(Arc<str>);

/// Reason why a string is not a valid path.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
#[non_exhaustive]
pub enum PathError {
    /// The path is longer than [`MAX_PATH_BYTES`]. Contains its length in bytes.
    TooLong(usize),
    /// The path ends with `/`, or contains two `/` in a row.
    EmptySegment,
    /// A segment is `.` or `..`, which file systems and URLs treat as relative.
    Dots,
    /// The path contains a NUL character.
    Nul,
    /// A single segment, such as the name of a child, contains a `/`.
    Slash,
}

impl fmt::Display for PathError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::TooLong(length) => {
                write!(f, "the key has {length} bytes, more than the {MAX_PATH_BYTES} allowed")
            }
            Self::EmptySegment => f.write_str(
                "the key has an empty part: remove the doubled '/', or the '/' at its end",
            ),
            Self::Dots => f.write_str("the key has a part '.' or '..': name the part otherwise"),
            Self::Nul => f.write_str("the key holds a NUL character: remove it"),
            Self::Slash => f.write_str("the name of a single node cannot hold a '/'"),
        }
    }
}

impl core::error::Error for PathError {}

impl Path {
    /// Returns the root, which is written as `/` or as an empty string.
    pub fn root() -> Self {
        Self(Arc::from(""))
    }

    /// Parses a path. A leading `/` is optional.
    pub fn parse(text: &str) -> Result<Self, PathError> {
        let text = text.trim_prefix('/');
        check_segments(text, b'/')?;
        Ok(Self(Arc::from(text)))
    }

    /// Checks a path that is written without a leading `/`.
    pub(crate) fn validate(text: &str) -> Result<(), PathError> {
        check_segments(text, b'/')
    }

    /// Creates a path from a text that has passed [`Path::validate`].
    pub(crate) fn from_validated(text: &str) -> Self {
        Self(Arc::from(text))
    }

    /// Text of the path without a leading `/`. Empty for the root.
    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// True for the root.
    pub fn is_root(&self) -> bool {
        self.0.is_empty()
    }

    /// Path of the parent. `None` for the root.
    pub fn parent(&self) -> Option<Self> {
        match self.0.rsplit_once('/') {
            Some((parent, _)) => Some(Self(Arc::from(parent))),
            None if self.is_root() => None,
            None => Some(Self::root()),
        }
    }

    /// Last segment. Empty for the root.
    pub fn name(&self) -> &str {
        self.0.rsplit_once('/').map_or(&*self.0, |(_, name)| name)
    }

    /// Segments of the path, topmost first. The root has none.
    pub fn segments(&self) -> impl Iterator<Item = &str> {
        self.0.split('/').filter(|segment| !segment.is_empty())
    }

    /// Path of the child with this name.
    pub fn child(&self, name: &str) -> Result<Self, PathError> {
        if name.contains('/') {
            return Err(PathError::Slash);
        }
        check_segment(name.as_bytes())?;
        if self.is_root() {
            return Self::parse(name);
        }
        let text = alloc::format!("{}/{name}", self.0);
        if text.len() > MAX_PATH_BYTES {
            return Err(PathError::TooLong(text.len()));
        }
        Ok(Self(text.into()))
    }

    /// True if this path equals `ancestor`, or lies below `ancestor`.
    pub fn starts_with(&self, ancestor: &Self) -> bool {
        match self.0.strip_prefix(&*ancestor.0) {
            Some(rest) => ancestor.is_root() || rest.is_empty() || rest.starts_with('/'),
            None => false,
        }
    }

    /// Converts the path to the form in which the tree stores and sorts it.
    pub(crate) fn to_key(&self) -> Key {
        Key::from_path(self.as_str())
    }

    /// Reverses [`Path::to_key`]. `key` must be valid.
    pub(crate) fn from_key(key: &str) -> Self {
        Self(key.replace(SEPARATOR, "/").into())
    }
}

/// Checks a key from the network or the disk.
pub(crate) fn check_key(key: &str) -> Result<(), PathError> {
    if key.contains('/') {
        return Err(PathError::Slash);
    }
    check_segments(key, SEPARATOR as u8)
}

/// Checks the segments of a string, which are separated by `separator`.
fn check_segments(text: &str, separator: u8) -> Result<(), PathError> {
    if text.len() > MAX_PATH_BYTES {
        return Err(PathError::TooLong(text.len()));
    }
    if text.is_empty() {
        return Ok(());
    }
    text.as_bytes().split(|byte| *byte == separator).try_for_each(check_segment)
}

fn check_segment(segment: &[u8]) -> Result<(), PathError> {
    match segment {
        b"" => Err(PathError::EmptySegment),
        b"." | b".." => Err(PathError::Dots),
        _ if segment.contains(&0) => Err(PathError::Nul),
        _ => Ok(()),
    }
}

/// Key of the parent. `None` for the root.
pub(crate) fn parent_key(key: &str) -> Option<&str> {
    match key.bytes().rposition(|byte| byte == SEPARATOR as u8) {
        Some(end) => key.get(..end),
        None if key.is_empty() => None,
        None => Some(""),
    }
}

/// Exclusive upper bound of a subtree: the first string that sorts after all keys below `key`. Must
/// not be called for the root, whose subtree is the whole tree.
pub(crate) fn end_of_subtree(key: &str) -> String {
    [key, "\u{1}"].concat()
}

/// True if `key` is below `ancestor`, but false if both are equal.
pub(crate) fn is_below(key: &str, ancestor: &str) -> bool {
    match key.strip_prefix(ancestor) {
        Some(rest) if ancestor.is_empty() => !rest.is_empty(),
        Some(rest) => rest.starts_with(SEPARATOR),
        None => false,
    }
}

/// Deepest key whose subtree contains both keys.
pub(crate) fn common_ancestor_key<'a>(a: &'a str, b: &str) -> &'a str {
    if a == b || is_below(b, a) {
        return a;
    }
    let common = a.bytes().zip(b.bytes()).take_while(|(a, b)| a == b).count();
    if common == b.len() && a.as_bytes().get(common) == Some(&(SEPARATOR as u8)) {
        return a.get(..common).unwrap_or_default();
    }
    let common = a.as_bytes().get(..common).unwrap_or_default();
    let end = common.iter().rposition(|byte| *byte == SEPARATOR as u8);
    a.get(..end.unwrap_or(0)).unwrap_or_default()
}

impl Default for Path {
    fn default() -> Self {
        Self::root()
    }
}

impl FromStr for Path {
    type Err = PathError;

    fn from_str(text: &str) -> Result<Self, PathError> {
        Self::parse(text)
    }
}

impl Ord for Path {
    fn cmp(&self, other: &Self) -> Ordering {
        let (ours, theirs) = (self.0.as_bytes(), other.0.as_bytes());
        // Paths often share a long prefix. Skipping it by words makes maps of them much faster.
        let words = ours.as_chunks::<8>().0.iter().zip(theirs.as_chunks::<8>().0);
        let shared_bytes = 8 * words.take_while(|(left, right)| left == right).count();
        let rank = |byte: u8| if byte == b'/' { 0 } else { byte };
        match ours.iter().zip(theirs).skip(shared_bytes).find(|(left, right)| left != right) {
            Some((left, right)) => rank(*left).cmp(&rank(*right)),
            None => ours.len().cmp(&theirs.len()),
        }
    }
}

impl PartialOrd for Path {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl fmt::Display for Path {
    /// Adds the leading `/`, so that the root is not shown as an empty string.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "/{}", self.0)
    }
}

impl fmt::Debug for Path {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use alloc::format;
    use alloc::string::ToString;
    use alloc::vec::Vec;
    use proptest::prelude::*;

    fn path(text: &str) -> Path {
        Path::parse(text).unwrap()
    }

    #[test]
    fn leading_slash_is_optional() {
        assert_eq!(path("/a/b"), path("a/b"));
        assert_eq!(path("a/b").as_str(), "a/b");
        assert_eq!(path("a/b").to_string(), "/a/b");
        assert_eq!(path(""), Path::root());
        assert_eq!(path("/"), Path::root());
        assert_eq!(Path::root().to_string(), "/");
    }

    #[test]
    fn an_invalid_path_is_refused_with_the_reason() {
        for (text, error) in [
            ("//", PathError::EmptySegment),
            ("//a", PathError::EmptySegment),
            ("a//b", PathError::EmptySegment),
            ("a/", PathError::EmptySegment),
            (".", PathError::Dots),
            ("a/../b", PathError::Dots),
            ("a\0b", PathError::Nul),
        ] {
            assert_eq!(Path::parse(text), Err(error), "{text:?}");
        }
        let longest = "é".repeat(MAX_PATH_BYTES / 2);
        assert_eq!(path(&format!("/{longest}")).as_str(), longest);
        assert_eq!(
            Path::parse(&format!("{longest}a")),
            Err(PathError::TooLong(MAX_PATH_BYTES + 1))
        );
        assert_eq!(path("...").as_str(), "...");
    }

    #[test]
    fn parent_child_and_prefix_operations() {
        assert_eq!(path("a/b/c").parent(), Some(path("a/b")));
        assert_eq!(path("a").parent(), Some(Path::root()));
        assert_eq!(Path::root().parent(), None);
        assert_eq!(path("a/b").name(), "b");
        assert_eq!(Path::root().name(), "");
        assert_eq!(Path::root().segments().count(), 0);
        assert_eq!(path("a/b").segments().collect::<Vec<_>>(), ["a", "b"]);
        assert_eq!(path("a").child("b"), Ok(path("a/b")));
        assert_eq!(Path::root().child("b"), Ok(path("b")));
        assert_eq!(path("a").child("b/c"), Err(PathError::Slash));
        assert_eq!(path("a").child(""), Err(PathError::EmptySegment));
        assert_eq!(Path::root().child(""), Err(PathError::EmptySegment));
        assert!(path("a/b").starts_with(&path("a")));
        assert!(path("a").starts_with(&path("a")));
        assert!(path("a").starts_with(&Path::root()));
        assert!(!path("a-b").starts_with(&path("a")));
        assert!(!path("a").starts_with(&path("a/b")));
    }

    #[test]
    fn a_subtree_is_a_contiguous_range() {
        let mut paths = ["a-b", "a/b/c", "b", "a", "a/b", "a/b-c", ""].map(path);
        paths.sort();
        let sorted: Vec<_> = paths.iter().map(Path::as_str).collect();
        assert_eq!(sorted, ["", "a", "a/b", "a/b/c", "a/b-c", "a-b", "b"]);
    }

    fn segments() -> impl Strategy<Value = Vec<String>> {
        // The generated segments include characters that sort close to `/`, and the lowest and the
        // highest valid character.
        prop::collection::vec("[a\\-0\u{1}é\u{10ffff}]{1,3}", 0..4)
    }

    proptest! {
        #[test]
        fn paths_and_keys_sort_by_segments(a in segments(), b in segments()) {
            let p = path(&a.join("/"));
            let q = path(&b.join("/"));
            prop_assert_eq!(p.cmp(&q), a.cmp(&b));
            prop_assert_eq!(p.to_key().cmp(&q.to_key()), a.cmp(&b));
            prop_assert_eq!(is_below(&q.to_key(), &p.to_key()), p != q && q.starts_with(&p));
            let is_after_subtree = !p.is_root() && *end_of_subtree(&p.to_key()) <= *q.to_key();
            prop_assert_eq!(is_after_subtree, !q.starts_with(&p) && q > p);
        }

        #[test]
        fn a_shared_prefix_does_not_change_the_order(
            prefix in "[ab]{1,20}",
            a in segments(),
            b in segments(),
        ) {
            let p = path(&format!("{prefix}{}", a.join("/")));
            let q = path(&format!("{prefix}{}", b.join("/")));
            prop_assert_eq!(p.cmp(&q), a.cmp(&b));
        }

        #[test]
        fn paths_round_trip_through_keys(a in segments()) {
            let p = path(&a.join("/"));
            prop_assert_eq!(&Path::from_key(&p.to_key()), &p);
            prop_assert_eq!(check_key(&p.to_key()), Ok(()));
            let parent = p.parent().map(|parent| parent.to_key());
            let key = p.to_key();
            prop_assert_eq!(parent_key(&key), parent.as_deref());
        }

        #[test]
        fn any_text_is_a_path_or_an_error(text in "[a./\0]{0,8}") {
            if let Ok(p) = Path::parse(&text) {
                prop_assert_eq!(p.to_string(), format!("/{}", text.trim_start_matches('/')));
            }
        }
    }
}
