//! A member of the ensemble: its kind, its addresses and its disk.

use crate::types::{Digester, Incarnation};
use crate::zab::membership::boot_tokens::RecordedToken;
use alloc::collections::BTreeMap;
use alloc::string::String;

/// One member of the ensemble.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct Member {
    /// Whether the member is a voter or a learner.
    pub kind: MemberKind,
    /// The addresses of the member, by purpose.
    pub addresses: Addresses,
    /// The id of the disk that the ensemble has recorded for the member; `None` until the ensemble
    /// has formed.
    pub incarnation: Option<Incarnation>,
    /// The last recorded boot token of the member (see [`RecordedToken`]); `None` until the log
    /// records one.
    pub life: Option<RecordedToken>,
}

/// Whether a member votes.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum MemberKind {
    /// The member votes in elections, and its disk counts towards a quorum.
    Voter,
    /// The member receives the log, but does not vote or count towards a quorum.
    Learner,
}

/// The addresses of a member: one `host:port` for each purpose. The core only stores and forwards
/// the addresses, including those for unknown purposes.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub struct Addresses(BTreeMap<String, String>);

/// An address with its transport. Votes use UDP and everything else uses TCP, so equal addresses
/// with different transports do not conflict.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Endpoint<'a> {
    is_udp: bool,
    pub(super) address: &'a str,
}

/// Marks a released address: [`Addresses::mark_released`] adds this prefix to the purpose of the
/// address.
const RELEASED_ADDRESS_PREFIX: &str = "released-";

impl Addresses {
    /// The purpose of the address that receives votes, over UDP.
    pub const ELECTION: &str = "election";
    /// The purpose of the address that other nodes connect to, over TCP.
    pub const MESSAGE: &str = "message";
    /// The purpose of the address that clients connect to, over TCP.
    pub const REQUEST: &str = "request";
    /// The purpose of a member's name in ZooKeeper's configuration, such as `server.2`. Like an
    /// address, it is unique, and passes to a node that replaces the member.
    pub const SERVER: &str = "server";
    /// The purpose of the name of the application, which all members share. The tree has none.
    pub const APPLICATION: &str = "application";

    /// The address for this purpose; empty if there is none.
    pub fn get(&self, purpose: &str) -> &str {
        self.0.get(purpose).map_or("", String::as_str)
    }

    /// Sets the address for a purpose.
    pub fn set(&mut self, purpose: impl Into<String>, address: impl Into<String>) {
        self.0.insert(purpose.into(), address.into());
    }

    /// Releases the addresses, so that another member can use them. [`Self::restore_released`]
    /// restores them.
    pub(super) fn mark_released(&mut self) {
        let all = core::mem::take(&mut self.0).into_iter();
        self.0 = all
            .map(|(purpose, address)| {
                (alloc::format!("{RELEASED_ADDRESS_PREFIX}{purpose}"), address)
            })
            .collect();
    }

    /// Restores released addresses.
    pub(super) fn restore_released(&mut self) {
        let all = core::mem::take(&mut self.0).into_iter();
        let strip_released = |purpose: String| {
            purpose.strip_prefix(RELEASED_ADDRESS_PREFIX).map(String::from).unwrap_or(purpose)
        };
        self.0 = all.map(|(purpose, address)| (strip_released(purpose), address)).collect();
    }

    /// True if the member uses this address for any purpose.
    pub fn contains(&self, address: &str) -> bool {
        self.0.values().any(|own| own == address)
    }

    /// The addresses that must be unique among the members.
    ///
    /// Members can share an address for clients, for example the name of a service.
    pub(super) fn exclusive_addresses(&self) -> impl Iterator<Item = Endpoint<'_>> {
        let exclusive = self.iter().filter(|(purpose, _)| {
            *purpose != Self::REQUEST && !purpose.ends_with(Self::APPLICATION)
        });
        exclusive.map(|(purpose, address)| Endpoint { is_udp: purpose == Self::ELECTION, address })
    }

    /// True if two members with these addresses would have an
    /// [exclusive](Self::exclusive_addresses) address in common.
    pub(super) fn conflicts_with(&self, other: &Self) -> bool {
        self.exclusive_addresses().any(|own| other.exclusive_addresses().any(|it| it == own))
    }

    /// All addresses with their purposes, sorted by purpose.
    pub fn iter(&self) -> impl ExactSizeIterator<Item = (&str, &str)> {
        self.0.iter().map(|(purpose, address)| (purpose.as_str(), address.as_str()))
    }
}

impl Member {
    /// Creates a voter of an ensemble that has not formed yet. `election` is its address for votes,
    /// and `message` its address for connections from other nodes.
    pub fn initial(election: impl Into<String>, message: impl Into<String>) -> Self {
        let mut addresses = Addresses::default();
        addresses.set(Addresses::ELECTION, election);
        addresses.set(Addresses::MESSAGE, message);
        Self { kind: MemberKind::Voter, addresses, incarnation: None, life: None }
    }

    /// The address that receives votes, over UDP.
    pub fn election_addr(&self) -> &str {
        self.addresses.get(Addresses::ELECTION)
    }

    /// The address that other nodes connect to, over TCP.
    pub fn message_addr(&self) -> &str {
        self.addresses.get(Addresses::MESSAGE)
    }

    /// The address that clients connect to; empty if it is unknown.
    pub fn client_addr(&self) -> &str {
        self.addresses.get(Addresses::REQUEST)
    }

    /// The member's name in ZooKeeper's configuration, such as `server.2`, if it has one.
    pub fn server_name(&self) -> Option<&str> {
        Some(self.addresses.get(Addresses::SERVER)).filter(|name| !name.is_empty())
    }

    /// The number in [`Self::server_name`], which is the server's `myid`.
    pub fn server_id(&self) -> Option<u32> {
        self.server_name()?.strip_prefix("server.")?.parse().ok()
    }

    pub(super) fn add_to_digest(&self, digester: Digester) -> Digester {
        let start = digester
            .number(match self.kind {
                MemberKind::Voter => 1,
                MemberKind::Learner => 2,
            })
            .number(self.incarnation.map_or(0, |i| i.get().wrapping_add(1)))
            .number(self.life.map_or(0, |recorded| recorded.at.epoch().get()))
            .number(self.life.map_or(0, |recorded| recorded.at.counter()))
            .number(self.life.map_or(0, |recorded| recorded.life.get()))
            .number(self.addresses.0.len() as u64);
        self.addresses.iter().fold(start, |digester, (purpose, address)| {
            digester.bytes(purpose.as_bytes()).bytes(address.as_bytes())
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn server_id_is_the_number_in_the_name() {
        let id_of = |name: &str| {
            let mut member = Member::initial("host:1", "host:2");
            member.addresses.set(Addresses::SERVER, name);
            member.server_id()
        };
        assert_eq!(id_of("server.12"), Some(12));
        assert_eq!(["", "server.", "node.12"].map(id_of), [None; 3]);
    }
}
