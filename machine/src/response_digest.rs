//! The digests by which `zabkeeper status` compares the responses of the nodes.
//!
//! A digest restarts with the first command of each epoch, so that nodes can compare it whatever
//! release has saved their earlier state. A difference must outlast its epoch, so the state also
//! keeps the digests of some ended epochs, each with the sum of all up to it. The sums cover the
//! epochs in between.

use crate::proposal::take_number;
use std::collections::BTreeMap;
use std::mem;
use zabkeeper_core::types::{Digest, Digester, Revision};

const SAMPLE_COUNT: usize = 20;
/// A node keeps this many of its first epochs, and as many of its last ones. So two nodes that have
/// begun to keep epochs at about the same time always have an early one in common.
const KEPT_EPOCH_COUNT: usize = 64;
/// The flags, the digest, and a checksum of both.
const ENCODED_BYTES: usize = 24;
const HAS_DIGEST: u64 = 1;
const IS_EPOCH_NEW: u64 = 2;

#[derive(Clone, Copy, Debug)]
struct EndedEpoch {
    /// The revision before the first command of a later epoch.
    last: Revision,
    digest: Digest,
    /// The wrapping sum of this digest and all earlier ones, including those that are not kept.
    sum: Digest,
}

#[derive(Clone, Debug, Default)]
pub(crate) struct ResponseDigest {
    /// `None` until the next epoch if the state was saved by a release before 0.7.0.
    digest: Option<Digest>,
    /// True if an epoch has begun since the last command.
    is_epoch_new: bool,
    /// At index `n`, the digest at the latest revision with `n` trailing zero bits. Busy nodes are
    /// rarely at the same revision, but have some of these in common. They are not saved.
    samples: [Option<(Revision, Digest)>; SAMPLE_COUNT],
    /// Oldest first.
    ended_epochs: Vec<EndedEpoch>,
}

impl ResponseDigest {
    pub(crate) const fn on_new_epoch(&mut self) {
        self.is_epoch_new = true;
    }

    pub(crate) fn add(&mut self, revision: Revision, response_hash: u64) {
        if mem::take(&mut self.is_epoch_new) {
            self.end_epoch(Revision::new(revision.get().saturating_sub(1)));
        }
        let Some(digest) = &mut self.digest else { return };
        *digest = Digester::after(*digest).number(response_hash).finish();
        if let Some(sample) = self.samples.get_mut(revision.get().trailing_zeros() as usize) {
            *sample = Some((revision, *digest));
        }
    }

    fn end_epoch(&mut self, last: Revision) {
        self.samples = Default::default();
        let Some(digest) = self.digest.replace(Digest::ZERO) else { return };
        let earlier_sum = self.ended_epochs.last().map_or(0, |epoch| epoch.sum.get());
        let sum = Digest::new(earlier_sum.wrapping_add(digest.get()));
        if self.ended_epochs.len() >= 2 * KEPT_EPOCH_COUNT {
            self.ended_epochs.remove(KEPT_EPOCH_COUNT);
        }
        self.ended_epochs.push(EndedEpoch { last, digest, sum });
    }

    pub(crate) fn by_revision(&self, applied: Revision) -> BTreeMap<Revision, Digest> {
        let ended = self.ended_epochs.iter().map(|epoch| (epoch.last, epoch.digest));
        let current = self.digest.map(|digest| (applied, digest));
        ended.chain(self.samples.into_iter().flatten()).chain(current).collect()
    }

    pub(crate) fn sums_by_revision(&self) -> BTreeMap<Revision, Digest> {
        self.ended_epochs.iter().map(|epoch| (epoch.last, epoch.sum)).collect()
    }

    pub(crate) const fn is_empty(&self) -> bool {
        self.digest.is_none() && !self.is_epoch_new
    }

    /// Appends the digest of the current epoch. Release 0.7.0 expects it at the end of a state.
    pub(crate) fn encode(&self, state_digest: Digest, bytes: &mut Vec<u8>) {
        let mut flags = 0;
        if self.digest.is_some() {
            flags |= HAS_DIGEST;
        }
        if self.is_epoch_new {
            flags |= IS_EPOCH_NEW;
        }
        let digest = self.digest.unwrap_or_default().get();
        let numbers = [flags, digest, checksum(state_digest, flags, digest)];
        bytes.extend(numbers.map(u64::to_be_bytes).as_flattened());
    }

    /// Reads the end of a serialized state, and returns the bytes before it too. A user's decoder
    /// need not stop at the end of the machine, so only the checksum shows whether a digest follows.
    pub(crate) fn decode(state_digest: Digest, bytes: &[u8]) -> Option<(&[u8], Self)> {
        let (rest, end) = bytes.split_last_chunk::<ENCODED_BYTES>()?;
        let mut end = end.as_slice();
        let flags = take_number(&mut end)?;
        let digest = take_number(&mut end)?;
        if take_number(&mut end)? != checksum(state_digest, flags, digest) {
            return None;
        }
        let digest = (flags & HAS_DIGEST != 0).then_some(Digest::new(digest));
        Some((rest, Self { digest, is_epoch_new: flags & IS_EPOCH_NEW != 0, ..Self::default() }))
    }

    pub(crate) fn encode_ended_epochs(&self, bytes: &mut Vec<u8>) {
        bytes.extend((self.ended_epochs.len() as u64).to_be_bytes());
        for EndedEpoch { last, digest, sum } in &self.ended_epochs {
            bytes
                .extend([last.get(), digest.get(), sum.get()].map(u64::to_be_bytes).as_flattened());
        }
    }

    pub(crate) fn decode_ended_epochs(&mut self, bytes: &mut &[u8]) -> Option<()> {
        for _ in 0..take_number(bytes)? {
            let last = Revision::new(take_number(bytes)?);
            let digest = Digest::new(take_number(bytes)?);
            let sum = Digest::new(take_number(bytes)?);
            self.ended_epochs.push(EndedEpoch { last, digest, sum });
        }
        Some(())
    }
}

fn checksum(state_digest: Digest, flags: u64, digest: u64) -> u64 {
    Digester::after(state_digest).number(flags).number(digest).finish().get()
}
