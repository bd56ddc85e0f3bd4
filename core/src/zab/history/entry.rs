//! Log entries. Each entry contains a digest of the whole history up to and including this entry.

use crate::types::{
    BootToken, Digest, Digester, EntryMeta, NodeId, Payload, Revision, Txid, WallTime,
};
use crate::zab::membership::config::Membership;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::fmt;
use core::hash::Hash;

/// A position in the log: an entry, and the digest of everything up to it. Equal positions have
/// equal histories.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default)]
pub struct Position {
    /// The entry at this position.
    pub txid: Txid,
    /// The number of entries in the history up to this position.
    pub revision: Revision,
    /// The wall-clock time of this entry. The next entry has the same or a later time.
    pub time: WallTime,
    /// The digest of the whole history up to and including this entry.
    pub chain: Digest,
}

impl Position {
    /// The position before the first entry: the history is empty.
    pub const ZERO: Self = Self {
        txid: Txid::ZERO,
        revision: Revision::ZERO,
        time: WallTime::from_millis(0),
        chain: Digest::ZERO,
    };

    /// The revision and the time of this position, as applications see them.
    pub const fn meta(&self) -> EntryMeta {
        EntryMeta { revision: self.revision, time: self.time }
    }
}

/// Identifies the client request that caused an entry. With it, the node that received the request
/// can answer the client once the entry is applied.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct RequestOrigin {
    /// A random number that identifies the node's process. It distinguishes the requests of this
    /// process from requests before a restart, which may have the same sequence numbers.
    pub boot: u64,
    /// Identifies the request within this process. Later requests have higher numbers.
    pub seq: u64,
}

/// The content of an entry.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub enum EntryBody {
    /// A command. The application determines its outcome when it applies the entry.
    Command(Payload),
    /// A new membership; its version is the entry's txid.
    Membership(Arc<Membership>),
    /// The current [`BootToken`] of one or more members, ordered by node id. Such an entry does not
    /// change which voters form a quorum.
    Lives(Vec<(NodeId, BootToken)>),
}

/// One entry of the log.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
#[allow(missing_docs, reason = "the names describe the fields")]
pub struct Entry {
    pub txid: Txid,
    /// The txid of the previous entry in the log. This entry can be appended only to a log that
    /// ends with that txid.
    pub prev: Txid,
    /// The number of entries in the history up to and including this one.
    pub revision: Revision,
    /// The leader's wall-clock time at the proposal, or the time of the previous entry if that is
    /// later. Time never goes back in the log.
    pub time: WallTime,
    /// The client request that caused the entry, if there is one.
    pub origin: Option<RequestOrigin>,
    pub body: EntryBody,
    /// The digest of the whole history up to and including this entry.
    pub chain: Digest,
}

/// The reason why an entry does not continue a history.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum ContinuityError {
    /// The entry names a predecessor that is not the last entry of the history.
    NotNext {
        /// The predecessor that the entry names.
        claims: Txid,
        /// The last entry of the history.
        ends: Txid,
    },
    /// The txid, revision or time of the entry does not follow that of its predecessor.
    Order(Txid),
    /// The digest in the entry does not match the history and the content of the entry.
    Chain(Txid),
}

impl fmt::Display for ContinuityError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::NotNext { claims: entry_prev, ends: log_end } => {
                write!(f, "an entry that follows {entry_prev} where the log ends with {log_end}")
            }
            Self::Order(txid) => write!(f, "entry {txid} is out of order"),
            Self::Chain(txid) => write!(f, "the digest of entry {txid} does not match its history"),
        }
    }
}

impl core::error::Error for ContinuityError {}

impl EntryBody {
    /// The size in bytes of an entry with this body, as counted towards limits.
    pub(crate) fn size(&self) -> usize {
        const ENTRY_OVERHEAD_BYTES: usize = 96;
        match self {
            Self::Command(payload) => ENTRY_OVERHEAD_BYTES + payload.len(),
            Self::Membership(membership) => {
                ENTRY_OVERHEAD_BYTES + membership.members().len() * ENTRY_OVERHEAD_BYTES
            }
            Self::Lives(boot_tokens) => ENTRY_OVERHEAD_BYTES + size_of_val(boot_tokens.as_slice()),
        }
    }
}

impl Entry {
    /// Creates the entry `txid` after the position `after`. `clock` is the wall-clock time of the
    /// proposal.
    pub fn new(
        after: Position,
        txid: Txid,
        clock: WallTime,
        origin: Option<RequestOrigin>,
        body: EntryBody,
    ) -> Self {
        let revision = after.revision.next();
        let time = after.time.max(clock);

        let mut entry =
            Self { txid, prev: after.txid, revision, time, origin, body, chain: Digest::ZERO };
        entry.chain = entry.chain_digest_after(after.chain);
        entry
    }

    /// The position of this entry.
    pub fn position(&self) -> Position {
        let Self { txid, revision, time, chain, .. } = *self;
        Position { txid, revision, time, chain }
    }

    /// Checks that this entry continues the history that ends at `after`, without a gap and with a
    /// matching digest. Received and recovered entries must pass this check.
    pub fn check_follows(&self, after: Position) -> Result<(), ContinuityError> {
        if self.prev != after.txid {
            return Err(ContinuityError::NotNext { claims: self.prev, ends: after.txid });
        }
        let in_order = if self.txid.epoch() == after.txid.epoch() {
            Some(self.txid) == after.txid.next()
        } else {
            self.txid.epoch() > after.txid.epoch() && self.txid.counter() == 1
        };
        let is_next_revision = self.revision.get() == after.revision.get().wrapping_add(1);
        if !in_order || !is_next_revision || self.time < after.time {
            return Err(ContinuityError::Order(self.txid));
        }
        if self.chain != self.chain_digest_after(after.chain) {
            return Err(ContinuityError::Chain(self.txid));
        }
        Ok(())
    }

    /// The size of the entry in bytes, as counted towards limits: the body, and a fixed allowance
    /// for the other fields.
    pub fn size(&self) -> usize {
        self.body.size()
    }

    fn chain_digest_after(&self, chain_digest: Digest) -> Digest {
        let digester = Digester::after(chain_digest)
            .number(self.txid.epoch().get())
            .number(self.txid.counter())
            .number(self.revision.get())
            .number(self.time.as_millis());
        let digester = match self.origin {
            Some(origin) => digester.number(origin.boot).number(origin.seq),
            None => digester,
        };
        match &self.body {
            EntryBody::Command(payload) => digester.number(1).bytes(payload).finish(),
            EntryBody::Membership(membership) => {
                membership.add_to_digest(digester.number(2)).finish()
            }
            EntryBody::Lives(boot_tokens) => {
                let start = digester.number(3).number(boot_tokens.len() as u64);
                let all = boot_tokens.iter().fold(start, |digester, (node, token)| {
                    digester.number(u64::from(node.get())).number(token.get())
                });
                all.finish()
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::Epoch;
    use crate::zab::membership::member::Member;
    use core::assert_matches;

    fn entry(after: Position, txid: Txid, text: &str) -> Entry {
        Entry::new(
            after,
            txid,
            WallTime::default(),
            None,
            EntryBody::Command(text.as_bytes().into()),
        )
    }

    #[test]
    fn entry_follows_only_its_own_predecessor() {
        let e1 = Epoch::new(1);
        let first = entry(Position::ZERO, Txid::first(e1), "a");
        let other = entry(Position::ZERO, Txid::first(e1), "b");
        let second = entry(first.position(), Txid::new(e1, 2).unwrap(), "c");
        assert_eq!(first.check_follows(Position::ZERO), Ok(()));
        assert_eq!(second.check_follows(first.position()), Ok(()));
        assert_eq!(
            second.check_follows(other.position()),
            Err(ContinuityError::Chain(second.txid))
        );
        assert_matches!(second.check_follows(Position::ZERO), Err(ContinuityError::NotNext { .. }));
        let with_gap = entry(second.position(), Txid::new(e1, 4).unwrap(), "d");
        assert_eq!(
            with_gap.check_follows(second.position()),
            Err(ContinuityError::Order(with_gap.txid))
        );
        let next_epoch = entry(second.position(), Txid::first(Epoch::new(5)), "e");
        assert_eq!(next_epoch.check_follows(second.position()), Ok(()));
    }

    #[test]
    fn a_changed_body_breaks_the_chain() {
        let mut first = entry(Position::ZERO, Txid::first(Epoch::new(1)), "a");
        first.body = EntryBody::Command(b"b".as_slice().into());
        assert_eq!(first.check_follows(Position::ZERO), Err(ContinuityError::Chain(first.txid)));
    }

    #[test]
    fn each_member_counts_as_much_as_an_empty_entry() {
        let member = |id| (NodeId::new(id), Member::initial("host:1", "host:2"));
        let membership = Membership::initial((1..=3).map(member).collect());
        let empty = entry(Position::ZERO, Txid::first(Epoch::new(1)), "");
        assert_eq!(EntryBody::Membership(Arc::new(membership)).size(), 4 * empty.size());
    }
}
