//! The lines `server.N` on which the voters have last agreed, as the log records them.
//!
//! They are further [`Addresses`] of the members, which every release stores and passes on. So
//! they change atomically with the members, and need no feature level.

use super::report::{Lines, ServerLine, ServerList, server_name};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use zabkeeper_core::types::{Incarnation, NodeId};
use zabkeeper_core::zab::{Addresses, ChangeStep, Member, Membership, TargetRole};
use zabkeeper_runtime_mio::config::ServerConfig;

/// One member has `line.N` for all lines, because a command may remove the member of a line.
const LINE_PREFIX: &str = "line.";
/// The member of the line has `pending.N`, so that the mark ends if a command removes the member.
/// Until there is one, the member with the lines has it.
const PENDING_PREFIX: &str = "pending.";

/// The `myid` of each member that has a name.
pub(super) type Names = BTreeMap<NodeId, u32>;

#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct Record {
    pub(crate) lines: Lines,
    /// The lines that were added, changed or removed, and that the members do not match yet. Any
    /// other difference comes from a command `member`, and stays.
    pub(super) pending: BTreeSet<u32>,
}

impl Record {
    /// `None` if no lines are recorded.
    pub(crate) fn read(members: &Membership) -> Option<Self> {
        let mut record = Self::default();
        for (purpose, text) in members.members().values().flat_map(|it| it.addresses.iter()) {
            let number = |prefix| purpose.strip_prefix(prefix)?.parse::<u32>().ok();
            record.lines.extend(number(LINE_PREFIX).and_then(|id| Some((id, parse_line(text)?))));
            record.pending.extend(number(PENDING_PREFIX));
        }
        (!record.lines.is_empty()).then_some(record)
    }

    pub(super) fn set_lines(&mut self, lines: Lines) {
        let ids = self.lines.keys().chain(lines.keys());
        self.pending.extend(ids.filter(|id| self.lines.get(id) != lines.get(id)));
        self.lines = lines;
    }

    /// The steps that record this and the `names`. The servers in `joining` are added by the same
    /// change, with [`Self::with_name`], and the nodes in `leaving` are removed by it.
    pub(super) fn write(
        &self,
        members: &Membership,
        names: &Names,
        joining: &[u32],
        leaving: &[NodeId],
    ) -> Vec<ChangeStep> {
        let all = members.members().keys().copied();
        let mut candidates = find_holder(members).into_iter().chain(members.voters()).chain(all);
        let holder = candidates.find(|node| !leaving.contains(node));
        let has_member = |id: &u32| joining.contains(id) || names.values().any(|it| it == id);
        let mut steps = Vec::new();
        for (node, member) in members.members() {
            let mut addresses = self.with_name(&member.addresses, names.get(node).copied());
            if holder == Some(*node) {
                self.add_lines(&mut addresses, has_member);
            }
            if addresses != member.addresses {
                steps.push(ChangeStep::SetAddresses { node: *node, addresses });
            }
        }
        steps
    }

    /// The addresses of a member with this name, unless it is to hold the lines.
    pub(super) fn with_name(&self, old: &Addresses, id: Option<u32>) -> Addresses {
        let mut addresses = Addresses::default();
        for (purpose, address) in old.iter() {
            let prefixes = [Addresses::SERVER, LINE_PREFIX, PENDING_PREFIX];
            if !prefixes.iter().any(|prefix| purpose.starts_with(prefix)) {
                addresses.set(purpose, address);
            }
        }
        if let Some(id) = id {
            addresses.set(Addresses::SERVER, server_name(id));
            if self.pending.contains(&id) {
                mark_pending(&mut addresses, id);
            }
        }
        addresses
    }

    fn add_lines(&self, addresses: &mut Addresses, has_member: impl Fn(&u32) -> bool) {
        for (id, line) in &self.lines {
            addresses.set(format!("{LINE_PREFIX}{id}"), format_line(line));
        }
        for id in self.pending.iter().filter(|id| !has_member(id)) {
            mark_pending(addresses, *id);
        }
    }
}

fn find_holder(members: &Membership) -> Option<NodeId> {
    let has_lines = |(_, member): &(&NodeId, &Member)| {
        member.addresses.iter().any(|(purpose, _)| purpose.starts_with(LINE_PREFIX))
    };
    members.members().iter().find(has_lines).map(|(node, _)| *node)
}

/// If the `steps` of a command remove the member that has the lines, lets another one keep them.
pub(crate) fn keep_lines(members: &Membership, steps: &mut Vec<ChangeStep>) {
    let (mut edited, mut leaving) = (members.members().clone(), Vec::new());
    for step in steps.iter() {
        match step {
            ChangeStep::SetAddresses { node, addresses } => {
                edited.entry(*node).and_modify(|member| member.addresses = addresses.clone());
            }
            ChangeStep::SetRole { node, role: TargetRole::Removed } => leaving.push(*node),
            _ => {}
        }
    }
    let edited = Membership::initial(edited);
    let is_leaving = find_holder(&edited).is_some_and(|node| leaving.contains(&node));
    let Some(record) = Record::read(&edited).filter(|_| is_leaving) else { return };
    let names = edited.members().iter().filter_map(|(node, it)| Some((*node, it.server_id()?)));
    steps.extend(record.write(&edited, &names.collect(), &[], &leaving));
    // A new member can take over only the addresses that its predecessor has at that step.
    steps.sort_by_key(|step| !matches!(step, ChangeStep::SetAddresses { .. }));
}

fn mark_pending(addresses: &mut Addresses, id: u32) {
    // An address must not be empty, and no two members may have the same.
    let mark = format!("{PENDING_PREFIX}{id}");
    addresses.set(mark.clone(), mark);
}

/// As in `zoo.cfg`, followed by the native port.
fn format_line(line: &ServerLine) -> String {
    let role = if line.is_observer { ":observer" } else { "" };
    format!("{}:{}:{}{role}", line.addr(line.quorum_port), line.election_port, line.request_port)
}

fn parse_line(text: &str) -> Option<ServerLine> {
    let address = text.strip_suffix(":observer");
    let mut parts = address.unwrap_or(text).rsplitn(4, ':');
    let mut port = || parts.next()?.parse().ok();
    let (request_port, election_port, quorum_port) = (port()?, port()?, port()?);
    // A restored server with `0.0.0.0` in its own line does not know its host yet.
    let host = parts.next().filter(|host| *host != "0.0.0.0").map(str::to_owned);
    Some(ServerLine {
        host,
        quorum_port,
        election_port,
        request_port,
        is_observer: address.is_some(),
    })
}

/// The configuration with which this server creates an ensemble, as its only member. The other
/// servers are added when they start without data.
pub fn founder_config(config: &ServerConfig, servers: &ServerList) -> ServerConfig {
    config_with_members(config, servers, &BTreeMap::new())
}

/// Like [`founder_config`], but the servers with these directories are members from the start.
pub(crate) fn config_with_members(
    config: &ServerConfig,
    servers: &ServerList,
    directories: &BTreeMap<u32, u64>,
) -> ServerConfig {
    let is_missing = |id: &u32| *id != servers.own_id && !directories.contains_key(id);
    let mut pending: BTreeSet<_> = servers.lines.keys().copied().filter(is_missing).collect();
    // An observer that has the newest data votes until the others have joined.
    if servers.own_line().is_some_and(|line| line.is_observer) {
        pending.insert(servers.own_id);
    }
    let record = Record { lines: servers.lines.clone(), pending };
    let mut members = BTreeMap::new();
    for (id, line) in servers.others() {
        let Some(directory) = directories.get(&id) else { continue };
        let addresses = record.with_name(&line.addresses(), Some(id));
        let incarnation = Some(Incarnation::new(*directory));
        let member = Member { kind: line.kind(), addresses, incarnation, life: None };
        members.insert(servers.node_id(id), member);
    }
    let node = servers.node_id(servers.own_id);
    if let Some(mut own) = config.membership.members().get(&config.node).cloned() {
        own.addresses = record.with_name(&own.addresses, Some(servers.own_id));
        record.add_lines(&mut own.addresses, |_| false);
        members.insert(node, own);
    }
    let mut config = config.clone();
    (config.node, config.core.node) = (node, node);
    config.membership = Arc::new(Membership::initial(members));
    config
}
