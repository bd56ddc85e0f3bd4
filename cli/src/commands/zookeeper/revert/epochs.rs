//! Turns a node's position into ZooKeeper's zxid and epochs, so that ZooKeeper's election ranks the
//! servers as Zabkeeper's would have ranked the nodes.

const COUNTER_BITS: u32 = 32;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Epochs {
    /// The zxid of the snapshot. It is above every revision that clients have seen.
    pub(super) zxid: i64,
    pub(super) current: i64,
    /// ZooKeeper's first epoch follows the highest of these in a quorum. It must exceed the current
    /// epoch of every absent server, whose snapshot would otherwise pass for a part of the new
    /// history. Such a server's epoch was promised by a member of the quorum, and its revision may
    /// have crossed one more multiple of 2^32.
    pub(super) accepted: i64,
}

impl Epochs {
    /// `None` if ZooKeeper's next epoch would not fit into a zxid.
    pub(super) fn new(revision: u64, highest_epoch: u64, promised_epoch: u64) -> Option<Self> {
        let promised_epoch = promised_epoch.max(highest_epoch);
        let accepted = promised_epoch.checked_add((revision >> COUNTER_BITS) + 1)?;
        let accepted = i32::try_from(accepted).ok().filter(|epoch| *epoch < i32::MAX)?;
        let zxid = (revision + (highest_epoch << COUNTER_BITS)).cast_signed();
        Some(Self { zxid, current: zxid >> COUNTER_BITS, accepted: accepted.into() })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const REVISIONS: [u64; 4] = [0x6_ffff_0000, 0x6_ffff_ffff, 0x7_0000_0000, 0x7_0000_0009];

    #[test]
    fn zxids_rank_nodes_by_epoch_and_then_by_revision() {
        let zxids = [1, 2].map(|epoch| REVISIONS.map(|it| Epochs::new(it, epoch, 9).unwrap().zxid));
        assert!(zxids.as_flattened().is_sorted_by(|a, b| a < b));
    }

    #[test]
    fn the_first_epoch_of_zookeeper_is_above_that_of_a_late_server() {
        for (revision, late_revision) in REVISIONS.iter().flat_map(|a| REVISIONS.map(|b| (*a, b))) {
            for promised in 3..7 {
                let first_epoch = Epochs::new(revision, 3, promised).unwrap().accepted + 1;
                let late = Epochs::new(late_revision, promised, promised).unwrap();
                assert!(first_epoch > late.current && first_epoch >= late.accepted, "{late:?}");
            }
        }
    }

    #[test]
    fn epochs_beyond_31_bits_are_refused() {
        assert_eq!(Epochs::new(1 << 62, 1 << 30, 0), None);
        assert_eq!(Epochs::new(1, 1, u64::MAX), None);
    }
}
