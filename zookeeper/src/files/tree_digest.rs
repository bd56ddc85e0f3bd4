//! The digest that ZooKeeper, since 3.6, adds to each transaction: the sum of a CRC of each node.

use super::owner;
use crate::data_tree::{DataTree, PackedNode};
use crate::jute::Writer;
use flate2::Crc;

/// The server changes the nodes below this path without transactions.
pub(super) const INTERNAL_PREFIX: &str = "/zookeeper/";

/// The digest of `tree`, as a server computes it whose default character set is UTF-8.
pub fn tree_digest(tree: &DataTree) -> i64 {
    sum_nodes(tree, |path, crc| crc.update(path.as_bytes()))
}

/// Also tries the digest of a server whose default character set is ASCII.
pub(super) fn matches_digest(tree: &DataTree, digest: i64) -> bool {
    let add_ascii_path = |path: &str, crc: &mut Crc| {
        crc.update(path.replace(|it: char| !it.is_ascii(), "?").as_bytes());
    };
    tree_digest(tree) == digest || sum_nodes(tree, add_ascii_path) == digest
}

fn sum_nodes(tree: &DataTree, add_path: impl Fn(&str, &mut Crc)) -> i64 {
    let mut sum = 0_i64;
    let mut crc = Crc::new();
    let mut stat_bytes = Vec::new();
    for (path, node) in tree.nodes.iter().filter(|(path, _)| !path.starts_with(INTERNAL_PREFIX)) {
        crc.reset();
        add_path(path.trim_end_matches('/'), &mut crc);
        crc.update(node.data().unwrap_or_default());
        stat_bytes.clear();
        write_stat(&mut Writer::new(&mut stat_bytes), node);
        crc.update(&stat_bytes);
        sum = sum.wrapping_add(crc.sum().into());
    }
    sum
}

fn write_stat(writer: &mut Writer<'_>, node: &PackedNode) {
    let stat = node.stat();
    writer.long(stat.czxid).long(stat.mzxid).long(stat.pzxid).long(stat.ctime).long(stat.mtime);
    writer.int(stat.version).int(stat.raw_cversion).int(stat.aversion);
    writer.long(owner::encode(stat.owner));
}
