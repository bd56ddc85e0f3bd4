//! The order of zxids. A zxid has the epoch in its upper half, and a counter in the lower one.

pub(super) const fn epoch(zxid: i64) -> i64 {
    zxid >> 32
}

/// True for the zxid with which a leader starts. No transaction has it, but a snapshot can.
pub(super) const fn is_epoch_start(zxid: i64) -> bool {
    counter(zxid) == 0
}

/// True for the zxid of the first transaction of a new standalone server or ensemble.
pub(super) const fn is_first(zxid: i64) -> bool {
    epoch(zxid) <= 1 && counter(zxid) == 1
}

/// True if `next` can directly follow `previous`.
pub(super) fn is_successor(previous: i64, next: i64) -> bool {
    previous.checked_add(1) == Some(next) || (epoch(next) > epoch(previous) && counter(next) == 1)
}

const fn counter(zxid: i64) -> i64 {
    zxid & 0xffff_ffff
}
