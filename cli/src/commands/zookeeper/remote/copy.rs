//! Copies the tree of a running server, for `convert`.

use super::args::RemoteArgs;
use super::node::{
    CREDENTIALS_REMEDY, NodeRead, RemoteNode, SYSTEM_PATH, Unreadable, child_creations,
};
use super::session::Session;
use super::walk::{Subtree, TreeWalk, Visit, join};
use crate::connect_string::ConnectString;
use crate::exit::{Failure, OTHER_FAILURE};
use crate::output::{excerpt, pluralize};
use zabkeeper_zookeeper::client::AclItem;
use zabkeeper_zookeeper::data_tree::{DataNode, DataTree, Owner, PersistedStat, RawAclEntry};

const QUOTA_PATH: &str = "/zookeeper/quota";
const MAX_LISTED_PATHS: usize = 20;

/// Returns all nodes except the ephemeral ones, and notes for the user about what is missing.
/// `progress` receives the number of nodes so far.
pub(crate) fn copy_tree(
    address: &str,
    args: &RemoteArgs,
    allow_changes: bool,
    progress: &mut dyn FnMut(u64),
) -> Result<(DataTree, Vec<String>), Failure> {
    let ConnectString { hosts, chroot } = ConnectString::parse(address).map_err(Failure::usage)?;
    let mut session = Session::open(&hosts, &args.load()?)?;
    let first_zxid = session.sync()?;
    let check_unchanged = |zxid| {
        if zxid == first_zxid || allow_changes { Ok(()) } else { Err(changed_error(address)) }
    };

    let mut copy = TreeCopy::default();
    let mut walk = TreeWalk::new([Subtree { session: &mut session, root: &chroot }], "/")?;
    while let Some(Visit { path, reads: [read], .. }) = walk.next_visit()? {
        check_unchanged(walk.last_zxids()[0])?;
        copy.add(path, read)?;
        progress(copy.tree.len() as u64);
    }
    copy.check_is_complete()?;
    let last_zxid = session.sync()?;
    check_unchanged(last_zxid)?;
    copy.tree.set_last_zxid(copy.tree.last_zxid().max(last_zxid));
    add_system_paths(&mut session, &chroot, &mut copy.tree)?;

    let mut notes = vec![
        format!(
            "the copy from a running server omits all sessions, and {}",
            pluralize(copy.ephemeral_nodes, "ephemeral node")
        ),
        "a server does not show which nodes are containers or have a TTL, so they are now \
         persistent"
            .to_owned(),
    ];
    if last_zxid != first_zxid {
        notes.push(format!(
            "the zxid advanced from {first_zxid:#x} to {last_zxid:#x} during the copy, which may \
             contain only some of these changes"
        ));
    }
    Ok((copy.tree, notes))
}

fn changed_error(address: &str) -> Failure {
    let text = format!(
        "{address} changed during the copy: a client wrote, or a session began or ended. Stop the \
         clients and wait until their sessions have expired, or accept an inconsistent copy with \
         --allow-changes"
    );
    Failure::new(OTHER_FAILURE, text)
}

#[derive(Default)]
struct TreeCopy {
    tree: DataTree,
    ephemeral_nodes: u64,
    unreadable_nodes: usize,
    /// The first few of them, each with its reason.
    listed_unreadable_nodes: Vec<String>,
    needs_credentials: bool,
}

impl TreeCopy {
    fn add(&mut self, path: String, read: NodeRead) -> Result<(), Failure> {
        if read.is_ephemeral() {
            self.ephemeral_nodes += 1;
        } else if let Some(reason) = read.unreadable() {
            self.add_unreadable(&path, reason);
        } else if let NodeRead::Found(node) = read {
            self.insert(path, node);
        } else if path == SYSTEM_PATH {
            return Err(Failure::usage(
                "the chroot has a child named zookeeper, but /zookeeper is reserved; copy the \
                 whole tree instead",
            ));
        }
        Ok(())
    }

    fn add_unreadable(&mut self, path: &str, reason: Unreadable) {
        self.needs_credentials |= reason.needs_credentials();
        self.unreadable_nodes += 1;
        if self.unreadable_nodes <= MAX_LISTED_PATHS {
            self.listed_unreadable_nodes.push(format!("{} ({reason})", excerpt(path)));
        }
    }

    fn insert(&mut self, path: String, RemoteNode { data, acl, stat, .. }: RemoteNode) {
        // A server may show a change before the headers of its replies have the change's zxid.
        let newest_zxid = stat.czxid.max(stat.mzxid).max(stat.pzxid);
        self.tree.set_last_zxid(self.tree.last_zxid().max(newest_zxid));
        let to_raw_entry = |AclItem { permissions, scheme, id }| RawAclEntry {
            permissions: permissions.0.cast_signed(),
            scheme,
            id,
        };
        let stat = PersistedStat {
            czxid: stat.czxid,
            mzxid: stat.mzxid,
            ctime: stat.ctime,
            mtime: stat.mtime,
            version: stat.version,
            raw_cversion: child_creations(&stat),
            aversion: stat.aversion,
            owner: Owner::Persistent,
            pzxid: stat.pzxid,
        };
        let acl = acl.into_iter().map(to_raw_entry).collect();
        self.tree.insert_node(path, DataNode { data, acl, stat });
    }

    fn check_is_complete(&self) -> Result<(), Failure> {
        if self.unreadable_nodes > 0 {
            let mut list = self.listed_unreadable_nodes.join(", ");
            if self.unreadable_nodes > MAX_LISTED_PATHS {
                list.push_str(&format!(" and {} more", self.unreadable_nodes - MAX_LISTED_PATHS));
            }
            let remedy =
                if self.needs_credentials { CREDENTIALS_REMEDY } else { "see the server's log" };
            let text = format!(
                "cannot copy {}: {list}; {remedy}, or convert the data directory",
                pluralize(self.unreadable_nodes, "node")
            );
            return Err(Failure::new(OTHER_FAILURE, text));
        }
        if self.tree.is_empty() {
            return Err(Failure::usage("the chroot is not a persistent node; check its path"));
        }
        Ok(())
    }
}

/// Adds the nodes of `/zookeeper`, or only the quotas within a chroot. `convert` drops them, and
/// needs just their paths to report what is lost. So one that cannot be read is no error.
fn add_system_paths(
    session: &mut Session,
    chroot: &str,
    tree: &mut DataTree,
) -> Result<(), Failure> {
    let root = if chroot == "/" { SYSTEM_PATH.to_owned() } else { join(QUOTA_PATH, chroot) };
    let mut walk = TreeWalk::new([Subtree { session, root: &root }], "/")?;
    while let Some(Visit { path, reads: [read], .. }) = walk.next_visit()? {
        if !matches!(read, NodeRead::Missing) {
            let acl = [RawAclEntry::open()].into();
            let node = DataNode { data: None, acl, stat: PersistedStat::default() };
            tree.insert_node(join(&root, &path), node);
        }
    }
    Ok(())
}
