//! The field `ephemeralOwner` of a snapshot, which also marks containers and TTL nodes.

use crate::data_tree::Owner;

const CONTAINER_MARK: i64 = i64::MIN;
const TTL_MARK: i64 = 0xff << 56;
const TTL_MASK: i64 = (1 << 40) - 1;

/// Returns a TTL node as [`Owner::Session`]. The session ids of servers 255 and 128 can look like
/// TTLs, so only a value that is no session's id goes through [`decode_ttl`].
pub(super) const fn decode(value: i64) -> Owner {
    match value {
        0 => Owner::Persistent,
        CONTAINER_MARK => Owner::Container,
        id => Owner::Session(id),
    }
}

pub(super) struct DecodedTtl {
    pub(super) millis: i64,
    /// ZooKeeper 3.5.3 added the TTL to the mark of containers.
    pub(super) has_old_encoding: bool,
}

pub(super) fn decode_ttl(value: i64) -> Option<DecodedTtl> {
    let mark = value & !TTL_MASK;
    let ttl = DecodedTtl { millis: value & TTL_MASK, has_old_encoding: mark == CONTAINER_MARK };
    (ttl.millis > 0 && (mark == TTL_MARK || ttl.has_old_encoding)).then_some(ttl)
}

pub(super) const fn encode(owner: Owner) -> i64 {
    match owner {
        Owner::Persistent => 0,
        Owner::Session(id) => id,
        Owner::Container => CONTAINER_MARK,
        Owner::Ttl(millis) => TTL_MARK | millis,
    }
}
