//! Follows a node whose addresses have changed, until the log and its disk have the new ones.

use crate::published::StartupResult;
use crate::server_lines::effect::Effect;
use crate::server_lines::record::Record;
use crate::server_lines::report::{ServerLine, ServerList};
use crate::server_lines::standing::lists_all_members;
use crate::server_lines::stored::HOST_FILE;
use crate::server_lines::target::differing_lines;
use serde_json::json;
use std::collections::{BTreeMap, BTreeSet};
use std::mem;
use zabkeeper_core::types::{NodeId, Txid};
use zabkeeper_core::zab::{Member, Status};

#[derive(Default)]
pub(super) struct AddressMove {
    has_moved: bool,
    /// The end of the log when a move was complete. Until the disk has a later entry, it may lack the
    /// commit of the new addresses, so the next start must still count as a move.
    ended_at: Option<Txid>,
    /// The host that takes the place of `0.0.0.0` in the own line.
    stored_host: Option<String>,
    /// The members that run at other addresses than the log says.
    located: BTreeMap<NodeId, Member>,
}

impl AddressMove {
    pub(super) fn new(start: &StartupResult) -> Self {
        Self {
            has_moved: start.has_moved,
            stored_host: start.stored_host.clone(),
            ..Self::default()
        }
    }

    /// The only addresses that the node may contact. `None` unless it has moved.
    pub(super) fn allowed_addresses(&self, servers: &ServerList) -> Option<BTreeSet<String>> {
        self.has_moved.then(|| servers.addresses())
    }

    pub(super) const fn has_stored_host(&self) -> bool {
        self.stored_host.is_some()
    }

    pub(super) const fn located(&self) -> &BTreeMap<NodeId, Member> {
        &self.located
    }

    /// Returns true if the last of these members has just returned to the addresses in the log.
    pub(super) fn set_located(&mut self, located: BTreeMap<NodeId, Member>) -> bool {
        !mem::replace(&mut self.located, located).is_empty() && self.located.is_empty()
    }

    /// Returns true once, when the disk is known to have the end of the move.
    pub(super) fn finish_if_durable(&mut self, status: &Status) -> bool {
        self.ended_at.take_if(|txid| status.durable > *txid).is_some()
    }

    /// With `0.0.0.0` in its own line, the node learns of a new host name only from the log. If
    /// there is one, this changes the line, and returns the effect that stores the name.
    pub(super) fn follow_own_host(
        &mut self,
        servers: &mut ServerList,
        status: &Status,
    ) -> Option<Effect> {
        let mut lines = Record::read(&status.membership).unwrap_or_default().lines;
        // Until the log has this node's other lines, its host there may be that of another server.
        let is_current = differing_lines(servers, &lines, |_| true).is_empty();
        let recorded =
            lines.remove(&servers.own_id).filter(|_| is_current && status.role.is_serving());
        let line = recorded.filter(|line| line.host.is_some())?;
        let own = servers.lines.get_mut(&servers.own_id).filter(|own| own.host != line.host)?;
        let member = status.membership.members().get(&status.node);
        let is_stored = |line: &ServerLine| member.is_some_and(|member| line.is_at(member));
        // A host that neither the line nor the member has may come from a typing error.
        if self.stored_host != own.host || (!is_stored(&line) && is_stored(own)) {
            return None;
        }
        (own.host, self.stored_host) = (line.host.clone(), line.host);
        Some(Effect::WriteFile(HOST_FILE, json!(self.stored_host)))
    }

    /// A node that has moved keeps to its own lines until they have the addresses of all members.
    pub(super) fn save_addresses(&mut self, servers: &ServerList, status: &Status) -> Vec<Effect> {
        let mut effects = Vec::new();
        if status.role.is_serving() && lists_all_members(servers, &status.membership) {
            if mem::take(&mut self.has_moved) {
                self.ended_at = Some(status.last);
            }
            effects.push(Effect::AllowAddresses(None));
        }
        let is_moving = self.has_moved || self.ended_at.is_some();
        let own_line = servers.own_line().filter(|_| !is_moving);
        effects.extend(own_line.map(|line| Effect::SaveAddresses(line.addresses())));
        effects
    }
}
