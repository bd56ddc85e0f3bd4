//! Tries the ports that a takeover needs, while ZooKeeper still runs.

use super::decision::{compare_servers, find_newest};
use crate::server_lines::poller::{MIN_POLL_INTERVAL, Poller};
use crate::server_lines::report::{Peers, Report, ServerList, Stage, StoredData};
use crate::settings::Settings;
use crate::standby::WaitingFrontend;
use std::collections::BTreeMap;
use std::time::{Duration, Instant};
use zabkeeper_runtime_mio::embedded::StartError;
use zabkeeper_runtime_mio::parts::BoundNode;
use zabkeeper_runtime_mio::parts::JoinListener;
use zabkeeper_runtime_mio::parts::Sockets;
use zabkeeper_runtime_mio::tls::parts::node_connector;

/// Waits up to `timeout` for the same call on the other servers, and returns the obstacles. `data`
/// is `None` if this server's files are unusable.
pub fn check_servers(
    settings: &Settings,
    servers: &ServerList,
    data: Option<StoredData>,
    timeout: Duration,
) -> Result<Vec<String>, StartError> {
    // ZooKeeper has the port for messages, and the one for its clients.
    let sockets = Sockets::bind_without_message_port(settings.options())?;
    let (bound, frontend) =
        (BoundNode::new(sockets, settings.options())?, WaitingFrontend::default());
    let mut poller = Poller::for_lines(node_connector(bound.tls()), servers);
    let started_at = Instant::now();
    // The best result for each server, because its check may end before this one.
    let mut peers = Peers::new();
    // The servers with which the handshake has failed, and why. A later silence must not hide that.
    let mut refusals = BTreeMap::new();
    let listener = frontend.add_to(JoinListener::without_identity(&bound, settings.node())?)?;
    listener.serve_during(|| {
        while started_at.elapsed() < timeout {
            let has_reached_all = servers
                .others()
                .all(|(id, _)| peers.get(&id).is_some_and(|it| it.failures.is_empty()));
            let stage = Stage::Checking { data, has_reached_all };
            Report::new(servers, stage).publish(&frontend.published);
            let latest = poller.results.peers(servers);
            let mut stages = latest.values().filter_map(|it| Some(it.report.as_ref()?.stage));
            let is_needed = |stage| matches!(stage, Stage::Checking { has_reached_all: false, .. });
            if has_reached_all && !stages.any(is_needed) {
                return;
            }
            poller.update([], |_| MIN_POLL_INTERVAL, MIN_POLL_INTERVAL);
            for (id, peer) in &poller.results.peers(servers) {
                if peers.get(id).is_none_or(|best| peer.failures.len() <= best.failures.len()) {
                    peers.insert(*id, peer.clone());
                }
            }
            for (id, line) in servers.others() {
                let result = poller.results.get(&line.request_addr());
                if let Some(result) = result.filter(|result| result.is_refused) {
                    refusals.insert(id, result.failures.join(", "));
                }
            }
        }
    });
    Ok(find_obstacles(servers, data, &peers, &refusals))
}

fn find_obstacles(
    servers: &ServerList,
    data: Option<StoredData>,
    peers: &Peers,
    refusals: &BTreeMap<u32, String>,
) -> Vec<String> {
    let mut obstacles = Vec::new();
    let mut all_data = BTreeMap::from([(servers.own_id, data)]);
    for (id, _) in servers.others() {
        let peer = peers.get(&id);
        let failures = peer.map_or("no answer over TCP".to_owned(), |it| it.failures.join(", "));
        let has_answered = peer.is_some_and(|peer| peer.report.is_some());
        if let Some(refusal) = refusals.get(&id).filter(|_| !has_answered) {
            obstacles.push(format!(
                "TLS with server.{id} fails ({refusal}); compare ssl.quorum.* and its stores, or Tls \
                 in zabkeeper.settings, on both servers"
            ));
        } else if !failures.is_empty() {
            obstacles.push(format!(
                "server.{id} does not answer ({failures}); run this check there at the same time, \
                 and open these ports between the servers"
            ));
        }
        let report = peer.and_then(|peer| peer.report.as_ref());
        obstacles.extend(report.and_then(|it| compare_servers(servers, id, &it.servers).err()));
        let data = match report.map(|report| report.stage) {
            Some(Stage::Checking { data, .. }) => data,
            Some(Stage::Offering(offer)) => Some(offer.data),
            Some(Stage::Member | Stage::Joining) if servers.voter(id).is_some() => {
                obstacles.push(format!(
                    "server.{id} runs a node of an earlier ensemble, so no takeover would begin; \
                     see its log"
                ));
                None
            }
            _ => None,
        };
        all_data.insert(id, data);
    }
    all_data.retain(|id, _| servers.voter(*id).is_some());
    let voters = all_data.into_iter().map(|(id, data)| Some((id, data?))).collect::<Option<_>>();
    obstacles.extend(voters.and_then(|voters| find_newest(&voters).err()));
    obstacles
}
