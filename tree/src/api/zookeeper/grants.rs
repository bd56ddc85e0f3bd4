//! A sorted table of permissions, in which a check needs a few binary searches.
//!
//! An ACL can have 50,000 entries, and is checked for each request and each event. Comparing every
//! entry with every id of a connection would stall the node.

use alloc::vec::Vec;
use core::net::IpAddr;

/// A network. The derived order keeps networks with the same prefix length together.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
struct Network {
    is_ipv6: bool,
    prefix_bits: u32,
    /// The first `prefix_bits` bits of the address.
    prefix: u128,
}

impl Network {
    fn new(address: IpAddr, prefix_bits: u32) -> Self {
        let left_aligned = match address {
            IpAddr::V4(address) => u128::from(address.to_bits()) << 96,
            IpAddr::V6(address) => address.to_bits(),
        };
        let prefix = left_aligned.checked_shr(128 - prefix_bits).unwrap_or(0);
        Self { is_ipv6: address.is_ipv6(), prefix_bits, prefix }
    }
}

/// The permission bits of networks.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(super) struct NetworkGrants(Vec<(Network, u32)>);

impl NetworkGrants {
    /// Takes each network as an address and a prefix length, with its permission bits.
    pub(super) fn new(grants: impl Iterator<Item = ((IpAddr, u32), u32)>) -> Self {
        let grants = grants.map(|((address, length), bits)| (Network::new(address, length), bits));
        Self(sort_and_merge(grants.collect(), |network| *network))
    }

    /// The bits of all networks that contain this address.
    pub(super) fn bits_of(&self, address: IpAddr) -> u32 {
        let mut bits = 0;
        let mut remaining = self.0.as_slice();
        while let Some((first, _)) = remaining.first() {
            let group_len = remaining.partition_point(|(network, _)| {
                (network.is_ipv6, network.prefix_bits) == (first.is_ipv6, first.prefix_bits)
            });
            let (group, rest) = remaining.split_at(group_len);
            bits |= find_bits(group, &Network::new(address, first.prefix_bits), |it| *it);
            remaining = rest;
        }
        bits
    }
}

/// Sorts grants by the key of their grantee, and combines the bits of those with equal keys.
pub(super) fn sort_and_merge<G, K: Ord>(
    mut grants: Vec<(G, u32)>,
    key: impl Fn(&G) -> K,
) -> Vec<(G, u32)> {
    grants.sort_by_key(|(grantee, _)| key(grantee));
    grants.dedup_by(|(grantee, bits), (kept_grantee, kept_bits)| {
        let is_duplicate = key(grantee) == key(kept_grantee);
        if is_duplicate {
            *kept_bits |= *bits;
        }
        is_duplicate
    });
    grants.shrink_to_fit();
    grants
}

/// The bits of a grantee in the result of [`sort_and_merge`], or 0 if it has none.
pub(super) fn find_bits<G, K: Ord>(grants: &[(G, u32)], wanted: &K, key: impl Fn(&G) -> K) -> u32 {
    let index = grants.binary_search_by(|(grantee, _)| key(grantee).cmp(wanted)).ok();
    index.and_then(|index| grants.get(index)).map_or(0, |(_, bits)| *bits)
}
