//! Encodes the two most frequent replies without prost: the results of a successful write, and of a
//! successful read of a key.
//!
//! Without this module, a write takes 637 more instructions and a read 1,332 more
//! (`cargo bench -p zabkeeper-proto --bench instructions`). For a read, that is about 2 % of the
//! nodes' CPU time.

use crate::fast_path::small_buf::{SmallBuf, delimited_len, uint64_field_len};
use prost::encoding::encoded_len_varint;
use zabkeeper_core::types::Revision;
use zabkeeper_tree::api::{KeyValue, Owner, Stat};

/// Appends the reply to a successful write.
pub(crate) fn encode_write_reply(id: u64, revision: Revision, stat: &Stat, out: &mut Vec<u8>) {
    let stat = encode_stat(stat);
    let stat = stat.as_slice();
    let mut head = SmallBuf::new();
    head.put_uint64(1, id);
    head.put_key_and_len(10, uint64_field_len(revision.get()) + delimited_len(stat.len()));
    head.put_uint64(1, revision.get());
    head.put_key_and_len(2, stat.len());
    out.extend_from_slice(head.as_slice());
    out.extend_from_slice(stat);
}

/// Appends the reply to a successful read of a key.
pub(crate) fn encode_get_reply(
    id: u64,
    revision: Revision,
    key_value: &KeyValue,
    out: &mut Vec<u8>,
) {
    let stat = encode_stat(&key_value.stat);
    let stat = stat.as_slice();
    let path = key_value.path.as_str().as_bytes();
    let path_len = if path.is_empty() { 0 } else { delimited_len(path.len()) };
    let value_len = key_value.value.as_ref().map_or(0, |value| delimited_len(value.len()));
    let node_len = path_len + value_len + delimited_len(stat.len());
    let mut head = SmallBuf::new();
    head.put_uint64(1, id);
    head.put_key_and_len(11, uint64_field_len(revision.get()) + delimited_len(node_len));
    head.put_uint64(1, revision.get());
    head.put_key_and_len(2, node_len);
    out.extend_from_slice(head.as_slice());
    if !path.is_empty() {
        encode_bytes_field(1, path, out);
    }
    if let Some(value) = &key_value.value {
        encode_bytes_field(2, value, out);
    }
    encode_bytes_field(3, stat, out);
}

/// Appends a field that contains `bytes`.
fn encode_bytes_field(tag: u8, bytes: &[u8], out: &mut Vec<u8>) {
    let mut head = SmallBuf::new();
    head.put_key_and_len(tag, bytes.len());
    out.extend_from_slice(head.as_slice());
    out.extend_from_slice(bytes);
}

fn encode_stat(stat: &Stat) -> SmallBuf {
    let mut out = SmallBuf::new();
    out.put_uint64(1, stat.created.get());
    out.put_uint64(2, stat.modified.get());
    out.put_uint64(3, stat.created_at.as_millis());
    out.put_uint64(4, stat.modified_at.as_millis());
    out.put_uint64(5, stat.version);
    out.put_uint64(6, stat.children_version);
    out.put_uint64(7, stat.children_changed.get());
    out.put_uint64(8, stat.children);
    encode_owner(stat.owner, &mut out);
    out.put_uint64(10, stat.access.list.into());
    out
}

fn encode_owner(owner: Owner, out: &mut SmallBuf) {
    let (tag, number) = match owner {
        Owner::None => return,
        Owner::Session(id) => (1, id.get()),
        Owner::Container { used } => (2, used.into()),
        Owner::TimeToLive(millis) => (3, millis),
    };
    // Protobuf requires that a field of a `oneof` is written even if it is 0.
    out.put_key_and_len(9, 1 + encoded_len_varint(number));
    out.put_explicit_uint64(tag, number);
}

#[cfg(test)]
mod tests {
    use crate::client::{ClientReply, encode_reply};
    use crate::frame::{self, Kind};
    use crate::{strategies, wire};
    use proptest::prelude::*;
    use zabkeeper_core::types::{Revision, WallTime};
    use zabkeeper_tree::api::{AclRef, KeyValue, Owner, Path, RequestResult, Response, Stat};

    fn check_against_prost(reply: &ClientReply) {
        let (mut bytes, mut expected) = (Vec::new(), Vec::new());
        encode_reply(reply, &mut bytes);
        frame::write(&mut expected, Kind::Reply, &wire::ClientReply::from(reply));
        assert_eq!(bytes, expected, "{reply:?}");
    }

    #[test]
    fn largest_numbers_fit_the_buffer() {
        let max_revision = Revision::new(u64::MAX);
        let time = WallTime::from_millis(u64::MAX);
        let stat = Stat {
            created: max_revision,
            modified: max_revision,
            created_at: time,
            modified_at: time,
            version: u64::MAX,
            children_version: u64::MAX,
            children_changed: max_revision,
            children: u64::MAX,
            owner: Owner::TimeToLive(u64::MAX),
            access: AclRef { list: u32::MAX, version: 0 },
            ..Stat::default()
        };
        let id = u64::MAX;
        check_against_prost(&ClientReply {
            id,
            result: RequestResult::Done {
                revision: max_revision,
                response: Response::Written(Ok(stat)),
            },
        });
        for (path, size) in [("", 0), ("a", 1), (&*"a".repeat(4096), 1 << 20)] {
            let value = vec![7; size].into();
            let key_value = KeyValue { path: Path::parse(path).unwrap(), value: Some(value), stat };
            let response = Response::KeyValue(Some(key_value));
            check_against_prost(&ClientReply {
                id,
                result: RequestResult::Done { revision: max_revision, response },
            });
        }
    }

    proptest! {
        #[test]
        fn replies_encode_like_prost(reply in strategies::reply()) {
            check_against_prost(&reply);
        }
    }
}
