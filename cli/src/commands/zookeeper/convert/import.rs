//! Turns ZooKeeper's tree into Zabkeeper's, and counts what is kept.

use super::acls::AclConverter;
use super::lists::ListSizes;
use super::progress::Progress;
use super::source::{SourceState, multiline_failure};
use super::summary::{KeptCounts, Summary};
use crate::exit::Failure;
use crate::output::{excerpt, pluralize};
use std::time::{SystemTime, UNIX_EPOCH};
use zabkeeper_core::types::WallTime;
use zabkeeper_tree::api::Secret;
use zabkeeper_tree::store::{
    ImportError, ImportedLifetime, ImportedStat, ImportedTree, TreeBuilder,
};
use zabkeeper_zookeeper::data_tree::{Owner, PersistedStat, RawAclEntry, session_password};
use zabkeeper_zookeeper::files::SystemNode;

/// Maximum number of paths in an error or a warning.
const MAX_LISTED_PATHS: usize = 20;

const QUOTA_ROOT: &str = "/zookeeper/quota";
const QUOTA_LIMITS_SUFFIX: &str = "/zookeeper_limits";
const QUOTA_STATS_SUFFIX: &str = "/zookeeper_stats";
const CONFIG_PATH: &str = "/zookeeper/config";

/// The first items of a list that may be very long.
#[derive(Default)]
struct BoundedList {
    items: Vec<String>,
    count: usize,
}

impl BoundedList {
    fn push(&mut self, item: impl FnOnce() -> String) {
        self.count += 1;
        if self.items.len() < MAX_LISTED_PATHS {
            self.items.push(item());
        }
    }

    fn join(&self, separator: &str) -> String {
        let text = self.items.join(separator);
        match self.count - self.items.len() {
            0 => text,
            rest => format!("{text}{separator}and {rest} more"),
        }
    }
}

/// True unless ZooKeeper itself or its commands for quotas have made this node below `/zookeeper`.
fn is_application_data(path: &str, data: Option<&[u8]>) -> bool {
    let has_data = data.is_some_and(|data| !data.is_empty());
    if path.strip_prefix(QUOTA_ROOT).is_some_and(|rest| rest.starts_with('/')) {
        has_data && !path.ends_with(QUOTA_LIMITS_SUFFIX) && !path.ends_with(QUOTA_STATS_SUFFIX)
    } else if SystemNode::defaults().iter().any(|node| node.path == path) {
        has_data && path != CONFIG_PATH
    } else {
        true
    }
}

/// The quotas and ACLs below `/zookeeper`.
#[derive(Default)]
struct DroppedNodes {
    quotas: BoundedList,
    with_own_acl: BoundedList,
}

impl DroppedNodes {
    fn add(&mut self, path: &str, acl: &[RawAclEntry]) {
        if let Some(node) = SystemNode::defaults().iter().find(|node| node.path == path) {
            if node.acl != acl {
                self.with_own_acl.push(|| path.to_owned());
            }
            return;
        }
        if let Some(limited) = path.strip_circumfix(QUOTA_ROOT, QUOTA_LIMITS_SUFFIX) {
            self.quotas.push(|| excerpt(limited));
        }
    }

    fn report(&self, summary: &mut Summary) {
        summary.dropped.quotas = self.quotas.count;
        if self.quotas.count > 0 {
            let paths = self.quotas.join(", ");
            summary.warnings.push(format!("Zabkeeper has no quotas; they were set on {paths}"));
        }
        if self.with_own_acl.count > 0 {
            summary.warnings.push(format!(
                "/zookeeper is read-only, so it needs no ACL. `revert` takes those of {} from \
                 ZooKeeper's old files; on a machine without these, set them again",
                self.with_own_acl.join(", ")
            ));
        }
    }
}

/// Frees ZooKeeper's tree as the new one grows.
pub(super) fn build_tree(
    SourceState { tree, last_visible_zxid }: SourceState,
    progress: &mut Progress,
    summary: &mut Summary,
) -> Result<ImportedTree, Failure> {
    summary.last_zxid = tree.last_zxid();
    let mut builder = TreeBuilder::new(last_visible_zxid, now()).map_err(invalid_source)?;
    for session in tree.sessions() {
        let password = Secret::new(session_password(session.id));
        builder.add_session(session.id, session.timeout_ms, password).map_err(invalid_source)?;
        summary.kept.sessions += 1;
    }
    let total = tree.len();
    let mut acls = AclConverter::default();
    let mut dropped = DroppedNodes::default();
    let mut refused = BoundedList::default();
    let mut large_values = BoundedList::default();
    let limits = summary.limits.net.clone();
    let mut lists = ListSizes::new(summary.limits.list_bytes);
    for (index, (path, node)) in tree.into_iter().enumerate() {
        progress.report(format_args!("converting: {index} of {total} znodes"));
        lists.add(&path);
        if let Some(data) = node.data.as_ref().filter(|it| it.len() > limits.value_bytes) {
            large_values.push(|| format!("{} ({} bytes)", excerpt(&path), data.len()));
        }
        let acl = acls.convert(&path, node.acl.clone());
        let stat = to_imported_stat(&node.stat);
        match builder.add_node(&path, node.data.as_deref(), acl, &stat) {
            Ok(()) => count_node(&mut summary.kept, &stat, acl.entries().is_some()),
            Err(ImportError::Reserved) if is_application_data(&path, node.data.as_deref()) => {
                let reason = "/zookeeper is read-only here, so the application needs another path";
                refused.push(|| format!("{}: {reason}", excerpt(&path)));
            }
            Err(ImportError::Reserved) => dropped.add(&path, &node.acl),
            Err(error) => refused.push(|| format!("{}: {error}", excerpt(&path))),
        }
    }
    if refused.count > 0 {
        return Err(multiline_failure(&format_args!(
            "{}\n{} cannot be converted; change or delete them in ZooKeeper first",
            refused.join("\n"),
            pluralize(refused.count, "znode")
        )));
    }
    dropped.report(summary);
    report_oversized_lists(lists, summary);
    if large_values.count > 0 {
        summary.warnings.push(format!(
            "values above {} bytes are kept, but clients can write such values only with a raised \
             Limits.ValueBytes (jute.maxbuffer): {}",
            limits.value_bytes,
            large_values.join(", ")
        ));
    }
    if summary.kept.sessions > limits.clients {
        summary.warnings.push(format!(
            "there are {} sessions, but a node accepts {} connections, and the first one serves \
             all clients; raise Limits.Clients",
            summary.kept.sessions, limits.clients
        ));
    }
    summary.warnings.extend(acls.warnings());
    summary.unreadable = acls.describe_unreadable();
    let tree = builder.finish().map_err(invalid_source)?;
    if tree.raised_counter_count > 0 {
        let nodes = pluralize(tree.raised_counter_count, "znode");
        summary.warnings.push(format!("the cversion of {nodes} was too low, and was raised"));
    }
    Ok(tree)
}

fn report_oversized_lists(lists: ListSizes, summary: &mut Summary) {
    let mut paths = BoundedList::default();
    for (path, bytes) in lists.finish() {
        paths.push(|| format!("{} ({bytes} bytes)", excerpt(&path)));
    }
    if paths.count > 0 {
        summary.warnings.push(format!(
            "a list of children may take 48 MiB, or three quarters of Limits.ClientsBytes if it is \
             set; set that to an eighth of the node's memory, or getChildren fails for {}",
            paths.join(", ")
        ));
    }
}

fn count_node(kept: &mut KeptCounts, stat: &ImportedStat, has_acl: bool) {
    kept.znodes += 1;
    kept.znodes_with_acl += usize::from(has_acl);
    match stat.lifetime {
        ImportedLifetime::Ephemeral(_) => kept.ephemeral_znodes += 1,
        ImportedLifetime::Container => kept.containers += 1,
        ImportedLifetime::TimeToLive(_) => kept.ttl_znodes += 1,
        _ => {}
    }
}

fn to_imported_stat(stat: &PersistedStat) -> ImportedStat {
    let PersistedStat { czxid, mzxid, pzxid, ctime, mtime, version, raw_cversion, aversion, owner } =
        *stat;
    let lifetime = match owner {
        Owner::Persistent => ImportedLifetime::Persistent,
        Owner::Session(id) => ImportedLifetime::Ephemeral(id),
        Owner::Container => ImportedLifetime::Container,
        Owner::Ttl(millis) => ImportedLifetime::TimeToLive(millis.cast_unsigned()),
    };
    ImportedStat { czxid, mzxid, pzxid, ctime, mtime, version, raw_cversion, aversion, lifetime }
}

fn now() -> WallTime {
    let since_1970 = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    WallTime::from_millis(u64::try_from(since_1970.as_millis()).unwrap_or_default())
}

fn invalid_source(error: ImportError) -> Failure {
    Failure::usage(format_args!("the source cannot be converted: {error}; try another server"))
}
