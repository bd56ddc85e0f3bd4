//! Encodes a change only once, even if many watches report it. The replies to these watches differ
//! only in their ids.

use crate::client::{ClientReply, VERSIONS, encode_end};
use crate::frame::{self, Kind};
use crate::{watches, wire};
use prost::encoding::{WireType, encode_key, encode_varint, uint64};
use std::collections::VecDeque;
use std::sync::Arc;
use zabkeeper_core::store::{Answer, Changes, Then, Told};
use zabkeeper_core::words::{End, Revision};

/// Field number of `ClientReply.changes`.
const CHANGES: u32 = 19;

/// Maximum number of encoded messages that are kept. A watch with a backlog sends several messages
/// in a row, and the next watch sends the same ones.
const MESSAGES: usize = 24;
/// Maximum memory of the kept encodings in bytes, not counting the newest one. Their changes take
/// about as much again.
const BYTES: usize = 2 << 20;

/// Encodes replies. Keeps the encoded form of the latest changes, because other clients may receive
/// the same changes.
#[derive(Debug, Default)]
pub struct Replies {
    /// The latest messages, newest first.
    recent: VecDeque<Encoded>,
    /// Number of times that changes were encoded.
    encoded: u64,
}

/// Changes, and their encoded form.
#[derive(Debug, Default)]
struct Encoded {
    /// The revision of the reply, and its changes. `None` if no other watch can get this reply.
    of: Option<(Revision, Vec<Told>)>,
    bytes: Vec<u8>,
}

impl Encoded {
    fn is_of(&self, revision: Revision, changes: &Changes) -> bool {
        // All watches that report a change share the list of its effects in memory. So comparing
        // the pointers is enough to recognise the same change.
        let is_same = |(a, b): (&Told, &Told)| {
            a.revision == b.revision && Arc::ptr_eq(&a.effects, &b.effects)
        };
        self.of.as_ref().is_some_and(|(of, told)| {
            let lists = *of == revision && told.len() == changes.told.len();
            lists && changes.then == Then::Live && told.iter().zip(&changes.told).all(is_same)
        })
    }
}

impl Replies {
    /// Encodes the reply as a complete frame at the end of `out`. The bytes are the same as those
    /// of [`encode_reply`](crate::client::encode_reply).
    pub fn encode(&mut self, reply: &ClientReply, out: &mut Vec<u8>) {
        self.encode_end(reply.id, &reply.end, out);
    }

    /// Appends the reply to request `id` to `out`, as a complete frame.
    pub fn encode_end(&mut self, id: u64, end: &End<Answer>, out: &mut Vec<u8>) {
        let End::Done { revision, answer: Answer::Changes(changes) } = end else {
            return encode_end(id, end, out);
        };
        let bytes = self.bytes_of(*revision, changes);
        let begun = frame::begin(out, Kind::Reply, VERSIONS.newest());
        if id != 0 {
            uint64::encode(1, &id, out);
        }
        encode_key(CHANGES, WireType::LengthDelimited, out);
        encode_varint(bytes.len() as u64, out);
        out.extend_from_slice(bytes);
        frame::finish(out, begun);
    }

    /// Number of replies whose changes were encoded, rather than copied from an earlier reply.
    pub const fn encoded(&self) -> u64 {
        self.encoded
    }

    /// The encoded form of `changes`. Encodes them, unless a recent message contained them.
    fn bytes_of(&mut self, revision: Revision, changes: &Changes) -> &[u8] {
        if let Some(at) = self.recent.iter().position(|it| it.is_of(revision, changes)) {
            return self.recent.get(at).map_or(&[], |it| &it.bytes);
        }
        let mut bytes = Vec::new();
        while self.recent.len() >= MESSAGES
            || self.recent.iter().map(|it| it.bytes.capacity()).sum::<usize>() > BYTES
        {
            bytes = self.recent.pop_back().unwrap_or_default().bytes;
        }
        bytes.clear();
        self.encoded += 1;
        wire::put(&watches::changes(revision, changes), &mut bytes);
        // A reused buffer may be much larger than this message.
        bytes.shrink_to(2 * bytes.len());
        let of = (changes.then == Then::Live).then(|| (revision, changes.told.clone()));
        self.recent.push_front(Encoded { of, bytes });
        self.recent.front().map_or(&[], |it| &it.bytes)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::client::encode_reply;
    use crate::strategies;
    use proptest::prelude::*;
    use zabkeeper_core::store::{Effect, Path};

    #[test]
    fn a_backlog_of_several_messages_is_encoded_once() {
        let path = Path::parse("a").unwrap();
        let message = |n, bytes| {
            let effect = Effect::new(&path, (Some(n), Some(n + 1)), Some(vec![1; bytes].into()));
            let (revision, then) = (Revision::new(n), Then::Live);
            let told = vec![Told { revision, effects: [effect].into() }];
            End::Done { revision, answer: Answer::Changes(Changes { told, then }) }
        };
        let backlog: Vec<_> = (1..=16).map(|n| message(n, 64 << 10)).collect();
        let mut replies = Replies::default();
        for id in 0..10 {
            backlog.iter().for_each(|end| replies.encode_end(id, end, &mut Vec::new()));
        }
        assert_eq!(replies.encoded(), 16);
        (20..40).for_each(|n| replies.encode_end(1, &message(n, 1 << 20), &mut Vec::new()));
        assert!(replies.recent.len() <= 2, "large messages displace the others");
        (0..10).for_each(|_| {
            backlog.iter().for_each(|end| replies.encode_end(1, end, &mut Vec::new()))
        });
        assert_eq!(replies.encoded(), 16 + 20 + 16, "small messages return");
    }

    #[test]
    fn a_change_for_many_watches_is_encoded_once() {
        let path = Path::parse("a/b").unwrap();
        let effect = |n| Effect::new(&path, (Some(n), Some(n + 1)), Some(vec![1; 100].into()));
        let (one, other): (Arc<[Effect]>, Arc<[Effect]>) = ([effect(1)].into(), [effect(2)].into());
        let mut replies = Replies::default();
        for (revision, effects, encoded) in [(1, &one, 1), (2, &other, 2), (3, &other, 3)] {
            for id in 0..1000 {
                let revision = Revision::new(revision);
                let told = vec![Told { revision, effects: effects.clone() }];
                let answer = Answer::Changes(Changes { told, then: Then::Live });
                let reply = ClientReply { id, end: End::Done { revision, answer } };
                let (mut ours, mut plain) = (Vec::new(), Vec::new());
                replies.encode(&reply, &mut ours);
                encode_reply(&reply, &mut plain);
                assert_eq!(ours, plain);
            }
            assert_eq!(replies.encoded(), encoded);
        }
    }

    proptest! {
        #[test]
        fn replies_do_not_depend_on_earlier_ones(
            list in prop::collection::vec(strategies::reply(), 1..6),
        ) {
            let mut replies = Replies::default();
            for reply in list.iter().chain(&list) {
                let (mut ours, mut plain) = (Vec::new(), Vec::new());
                replies.encode(reply, &mut ours);
                encode_reply(reply, &mut plain);
                prop_assert_eq!(ours, plain);
            }
        }
    }
}
