//! Decodes requests to set, add or get a key without the allocations of prost. Prost decodes all
//! other requests.

use crate::client::request::ClientRequest;
use crate::fast_path::fields::FieldReader;
use zabkeeper_core::api::{Command, Op, Path, Query};
use zabkeeper_core::types::{ReadLevel, Revision};

/// Decodes a request to set, add or get a key. Returns `None` if the request must be decoded by
/// prost.
pub(crate) fn try_decode(body: &[u8]) -> Option<ClientRequest> {
    let mut fields = FieldReader(body);
    let id = fields.read_uint64(1)?;
    let timeout_ms = fields.read_uint64(2)?.try_into().ok()?;
    let op = match fields.read_bytes(10)? {
        Some(write) => Op::Write(decode_write(write)?),
        None => decode_read(fields.read_bytes(11)??)?,
    };
    fields.accept_if_fully_read(ClientRequest { id, timeout_ms, op })
}

fn decode_write(bytes: &[u8]) -> Option<Command> {
    let mut fields = FieldReader(bytes);
    let (add, set) = (fields.read_bytes(1)?, fields.read_bytes(2)?);
    let mut inner = FieldReader(match (add, set) {
        (Some(inner), None) | (None, Some(inner)) => inner,
        _ => return None,
    });
    let path = decode_path(&mut inner)?;
    let value = inner.read_bytes(2)?.unwrap_or_default().into();
    let command = match add {
        Some(_) => Command::Add { path, value },
        None => Command::Set { path, value },
    };
    fields.accept_if_fully_read(inner.accept_if_fully_read(command)?)
}

fn decode_read(bytes: &[u8]) -> Option<Op> {
    let mut fields = FieldReader(bytes);
    let level = match (fields.read_bytes(1)?, fields.read_optional_uint64(2)?) {
        (Some([]), None) => ReadLevel::Linearizable,
        (None, Some(min_revision)) => ReadLevel::Local(Revision::new(min_revision)),
        _ => return None,
    };
    let mut inner = FieldReader(fields.read_bytes(10)??);
    let query = Query::Get { path: decode_path(&mut inner)? };
    fields.accept_if_fully_read(Op::Read { query: inner.accept_if_fully_read(query)?, level })
}

/// Decodes the path in the first field.
fn decode_path(fields: &mut FieldReader<'_>) -> Option<Path> {
    let bytes = fields.read_bytes(1)?.unwrap_or_default();
    Path::parse(str::from_utf8(bytes).ok()?).ok()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{strategies, wire};
    use proptest::prelude::*;
    use prost::Message as _;

    fn decode_with_prost(bytes: &[u8]) -> Option<ClientRequest> {
        wire::ClientRequest::decode(bytes).ok()?.try_into().ok()
    }

    fn encode_body(request: &ClientRequest) -> Vec<u8> {
        wire::ClientRequest::from(request).encode_to_vec()
    }

    #[test]
    fn fast_path_decodes_set_add_and_get() {
        let path = Path::parse("bench/17").unwrap();
        let value = vec![7; 256].into();
        let local = Revision::new(1 << 30);
        let get = |level| Op::Read { query: Query::Get { path: path.clone() }, level };
        for op in [
            Op::Write(Command::Set { path: path.clone(), value }),
            Op::Write(Command::Add { path: path.clone(), value: Vec::new().into() }),
            get(ReadLevel::Linearizable),
            get(ReadLevel::Local(Revision::ZERO)),
            get(ReadLevel::Local(local)),
        ] {
            for (id, timeout_ms) in [(0, 0), (1 << 62, 5000)] {
                let request = ClientRequest { id, timeout_ms, op: op.clone() };
                assert_eq!(try_decode(&encode_body(&request)), Some(request));
            }
        }
    }

    proptest! {
        #[test]
        fn decoding_agrees_with_prost(request in strategies::request()) {
            let bytes = encode_body(&request);
            let fast = try_decode(&bytes);
            prop_assert!(fast.is_none() || fast == decode_with_prost(&bytes));
        }

        #[test]
        fn corrupt_input_decodes_like_prost_or_falls_back(
            request in strategies::request(),
            at in any::<prop::sample::Index>(),
            replacement in prop::collection::vec(any::<u8>(), 0..6),
        ) {
            let bytes = strategies::corrupt_bytes(encode_body(&request), at, replacement);
            let fast = try_decode(&bytes);
            prop_assert!(fast.is_none() || fast == decode_with_prost(&bytes));
        }
    }
}
