//! Collects the facts for the four-letter words.

use super::port::{ZooKeeperPort, has_feature_level};
use crate::client::protocol::Protocol;
use crate::client::sockets::{ClientSocket, ClientSockets};
use crate::context::Context;
use crate::zookeeper_figures::zookeeper_figures;
use std::time::Duration;
use zabkeeper_core::replica::application::Application;
use zabkeeper_core::types::SessionId;
use zabkeeper_core::zab::Membership;
use zabkeeper_runtime_mio::build_info;
use zabkeeper_runtime_mio::metrics::Counter;
use zabkeeper_tree::api::{CallerId, Path, Query, Response, ZkWatchCounts};
use zabkeeper_zookeeper::words::{
    self, Client, ClientSession, Environment, FollowerCounts, Mode, MonitorReport, Resources,
    Settings, Summary, TypedFigures, WordSource,
};

/// `/zookeeper` and its two children, which the store does not count.
const VIRTUAL_NODE_COUNT: usize = 3;
const SESSIONS_PER_PAGE: u32 = 1_000;

/// The reply to a four-letter word.
pub(crate) fn answer(
    word: [u8; 4],
    cx: &Context,
    sockets: &ClientSockets,
    watches: ZkWatchCounts,
) -> String {
    let Some(port) = &sockets.zookeeper_port else { return String::new() };
    let ignores_readiness = word == *b"envi" || (word == *b"isro" && port.is_read_only);
    if !sockets.shared.is_ready(cx) && !ignores_readiness {
        return words::render_not_ready(word, &port.whitelist);
    }
    words::render(word, &port.whitelist, &NodeFacts { cx, port, sockets, watches })
}

/// `None` if the node does not serve ZooKeeper's clients.
pub(crate) fn report(
    cx: &Context,
    sockets: &ClientSockets,
    watches: ZkWatchCounts,
) -> Option<MonitorReport> {
    let facts = NodeFacts { cx, port: sockets.zookeeper_port.as_ref()?, sockets, watches };
    let summary = facts.summary()?;
    let figures = words::all_figures(&facts, &summary);
    Some(MonitorReport { figures, refuses_writes: facts.refuses_writes() })
}

struct NodeFacts<'a> {
    cx: &'a Context,
    port: &'a ZooKeeperPort,
    sockets: &'a ClientSockets,
    watches: ZkWatchCounts,
}

impl WordSource for NodeFacts<'_> {
    fn release(&self) -> &str {
        build_info::VERSION
    }

    fn summary(&self) -> Option<Summary> {
        let replica = &self.cx.replica;
        let awaits_majority = self.sockets.shared.published.awaits_majority();
        if !replica.node().is_serving() || !has_feature_level(self.cx) || awaits_majority {
            return None;
        }
        let stats = &self.sockets.zookeeper_stats;
        let metrics = self.cx.telemetry.metrics();
        Some(Summary {
            mode: self.mode(),
            zxid: replica.applied_revision(),
            latency: stats.latency,
            packets_received: metrics.count(Counter::ZooKeeperRequests),
            packets_sent: stats.reply_count + metrics.count(Counter::ZooKeeperEvents),
            connections: stats.connections,
            outstanding_requests: stats.outstanding_requests,
            znodes: replica.app().len() + VIRTUAL_NODE_COUNT,
            sessions: replica.app().session_count(),
            watches: self.watches,
        })
    }

    fn resources(&self) -> Resources {
        let now = self.cx.now.at;
        let store = self.cx.replica.app();
        Resources {
            uptime: Duration::from_micros(now.since(self.port.started_at).get()),
            ephemerals: store.ephemeral_keys().map(|(_, paths)| paths.len()).sum(),
            data_bytes: store.memory_bytes(),
            open_file_descriptors: self.port.host.open_descriptors(now),
            max_file_descriptors: self.port.host.max_descriptors,
            followers: self.follower_counts(),
        }
    }

    fn refuses_writes(&self) -> bool {
        self.cx.replica.node().is_out_of_space()
    }

    fn is_read_only(&self) -> bool {
        self.port.is_read_only
    }

    fn leader_uptime(&self) -> Duration {
        Duration::from_micros(self.cx.telemetry.leader_uptime(self.cx.now).get())
    }

    fn counted_figures(&self) -> TypedFigures {
        zookeeper_figures(self.cx.telemetry.metrics())
    }

    fn settings(&self) -> Settings {
        let settings = self.port.settings.clone();
        let server_id =
            self.sockets.shared.published.lock().server_id.unwrap_or(settings.server_id);
        Settings { server_id, ..settings }
    }

    fn log_dir(&self) -> Option<&str> {
        self.port.log_dir.as_deref()
    }

    fn membership(&self) -> &Membership {
        self.cx.latest_members()
    }

    fn environment(&self) -> Environment {
        self.port.host.environment.clone()
    }

    fn clients(&self) -> impl Iterator<Item = Client<'_>> {
        self.sockets.iter().filter_map(describe_client)
    }

    fn sessions(&self) -> impl Iterator<Item = (SessionId, u64)> {
        let read_page = |after| {
            let query = Query::Sessions { after, limit: SESSIONS_PER_PAGE };
            // The service has checked the permission for the word.
            let query = Query::AsCaller(CallerId::Process, Box::new(query));
            match self.cx.replica.app().query(&query) {
                Response::Sessions { sessions, .. } => Some(sessions),
                _ => None,
            }
        };
        let pages = std::iter::successors(read_page(None), move |page| {
            read_page(Some(page.last()?.attachment.session))
        });
        pages.flatten().map(|info| (info.attachment.session, info.timeout))
    }

    fn ephemerals(&self) -> impl ExactSizeIterator<Item = (SessionId, impl Iterator<Item = Path>)> {
        self.cx.replica.app().ephemeral_keys()
    }
}

impl NodeFacts<'_> {
    fn mode(&self) -> Mode {
        let members = self.cx.latest_members();
        if members.members().len() == 1 {
            Mode::Standalone
        } else if self.cx.replica.node().is_established() {
            Mode::Leader
        } else if members.is_voter(self.cx.node_id()) {
            Mode::Follower
        } else {
            Mode::Observer
        }
    }

    fn follower_counts(&self) -> FollowerCounts {
        let mut counts = FollowerCounts::default();
        for follower in self.cx.replica.node().status().followers {
            let is_voter = self.cx.latest_members().is_voter(follower.node);
            counts.connected += 1;
            counts.connected_voters += usize::from(is_voter);
            counts.synced_voters += usize::from(follower.ready && is_voter);
            counts.synced_learners += usize::from(follower.ready && !is_voter);
        }
        counts
    }
}

fn describe_client(socket: &ClientSocket) -> Option<Client<'_>> {
    let Protocol::ZooKeeper { codec, stats } = &socket.protocol else { return None };
    let session = codec.session().map(|(id, timeout_millis)| ClientSession {
        id,
        timeout_millis,
        connected_at: stats.connected_at,
        last_reply_at: stats.last_reply_at,
        latency: stats.latency,
    });
    Some(Client { addr: socket.conn.peer(), stats: codec.stats(), session })
}
