//! The latest answers of the servers. Each may be outdated.

use super::record::Record;
use super::report::{Report, ServerLine, ServerList, Stage};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use zabkeeper_core::types::NodeId;
use zabkeeper_core::zab::{
    Addresses, Member, Membership, Probe, ProbeOrigin, ProbeResult, RoleStatus, Status,
};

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

    pub(crate) fn leads(&self) -> bool {
        self.status.role == RoleStatus::Leading { established: true }
    }
}

#[derive(Clone, Debug, Default)]
pub(crate) struct Survey {
    /// By the address of the native port at which the server was asked.
    pub(crate) answers: BTreeMap<String, Answer>,
    /// True if every address has been tried, so that a missing answer means something.
    pub(crate) is_complete: bool,
}

impl Survey {
    pub(crate) fn at_line(&self, line: &ServerLine) -> Option<&Answer> {
        self.answers.get(&line.request_addr())
    }

    pub(crate) fn of_member(&self, member: &Member) -> Option<&Answer> {
        self.answers.values().find(|answer| answer.is_from(member))
    }

    /// True if the member answers at this address.
    pub(crate) fn finds(&self, member: &Member, addr: &str) -> bool {
        self.answers.get(addr).is_some_and(|answer| answer.is_from(member))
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
        let stored = members.members().values().map(|member| member.client_addr().to_owned());
        lines.map(ServerLine::request_addr).chain(stored).filter(|it| !it.is_empty()).collect()
    }

    /// The serving nodes of another ensemble whose files list this server too. The core judges
    /// them like replies to its probes.
    pub(crate) fn find_rivals(&self, own: &Status, servers: &ServerList) -> Vec<ProbeResult> {
        let to_result = |(peer, Answer { status, report }): (&String, &Answer)| {
            let reply = Probe::new(own)?.reply(status);
            let is_rival = reply.serving
                && reply.cluster != own.membership.cluster()
                && report.servers.lines.get(&servers.own_id)?.matches(servers.own_line()?);
            let origin = ProbeOrigin::Configuration;
            is_rival.then(|| ProbeResult { peer: peer.clone(), origin, reply })
        };
        self.answers.iter().filter_map(to_result).collect()
    }

    /// The other nodes that run at one of this node's lines, or at a recorded one, although its log
    /// has them at other addresses.
    pub(crate) fn locate(&self, own: &Status, servers: &ServerList) -> BTreeMap<NodeId, Member> {
        let locate = |(id, line): (&u32, &ServerLine)| {
            let Answer { status, report } = self.at_line(line).filter(|it| it.is_member())?;
            let stored = own.membership.members().get(&status.node);
            let is_known = status.node == own.node || stored.is_some_and(|it| line.is_at(it));
            let incarnation = Some(status.incarnation);
            let member =
                Member { kind: line.kind(), addresses: line.addresses(), incarnation, life: None };
            (report.servers.own_id == *id && !is_known).then_some((status.node, member))
        };
        let recorded = Record::read(&own.membership).unwrap_or_default().lines;
        recorded.iter().chain(&servers.lines).filter_map(locate).collect()
    }
}
