mod machine;
mod planner;
mod simulation;
mod world;

use super::report::{Lines, ServerLine};

fn line(host: &str) -> ServerLine {
    ServerLine {
        host: Some(host.to_owned()),
        quorum_port: 2888,
        election_port: 3888,
        request_port: 5003,
        is_observer: false,
    }
}

/// Voters on the hosts `zkN`.
pub(crate) fn lines(ids: impl IntoIterator<Item = u32>) -> Lines {
    ids.into_iter().map(|id| (id, line(&format!("zk{id}")))).collect()
}
