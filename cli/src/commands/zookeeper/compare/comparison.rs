//! Decides what differs between two nodes, and which differences are expected.

use super::finding::{FieldValue, Finding};
use crate::commands::zookeeper::remote::{NodeRead, RemoteNode, Visit, child_creations};
use clap::ValueEnum;
use std::collections::HashMap;
use zabkeeper_tree::api::ZkStat;

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(super) enum Ignored {
    /// Ephemeral nodes, and their effect on their parent's numChildren, cversion and pzxid
    Ephemeral,
    /// czxid, mzxid and pzxid
    Zxids,
    /// ctime and mtime
    Times,
}

pub(super) struct Comparison {
    ignores_ephemeral: bool,
    ignores_zxids: bool,
    ignores_times: bool,
    ignored_differences: u64,
    /// By path: the nodes whose remaining fields can only be judged once all children are known.
    open_parents: HashMap<String, OpenParent>,
    findings: Vec<Finding>,
}

struct OpenParent {
    sides: [ChildrenStat; 2],
    unvisited_children: usize,
}

/// What one side knows about the children of a node.
struct ChildrenStat {
    stat: ZkStat,
    /// 1 for a server's root, which may be compared with a chroot.
    system_children: i64,
    ephemeral_children: i64,
}

impl Comparison {
    pub(super) fn new(ignored: &[Ignored]) -> Self {
        Self {
            ignores_ephemeral: ignored.contains(&Ignored::Ephemeral),
            ignores_zxids: ignored.contains(&Ignored::Zxids),
            ignores_times: ignored.contains(&Ignored::Times),
            ignored_differences: 0,
            open_parents: HashMap::new(),
            findings: Vec::new(),
        }
    }

    pub(super) const fn ignored_differences(&self) -> u64 {
        self.ignored_differences
    }

    /// Returns the findings for this node, and for its parent if it is the last child.
    pub(super) fn visit(&mut self, visit: &Visit<2>) -> Vec<Finding> {
        let Visit { path, reads, child_count } = visit;
        let exists = reads.each_ref().map(|read| !matches!(read, NodeRead::Missing));
        let is_ephemeral = reads.each_ref().map(NodeRead::is_ephemeral);
        // A persistent node on one side is never excused by an ephemeral one on the other.
        let is_ignored = self.ignores_ephemeral && exists == is_ephemeral;
        self.check(path, "exists", exists.map(FieldValue::Exists), is_ignored);
        for (side, read) in reads.iter().enumerate() {
            if !is_ignored && let Some(reason) = read.unreadable() {
                self.findings.push(Finding::Unreadable { path: path.clone(), side, reason });
            }
        }
        if let [NodeRead::Found(a), NodeRead::Found(b)] = reads {
            self.compare_content(path, [a, b], is_ignored);
            let sides = [a, b].map(ChildrenStat::new);
            if self.ignores_ephemeral && *child_count > 0 {
                let parent = OpenParent { sides, unvisited_children: *child_count };
                self.open_parents.insert(path.clone(), parent);
            } else {
                self.compare_children(path, &sides, is_ignored);
            }
        }
        self.count_child(path, is_ephemeral);
        std::mem::take(&mut self.findings)
    }

    fn compare_content(&mut self, path: &str, nodes: [&RemoteNode; 2], is_ignored: bool) {
        use FieldValue::{Id, Number};
        let [a, b] = nodes;
        if a.data != b.data {
            let values = FieldValue::of_data(nodes.map(|node| node.data.as_deref()));
            self.add_difference(path, "data", values, is_ignored);
        }
        if a.acl != b.acl && !a.has_masked_acl() && !b.has_masked_acl() {
            self.add_difference(path, "acl", FieldValue::of_acls([&a.acl, &b.acl]), is_ignored);
        }
        let stats = [a.stat, b.stat];
        let fields = [
            ("czxid", stats.map(|stat| Id(stat.czxid)), self.ignores_zxids),
            ("mzxid", stats.map(|stat| Id(stat.mzxid)), self.ignores_zxids),
            ("ctime", stats.map(|stat| Number(stat.ctime)), self.ignores_times),
            ("mtime", stats.map(|stat| Number(stat.mtime)), self.ignores_times),
            ("version", stats.map(|stat| Number(stat.version.into())), false),
            ("aversion", stats.map(|stat| Number(stat.aversion.into())), false),
            ("ephemeralOwner", stats.map(|stat| FieldValue::Session(stat.ephemeral_owner)), false),
            ("dataLength", stats.map(|stat| Number(stat.data_length.into())), false),
        ];
        for (field, values, is_field_ignored) in fields {
            self.check(path, field, values, is_ignored || is_field_ignored);
        }
    }

    fn compare_children(&mut self, path: &str, sides: &[ChildrenStat; 2], is_ignored: bool) {
        let [a, b] = sides;
        let stats = [a.stat, b.stat];
        if a.children() != b.children() {
            let is_expected = a.persistent_children() == b.persistent_children();
            let values = stats.map(|stat| FieldValue::Number(stat.num_children.into()));
            self.add_difference(path, "numChildren", values, is_ignored || is_expected);
        }
        if a.child_changes() != b.child_changes() {
            // Deletions leave the number of creations alone, and it decides the next sequence
            // number. So a side may be ahead only by the ephemeral children that it still has.
            let is_expected = self.ignores_ephemeral
                && a.creations() - b.creations() <= a.ephemeral_children
                && b.creations() - a.creations() <= b.ephemeral_children;
            let values = stats.map(|stat| FieldValue::Number(stat.cversion.into()));
            self.add_difference(path, "cversion", values, is_ignored || is_expected);
        }
        let is_expected = self.ignores_zxids
            || self.ignores_ephemeral && sides.iter().any(ChildrenStat::may_have_had_ephemeral);
        let values = stats.map(|stat| FieldValue::Id(stat.pzxid));
        self.check(path, "pzxid", values, is_ignored || is_expected);
    }

    fn count_child(&mut self, path: &str, is_ephemeral: [bool; 2]) {
        let parent_path = match path.rsplit_once('/') {
            None | Some((_, "")) => return,
            Some(("", _)) => "/",
            Some((parent_path, _)) => parent_path,
        };
        let Some(parent) = self.open_parents.get_mut(parent_path) else { return };
        for (side, is_ephemeral) in parent.sides.iter_mut().zip(is_ephemeral) {
            side.ephemeral_children += i64::from(is_ephemeral);
        }
        parent.unvisited_children -= 1;
        if parent.unvisited_children == 0
            && let Some(parent) = self.open_parents.remove(parent_path)
        {
            self.compare_children(parent_path, &parent.sides, false);
        }
    }

    fn check(
        &mut self,
        path: &str,
        field: &'static str,
        values: [FieldValue; 2],
        is_ignored: bool,
    ) {
        if values[0] != values[1] {
            self.add_difference(path, field, values, is_ignored);
        }
    }

    fn add_difference(
        &mut self,
        path: &str,
        field: &'static str,
        values: [FieldValue; 2],
        is_ignored: bool,
    ) {
        if is_ignored {
            self.ignored_differences += 1;
        } else {
            self.findings.push(Finding::Difference { path: path.to_owned(), field, values });
        }
    }
}

impl ChildrenStat {
    fn new(node: &RemoteNode) -> Self {
        let system_children = node.has_system_child.into();
        Self { stat: node.stat, system_children, ephemeral_children: 0 }
    }

    fn children(&self) -> i64 {
        i64::from(self.stat.num_children) - self.system_children
    }

    fn persistent_children(&self) -> i64 {
        self.children() - self.ephemeral_children
    }

    /// The cversion without `/zookeeper`, which lowers it.
    fn child_changes(&self) -> i64 {
        i64::from(self.stat.cversion) + self.system_children
    }

    fn creations(&self) -> i64 {
        child_creations(&self.stat).into()
    }

    /// Nothing shows whether a deleted child was ephemeral.
    fn may_have_had_ephemeral(&self) -> bool {
        self.creations() > self.persistent_children()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn found(stat: ZkStat) -> NodeRead {
        NodeRead::Found(RemoteNode { stat, ..RemoteNode::default() })
    }

    fn parent(creations: i32, num_children: i32, pzxid: i64) -> NodeRead {
        let cversion = 2 * creations - num_children;
        found(ZkStat { cversion, num_children, pzxid, ..ZkStat::default() })
    }

    fn ephemeral() -> NodeRead {
        found(ZkStat { ephemeral_owner: 7, ..ZkStat::default() })
    }

    /// The fields that differ in the root and in its only child.
    fn differences(
        ignored: &[Ignored],
        root: [NodeRead; 2],
        child: Option<[NodeRead; 2]>,
    ) -> Vec<&'static str> {
        let mut comparison = Comparison::new(ignored);
        let child_count = child.iter().count();
        let mut findings = comparison.visit(&Visit { path: "/".into(), reads: root, child_count });
        if let Some(reads) = child {
            findings.extend(comparison.visit(&Visit { path: "/a".into(), reads, child_count: 0 }));
        }
        assert!(comparison.open_parents.is_empty());
        let field = |finding: &Finding| match finding {
            Finding::Difference { field, .. } => *field,
            Finding::Unreadable { .. } => "unreadable",
        };
        findings.iter().map(field).collect()
    }

    #[test]
    fn each_field_of_the_stat_is_reported_unless_it_is_ignored() {
        let zero = ZkStat::default();
        for (field, stat, ignored_by) in [
            ("czxid", ZkStat { czxid: 1, ..zero }, Some(Ignored::Zxids)),
            ("mzxid", ZkStat { mzxid: 1, ..zero }, Some(Ignored::Zxids)),
            ("pzxid", ZkStat { pzxid: 1, ..zero }, Some(Ignored::Zxids)),
            ("ctime", ZkStat { ctime: 1, ..zero }, Some(Ignored::Times)),
            ("mtime", ZkStat { mtime: 1, ..zero }, Some(Ignored::Times)),
            ("version", ZkStat { version: 1, ..zero }, None),
            ("cversion", ZkStat { cversion: 2, ..zero }, None),
            ("aversion", ZkStat { aversion: 1, ..zero }, None),
            ("ephemeralOwner", ZkStat { ephemeral_owner: 1, ..zero }, None),
            ("dataLength", ZkStat { data_length: 1, ..zero }, None),
            ("numChildren", ZkStat { num_children: 1, ..zero }, None),
        ] {
            assert_eq!(differences(&[], [found(zero), found(stat)], None), [field]);
            for &ignored in Ignored::value_variants() {
                let fields = differences(&[ignored], [found(zero), found(stat)], None);
                assert_eq!(fields.is_empty(), ignored_by == Some(ignored), "{field} {ignored:?}");
            }
        }
    }

    #[test]
    fn effects_of_ephemeral_children_are_ignored_but_a_lost_sequence_counter_is_not() {
        let fields = |root, child| differences(&[Ignored::Ephemeral], root, child);
        let only_on_a = || Some([ephemeral(), NodeRead::Missing]);
        let expired_on_b = fields([parent(5, 1, 10), parent(5, 0, 11)], only_on_a());
        let created_on_a = fields([parent(6, 1, 12), parent(5, 0, 11)], only_on_a());
        let expired_on_both = fields([parent(5, 0, 12), parent(5, 0, 11)], None);
        assert!(expired_on_b.is_empty() && created_on_a.is_empty() && expired_on_both.is_empty());

        assert_eq!(fields([parent(5, 1, 10), parent(0, 0, 10)], only_on_a()), ["cversion"]);
        assert_eq!(fields([parent(5, 1, 10), parent(6, 0, 10)], only_on_a()), ["cversion"]);
        let persistent = || found(ZkStat::default());
        let lost = Some([persistent(), NodeRead::Missing]);
        assert_eq!(fields([parent(1, 1, 9), parent(1, 0, 9)], lost), ["exists", "numChildren"]);
        let mixed = Some([ephemeral(), persistent()]);
        assert_eq!(fields([parent(1, 1, 9), parent(1, 1, 9)], mixed), ["ephemeralOwner"]);
    }
}
