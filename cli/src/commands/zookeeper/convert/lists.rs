//! Finds the znodes whose children a node cannot list, because the reply would be too large.

/// The header of a reply, the number of names, and a Stat.
const REPLY_OVERHEAD_BYTES: usize = 128;
const NAME_LENGTH_BYTES: usize = 4;

/// Adds up the size of each list of children. It keeps only the lists that can still grow.
pub(super) struct ListSizes {
    max_bytes: usize,
    /// The path of each parent with a final slash, which is a prefix of the next one.
    open_lists: Vec<(String, usize)>,
    oversized_lists: Vec<(String, usize)>,
}

impl ListSizes {
    pub(super) const fn new(max_bytes: usize) -> Self {
        Self { max_bytes, open_lists: Vec::new(), oversized_lists: Vec::new() }
    }

    /// The paths must be sorted by their bytes.
    pub(super) fn add(&mut self, path: &str) {
        self.close_lists_outside(path);
        let (prefix, name) = path.split_at(path.rfind('/').map_or(0, |index| index + 1));
        let bytes = NAME_LENGTH_BYTES + name.len();
        match self.open_lists.last_mut() {
            Some((last, total)) if last == prefix => *total += bytes,
            _ => self.open_lists.push((prefix.to_owned(), REPLY_OVERHEAD_BYTES + bytes)),
        }
    }

    /// The path of each znode whose list is too large, and the size of the list.
    pub(super) fn finish(mut self) -> Vec<(String, usize)> {
        self.close_lists_outside("");
        self.oversized_lists
    }

    fn close_lists_outside(&mut self, path: &str) {
        let is_outside = |(prefix, _): &mut (String, usize)| !path.starts_with(prefix.as_str());
        while let Some((mut parent, bytes)) = self.open_lists.pop_if(is_outside) {
            if bytes > self.max_bytes {
                parent.truncate((parent.len() - 1).max(1));
                self.oversized_lists.push((parent, bytes));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn children_count_together_although_other_paths_sort_between_them() {
        let mut sizes = ListSizes::new(REPLY_OVERHEAD_BYTES + 10);
        for path in ["/", "/a", "/a-b", "/a-b/c", "/a/b", "/a/b/c", "/a/b/d", "/a/cd", "/b"] {
            sizes.add(path);
        }
        let expected = [("/a", 11), ("/", 21)];
        let expected = expected.map(|(path, bytes)| (path.into(), REPLY_OVERHEAD_BYTES + bytes));
        assert_eq!(sizes.finish(), expected);
    }
}
