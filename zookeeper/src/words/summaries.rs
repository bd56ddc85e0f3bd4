//! The replies of a fixed size.

use super::figures::{Figure, TypedFigures, flatten};
use super::source::{FollowerCounts, Mode, Summary, WordSource};
use std::fmt::{self, Display, Write};
use zabkeeper_core::zab::Membership;

/// Clients and their test suites enable features by this version.
const PROTOCOL_VERSION: &str = "3.8.0";
/// Parsers require a date in this format. Builds are reproducible, so they have no real one.
const BUILD_DATE: &str = "1970-01-01 00:00 UTC";
/// ZooKeeper's number for fast leader election.
const ELECTION_ALGORITHM: u8 = 3;

fn version(source: &impl WordSource) -> String {
    format!("{PROTOCOL_VERSION}-zabkeeper-{}, built on {BUILD_DATE}", source.release())
}

const fn mode_name(mode: Mode) -> &'static str {
    match mode {
        Mode::Standalone => "standalone",
        Mode::Leader => "leader",
        Mode::Follower => "follower",
        Mode::Observer => "observer",
    }
}

pub(super) fn write_version(source: &impl WordSource, out: &mut String) -> fmt::Result {
    writeln!(out, "Zookeeper version: {}", version(source))
}

/// The lines that `srvr` and `stat` share.
pub(super) fn write_server(summary: &Summary, out: &mut String) -> fmt::Result {
    let latency = &summary.latency;
    let (min, average, max) =
        (latency.min_millis(), latency.average_millis(), latency.max_millis());
    writeln!(out, "Latency min/avg/max: {min}/{average:.3}/{max}")?;
    writeln!(out, "Received: {}", summary.packets_received)?;
    writeln!(out, "Sent: {}", summary.packets_sent)?;
    writeln!(out, "Connections: {}", summary.connections)?;
    writeln!(out, "Outstanding: {}", summary.outstanding_requests)?;
    writeln!(out, "Zxid: {:#x}", summary.zxid.get())?;
    writeln!(out, "Mode: {}", mode_name(summary.mode))?;
    writeln!(out, "Node count: {}", summary.znodes)?;
    if summary.mode == Mode::Leader {
        // Proposals are not measured. ZooKeeper also reports -1 for a size that it does not know.
        writeln!(out, "Proposal sizes last/min/max: -1/-1/-1")?;
    }
    Ok(())
}

pub(super) fn write_monitor(
    source: &impl WordSource,
    summary: &Summary,
    out: &mut String,
) -> fmt::Result {
    let figures = flatten(all_figures(source, summary));
    figures.iter().try_for_each(|(key, value)| writeln!(out, "zk_{key}\t{value}"))
}

/// The keys of `mntr` without the prefix `zk_`, and their values.
#[doc(hidden)]
pub type Figures = Vec<(&'static str, String)>;

/// The result of [`all_figures`] as text, without the summaries.
#[doc(hidden)]
pub fn monitor_figures(source: &impl WordSource, summary: &Summary) -> Figures {
    let to_text = |(name, figure)| match figure {
        Figure::Gauge(text) => Some((name, text)),
        Figure::Counter(count) => Some((name, count.to_string())),
        Figure::Summary(_) => None,
    };
    all_figures(source, summary).into_iter().filter_map(to_text).collect()
}

/// What `mntr`, the AdminServer and the port for Prometheus report.
pub fn all_figures(source: &impl WordSource, summary: &Summary) -> TypedFigures {
    let mut out = TypedFigures::new();
    let state = mode_name(summary.mode);
    add_figures(&mut out, &[("version", &version(source)), ("server_state", &state)]);
    let peer_state = match summary.mode {
        Mode::Standalone => None,
        Mode::Leader => Some("leading - broadcast"),
        Mode::Follower => Some("following - broadcast"),
        Mode::Observer => Some("observing - broadcast"),
    };
    if let Some(state) = peer_state {
        let voter_count = source.membership().voters().count();
        add_figures(&mut out, &[("peer_state", &state), ("quorum_size", &voter_count)]);
    }
    let resources = source.resources();
    let figures: [Entry<'_>; 17] = [
        ("avg_latency", &format!("{:.3}", summary.latency.average_millis())),
        ("max_latency", &summary.latency.max_millis()),
        ("min_latency", &summary.latency.min_millis()),
        ("packets_received", &summary.packets_received),
        ("packets_sent", &summary.packets_sent),
        ("num_alive_connections", &summary.connections),
        ("outstanding_requests", &summary.outstanding_requests),
        ("znode_count", &summary.znodes),
        ("watch_count", &summary.watches.watches),
        ("watch_bytes", &summary.watches.bytes),
        ("ephemerals_count", &resources.ephemerals),
        ("approximate_data_size", &resources.data_bytes),
        ("open_file_descriptor_count", &resources.open_file_descriptors),
        ("max_file_descriptor_count", &resources.max_file_descriptors),
        ("global_sessions", &summary.sessions),
        // The ensemble knows every session.
        ("local_sessions", &0),
        ("uptime", &resources.uptime.as_millis()),
    ];
    add_figures(&mut out, &figures);
    if summary.mode == Mode::Leader {
        add_followers(&mut out, resources.followers);
        add_figures(&mut out, &[("leader_uptime", &source.leader_uptime().as_millis())]);
    }
    out.extend(source.counted_figures());
    out
}

fn add_followers(out: &mut TypedFigures, followers: FollowerCounts) {
    let figures: [Entry<'_>; 6] = [
        ("learners", &followers.connected),
        ("followers", &followers.connected_voters),
        ("synced_followers", &followers.synced_voters),
        ("synced_non_voting_followers", &0),
        ("synced_observers", &followers.synced_learners),
        // A sync waits on the client's own node, so the leader has no queue of them.
        ("pending_syncs", &0),
    ];
    add_figures(out, &figures);
}

pub(super) fn write_settings(
    source: &impl WordSource,
    mode: Mode,
    out: &mut String,
) -> fmt::Result {
    let settings = source.settings();
    let port_number = |port: Option<u16>| port.map_or(-1, i32::from);
    let common: [Entry<'_>; 10] = [
        ("clientPort", &port_number(settings.client_port)),
        ("secureClientPort", &port_number(settings.secure_client_port)),
        ("dataDir", &settings.data_dir),
        ("dataLogDir", &source.log_dir().unwrap_or(&settings.data_dir)),
        ("tickTime", &settings.tick_millis),
        ("maxClientCnxns", &settings.max_clients_per_address),
        ("minSessionTimeout", &settings.min_session_millis),
        ("maxSessionTimeout", &settings.max_session_millis),
        ("clientPortListenBacklog", &settings.listen_backlog),
        ("serverId", &settings.server_id),
    ];
    write_properties(out, &common)?;
    if mode == Mode::Standalone {
        return Ok(());
    }
    let to_ticks = |millis: u64| millis.div_ceil(settings.tick_millis.max(1));
    let of_ensemble: [Entry<'_>; 6] = [
        ("initLimit", &to_ticks(settings.init_millis)),
        ("syncLimit", &to_ticks(settings.sync_millis)),
        ("electionAlg", &ELECTION_ALGORITHM),
        ("electionPort", &settings.election_port),
        ("quorumPort", &settings.quorum_port),
        ("peerType", &u8::from(mode == Mode::Observer)),
    ];
    write_properties(out, &of_ensemble)?;
    write_membership(source.membership(), out)
}

/// The lines have no client address, because a node does not know the others' ZooKeeper ports.
fn write_membership(membership: &Membership, out: &mut String) -> fmt::Result {
    writeln!(out, "membership: ")?;
    // A member that is being replaced has passed its addresses on.
    let members = membership.members().iter().filter(|(_, it)| !it.election_addr().is_empty());
    let mut members: Vec<_> =
        members.map(|(node, it)| (it.server_id().unwrap_or(node.get()), node, it)).collect();
    members.sort_by_key(|(id, ..)| *id);
    for (id, node, member) in members {
        let election_port = member.election_addr().rsplit(':').next().unwrap_or_default();
        let role = if membership.is_voter(*node) { "participant" } else { "observer" };
        writeln!(out, "server.{id}={}:{election_port}:{role}", member.message_addr())?;
    }
    // ZooKeeper's version for an ensemble without reconfig.
    writeln!(out, "version=0")
}

pub(super) fn write_environment(source: &impl WordSource, out: &mut String) -> fmt::Result {
    let environment = source.environment();
    let properties: [Entry<'_>; 11] = [
        ("zookeeper.version", &version(source)),
        ("host.name", &environment.host_name),
        ("java.version", &""),
        ("java.vendor", &""),
        ("java.home", &""),
        ("os.name", &environment.os_name),
        ("os.arch", &environment.os_arch),
        ("os.version", &environment.os_version),
        ("user.name", &environment.user_name),
        ("user.home", &environment.user_home),
        ("user.dir", &environment.working_dir),
    ];
    writeln!(out, "Environment:")?;
    write_properties(out, &properties)
}

pub(super) fn write_watches(summary: &Summary, out: &mut String) -> fmt::Result {
    let counts = summary.watches;
    writeln!(out, "{} connections watching {} paths", counts.connections, counts.paths)?;
    writeln!(out, "Total watches:{}", counts.watches)
}

/// A key and its value.
type Entry<'a> = (&'static str, &'a dyn Display);

fn add_figures(out: &mut TypedFigures, entries: &[Entry<'_>]) {
    out.extend(entries.iter().map(|(key, value)| (*key, Figure::Gauge(value.to_string()))));
}

fn write_properties(out: &mut String, entries: &[Entry<'_>]) -> fmt::Result {
    entries.iter().try_for_each(|(key, value)| writeln!(out, "{key}={value}"))
}
