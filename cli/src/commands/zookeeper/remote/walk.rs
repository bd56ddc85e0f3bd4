//! Visits the nodes of one or several servers in step, parents first.

use super::node::{NodeRead, SYSTEM_PATH};
use super::session::Session;
use crate::exit::{Failure, INCOMPATIBLE};
use crate::output::excerpt;
use std::collections::VecDeque;

/// The nodes that are requested ahead, so that a walk does not wait for each round trip.
const MAX_REQUESTED_NODES: usize = 128;
/// The pending requests must fit into the buffers of the sockets. Otherwise, the client and the
/// server could both wait until the other one reads.
const MAX_REQUESTED_PATH_BYTES: usize = 16 << 10;
/// Limit for the names that wait for their visit, in case a server presents an endless tree.
const MAX_LISTED_BYTES: usize = 1 << 30;

/// The part of a server's tree that a walk sees.
pub(crate) struct Subtree<'a> {
    pub(crate) session: &'a mut Session,
    /// The server's path of the node that the walk calls `/`.
    pub(crate) root: &'a str,
}

/// A path, with what each server has there.
pub(crate) struct Visit<const SERVERS: usize> {
    pub(crate) path: String,
    pub(crate) reads: [NodeRead; SERVERS],
    /// The number of children that will be visited: those that any server lists.
    pub(crate) child_count: usize,
}

/// Goes deep before it goes wide, so it keeps only the lists of children along a few paths.
pub(crate) struct TreeWalk<'a, const SERVERS: usize> {
    subtrees: [Subtree<'a>; SERVERS],
    /// A stack.
    listings: Vec<Listing>,
    listed_bytes: usize,
    /// Oldest first.
    requested_paths: VecDeque<String>,
    requested_path_bytes: usize,
}

/// The children of a node that have not been requested yet.
struct Listing {
    parent: String,
    /// In descending order, so that the next one is the last.
    names: Vec<String>,
    memory_bytes: usize,
}

impl<'a, const SERVERS: usize> TreeWalk<'a, SERVERS> {
    pub(crate) fn new(subtrees: [Subtree<'a>; SERVERS], start: &str) -> Result<Self, Failure> {
        let mut walk = Self {
            subtrees,
            listings: Vec::new(),
            listed_bytes: 0,
            requested_paths: VecDeque::new(),
            requested_path_bytes: 0,
        };
        walk.request(start.to_owned());
        walk.flush()?;
        Ok(walk)
    }

    /// The highest zxid in any reply of each server.
    pub(super) fn last_zxids(&self) -> [i64; SERVERS] {
        self.subtrees.each_ref().map(|subtree| subtree.session.last_zxid())
    }

    /// `None` once all nodes have been visited. Only then can the sessions be used again.
    pub(crate) fn next_visit(&mut self) -> Result<Option<Visit<SERVERS>>, Failure> {
        self.request_more()?;
        let Some(path) = self.requested_paths.pop_front() else { return Ok(None) };
        self.requested_path_bytes -= self.request_bytes(&path);
        let mut reads = [const { NodeRead::Missing }; SERVERS];
        let mut names = Vec::new();
        for (subtree, read) in self.subtrees.iter_mut().zip(&mut reads) {
            *read = subtree.session.receive_node(&join(subtree.root, &path))?;
            if subtree.root == "/" && path == SYSTEM_PATH {
                // A server with a chroot may have an ordinary node of this name.
                *read = NodeRead::Missing;
            }
            if let NodeRead::Found(node) = read {
                names.extend(std::mem::take(&mut node.children));
            }
        }
        names.sort_unstable_by(|a, b| b.cmp(a));
        names.dedup();
        let child_count = names.len();
        if child_count > 0 {
            self.push_listing(&path, names)?;
        }
        Ok(Some(Visit { path, reads, child_count }))
    }

    fn push_listing(&mut self, parent: &str, names: Vec<String>) -> Result<(), Failure> {
        let name_bytes: usize = names.iter().map(|name| size_of::<String>() + name.len()).sum();
        let memory_bytes = parent.len() + name_bytes;
        self.listed_bytes += memory_bytes;
        if self.listed_bytes > MAX_LISTED_BYTES {
            let text = format!(
                "the lists of children around {} need more than {MAX_LISTED_BYTES} bytes; delete \
                 nodes, or choose a smaller subtree",
                excerpt(parent)
            );
            return Err(Failure::new(INCOMPATIBLE, text));
        }
        self.listings.push(Listing { parent: parent.to_owned(), names, memory_bytes });
        Ok(())
    }

    /// Waits until half of the requests are answered, so that each write carries many.
    fn request_more(&mut self) -> Result<(), Failure> {
        if self.requested_paths.len() > MAX_REQUESTED_NODES / 2 {
            return Ok(());
        }
        while self.requested_paths.len() < MAX_REQUESTED_NODES
            && self.requested_path_bytes < MAX_REQUESTED_PATH_BYTES
            && let Some(path) = self.take_listed_path()
        {
            self.request(path);
        }
        self.flush()
    }

    fn take_listed_path(&mut self) -> Option<String> {
        while let Some(listing) = self.listings.last_mut() {
            if let Some(name) = listing.names.pop() {
                return Some(join(&listing.parent, &format!("/{name}")));
            }
            self.listed_bytes -= listing.memory_bytes;
            self.listings.pop();
        }
        None
    }

    /// Also goes to the servers that do not list the node. That keeps their sessions alive, and
    /// finds the children of a parent that they do not let the client read.
    fn request(&mut self, path: String) {
        for subtree in &mut self.subtrees {
            subtree.session.request_node(&join(subtree.root, &path));
        }
        self.requested_path_bytes += self.request_bytes(&path);
        self.requested_paths.push_back(path);
    }

    fn request_bytes(&self, path: &str) -> usize {
        path.len() + self.subtrees.iter().map(|subtree| subtree.root.len()).max().unwrap_or(0)
    }

    fn flush(&mut self) -> Result<(), Failure> {
        self.subtrees.iter_mut().try_for_each(|subtree| subtree.session.flush())
    }
}

/// Both paths begin with a slash.
pub(super) fn join(base: &str, path: &str) -> String {
    match (base, path) {
        ("/", path) | (path, "/") => path.to_owned(),
        _ => format!("{base}{path}"),
    }
}
