//! The limits for connections whose other side has not identified itself yet.

use std::collections::BTreeMap;
use std::net::IpAddr;
use zabkeeper_core::types::{BootToken, ConnId};
use zabkeeper_core::zab::BootTokens;

/// Maximum number of nodes that have connected but not identified themselves. If there are more,
/// the address with the most of them loses its oldest connection.
const MAX_UNIDENTIFIED_PEERS: usize = 64;
/// Maximum size in bytes of FOLLOWER-INFO, the first message from a connecting node. It contains
/// the node's client address, and up to [`BootTokens::MAX_RECENT`] random numbers, one for each
/// recent start of the node.
pub(super) const MAX_HANDSHAKE_BYTES: usize =
    BootTokens::MAX_RECENT * size_of::<BootToken>() + (4 << 10);

/// If there are too many unidentified connections, returns the oldest one of the address with the
/// most such connections.
pub(super) fn choose_conn_to_evict(
    unidentified: impl Iterator<Item = (ConnId, IpAddr)>,
) -> Option<ConnId> {
    let mut by_address: BTreeMap<IpAddr, Vec<ConnId>> = BTreeMap::new();
    for (id, addr) in unidentified {
        by_address.entry(addr).or_default().push(id);
    }
    let total: usize = by_address.values().map(Vec::len).sum();
    if total < MAX_UNIDENTIFIED_PEERS {
        return None;
    }
    // Ids are assigned in ascending order, so the first connection is the oldest.
    let largest_group = by_address.into_values().max_by_key(Vec::len)?;
    largest_group.first().copied()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::engine::peer::codec::{self, PeerFrame};
    use zabkeeper_core::types::{
        ClusterId, Epoch, Incarnation, MemberListDigest, NodeId, Txid, Version,
    };
    use zabkeeper_core::zab::{FollowerInfo, Message, RecordedToken, SUPPORTED_VERSIONS};
    use zabkeeper_proto::fragments::Reassembler;

    #[test]
    fn largest_follower_info_fits_handshake_limit() {
        let (max_epoch, boot_token) = (Epoch::new(u64::MAX), BootToken::new(u64::MAX));
        let txid = Txid::new(max_epoch, u64::MAX).unwrap();
        let info = FollowerInfo {
            node: NodeId::new(u32::MAX),
            cluster: Some(ClusterId::new(u64::MAX)),
            list: MemberListDigest::new(u64::MAX),
            incarnation: Incarnation::new(u64::MAX),
            lives: BootTokens {
                recorded: Some(RecordedToken { at: txid, life: boot_token }),
                drawn: vec![boot_token; BootTokens::MAX_RECENT],
            },
            accepted: max_epoch,
            membership: txid,
            versions: SUPPORTED_VERSIONS,
            // Use the longest possible host name, which has 253 bytes.
            client_addr: format!("{}:65535", "h".repeat(253)),
        };
        let (handshake, mut bytes) = (Message::FollowerInfo(info), Vec::new());
        zabkeeper_proto::peer::encode(&handshake, Version::FIRST, &mut bytes);
        let read = codec::decode_frame(&bytes, MAX_HANDSHAKE_BYTES, &mut Reassembler::default());
        assert_eq!(
            read.ok().flatten(),
            Some(PeerFrame { message: Some(handshake), encoded_len: bytes.len() })
        );
    }

    #[test]
    fn eviction_picks_address_with_most_unidentified_connections() {
        let (member, flood) = (IpAddr::from([10, 0, 0, 2]), IpAddr::from([10, 0, 0, 9]));
        // The oldest connection comes from a member that has not identified itself yet. All later
        // ones come from the address `flood`.
        let mut unidentified = vec![(ConnId::new(1), member)];
        for id in 2..=MAX_UNIDENTIFIED_PEERS as u64 {
            assert_eq!(
                choose_conn_to_evict(unidentified.iter().copied()),
                None,
                "before {id} there are not too many"
            );
            unidentified.push((ConnId::new(id), flood));
        }
        assert_eq!(choose_conn_to_evict(unidentified.iter().copied()), Some(ConnId::new(2)));
        unidentified.remove(1);
        assert_eq!(choose_conn_to_evict(unidentified.into_iter()), None);
    }
}
