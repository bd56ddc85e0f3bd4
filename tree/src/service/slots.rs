//! Connection slots. Each client that a node serves holds one. The number of slots for each IP
//! address is limited.

use alloc::collections::{BTreeMap, VecDeque};
use core::net::IpAddr;
use zabkeeper_core::types::ConnId;

/// By default, a single IP address can hold all but `1 / RESERVED_SLOTS_DIVISOR` of the slots.
const RESERVED_SLOTS_DIVISOR: usize = 16;

/// Connection slots of a node, and the number of slots that each address holds.
#[derive(Clone, Debug, Default)]
pub(super) struct ClientSlots {
    pub(super) capacity: usize,
    pub(super) max_per_addr: usize,
    /// See [`Service::set_fair_share`](super::Service::set_fair_share).
    pub(super) fair_share: Option<usize>,
    pub(super) used_slot_count: usize,
    slot_count_by_addr: BTreeMap<IpAddr, usize>,
    /// The connections that have got no slot, oldest first.
    status_only_conns: VecDeque<ConnId>,
    /// The status pollers that hold a slot.
    pub(super) status_pollers: BTreeMap<ConnId, IpAddr>,
}

impl ClientSlots {
    /// Creates `capacity` slots. A single IP address can hold up to `max_per_addr` of them.
    pub(super) fn new(capacity: usize, max_per_addr: Option<usize>) -> Self {
        let capacity = capacity.max(1);
        let max_per_addr =
            max_per_addr.unwrap_or(capacity - capacity / RESERVED_SLOTS_DIVISOR).clamp(1, capacity);
        Self { capacity, max_per_addr, ..Self::default() }
    }

    /// Takes a slot for this address. Returns false if the address cannot get another slot.
    pub(super) fn try_acquire(&mut self, addr: IpAddr) -> bool {
        let addr_count = self.slot_count_by_addr.get(&addr).copied().unwrap_or_default();
        if self.used_slot_count >= self.capacity || addr_count >= self.max_per_addr {
            return false;
        }
        self.slot_count_by_addr.insert(addr, addr_count + 1);
        self.used_slot_count += 1;
        true
    }

    /// The address that must give up a slot for a client of `addr`, if there is one.
    pub(super) fn addr_that_yields_to(&self, addr: IpAddr) -> Option<IpAddr> {
        let fair_share = self.fair_share?;
        let addr_count = self.slot_count_by_addr.get(&addr).copied().unwrap_or_default();
        if self.used_slot_count < self.capacity || addr_count >= fair_share {
            return None;
        }
        let (busiest, count) = self.slot_count_by_addr.iter().max_by_key(|(_, count)| **count)?;
        (*count > fair_share).then_some(*busiest)
    }

    /// If a client of `addr` would get no slot, a status poller whose slot it could use.
    pub(super) fn poller_that_yields_to(&self, addr: IpAddr) -> Option<ConnId> {
        let addr_count = self.slot_count_by_addr.get(&addr).copied().unwrap_or_default();
        let is_addr_full = addr_count >= self.max_per_addr;
        if !is_addr_full && self.used_slot_count < self.capacity {
            return None;
        }
        let mut pollers = self.status_pollers.iter();
        let (conn_id, _) = pollers.find(|(_, from)| !is_addr_full || **from == addr)?;
        Some(*conn_id)
    }

    /// Frees a slot of this address.
    pub(super) fn release(&mut self, addr: IpAddr) {
        self.used_slot_count = self.used_slot_count.saturating_sub(1);
        if let Some(addr_count) = self.slot_count_by_addr.get_mut(&addr) {
            *addr_count -= 1;
            if *addr_count == 0 {
                self.slot_count_by_addr.remove(&addr);
            }
        }
    }

    pub(super) fn add_status_only(&mut self, conn_id: ConnId) {
        self.status_only_conns.push_back(conn_id);
    }

    pub(super) fn remove_status_only(&mut self, conn_id: ConnId) {
        self.status_only_conns.retain(|other| *other != conn_id);
    }

    /// The oldest status-only connection, if there are more than `max_count`.
    pub(super) fn excess_status_only(&self, max_count: usize) -> Option<ConnId> {
        self.status_only_conns.front().copied().filter(|_| self.status_only_conns.len() > max_count)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn addr(last_octet: u8) -> IpAddr {
        IpAddr::from([10, 0, 0, last_octet])
    }

    #[test]
    fn one_address_does_not_take_all_slots() {
        let mut slots = ClientSlots::new(32, None);
        let taken = (0..40).filter(|_| slots.try_acquire(addr(1))).count();
        assert_eq!(taken, 30);
        assert!(slots.try_acquire(addr(2)) && slots.try_acquire(addr(3)));
        assert!(!slots.try_acquire(addr(4)), "all are taken");
        slots.release(addr(1));
        assert!(slots.try_acquire(addr(4)));
        let mut few = ClientSlots::new(8, None);
        assert_eq!((0..40).filter(|_| few.try_acquire(addr(1))).count(), 8);
        let mut configured = ClientSlots::new(8, Some(3));
        assert_eq!((0..40).filter(|_| configured.try_acquire(addr(1))).count(), 3);
    }
}
