//! The latest answers of the servers. Each may be outdated.

use super::inventory::{Inventory, LogSummary, Usage};
use super::record::Record;
use super::report::{Report, ServerLine, ServerList, Stage};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use zabkeeper_core::types::NodeId;
use zabkeeper_core::zab::{Addresses, Member, Membership, RoleStatus, Status};

#[derive(Clone, Debug)]
pub(crate) struct Answer {
    pub(crate) status: Status,
    pub(crate) report: Report,
}

impl Answer {
    pub(crate) fn is_member(&self) -> bool {
        self.report.stage == Stage::Member
    }

    pub(crate) fn is_from(&self, member: &Member) -> bool {
        member.incarnation == Some(self.status.incarnation)
    }

    /// `None` if the server has no data. Earlier releases and nodes that run from JSON report none.
    pub(crate) fn inventory(&self) -> Option<Inventory> {
        self.report
            .inventory
            .or_else(|| Inventory::of_running_node(&self.status, None, Usage::UNKNOWN))
    }

    pub(crate) fn log(&self) -> Option<LogSummary> {
        if !self.is_member() {
            return self.report.log;
        }
        Some(LogSummary::of_running_node(&self.status, self.inventory()?.cluster))
    }

    pub(crate) fn leads(&self) -> bool {
        self.status.role == RoleStatus::Leading { established: true }
    }
}

#[derive(Clone, Debug, Default)]
pub(crate) struct Survey {
    /// By the address of the native port at which the server was asked.
    pub(crate) answers: BTreeMap<String, Answer>,
    /// True if every address has been tried. A missing answer proves nothing even then.
    pub(crate) is_complete: bool,
}

impl Survey {
    pub(crate) fn at_line(&self, line: &ServerLine) -> Option<&Answer> {
        self.answers.get(&line.request_addr())
    }

    /// A copy of the member's directory may answer too, so the stored address comes first.
    pub(crate) fn of_member(&self, member: &Member) -> Option<&Answer> {
        let at_stored_address = self.answers.get(member.client_addr());
        at_stored_address.into_iter().chain(self.answers.values()).find(|it| it.is_from(member))
    }

    /// True if the member's directory answers at this line, and no other process that has it
    /// answers at the stored address.
    pub(crate) fn finds_only_at(&self, member: &Member, line: &ServerLine) -> bool {
        let at_line = self.at_line(line).filter(|answer| answer.is_from(member));
        let answers = at_line.zip(self.of_member(member));
        answers.is_some_and(|(one, other)| {
            one.report.servers.own_line() == other.report.servers.own_line()
        })
    }

    /// True if a server with another directory answers at the member's stored address.
    pub(crate) fn is_displaced(&self, member: &Member) -> bool {
        // A server that is starting may not have read the id of its directory yet.
        let answer = self.answers.get(member.client_addr());
        answer.is_some_and(|it| it.report.stage != Stage::Starting && !it.is_from(member))
    }

    /// True if the member answers at this address.
    pub(crate) fn finds(&self, member: &Member, addr: &str) -> bool {
        self.answers.get(addr).is_some_and(|answer| answer.is_from(member))
    }

    /// True if the members have moved, and their log may still have addresses that are not theirs.
    pub(crate) fn has_moved(&self) -> bool {
        self.answers.values().any(|answer| answer.report.has_moved)
    }

    /// The server without data that waits at these addresses, if it has this `myid`.
    pub(crate) fn empty_server(&self, id: Option<u32>, addresses: &Addresses) -> Option<&Answer> {
        let answer = self.answers.get(addresses.get(Addresses::REQUEST))?;
        let servers = &answer.report.servers;
        let is_right = answer.report.stage == Stage::Joining
            && id.is_none_or(|id| id == servers.own_id)
            && servers.own_line()?.has_ports_of(addresses);
        is_right.then_some(answer)
    }

    /// The newest membership of each ensemble of which a node has answered.
    pub(crate) fn memberships(&self) -> impl Iterator<Item = &Arc<Membership>> {
        let all = || self.answers.values().map(|answer| &answer.status.membership);
        all().filter(move |members| {
            let is_newer = |other: &Membership| {
                other.cluster() == members.cluster() && other.version() > members.version()
            };
            members.cluster().is_some() && !all().any(|other| is_newer(other))
        })
    }

    /// Newer members of its ensemble that a node without a leader finds at its own lines. If all the
    /// members in its log have been replaced or have moved, nobody else would tell it. The ensemble
    /// is that of the `inventory`, because the log of a node that has just joined names none.
    pub(crate) fn newer_members(
        &self,
        own: &Status,
        inventory: &Inventory,
        servers: &ServerList,
    ) -> Option<Arc<Membership>> {
        let answers = servers.others().filter_map(|(_, line)| self.at_line(line));
        let newer = answers.map(|answer| &answer.status.membership).filter(|members| {
            members.cluster().is_some_and(|cluster| cluster.get() == inventory.cluster)
                && members.version() > own.membership.version()
        });
        newer
            .max_by_key(|members| members.version())
            .filter(|_| own.role == RoleStatus::Looking)
            .cloned()
    }

    /// The newest leader of the ensemble with these members, or of any if they name none.
    pub(crate) fn leader(&self, members: Option<&Membership>) -> Option<&Answer> {
        let cluster = members.and_then(Membership::cluster);
        let leaders = self.answers.values().filter(|answer| {
            answer.leads() && (cluster.is_none() || answer.status.membership.cluster() == cluster)
        });
        leaders.max_by_key(|answer| answer.status.current)
    }

    /// Where a node with these `members` and lines asks next.
    pub(crate) fn addresses_to_ask(
        &self,
        members: &Membership,
        servers: &ServerList,
    ) -> BTreeSet<String> {
        let members = self.leader(Some(members)).map_or(members, |it| &it.status.membership);
        let recorded = Record::read(members).unwrap_or_default().lines;
        // Whether the voters agree depends on whether they answer at each other's hosts for them.
        let voters = members.members().iter().filter(|(node, _)| members.is_voter(**node));
        let files = voters.filter_map(|(_, it)| Some(&self.of_member(it)?.report.servers));
        let files: Vec<_> = files.collect();
        let of_voters =
            files.iter().flat_map(|it| files.iter().filter_map(|of| it.lines.get(&of.own_id)));
        let lines = servers.lines.values().chain(recorded.values()).chain(of_voters);
        let lines = lines.filter(|line| line.host.is_some());
        let stored = members.members().values().map(|member| member.client_addr().to_owned());
        lines.map(ServerLine::request_addr).chain(stored).filter(|it| !it.is_empty()).collect()
    }

    /// The other nodes that run at one of this node's own lines, although its log has them at other
    /// addresses.
    pub(crate) fn locate(&self, own: &Status, servers: &ServerList) -> BTreeMap<NodeId, Member> {
        let locate = |(id, line): (u32, &ServerLine)| {
            let Answer { status, report } = self.at_line(line).filter(|it| it.is_member())?;
            let stored = own.membership.members().get(&status.node);
            let stays = stored.is_some_and(|it| line.is_at(it) || !self.finds_only_at(it, line));
            let incarnation = Some(status.incarnation);
            let member =
                Member { kind: line.kind(), addresses: line.addresses(), incarnation, life: None };
            let is_located = report.servers.own_id == id && status.node != own.node && !stays;
            is_located.then_some((status.node, member))
        };
        servers.others().filter_map(locate).collect()
    }
}
