//! Encodes a change only once, even if many watches report it. The replies to these watches differ
//! only in their ids.

use crate::client::watches;
use crate::client::{ClientReply, VERSIONS, encode_result};
use crate::frame::{self, Kind};
use crate::wire;
use prost::encoding::{WireType, encode_key, encode_varint, uint64};
use std::collections::VecDeque;
use std::sync::Arc;
use zabkeeper_core::types::Revision;
use zabkeeper_tree::api::{RequestResult, Response, RevisionChanges, WatchReport, WatchStatus};

/// Field number of `ClientReply.changes`.
const CHANGES_TAG: u32 = 19;

/// Maximum number of encoded messages that are kept. A watch with a backlog sends several messages
/// in a row, and the next watch sends the same ones.
const MAX_CACHED_MESSAGES: usize = 24;
/// Maximum memory of the kept encodings in bytes, not counting the newest one. Their changes take
/// about as much again.
const MAX_CACHED_BYTES: usize = 2 << 20;

/// Encodes replies. Keeps the encoded form of the latest changes, because other clients may receive
/// the same changes.
#[derive(Debug, Default)]
pub struct ReplyEncoder {
    /// The latest messages, newest first.
    cache: VecDeque<CachedEncoding>,
    /// Number of times that changes were encoded.
    cache_misses: u64,
}

/// Changes, and their encoded form.
#[derive(Debug, Default)]
struct CachedEncoding {
    /// The revision of the reply, and its changes. `None` if no other watch can get this reply.
    key: Option<(Revision, Vec<RevisionChanges>)>,
    bytes: Vec<u8>,
}

impl CachedEncoding {
    fn matches(&self, revision: Revision, changes: &WatchReport) -> bool {
        // All watches that report a change share the list of its effects in memory. So comparing
        // the pointers is enough to recognise the same change.
        let is_same = |(a, b): (&RevisionChanges, &RevisionChanges)| {
            a.revision == b.revision && Arc::ptr_eq(&a.effects, &b.effects)
        };
        self.key.as_ref().is_some_and(|(cached_revision, cached)| {
            let same_shape = *cached_revision == revision && cached.len() == changes.changes.len();
            same_shape
                && changes.status == WatchStatus::Live
                && cached.iter().zip(&changes.changes).all(is_same)
        })
    }
}

impl ReplyEncoder {
    /// Encodes the reply as a complete frame at the end of `out`. The bytes are the same as those
    /// of [`encode_reply`](crate::client::encode_reply).
    pub fn encode(&mut self, reply: &ClientReply, out: &mut Vec<u8>) {
        self.encode_result(reply.id, &reply.result, out);
    }

    /// Appends the reply to request `id` to `out`, as a complete frame.
    pub fn encode_result(&mut self, id: u64, result: &RequestResult<Response>, out: &mut Vec<u8>) {
        let RequestResult::Done { revision, response: Response::Changes(changes) } = result else {
            return encode_result(id, result, out);
        };
        let bytes = self.get_or_encode(*revision, changes);
        let frame_start = frame::begin(out, Kind::Reply, VERSIONS.newest());
        if id != 0 {
            uint64::encode(1, &id, out);
        }
        encode_key(CHANGES_TAG, WireType::LengthDelimited, out);
        encode_varint(bytes.len() as u64, out);
        out.extend_from_slice(bytes);
        frame::finish(out, frame_start);
    }

    /// Number of replies whose changes were encoded, rather than copied from an earlier reply.
    pub const fn cache_misses(&self) -> u64 {
        self.cache_misses
    }

    /// The encoded form of `changes`. Encodes them, unless a recent message contained them.
    fn get_or_encode(&mut self, revision: Revision, changes: &WatchReport) -> &[u8] {
        if let Some(index) = self.cache.iter().position(|it| it.matches(revision, changes)) {
            return self.cache.get(index).map_or(&[], |it| &it.bytes);
        }
        let mut bytes = Vec::new();
        while self.cache.len() >= MAX_CACHED_MESSAGES
            || self.cache.iter().map(|it| it.bytes.capacity()).sum::<usize>() > MAX_CACHED_BYTES
        {
            bytes = self.cache.pop_back().unwrap_or_default().bytes;
        }
        bytes.clear();
        self.cache_misses += 1;
        wire::append_message(&watches::changes_to_wire(revision, changes), &mut bytes);
        // A reused buffer may be much larger than this message.
        bytes.shrink_to(2 * bytes.len());
        let key =
            (changes.status == WatchStatus::Live).then(|| (revision, changes.changes.clone()));
        self.cache.push_front(CachedEncoding { key, bytes });
        self.cache.front().map_or(&[], |it| &it.bytes)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::client::encode_reply;
    use crate::strategies;
    use proptest::prelude::*;
    use zabkeeper_tree::api::{Effect, Path};

    #[test]
    fn a_backlog_of_several_messages_is_encoded_once() {
        let path = Path::parse("a").unwrap();
        let message = |n, bytes| {
            let effect = Effect::new(&path, (Some(n), Some(n + 1)), Some(vec![1; bytes].into()));
            let (revision, status) = (Revision::new(n), WatchStatus::Live);
            let changes = vec![RevisionChanges { revision, effects: [effect].into() }];
            RequestResult::Done {
                revision,
                response: Response::Changes(WatchReport { changes, status }),
            }
        };
        let backlog: Vec<_> = (1..=16).map(|n| message(n, 64 << 10)).collect();
        let mut encoder = ReplyEncoder::default();
        for id in 0..10 {
            backlog.iter().for_each(|result| encoder.encode_result(id, result, &mut Vec::new()));
        }
        assert_eq!(encoder.cache_misses(), 16);
        (20..40).for_each(|n| encoder.encode_result(1, &message(n, 1 << 20), &mut Vec::new()));
        assert!(encoder.cache.len() <= 2, "large messages displace the others");
        (0..10).for_each(|_| {
            backlog.iter().for_each(|result| encoder.encode_result(1, result, &mut Vec::new()))
        });
        assert_eq!(encoder.cache_misses(), 16 + 20 + 16, "small messages return");
    }

    #[test]
    fn a_change_for_many_watches_is_encoded_once() {
        let path = Path::parse("a/b").unwrap();
        let effect = |n| Effect::new(&path, (Some(n), Some(n + 1)), Some(vec![1; 100].into()));
        let (one, other): (Arc<[Effect]>, Arc<[Effect]>) = ([effect(1)].into(), [effect(2)].into());
        let mut encoder = ReplyEncoder::default();
        for (revision, effects, misses) in [(1, &one, 1), (2, &other, 2), (3, &other, 3)] {
            for id in 0..1000 {
                let revision = Revision::new(revision);
                let changes = vec![RevisionChanges { revision, effects: effects.clone() }];
                let response =
                    Response::Changes(WatchReport { changes, status: WatchStatus::Live });
                let reply = ClientReply { id, result: RequestResult::Done { revision, response } };
                let (mut cached, mut uncached) = (Vec::new(), Vec::new());
                encoder.encode(&reply, &mut cached);
                encode_reply(&reply, &mut uncached);
                assert_eq!(cached, uncached);
            }
            assert_eq!(encoder.cache_misses(), misses);
        }
    }

    proptest! {
        #[test]
        fn cached_encoding_matches_uncached_encoding(
            list in prop::collection::vec(strategies::reply(), 1..6),
        ) {
            let mut encoder = ReplyEncoder::default();
            for reply in list.iter().chain(&list) {
                let (mut cached, mut uncached) = (Vec::new(), Vec::new());
                encoder.encode(reply, &mut cached);
                encode_reply(reply, &mut uncached);
                prop_assert_eq!(cached, uncached);
            }
        }
    }
}
