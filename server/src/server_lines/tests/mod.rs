mod lost_site;
mod machine;
mod majority;
mod newer_data;
mod planner;
mod process;
mod reconciler;
mod restores;
mod simulation;
mod startup;
mod takeover;
mod trusted_hosts;
mod verdict;
mod world;

use super::record::config_with_members;
use super::report::{Lines, ServerLine, ServerList};
use crate::takeover::decision::Directories;
use std::sync::Arc;
use zabkeeper_core::types::NodeId;
use zabkeeper_core::zab::{Member, Membership};
use zabkeeper_runtime_mio::config::ServerConfig;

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

/// The configuration from which a takeover creates the first members.
fn initial_config(servers: &ServerList, others: &Directories) -> ServerConfig {
    let (node, line) = (NodeId::new(1), servers.own_line().unwrap());
    // `recover` does not know the host for `0.0.0.0`.
    let line = ServerLine { host: line.host.clone().or(Some("127.0.0.1".into())), ..*line };
    let own = Member { addresses: line.addresses(), ..Member::initial("", "") };
    let members = Arc::new(Membership::initial([(node, own)].into()));
    let config = ServerConfig::new(node, members, line.request_addr(), "data".into());
    config_with_members(&config, servers, others)
}
