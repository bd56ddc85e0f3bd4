//! Identifiers. `Display` writes them in the notation that logs, traces and tests share:
//!
//! * `n2`: a node
//! * `e3`: an epoch
//! * `3.17`: a txid
//! * `r5`: an election round
//! * `c7`: a connection
//! * `w4`: a write

use core::fmt;

macro_rules! id {
    ($(#[$doc:meta])* $name:ident, $int:ty, $prefix:literal) => {
        $(#[$doc])*
        #[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
        pub struct $name($int);

        impl $name {
            /// Creates an id from its number.
            pub const fn new(raw: $int) -> Self {
                Self(raw)
            }

            /// The id as a number.
            pub const fn get(self) -> $int {
                self.0
            }
        }

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                write!(f, concat!($prefix, "{}"), self.0)
            }
        }

        impl fmt::Debug for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                fmt::Display::fmt(self, f)
            }
        }
    };
}

id! {
    /// The id of a member of the ensemble. Unlike the member's addresses, it never changes.
    NodeId, u32, "n"
}
id! {
    /// The period of one leader (Zab paper, section 3), similar to a term in Raft. Each discovery
    /// phase chooses a higher number; 0 means that there was no epoch yet.
    Epoch, u64, "e"
}
id! {
    /// An election round. Only votes of the same round are counted together.
    Round, u64, "r"
}
id! {
    /// A TCP connection between nodes. The runtime gives each connection a new id, so that late
    /// events of a closed connection are not mistaken for events of a newer one.
    ConnId, u64, "c"
}
id! {
    /// The id of a client session: the revision of the log entry that opened the session. A
    /// session that was imported from ZooKeeper keeps its id, which can be any number. Never 0.
    SessionId, u64, "s"
}
id! {
    /// The id of a disk write. Each write has a higher id than all earlier writes of the process.
    /// When a write is complete, so are all writes with lower ids.
    WriteId, u64, "w"
}
id! {
    /// Identifies a client request at the node that received the request and must answer it.
    RequestId, u64, "t"
}
id! {
    /// The id of a node's disk: a random number, chosen when the data directory is initialised. The
    /// ensemble records it, and so recognises a disk that was wiped or replaced.
    Incarnation, u64, "i"
}
id! {
    /// Identifies a start of a node: a random number that the node chooses and writes to its disk.
    /// Other nodes use it to detect old copies of the disk. It is never sent to nodes outside the
    /// ensemble.
    BootToken, u64, "l"
}
id! {
    /// The id of an ensemble: a random number that is chosen when the ensemble forms, and logged
    /// with its first membership. The id never changes. Two ensembles that form on the same
    /// addresses have different ids.
    ClusterId, u64, "k"
}
id! {
    /// Identifies an ensemble that has not formed yet: a digest of the list of members in a node's
    /// initial configuration. Nodes with different digests do not form an ensemble together.
    MemberListDigest, u64, "d"
}

id! {
    /// The id of a membership change: a random number that the client chooses. If the client
    /// repeats its request, the leader recognises the id, and does not make the change again.
    ChangeId, u64, "m"
}

impl Epoch {
    /// Stands for the absence of an epoch, for example if a node has never promised one.
    pub const ZERO: Self = Self(0);

    /// The next epoch, or `None` if the numbers are exhausted. In that case the node must halt.
    pub const fn next(self) -> Option<Self> {
        match self.0.checked_add(1) {
            Some(raw) => Some(Self(raw)),
            None => None,
        }
    }
}

impl Revision {
    /// The revision before the first entry.
    pub const ZERO: Self = Self(0);

    /// The revision of the next entry. In practice, 64-bit revisions cannot be exhausted.
    #[must_use]
    pub const fn next(self) -> Self {
        Self(self.0 + 1)
    }
}

impl Round {
    /// The next round. Returns the same round if its number is the highest possible one.
    #[must_use]
    pub const fn next(self) -> Self {
        Self(self.0.saturating_add(1))
    }
}

impl WriteId {
    /// The id of the next write.
    #[must_use]
    pub const fn next(self) -> Self {
        Self(self.0 + 1)
    }
}

id! {
    /// The number of an entry in the committed history: 1, 2, 3, ... without gaps. It is the same
    /// at every node, and never changes.
    ///
    /// Clients see revisions, but nodes identify entries by [`Txid`]: two leaders may propose
    /// different entries with the same revision, of which at most one is committed.
    Revision, u64, ""
}

/// The id of a log entry: its epoch, and its number in that epoch, from 1. Txids sort in the order
/// of the log.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct Txid {
    epoch: Epoch,
    counter: u64,
}

impl Txid {
    /// The position before the first entry. No entry has this txid.
    pub const ZERO: Self = Self { epoch: Epoch::ZERO, counter: 0 };

    /// The txid of the entry with the number `counter` in `epoch`. `None` if exactly one of the two
    /// numbers is 0, because no entry has such a txid.
    pub const fn new(epoch: Epoch, counter: u64) -> Option<Self> {
        if (epoch.0 == 0) == (counter == 0) { Some(Self { epoch, counter }) } else { None }
    }

    /// The txid of the first entry of `epoch`. Panics for epoch 0, which has no entries.
    pub const fn first(epoch: Epoch) -> Self {
        assert!(epoch.0 != 0, "epoch 0 proposes nothing");
        Self { epoch, counter: 1 }
    }

    /// The epoch in which the entry was proposed.
    pub const fn epoch(self) -> Epoch {
        self.epoch
    }

    /// The number of the entry in its epoch, from 1.
    pub const fn counter(self) -> u64 {
        self.counter
    }

    /// The next txid in the same epoch. `None` for [`Txid::ZERO`], or if the counter is exhausted.
    pub const fn next(self) -> Option<Self> {
        match self.counter.checked_add(1) {
            Some(counter) if self.epoch.0 != 0 => Some(Self { epoch: self.epoch, counter }),
            _ => None,
        }
    }

    /// True for [`Txid::ZERO`].
    pub const fn is_zero(self) -> bool {
        self.epoch.0 == 0
    }
}

impl fmt::Display for Txid {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}", self.epoch.0, self.counter)
    }
}

impl fmt::Debug for Txid {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use alloc::format;

    #[test]
    fn txids_order_by_epoch_then_counter() {
        let txid = |e, c| Txid::new(Epoch::new(e), c).unwrap();
        assert!(txid(7, 4) < txid(8, 1));
        assert!(txid(8, 1) < txid(8, 2));
        assert!(Txid::ZERO < txid(1, 1));
        assert_eq!(format!("{}", txid(3, 17)), "3.17");
    }

    #[test]
    fn counters_do_not_wrap_and_zero_has_no_successor() {
        assert_eq!(Txid::new(Epoch::new(1), u64::MAX).unwrap().next(), None);
        assert_eq!(Txid::ZERO.next(), None);
        assert_eq!(Epoch::new(u64::MAX).next(), None);
        assert_eq!(Txid::new(Epoch::new(1), 0), None);
        assert_eq!(Txid::new(Epoch::ZERO, 1), None);
    }
}
