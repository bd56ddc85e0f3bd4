//! Finds the largest subtrees in a sorted stream of keys, with constant memory.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use zabkeeper_tree::api::Path;

#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Usage {
    pub(super) bytes: u64,
    pub(super) keys: u64,
    pub(super) ephemeral_keys: u64,
}

pub(super) struct LargestSubtrees {
    root: Path,
    depth: usize,
    limit: usize,
    /// The subtrees that contain the latest key, topmost first.
    ancestors: Vec<(Path, Usage)>,
    largest: BTreeMap<(Reverse<u64>, Path), Usage>,
    omitted_count: u64,
}

impl LargestSubtrees {
    pub(super) const fn new(root: Path, depth: usize, limit: usize) -> Self {
        Self {
            root,
            depth,
            limit,
            ancestors: Vec::new(),
            largest: BTreeMap::new(),
            omitted_count: 0,
        }
    }

    /// Keys must arrive in the order of [`Path`], in which `a/b` precedes `a-b`.
    pub(super) fn add(&mut self, path: Path, usage: Usage) {
        if !path.starts_with(&self.root) {
            return;
        }
        while let Some(subtree) = self.ancestors.pop_if(|(top, _)| !path.starts_with(top)) {
            self.rank(subtree);
        }
        if self.ancestors.len() <= self.depth {
            self.ancestors.push((path, Usage::default()));
        }
        for (_, total) in &mut self.ancestors {
            total.bytes += usage.bytes;
            total.keys += usage.keys;
            total.ephemeral_keys += usage.ephemeral_keys;
        }
    }

    fn rank(&mut self, (path, usage): (Path, Usage)) {
        self.largest.insert((Reverse(usage.bytes), path), usage);
        if self.largest.len() > self.limit {
            self.largest.pop_last();
            self.omitted_count += 1;
        }
    }

    /// The subtrees, largest first, and the number of those beyond the limit.
    pub(super) fn finish(mut self) -> (Vec<(Path, Usage)>, u64) {
        while let Some(subtree) = self.ancestors.pop() {
            self.rank(subtree);
        }
        let subtrees = self.largest.into_iter().map(|((_, path), usage)| (path, usage));
        (subtrees.collect(), self.omitted_count)
    }
}
