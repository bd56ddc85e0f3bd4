//! The digest by which `zabkeeper status` compares the responses of the nodes.
//!
//! It restarts with the first command of each epoch. Otherwise, a harmless difference during an
//! upgrade, such as a new field of a response, would cause a warning forever.

use crate::proposal::take_number;
use std::collections::BTreeMap;
use std::mem;
use zabkeeper_core::types::{Digest, Digester, Revision};

const SAMPLE_COUNT: usize = 20;
/// The flags, the digest, and a checksum of both.
const ENCODED_BYTES: usize = 24;
const HAS_DIGEST: u64 = 1;
const IS_EPOCH_NEW: u64 = 2;

#[derive(Clone, Debug, Default)]
pub(crate) struct ResponseDigest {
    /// `None` until the next epoch if the state was saved by a release before 0.7.0.
    digest: Option<Digest>,
    /// True if an epoch has begun since the last command.
    is_epoch_new: bool,
    /// At index `n`, the digest at the latest revision with `n` trailing zero bits. Busy nodes are
    /// rarely at the same revision, but have some of these in common. They are not saved.
    samples: [Option<(Revision, Digest)>; SAMPLE_COUNT],
}

impl ResponseDigest {
    pub(crate) const fn on_new_epoch(&mut self) {
        self.is_epoch_new = true;
    }

    pub(crate) fn add(&mut self, revision: Revision, response_hash: u64) {
        if mem::take(&mut self.is_epoch_new) {
            *self = Self { digest: Some(Digest::ZERO), ..Self::default() };
        }
        let Some(digest) = &mut self.digest else { return };
        *digest = Digester::after(*digest).number(response_hash).finish();
        if let Some(sample) = self.samples.get_mut(revision.get().trailing_zeros() as usize) {
            *sample = Some((revision, *digest));
        }
    }

    pub(crate) fn by_revision(&self, applied: Revision) -> BTreeMap<Revision, Digest> {
        let current = self.digest.map(|digest| (applied, digest));
        self.samples.into_iter().flatten().chain(current).collect()
    }

    /// Appends the digest to a serialized state, where earlier releases ignore it.
    pub(crate) fn encode(&self, state_digest: Digest, bytes: &mut Vec<u8>) {
        let mut flags = 0;
        if self.digest.is_some() {
            flags |= HAS_DIGEST;
        }
        if self.is_epoch_new {
            flags |= IS_EPOCH_NEW;
        }
        if flags != 0 {
            let digest = self.digest.unwrap_or_default().get();
            let numbers = [flags, digest, checksum(state_digest, flags, digest)];
            bytes.extend(numbers.map(u64::to_be_bytes).as_flattened());
        }
    }

    /// Reads the end of a serialized state. A user's decoder need not stop at the end of the machine,
    /// so only the checksum shows whether a digest follows it.
    pub(crate) fn decode(state_digest: Digest, bytes: &[u8]) -> Option<Self> {
        let mut end = bytes.last_chunk::<ENCODED_BYTES>()?.as_slice();
        let flags = take_number(&mut end)?;
        let digest = take_number(&mut end)?;
        if take_number(&mut end)? != checksum(state_digest, flags, digest) {
            return None;
        }
        Some(Self {
            digest: (flags & HAS_DIGEST != 0).then_some(Digest::new(digest)),
            is_epoch_new: flags & IS_EPOCH_NEW != 0,
            ..Self::default()
        })
    }
}

fn checksum(state_digest: Digest, flags: u64, digest: u64) -> u64 {
    Digester::after(state_digest).number(flags).number(digest).finish().get()
}
