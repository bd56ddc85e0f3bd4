//! Connection slots. Each client that a node serves holds one. The number of slots for each IP
//! address is limited.

use alloc::collections::BTreeMap;
use core::net::IpAddr;

/// By default, a single IP address can hold all but `1 / SHARE` of the slots.
const SHARE: usize = 16;

/// Connection slots of a node, and the number of slots that each address holds.
#[derive(Clone, Debug, Default)]
pub(super) struct Slots {
    pub(super) most: usize,
    most_of_one: usize,
    pub(super) taken: usize,
    by_addr: BTreeMap<IpAddr, usize>,
}

impl Slots {
    /// Creates `most` slots. A single IP address can hold up to `of_one` of them. If `of_one` is
    /// `None`, an address can hold all but `1 / SHARE` of the slots.
    pub(super) fn new(most: usize, of_one: Option<usize>) -> Self {
        let most = most.max(1);
        let most_of_one = of_one.unwrap_or(most - most / SHARE).clamp(1, most);
        Self { most, most_of_one, taken: 0, by_addr: BTreeMap::new() }
    }

    /// Takes a slot for this address. Returns false if the address cannot get another slot.
    pub(super) fn take(&mut self, addr: IpAddr) -> bool {
        let of_one = self.by_addr.get(&addr).copied().unwrap_or_default();
        if self.taken >= self.most || of_one >= self.most_of_one {
            return false;
        }
        self.by_addr.insert(addr, of_one + 1);
        self.taken += 1;
        true
    }

    /// Frees a slot of this address.
    pub(super) fn give_back(&mut self, addr: IpAddr) {
        self.taken = self.taken.saturating_sub(1);
        if let Some(of_one) = self.by_addr.get_mut(&addr) {
            *of_one -= 1;
            if *of_one == 0 {
                self.by_addr.remove(&addr);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn addr(last: u8) -> IpAddr {
        IpAddr::from([10, 0, 0, last])
    }

    #[test]
    fn one_address_does_not_take_all_slots() {
        let mut slots = Slots::new(32, None);
        let taken = (0..40).filter(|_| slots.take(addr(1))).count();
        assert_eq!(taken, 30);
        assert!(slots.take(addr(2)) && slots.take(addr(3)));
        assert!(!slots.take(addr(4)), "all are taken");
        slots.give_back(addr(1));
        assert!(slots.take(addr(4)));
        let mut few = Slots::new(8, None);
        assert_eq!((0..40).filter(|_| few.take(addr(1))).count(), 8);
        let mut chosen = Slots::new(8, Some(3));
        assert_eq!((0..40).filter(|_| chosen.take(addr(1))).count(), 3);
    }
}
