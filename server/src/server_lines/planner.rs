//! Decides how the members follow the lines `server.N`. Each step is an ordinary change through
//! the log, so an outdated answer can cause a needless step, but never a lost write.

use super::change::{CancelReason, Change, ChangeKind, MemberLabel};
use super::record::{Names, Record};
use super::report::ServerLine;
use super::survey::{Answer, Survey};
use super::target::{assign_names, find_target};
use std::collections::BTreeMap;
use std::time::Duration;
use zabkeeper_core::types::{ChangeId, NodeId};
use zabkeeper_core::zab::{
    Addresses, AdminRequest, ChangeRecord, ChangeRequest, ChangeStage, ChangeStep, Member,
    MemberKind, Membership, Status, TargetRole,
};

/// The upper half of the ids of planned changes. The random ids of commands are lower.
const CHANGE_ID_PREFIX: u64 = 0x1_2181;
/// Takes its place in changes that promote, demote or remove members, and add none.
const ROLE_CHANGE_ID_PREFIX: u64 = 0x1_2182;
/// The change with which release 0.4.0 adds the voters after a takeover.
const TAKEOVER_CHANGE_ID: ChangeId = ChangeId::new(0x2181_2888_3888);
/// Within this time, every server has been asked again.
const MOVE_DELAY: Duration = Duration::from_secs(5);
/// A new server answers nothing while it creates its directory, which takes long on a slow disk.
const SILENT_SERVER_DELAY: Duration = Duration::from_secs(30);

/// True if the nodes have begun this change by themselves.
pub fn is_planned_change(id: ChangeId) -> bool {
    id.get() >> 32 == CHANGE_ID_PREFIX || is_planned_role_change(id) || id == TAKEOVER_CHANGE_ID
}

/// True if the nodes have begun this change in order to promote, demote or remove members.
pub fn is_planned_role_change(id: ChangeId) -> bool {
    id.get() >> 32 == ROLE_CHANGE_ID_PREFIX
}

/// True if the nodes are changing a leader's `members` by themselves, or have a learner to promote.
pub fn is_planner_active(members: &Membership) -> bool {
    let pending = Record::read(members).unwrap_or_default().pending;
    let is_promoted = |member: &Member| {
        member.kind == MemberKind::Learner
            && member.server_id().is_some_and(|id| pending.contains(&id))
    };
    members.changes().status.as_ref().is_some_and(|it| is_planned_change(it.id))
        || members.members().values().any(is_promoted)
}

/// The members, the lines, and the servers' answers, as a leader sees them.
pub(super) struct Planner<'a> {
    pub(super) leader: &'a Status,
    pub(super) members: &'a Membership,
    pub(super) survey: &'a Survey,
    /// What the log should record now. Without lines until a majority has agreed on some.
    pub(super) record: Record,
    pub(super) names: Names,
}

impl<'a> Planner<'a> {
    /// `lacks_voters` is true if a sole voter of release 0.4.0 is meant to get the listed voters.
    pub(super) fn new(leader: &'a Status, survey: &'a Survey, lacks_voters: bool) -> Self {
        let members = &*leader.membership;
        let recorded = Record::read(members);
        let target = find_target(members, recorded.as_ref().map(|it| &it.lines), survey);
        let is_first = recorded.is_none();
        let mut record = recorded.unwrap_or_default();
        if let Some(lines) = target {
            record.set_lines(lines);
        }
        let names = assign_names(members, &record.lines, survey);
        // The line that a renumbered member has left needs another member, even if it is unchanged.
        for (node, member) in members.members() {
            let ids = member.server_id().zip(names.get(node).copied());
            if let Some((old_id, new_id)) = ids.filter(|(old_id, new_id)| old_id != new_id) {
                record.pending.extend([old_id, new_id]);
            }
        }
        let mut planner = Self { leader, members, survey, record, names };
        let is_pending = |id: &u32| match (planner.record.lines.get(id), planner.member_of(*id)) {
            // The first lines are no change.
            _ if is_first && !lacks_voters => false,
            (Some(line), Some((_, member))) => member.kind != line.kind() || !line.is_at(member),
            (line, member) => line.is_some() || member.is_some(),
        };
        planner.record.pending =
            planner.record.pending.iter().copied().filter(is_pending).collect();
        planner
    }

    /// The possible next changes, the most urgent first. Only one can begin. The others keep the
    /// ensemble going if the leader refuses it.
    pub(super) fn changes(&self) -> Vec<Change> {
        let changes = self.members.changes();
        if changes.status.as_ref().is_some_and(|it| it.stage != ChangeStage::CatchingUp) {
            return Vec::new();
        }
        // The roles that a change will leave belong to the recorded lines, so these stay until the
        // change has ended.
        let planned = changes.running().filter(|running| is_planned_change(running.id));
        let urgent = match planned.zip(Record::read(self.members)) {
            Some((_, recorded)) if recorded.lines == self.record.lines => None,
            Some((running, _)) => Some(cancel(running, CancelReason::LinesChanged)),
            None => self.update_record(),
        };
        if let Some(change) = urgent {
            return vec![change];
        }
        let moved = self.move_members(|node, _| self.is_pending(node));
        // A working address that `member set-address` has set stays until the line changes.
        let lost = self.move_members(|_, member| {
            self.survey.is_complete && !self.survey.finds(member, member.client_addr())
        });
        let lost = lost.map(|change| Change { delay: MOVE_DELAY, ..change });
        let next = match changes.running() {
            Some(_) => vec![planned.and_then(|running| self.cancel_if_stuck(running))],
            None => self.changes_of_roles(),
        };
        [moved, lost].into_iter().chain(next).flatten().collect()
    }

    fn changes_of_roles(&self) -> Vec<Option<Change>> {
        vec![
            self.replace_member(MemberKind::Voter),
            self.remove_learners(),
            self.replace_member(MemberKind::Learner),
            self.add_learners(),
            self.change_voters(),
        ]
    }

    pub(super) fn member_of(&self, id: u32) -> Option<(NodeId, &'a Member)> {
        let (node, _) = self.names.iter().find(|(_, name)| **name == id)?;
        Some((*node, self.members.members().get(node)?))
    }

    pub(super) fn line_of(&self, node: NodeId) -> Option<&ServerLine> {
        self.record.lines.get(self.names.get(&node)?)
    }

    pub(super) fn is_pending(&self, node: NodeId) -> bool {
        self.names.get(&node).is_some_and(|id| self.record.pending.contains(id))
    }

    pub(super) fn label(&self, node: NodeId) -> MemberLabel {
        MemberLabel { node, server_id: self.names.get(&node).copied() }
    }

    /// True if the node has the data, and follows the leader.
    pub(super) fn is_ready(&self, node: NodeId) -> bool {
        let mut followers = self.leader.followers.iter();
        node == self.leader.node || followers.any(|it| it.node == node && it.ready)
    }

    /// True if the member's directory is in use anywhere.
    pub(super) fn runs(&self, node: NodeId, member: &Member) -> bool {
        !self.leader.absent_members().contains(&node) || self.survey.of_member(member).is_some()
    }

    /// True if the server waits with files of ZooKeeper that have no fence, and a majority of the
    /// listed voters may have such files. They may have run, and have writes that the members lack.
    pub(super) fn may_have_other_writes(&self, server: &Answer) -> bool {
        let voters = || self.record.lines.iter().filter(|(_, line)| !line.is_observer);
        let may_have_files = |(id, line): &(&u32, &ServerLine)| match self.survey.at_line(line) {
            Some(answer) => answer.report.has_zookeeper_data,
            None => self.member_of(**id).is_none(),
        };
        server.report.has_zookeeper_data
            && voters().filter(may_have_files).count() > voters().count() / 2
    }

    fn change(&self, kind: ChangeKind, steps: Vec<ChangeStep>) -> Option<Change> {
        // The digest covers the recent changes, so the id differs from theirs.
        let digest = self.members.list_digest().get() & u64::from(u32::MAX);
        let prefix = match steps.last()? {
            ChangeStep::SetRole { .. } => ROLE_CHANGE_ID_PREFIX,
            ChangeStep::Add { .. } | ChangeStep::SetAddresses { .. } => CHANGE_ID_PREFIX,
        };
        let (id, base) = (ChangeId::new(prefix << 32 | digest), self.members.version());
        let request = AdminRequest::Change(ChangeRequest { id, base, steps });
        Some(Change { kind, request, delay: Duration::ZERO })
    }

    fn labels(&self, nodes: &[NodeId]) -> Vec<MemberLabel> {
        nodes.iter().map(|node| self.label(*node)).collect()
    }

    /// Changed lines are recorded before any member follows them. Otherwise, nothing would show
    /// that a half-done change must be undone if the old lines return.
    fn update_record(&self) -> Option<Change> {
        let is_replacing = self.members.members().values().any(is_released);
        if self.record.lines.is_empty() || is_replacing {
            return None;
        }
        let kind = match Record::read(self.members) {
            Some(old) if old.lines != self.record.lines => ChangeKind::RecordNewLines,
            _ => ChangeKind::RecordMatchingMembers,
        };
        let steps = self.record.write(self.members, &self.names, &[], &[]);
        self.change(kind, steps)
    }

    /// A change that waits blocks all others. A silent server may only be slow, so the change waits
    /// for it as long as nothing else is due.
    fn cancel_if_stuck(&self, running: &ChangeRecord) -> Option<Change> {
        let awaited = self.members.changes().status.iter().flat_map(|it| &it.waiting_for);
        let awaited = awaited.filter_map(|node| Some((*node, self.members.members().get(node)?)));
        let absent: Vec<_> = awaited.filter(|(node, member)| !self.runs(*node, member)).collect();
        if absent.iter().any(|(_, member)| self.survey.is_displaced(member)) {
            Some(cancel(running, CancelReason::ServerDisplaced))
        } else if running.added.is_none() && self.replace_member(MemberKind::Voter).is_some() {
            Some(cancel(running, CancelReason::VoterMustBeReplaced))
        } else if !absent.is_empty() && self.changes_of_roles().iter().any(Option::is_some) {
            let change = cancel(running, CancelReason::ServerSilent);
            Some(Change { delay: SILENT_SERVER_DELAY, ..change })
        } else {
            None
        }
    }

    fn move_members(&self, must_move: impl Fn(NodeId, &Member) -> bool) -> Option<Change> {
        let mut moves = BTreeMap::new();
        for (node, member) in self.members.members() {
            let Some(line) = self.line_of(*node).filter(|line| !line.is_at(member)) else {
                continue;
            };
            let mut addresses = member.addresses.clone();
            for (purpose, address) in line.addresses().iter() {
                addresses.set(purpose, address);
            }
            let own_line = self.survey.at_line(line).and_then(|it| it.report.servers.own_line());
            let has_arrived = self.survey.finds_only_at(member, line)
                && own_line.is_some_and(|own| own.has_ports_of(&addresses));
            // No two members may have one address, so even an absent one must make room.
            let is_in_the_way = self.survey.is_displaced(member)
                && self.record.lines.values().any(|it| it != line && it.has_quorum_addr_of(member));
            if (has_arrived || is_in_the_way) && !is_released(member) && must_move(*node, member) {
                moves.insert(*node, (line, addresses));
            }
        }
        // The leader would refuse all moves if one led to the address of a member that stays.
        while let Some((&blocked, _)) = moves.iter().find(|(_, (line, _))| {
            self.member_at(line).is_some_and(|holder| !moves.contains_key(&holder))
        }) {
            moves.remove(&blocked);
        }
        let nodes: Vec<_> = moves.keys().copied().collect();
        let mut steps = Vec::new();
        for (node, (_, addresses)) in moves {
            steps.push(ChangeStep::SetAddresses { node, addresses });
        }
        self.change(ChangeKind::SetAddresses(self.labels(&nodes)), steps)
    }

    /// The member that has the quorum address of this line.
    fn member_at(&self, line: &ServerLine) -> Option<NodeId> {
        let mut members = self.members.members().iter();
        members.find(|(_, member)| line.has_quorum_addr_of(member)).map(|(node, _)| *node)
    }

    /// The empty server that waits in the place of a member, and the addresses of that place. A
    /// command may have moved the member away from its line, which counts only once it changes.
    fn find_successor(&self, node: NodeId) -> Option<(&'a Answer, Addresses)> {
        let addresses = if self.is_pending(node) {
            self.line_of(node)?.addresses()
        } else {
            self.members.members().get(&node)?.addresses.clone()
        };
        Some((self.empty_server(node, &addresses)?, addresses))
    }

    /// The server without data that waits at these addresses, with the member's `myid`.
    pub(super) fn empty_server(&self, node: NodeId, addresses: &Addresses) -> Option<&'a Answer> {
        let server = self.survey.empty_server(self.names.get(&node).copied(), addresses);
        server.filter(|server| !self.has_directory_of(server))
    }

    fn has_directory_of(&self, server: &Answer) -> bool {
        self.members.members().values().any(|member| server.is_from(member))
    }

    /// The successor gets the member's role. If the line asks for another, that change follows.
    fn replace_member(&self, kind: MemberKind) -> Option<Change> {
        let mut members = self.members.members().iter().filter(|(_, member)| member.kind == kind);
        members.find_map(|(&node, member)| {
            let (server, addresses) = self.find_successor(node)?;
            if self.runs(node, member) || self.may_have_other_writes(server) {
                return None;
            }
            let addresses = self.record.with_name(&addresses, self.names.get(&node).copied());
            let mut steps = self.removal(&[node]);
            steps.push(ChangeStep::Add { directory: server.status.incarnation, addresses, kind });
            self.change(ChangeKind::Replace(self.label(node)), steps)
        })
    }

    fn removal(&self, nodes: &[NodeId]) -> Vec<ChangeStep> {
        let mut steps = Vec::new();
        if !nodes.is_empty() && !self.record.lines.is_empty() {
            steps = self.record.write(self.members, &self.names, &[], nodes);
        }
        steps.extend(set_roles(nodes, TargetRole::Removed));
        steps
    }

    /// The members of this kind whose line has changed, and now asks for the kind `listed`.
    fn pending_members(&self, kind: MemberKind, listed: Option<MemberKind>) -> Vec<NodeId> {
        let members = self.members.members().iter().filter(|(node, member)| {
            member.kind == kind
                && self.is_pending(**node)
                && self.line_of(**node).map(ServerLine::kind) == listed
        });
        members.map(|(node, _)| *node).collect()
    }

    fn remove_learners(&self) -> Option<Change> {
        let nodes = self.pending_members(MemberKind::Learner, None);
        let removed = self.labels(&nodes);
        let kind = ChangeKind::SetRoles { promoted: Vec::new(), demoted: Vec::new(), removed };
        self.change(kind, self.removal(&nodes))
    }

    /// New voters begin as learners, so that no change runs while they receive the data.
    fn add_learners(&self) -> Option<Change> {
        let mut record = self.record.clone();
        let (mut ids, mut additions) = (Vec::new(), Vec::new());
        for (&id, line) in &self.record.lines {
            let Some(server) = self.survey.empty_server(Some(id), &line.addresses()) else {
                continue;
            };
            // An observer without data needs no changed line.
            if !record.pending.contains(&id) && !line.is_observer
                || self.member_of(id).is_some()
                || self.member_at(line).is_some()
                || self.has_directory_of(server)
                || self.may_have_other_writes(server)
            {
                continue;
            }
            if line.is_observer {
                record.pending.remove(&id);
            }
            let addresses = record.with_name(&line.addresses(), Some(id));
            let directory = server.status.incarnation;
            additions.push(ChangeStep::Add { directory, addresses, kind: MemberKind::Learner });
            ids.push(id);
        }
        if ids.is_empty() {
            return None;
        }
        let mut steps = record.write(self.members, &self.names, &ids, &[]);
        steps.extend(additions);
        self.change(ChangeKind::Add(ids), steps)
    }

    /// The running voters must be a majority of all that the lines ask for, including those that
    /// have not joined yet. So the ensemble never shrinks to a few voters on its way to many.
    fn change_voters(&self) -> Option<Change> {
        use MemberKind::{Learner, Voter};
        let mut promoted = self.pending_members(Learner, Some(Voter));
        promoted.retain(|node| self.is_ready(*node));
        let demoted = self.pending_members(Voter, Some(Learner));
        let removed = self.pending_members(Voter, None);
        let stays = |node: &NodeId| !demoted.contains(node) && !removed.contains(node);
        let voters: Vec<_> = self.members.voters().filter(stays).chain(promoted.clone()).collect();
        let is_missing = |(id, line): &(&u32, &ServerLine)| {
            !line.is_observer
                && self.record.pending.contains(id)
                && self.member_of(**id).is_none_or(|(node, _)| !voters.contains(&node))
        };
        let future_count = voters.len() + self.record.lines.iter().filter(is_missing).count();
        if voters.iter().filter(|node| self.is_ready(**node)).count() <= future_count / 2 {
            return None;
        }
        let mut steps = self.removal(&removed);
        steps.extend(set_roles(&promoted, TargetRole::Voter));
        steps.extend(set_roles(&demoted, TargetRole::Learner));
        let [promoted, demoted, removed] = [promoted, demoted, removed].map(|it| self.labels(&it));
        self.change(ChangeKind::SetRoles { promoted, demoted, removed }, steps)
    }
}

fn cancel(running: &ChangeRecord, reason: CancelReason) -> Change {
    let kind = ChangeKind::Cancel(running.id, reason);
    Change { kind, request: AdminRequest::Cancel(running.id), delay: Duration::ZERO }
}

fn set_roles(nodes: &[NodeId], role: TargetRole) -> impl Iterator<Item = ChangeStep> {
    nodes.iter().map(move |node| ChangeStep::SetRole { node: *node, role })
}

/// True if the running change gives the member's addresses to its successor.
pub(super) fn is_released(member: &Member) -> bool {
    member.election_addr().is_empty()
}
