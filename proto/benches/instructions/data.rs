//! What the workloads of both ports have in common.

use zabkeeper_tree::api::Path;

pub(crate) const CLIENT_COUNT: usize = 48;
pub(crate) const PARENT_KEY: &str = "bench";
pub(crate) const VALUE: &[u8] = &[7; 256];

pub(crate) fn key_path(number: u64) -> Path {
    Path::parse(&format!("{PARENT_KEY}/k{number:08}")).expect("a valid path")
}
