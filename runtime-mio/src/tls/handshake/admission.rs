//! Decides which connections of a port may shake hands now, and which must give way.
//!
//! A connection that waits for its turn costs only a descriptor, so a burst from one address waits
//! and is not refused. Addresses take turns, so a burst does not delay other addresses for long.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::ops::Bound;

/// Connections by address. Ids ascend with time.
#[derive(Default)]
struct AddressGroups {
    groups: BTreeMap<IpAddr, BTreeSet<usize>>,
    addresses_by_size: BTreeSet<(usize, IpAddr)>,
    len: usize,
}

impl AddressGroups {
    fn insert(&mut self, addr: IpAddr, id: usize) {
        self.change(addr, |group| group.insert(id));
    }

    fn remove(&mut self, addr: IpAddr, id: usize) {
        self.change(addr, |group| group.remove(&id));
    }

    fn change(&mut self, addr: IpAddr, change: impl FnOnce(&mut BTreeSet<usize>) -> bool) {
        let group = self.groups.entry(addr).or_default();
        let old_len = group.len();
        change(group);
        self.len = self.len + group.len() - old_len;
        self.addresses_by_size.remove(&(old_len, addr));
        if group.is_empty() {
            self.groups.remove(&addr);
        } else {
            self.addresses_by_size.insert((group.len(), addr));
        }
    }

    fn len_of(&self, addr: IpAddr) -> usize {
        self.groups.get(&addr).map_or(0, BTreeSet::len)
    }

    /// Among equally large groups, the address must not decide: a node's could always lose.
    fn oldest_of_largest(&self) -> Option<usize> {
        let max_len = self.largest()?.len();
        let largest = self.groups.values().filter(|group| group.len() == max_len);
        largest.filter_map(BTreeSet::first).min().copied()
    }

    fn largest(&self) -> Option<&BTreeSet<usize>> {
        let (_, addr) = self.addresses_by_size.last()?;
        self.groups.get(addr)
    }
}

/// Which connections give way at a limit.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum EvictionPolicy {
    /// For the client port: closes the newest connection, since the older ones are about to finish.
    FairShare,
    /// For the message port: nodes finish quickly, so an old connection is not a node's, even if it
    /// comes from the same address.
    OldestFirst,
}

/// The connections of one port.
pub(super) struct Admission {
    policy: EvictionPolicy,
    max_connections: usize,
    max_handshakes: usize,
    all: AddressGroups,
    /// Connections that have sent a ClientHello, and wait for their turn.
    queued: AddressGroups,
    active: AddressGroups,
    last_served: Option<IpAddr>,
}

/// A connection whose handshake may start.
#[derive(PartialEq, Eq, Debug)]
pub(super) struct Turn {
    pub(super) id: usize,
    /// The handshake that must be closed in return.
    pub(super) evicted: Option<usize>,
}

impl Admission {
    pub(super) fn new(
        policy: EvictionPolicy,
        max_connections: usize,
        max_handshakes: usize,
    ) -> Self {
        let [all, queued, active] = Default::default();
        Self { policy, max_connections, max_handshakes, all, queued, active, last_served: None }
    }

    /// Adds a connection. If there are too many then, returns the one to close, which comes from
    /// the address with the most.
    pub(super) fn add(&mut self, addr: IpAddr, id: usize) -> Option<usize> {
        self.all.insert(addr, id);
        if self.all.len <= self.max_connections {
            return None;
        }
        match self.policy {
            EvictionPolicy::FairShare => self.all.largest()?.last().copied(),
            EvictionPolicy::OldestFirst => self.all.oldest_of_largest(),
        }
    }

    pub(super) fn enqueue(&mut self, addr: IpAddr, id: usize) {
        self.queued.insert(addr, id);
    }

    pub(super) fn remove(&mut self, addr: IpAddr, id: usize) {
        for groups in [&mut self.all, &mut self.queued, &mut self.active] {
            groups.remove(addr, id);
        }
    }

    pub(super) const fn has_queued(&self) -> bool {
        self.queued.len > 0
    }

    /// If all slots are taken, the address with the most handshakes loses its oldest one, provided
    /// that this `is_stalled`. For a fair share, the waiting address must have at least two fewer.
    pub(super) fn next_turn(&mut self, is_stalled: impl Fn(usize) -> bool) -> Option<Turn> {
        let mut evicted = None;
        let mut share_limit = usize::MAX;
        let is_full = self.active.len >= self.max_handshakes;
        if is_full && self.policy == EvictionPolicy::OldestFirst {
            evicted = Some(self.active.oldest_of_largest().filter(|id| is_stalled(*id))?);
        } else if is_full {
            let largest = self.active.largest().filter(|group| group.len() > 1)?;
            evicted = Some(largest.first().copied().filter(|id| is_stalled(*id))?);
            share_limit = largest.len() - 1;
        }
        let after_last = self.last_served.map_or(Bound::Unbounded, Bound::Excluded);
        let groups = &self.queued.groups;
        let mut candidates = groups.range((after_last, Bound::Unbounded)).chain(groups);
        let (addr, group) =
            candidates.find(|(addr, _)| self.active.len_of(**addr) < share_limit)?;
        let (addr, id) = (*addr, *group.first()?);
        self.queued.remove(addr, id);
        self.active.insert(addr, id);
        self.last_served = Some(addr);
        Some(Turn { id, evicted })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::net::Ipv4Addr;
    use std::ops::Range;

    const CROWD: IpAddr = IpAddr::V4(Ipv4Addr::new(10, 0, 0, 1));
    const OTHER: IpAddr = IpAddr::V4(Ipv4Addr::new(10, 0, 0, 2));

    fn enqueue(admission: &mut Admission, addr: IpAddr, ids: Range<usize>) {
        for id in ids {
            assert_eq!(admission.add(addr, id), None);
            admission.enqueue(addr, id);
        }
    }

    fn start_all(admission: &mut Admission) -> Vec<usize> {
        std::iter::from_fn(|| admission.next_turn(|_| false)).map(|turn| turn.id).collect()
    }

    #[test]
    fn crowd_from_one_address_is_served_in_order_without_evictions() {
        let mut admission = Admission::new(EvictionPolicy::FairShare, 4000, 4);
        enqueue(&mut admission, CROWD, 0..4000);
        for first in (0..4000).step_by(4) {
            assert_eq!(start_all(&mut admission), Vec::from_iter(first..first + 4));
            assert_eq!(admission.next_turn(|_| true), None);
            (first..first + 4).for_each(|id| admission.remove(CROWD, id));
        }
        assert!(admission.all.groups.is_empty() && admission.all.addresses_by_size.is_empty());
    }

    #[test]
    fn addresses_take_turns() {
        let mut admission = Admission::new(EvictionPolicy::FairShare, 100, 4);
        enqueue(&mut admission, CROWD, 0..50);
        enqueue(&mut admission, OTHER, 50..52);
        assert_eq!(start_all(&mut admission), [0, 50, 1, 51]);
    }

    #[test]
    fn stalled_handshakes_give_way_until_the_shares_are_equal() {
        let mut admission = Admission::new(EvictionPolicy::FairShare, 100, 4);
        enqueue(&mut admission, CROWD, 0..50);
        start_all(&mut admission);
        enqueue(&mut admission, OTHER, 50..60);
        assert_eq!(admission.next_turn(|_| false), None);
        for (id, evicted) in [(50, 0), (51, 1)] {
            assert_eq!(admission.next_turn(|_| true), Some(Turn { id, evicted: Some(evicted) }));
            admission.remove(CROWD, evicted);
        }
        assert_eq!(admission.next_turn(|_| true), None);
    }

    #[test]
    fn address_with_most_connections_loses_one_at_the_limit() {
        let mut admission = Admission::new(EvictionPolicy::FairShare, 10, 4);
        enqueue(&mut admission, CROWD, 0..10);
        assert_eq!(admission.add(OTHER, 10), Some(9));
    }

    #[test]
    fn stalled_strangers_give_way_to_a_node_whatever_their_addresses() {
        let distinct = |id: usize| IpAddr::V4(Ipv4Addr::new(9, 0, 0, id as u8));
        for stranger_addr in [|_| CROWD, distinct] {
            let mut admission = Admission::new(EvictionPolicy::OldestFirst, 4, 4);
            (0..4).for_each(|id| enqueue(&mut admission, stranger_addr(id), id..id + 1));
            start_all(&mut admission);
            assert_eq!(admission.add(CROWD, 4), Some(0));
            admission.enqueue(CROWD, 4);
            assert_eq!(admission.next_turn(|_| false), None);
            assert_eq!(admission.next_turn(|_| true), Some(Turn { id: 4, evicted: Some(0) }));
        }
    }
}
