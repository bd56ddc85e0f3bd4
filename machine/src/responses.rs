//! The responses to the latest commands with a [`ProposalId`]. They are part of the replicated state.

use crate::proposal::{ProposalId, take_number};
use std::collections::{BTreeMap, VecDeque};
use std::mem;
use zabkeeper_core::types::Revision;

/// This decides which commands are applied, so all nodes and all releases must use the same number.
pub(crate) const MAX_RESPONSES: usize = 10_000;
/// Beyond this total, the oldest commands keep only their ids. Ids are never forgotten because of
/// sizes, which may differ between two versions of a machine.
const MAX_RESPONSE_BYTES: usize = 8 << 20;

/// What the state knows about the command with some id.
pub(crate) enum Lookup<'a> {
    NotApplied,
    /// Contains the encoded response.
    Applied(&'a [u8]),
    /// The command was applied, but its response could not be kept.
    ResponseDropped,
    /// The id is so old that its command may be among the forgotten ones.
    Unknown,
}

#[derive(Clone, Debug, Default)]
pub(crate) struct RecentResponses {
    /// Encoded, or empty if the response could not be kept.
    by_id: BTreeMap<[u64; 2], Vec<u8>>,
    /// The ids, each with the revision of its command, oldest first.
    order: VecDeque<([u64; 2], Revision)>,
    total_bytes: usize,
    /// The number of ids at the front of `order` whose responses were dropped.
    dropped_count: usize,
    /// The revision of the newest command that was forgotten.
    forgotten: Revision,
}

impl RecentResponses {
    pub(crate) fn forgotten_up_to(forgotten: Revision) -> Self {
        Self { forgotten, ..Self::default() }
    }

    pub(crate) fn find(&self, id: ProposalId) -> Lookup<'_> {
        match self.by_id.get(&id.key()) {
            Some(response) if response.is_empty() => Lookup::ResponseDropped,
            Some(response) => Lookup::Applied(response),
            // An earlier copy has a higher revision than the one that its proposer had seen.
            None if id.seen() < self.forgotten => Lookup::Unknown,
            None => Lookup::NotApplied,
        }
    }

    pub(crate) fn insert(&mut self, key: [u64; 2], revision: Revision, response: &[u8]) {
        if self.order.len() == MAX_RESPONSES
            && let Some((oldest, revision)) = self.order.pop_front()
        {
            self.total_bytes -= self.by_id.remove(&oldest).map_or(0, |bytes| bytes.len());
            self.dropped_count = self.dropped_count.saturating_sub(1);
            self.forgotten = revision;
        }
        let response = if response.len() <= MAX_RESPONSE_BYTES { response } else { &[] };
        self.total_bytes += response.len();
        while self.total_bytes > MAX_RESPONSE_BYTES
            && let Some((oldest, _)) = self.order.get(self.dropped_count)
        {
            self.total_bytes -= self.by_id.get_mut(oldest).map_or(0, |it| mem::take(it).len());
            self.dropped_count += 1;
        }
        self.by_id.insert(key, response.to_vec());
        self.order.push_back((key, revision));
    }

    pub(crate) fn encode(&self, bytes: &mut Vec<u8>) {
        let head = [self.forgotten.get(), self.order.len() as u64];
        bytes.extend(head.map(u64::to_be_bytes).as_flattened());
        for (key, revision) in &self.order {
            let response = self.by_id.get(key).map_or(&[][..], Vec::as_slice);
            let numbers = [key[0], key[1], revision.get(), response.len() as u64];
            bytes.extend(numbers.map(u64::to_be_bytes).as_flattened());
            bytes.extend(response);
        }
    }

    pub(crate) fn decode(bytes: &mut &[u8]) -> Option<Self> {
        let mut responses = Self::forgotten_up_to(Revision::new(take_number(bytes)?));
        for _ in 0..take_number(bytes)? {
            let key = [take_number(bytes)?, take_number(bytes)?];
            let (revision, length) = (take_number(bytes)?, take_number(bytes)?);
            let response = bytes.split_off(..usize::try_from(length).ok()?)?;
            responses.insert(key, Revision::new(revision), response);
        }
        Some(responses)
    }
}
