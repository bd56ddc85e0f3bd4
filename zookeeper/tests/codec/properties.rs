//! Properties that hold for any requests.

use crate::connection::{Connection, encoded, failure, only_frame, raw_packet};
use proptest::collection::vec;
use proptest::prelude::*;
use proptest::sample::{Index, select};
use zabkeeper_tree::api::{Permissions, ZkError, ZkOp, ZkRead, ZkRequest, is_valid_znode_name};
use zabkeeper_tree::service::InboundRequest;
use zabkeeper_zookeeper::client::{AclItem, ConnectRequest, Create, Request, SetWatches};
use zabkeeper_zookeeper::{Decoded, Opcode};

fn path() -> impl Strategy<Value = String> {
    prop_oneof![3 => "(/[ab]){1,3}", 1 => "[/a.\0é]{0,5}"]
}

fn data() -> impl Strategy<Value = Option<Vec<u8>>> {
    proptest::option::of(vec(any::<u8>(), 0..8))
}

fn acl() -> impl Strategy<Value = Vec<AclItem>> {
    let ids = select(&[("world", "anyone"), ("auth", ""), ("digest", "a:b"), ("ip", "10.0.0.0/8")]);
    let item = (0..32u32, ids)
        .prop_map(|(bits, (scheme, id))| AclItem::new(Permissions(bits), scheme, id));
    vec(item, 0..3)
}

fn write() -> impl Strategy<Value = Request> {
    let opcode =
        select(&[Opcode::Create, Opcode::Create2, Opcode::CreateContainer, Opcode::CreateTtl]);
    prop_oneof![
        (opcode, path(), data(), acl(), 0..8, 0..3i64).prop_map(
            |(opcode, path, data, acl, flags, ttl_millis)| {
                Request::Create(Create { opcode, path, data, acl, flags, ttl_millis })
            }
        ),
        (path(), -1..3).prop_map(|(path, version)| Request::Delete { path, version }),
        (path(), data()).prop_map(|(path, data)| Request::SetData { path, data, version: -1 }),
    ]
}

fn read() -> impl Strategy<Value = Request> {
    prop_oneof![
        (path(), any::<bool>()).prop_map(|(path, watch)| Request::GetData { path, watch }),
        (path(), any::<bool>()).prop_map(|(path, watch)| Request::GetChildren { path, watch }),
    ]
}

/// A request with a record, after which the connection stays open.
fn request() -> impl Strategy<Value = Request> {
    prop_oneof![
        write(),
        read(),
        vec(write(), 0..4).prop_map(Request::Multi),
        vec(read(), 0..4).prop_map(Request::MultiRead),
        (path(), acl()).prop_map(|(path, acl)| Request::SetAcl { path, acl, version: 0 }),
        path().prop_map(|path| Request::Sync { path }),
        path().prop_map(|path| Request::AddWatch { path, is_recursive: true }),
        (path(), 0..7).prop_map(|(path, watch_type)| Request::RemoveWatches { path, watch_type }),
        "[ab:]{0,3}"
            .prop_map(|it| Request::Auth { scheme: "digest".into(), credentials: it.into() }),
        (vec(path(), 0..3), vec(path(), 0..2)).prop_map(|(data, recursive)| {
            Request::SetWatches(SetWatches { data, recursive, ..SetWatches::default() })
        }),
    ]
}

/// Decodes a stream that arrives in these pieces. Waits for as many bytes as the codec demands.
fn decode_stream<'a>(pieces: impl IntoIterator<Item = &'a [u8]>) -> Vec<InboundRequest> {
    let mut codec = Connection::before_handshake().codec;
    let mut buffer = Vec::new();
    let mut awaited_bytes = 0;
    let mut requests = Vec::new();
    for piece in pieces {
        buffer.extend_from_slice(piece);
        while buffer.len() >= awaited_bytes.max(1) {
            match codec.decode(&buffer).unwrap() {
                Decoded::Request { request, consumed_bytes, .. } => {
                    buffer.drain(..consumed_bytes);
                    awaited_bytes = 0;
                    requests.push(request);
                }
                Decoded::Partial { min_bytes } => {
                    assert!(min_bytes > buffer.len());
                    awaited_bytes = min_bytes;
                }
            }
        }
    }
    requests
}

/// The record of a request, without the length and the header.
fn record(request: &Request) -> Vec<u8> {
    only_frame(&encoded(request))[8..].to_vec()
}

fn decode_record(opcode: Opcode, record: &[u8]) -> ZkRequest {
    Connection::established().decode(&raw_packet(opcode.code(), |writer| {
        writer.raw(record);
    }))
}

/// The path of the key that a request reads or changes, if there is one.
fn affected_key(request: ZkRequest) -> Option<String> {
    let key = match request {
        ZkRequest::Read { read: ZkRead::GetData(path), .. } => path,
        ZkRequest::Write(ops) => match ops.into_iter().next()? {
            ZkOp::Create { name, .. } if !is_valid_znode_name(&name) => return None,
            ZkOp::Create { parent, name, .. } | ZkOp::Delete { parent, name, .. } => {
                parent.child(&name).ok()?
            }
            ZkOp::SetData { path, .. } => path,
            _ => return None,
        },
        _ => return None,
    };
    Some(key.to_string())
}

proptest! {
    #[test]
    fn requests_do_not_depend_on_how_the_stream_is_split(
        requests in vec(request(), 0..6),
        piece_bytes in 2..60usize,
    ) {
        let mut stream = Vec::new();
        ConnectRequest::new(10_000).encode(&mut stream);
        stream.extend(requests.iter().flat_map(encoded));
        let expected = decode_stream([stream.as_slice()]);
        prop_assert_eq!(expected.len(), 1 + requests.len());
        prop_assert_eq!(&decode_stream(stream.chunks(1)), &expected);
        prop_assert_eq!(&decode_stream(stream.chunks(piece_bytes)), &expected);
    }

    #[test]
    fn truncated_record_is_a_marshalling_error(request in request(), end in any::<Index>()) {
        let record = record(&request);
        let decoded = decode_record(request.opcode(), &record[..end.index(record.len())]);
        prop_assert_eq!(decoded, failure(ZkError::Marshalling));
    }

    #[test]
    fn bytes_after_a_record_are_ignored(request in request(), extra in vec(any::<u8>(), 1..20)) {
        let record = record(&request);
        let expected = decode_record(request.opcode(), &record);
        prop_assert_eq!(decode_record(request.opcode(), &[record, extra].concat()), expected);
    }

    #[test]
    fn damaged_record_is_still_one_request(
        request in request(),
        changes in vec((any::<Index>(), any::<u8>()), 1..4),
    ) {
        let mut packet = encoded(&request);
        let after_length = &mut packet[4..];
        for (position, byte) in changes {
            after_length[position.index(after_length.len())] = byte;
        }
        prop_assert!(Connection::established().decode_inbound(&packet).bytes >= packet.len());
    }

    #[test]
    fn request_affects_only_the_key_with_exactly_its_path(
        path in vec(select(b"///aa.\0\xff\xc3\xa9".as_slice()), 1..6),
        opcode in select(&[Opcode::Create, Opcode::Delete, Opcode::SetData, Opcode::GetData]),
    ) {
        let packet = raw_packet(opcode.code(), |writer| {
            // Null data, or any version.
            writer.buffer(Some(&path)).int(-1);
            writer.count(1).int(31).string("world").string("anyone").int(0);
        });
        if let Some(key) = affected_key(Connection::established().decode(&packet)) {
            prop_assert_eq!(key.into_bytes(), path);
        }
    }
}
