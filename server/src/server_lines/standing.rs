//! Compares a data directory with the `myid` and the lines with which its node starts. People copy
//! directories, so the id of a directory alone does not make its node a member.

use super::inventory::{Inventory, LastWrite, LogSummary, Standing, Usage};
use super::record::Record;
use super::report::{ServerLine, ServerList};
use super::target::differing_lines;
use std::sync::Arc;
use zabkeeper_core::types::{Epoch, Incarnation, NodeId, Txid};
use zabkeeper_core::zab::{Member, Membership};

/// What a data directory records about its node.
#[derive(Clone, Debug)]
pub(crate) struct StoredMember {
    pub(crate) node: NodeId,
    /// `None` if the ensemble has not formed.
    pub(crate) log: Option<LogSummary>,
    /// The newest members, which may be uncommitted.
    pub(crate) members: Arc<Membership>,
    /// The members with which the directory was created. They still have the node's name and
    /// addresses if a change has taken these away.
    pub(crate) first_members: Arc<Membership>,
    /// The quorum address with which the node last ran, if that is known. It differs from the one
    /// in the log after `member set-address`.
    pub(crate) last_addr: Option<String>,
    /// True if an earlier start has not found a majority of its listed voters, or another ensemble.
    pub(crate) is_unconfirmed: bool,
}

impl StoredMember {
    pub(crate) fn member(&self) -> Option<&Member> {
        let records = [&self.members, &self.first_members];
        let mut records = records.into_iter().filter_map(|it| it.members().get(&self.node));
        records.find(|member| !member.message_addr().is_empty())
    }

    /// Release 0.4.0 has recorded no names, so the line with the member's address gives it one.
    pub(crate) fn myid(&self, servers: &ServerList) -> Option<u32> {
        let member = self.member()?;
        let listed = servers.lines.iter().find(|(_, line)| line.has_quorum_addr_of(member));
        member.server_id().or(listed.map(|(id, _)| *id))
    }

    pub(crate) fn has_other_myid(&self, servers: &ServerList) -> bool {
        self.myid(servers).is_some_and(|id| id != servers.own_id)
    }

    pub(crate) fn is_sole_voter(&self) -> bool {
        self.members.voters().eq([self.node])
    }

    pub(crate) fn inventory(
        &self,
        servers: &ServerList,
        directory: Incarnation,
        log_end: (Epoch, Txid),
        usage: Usage,
        last_write: Option<LastWrite>,
    ) -> Option<Inventory> {
        let stored = Inventory::new(self.node, directory, &self.members, log_end, usage)?;
        let has_pending_lines = !Record::read(&self.members).unwrap_or_default().pending.is_empty();
        let standing = self.standing(servers);
        let committed = self.log.map(|log| log.committed);
        Some(Inventory { standing, committed, last_write, has_pending_lines, ..stored })
    }

    fn is_at_stored_address(&self, servers: &ServerList) -> bool {
        let own = servers.own_line().zip(self.member());
        own.is_some_and(|(line, member)| line.has_quorum_addr_of(member))
    }

    /// True if the node starts at another address than before. It may then be a copy for tests,
    /// whose log still has the addresses of the real servers.
    pub(crate) fn has_moved(&self, servers: &ServerList) -> bool {
        match &self.last_addr {
            Some(addr) => servers.own_line().map(ServerLine::quorum_addr).as_ref() != Some(addr),
            None => !self.is_at_stored_address(servers),
        }
    }

    pub(crate) fn standing(&self, servers: &ServerList) -> Standing {
        if self.has_other_myid(servers) && !self.is_at_stored_address(servers) {
            return Standing::Copy;
        }
        if self.myid(servers).is_none() && self.has_moved(servers) {
            return Standing::Unnamed;
        }
        let has_new_lines = match Record::read(&self.members) {
            Some(record) => !differing_lines(servers, &record.lines, |_| true).is_empty(),
            // Commands of release 0.4.0 may have changed the members, so only these cases show
            // that the file has changed.
            None => self.has_moved(servers) || self.lists_no_other_member(servers),
        };
        if has_new_lines { Standing::NewLines } else { Standing::Recorded }
    }

    /// False if the node needs no inventory, because the other voters of its ensemble must consent.
    pub(crate) fn must_be_judged(&self, servers: &ServerList) -> bool {
        let lists_others = servers.other_voters().next().is_some();
        match self.standing(servers) {
            Standing::Copy => true,
            Standing::Unnamed => lists_others,
            _ => lists_others && (self.is_sole_voter() || self.is_unconfirmed),
        }
    }

    /// True if the node serves no client until a majority of its listed voters has joined it.
    pub(crate) fn awaits_majority(&self, servers: &ServerList) -> bool {
        servers.other_voters().next().is_some()
            && (self.is_unconfirmed || self.standing(servers) != Standing::Recorded)
    }

    fn lists_no_other_member(&self, servers: &ServerList) -> bool {
        let mut others = self.members.members().iter().filter(|(node, _)| **node != self.node);
        let is_listed = |member| servers.others().any(|(_, line)| line.has_quorum_addr_of(member));
        self.members.members().len() > 1 && !others.any(|(_, member)| is_listed(member))
    }
}

/// True if the lines have the addresses of all members, including the node's own. A node that has
/// moved can then use the addresses in its log again.
pub(crate) fn lists_all_members(servers: &ServerList, members: &Membership) -> bool {
    let is_listed = |member| servers.lines.values().any(|line| line.has_quorum_addr_of(member));
    members.members().values().all(is_listed)
}
