//! Requests of a load, encoded in advance: sending a request only copies its bytes.

use super::args::LoadKind;
use zabkeeper_core::api::{Command, Op as StoreOp, Path, Query};
use zabkeeper_core::types::{Payload, ReadLevel, Revision};
use zabkeeper_load::Op;
use zabkeeper_proto::client::{ClientRequest, encode_request};

/// Maximum total size in bytes of the requests that are encoded in advance. The requests of larger
/// loads are encoded when they are sent.
const MAX_CACHE_BYTES: usize = 256 << 20;

/// Encodes requests. All requests for a key have the same id. Replies arrive in the order of the
/// requests, so the ids need not be unique.
#[derive(Debug)]
pub(super) struct CachingEncoder {
    write_cache: Option<FrameCache>,
    read_cache: Option<FrameCache>,
    encoder: RequestEncoder,
}

/// Consecutive encoded requests. `end_offsets[i]` is the offset at which the request for key `i`
/// ends.
#[derive(Debug)]
struct FrameCache {
    bytes: Vec<u8>,
    end_offsets: Vec<usize>,
}

#[derive(Debug)]
struct RequestEncoder {
    value: Payload,
    level: ReadLevel,
    timeout_ms: u32,
}

impl CachingEncoder {
    /// Creates the requests of `load` for `keys` keys. A local read waits until the node has
    /// reached the revision `min_revision`.
    pub(super) fn new(
        load: LoadKind,
        keys: u32,
        value_size: u32,
        min_revision: Revision,
        timeout_ms: u32,
    ) -> Self {
        let level = match load {
            LoadKind::LocalRead => ReadLevel::Local(min_revision),
            LoadKind::Write | LoadKind::Read | LoadKind::Mixed => ReadLevel::Linearizable,
        };
        let value = zabkeeper_load::generate_value(value_size).into();
        let encoder = RequestEncoder { value, level, timeout_ms };
        let cache = |op, loads: &[LoadKind]| {
            let kinds = if load == LoadKind::Mixed { 2 } else { 1 };
            loads
                .contains(&load)
                .then(|| encoder.build_cache(op, keys, MAX_CACHE_BYTES / kinds))
                .flatten()
        };
        let write_cache = cache(Op::Write, &[LoadKind::Write, LoadKind::Mixed]);
        let read_cache = cache(Op::Read, &[LoadKind::Read, LoadKind::LocalRead, LoadKind::Mixed]);
        Self { write_cache, read_cache, encoder }
    }

    /// Appends a request to `out`.
    pub(super) fn encode(&self, op: Op, key: u32, out: &mut Vec<u8>) {
        let cache = match op {
            Op::Create | Op::Write => &self.write_cache,
            Op::Read => &self.read_cache,
        };
        match cache.as_ref().and_then(|cache| cache.get(key)) {
            Some(frame) => out.extend_from_slice(frame),
            None => self.encoder.encode(op, key, out),
        }
    }
}

impl FrameCache {
    fn get(&self, key: u32) -> Option<&[u8]> {
        let key = usize::try_from(key).ok()?;
        let start = match key.checked_sub(1) {
            Some(before) => *self.end_offsets.get(before)?,
            None => 0,
        };
        self.bytes.get(start..*self.end_offsets.get(key)?)
    }
}

impl RequestEncoder {
    /// Encodes the requests of one kind for all keys. Returns `None` if they exceed `limit` bytes.
    fn build_cache(&self, op: Op, keys: u32, limit: usize) -> Option<FrameCache> {
        let mut cache = FrameCache { bytes: Vec::new(), end_offsets: Vec::new() };
        for key in 0..keys {
            self.encode(op, key, &mut cache.bytes);
            cache.end_offsets.push(cache.bytes.len());
            if cache.bytes.len() > limit {
                return None;
            }
        }
        Some(cache)
    }

    fn encode(&self, op: Op, key: u32, out: &mut Vec<u8>) {
        let path = Path::parse(&format!("bench/{key}")).expect("letters and digits are a path");
        let op = match op {
            Op::Create | Op::Write => {
                StoreOp::Write(Command::Set { path, value: self.value.clone() })
            }
            Op::Read => StoreOp::Read { query: Query::Get { path }, level: self.level },
        };
        let request = ClientRequest { id: u64::from(key), timeout_ms: self.timeout_ms, op };
        encode_request(&request, out);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use zabkeeper_proto::client::decode_request;
    use zabkeeper_proto::frame;

    #[test]
    fn cached_requests_equal_freshly_encoded_ones() {
        let encoder = CachingEncoder::new(LoadKind::Mixed, 12, 7, Revision::ZERO, 1000);
        for (op, key) in (0..12).flat_map(|key| [(Op::Write, key), (Op::Read, key)]) {
            let mut cached = Vec::new();
            let mut fresh = Vec::new();
            encoder.encode(op, key, &mut cached);
            encoder.encoder.encode(op, key, &mut fresh);
            assert_eq!(cached, fresh);
            let frame =
                frame::parse(&cached, frame::Kind::Request, frame::MAX_REQUEST_BODY).unwrap();
            let request = decode_request(&frame.unwrap()).unwrap();
            assert_eq!(request.id, u64::from(key));
            match (op, request.op) {
                (Op::Write, StoreOp::Write(Command::Set { path, value })) => {
                    assert_eq!(path.as_str(), format!("bench/{key}"));
                    assert_eq!(value.len(), 7);
                }
                (Op::Read, StoreOp::Read { level: ReadLevel::Linearizable, .. }) => {}
                (op, decoded) => panic!("{op:?} {decoded:?}"),
            }
        }
    }
}
