//! Tests that encoded values never change. Every release since 0.1.0 must read and write the same
//! bytes, because running ensembles, clients and stored journals depend on them.
//!
//! Each `.txt` file belongs to a list of values in the code. It has two lines for each value: a
//! description for people, and the frozen bytes. Never change these lines. To add a value:
//!
//! 1. Append it to the end of its list, in this file, `nodes.rs` or `clients.rs`.
//! 2. Append its lines to the `.txt` file with `UPDATE=1 cargo test -p zabkeeper-proto golden`.

mod access;
mod clients;
mod nodes;
mod values;

use super::{encode_to_vec, parse_frame};
use crate::frame::{self, Kind};
use crate::{
    DecodeError, authenticated, client, decode_datagram, encode_datagram, fragments, peer, probe,
    record,
};
use std::collections::BTreeSet;
use std::fmt::Debug;
use std::fs;
use std::path::Path;
use zabkeeper_core::types::{NodeId, Version, VersionRange};
use zabkeeper_core::zab::SUPPORTED_VERSIONS;

fn to_hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

/// Checks that each value is encoded to its frozen bytes, and that these are decoded to the same
/// value.
fn assert_golden<T: Debug + PartialEq>(
    name: &str,
    values: &[T],
    encode: impl Fn(&T, &mut Vec<u8>),
    decode: impl Fn(&[u8]) -> Result<T, DecodeError>,
) {
    let file = Path::new(env!("CARGO_MANIFEST_DIR")).join("src/tests/golden").join(name);
    let mut text = fs::read_to_string(&file).unwrap_or_default();
    let frozen_count = text.lines().filter(|line| line.starts_with(' ')).count();
    if std::env::var_os("UPDATE").is_some() {
        for value in values.iter().skip(frozen_count) {
            let bytes = encode_to_vec(|out| encode(value, out));
            text += &format!("{value:?}\n    {}\n", to_hex(&bytes));
        }
        fs::write(&file, &text).unwrap();
    }
    let frozen: Vec<&str> = text.lines().filter_map(|line| line.strip_prefix("    ")).collect();
    for (value, frozen) in values.iter().zip(&frozen) {
        let bytes = encode_to_vec(|out| encode(value, out));
        assert_eq!(to_hex(&bytes), *frozen, "{name}: the format of {value:?} has changed");
        assert_eq!(decode(&bytes).as_ref(), Ok(value), "{name}");
    }
    assert_eq!(frozen.len(), values.len(), "{name}: add the lines that are missing with UPDATE=1");
}

#[test]
fn the_bytes_of_every_message_and_record_are_frozen() {
    let append = |bytes: Vec<u8>, out: &mut Vec<u8>| out.extend(bytes);
    assert_golden(
        "datagrams.txt",
        &nodes::datagrams(),
        |value, out| append(encode_datagram(value), out),
        decode_datagram,
    );
    assert_golden(
        "messages.txt",
        &nodes::messages(),
        |value, out| peer::encode(value, Version::FIRST, out),
        |bytes| peer::decode(&parse_frame(bytes, Kind::Peer), SUPPORTED_VERSIONS),
    );
    let invalid = DecodeError::Invalid("probe");
    assert_golden("probes.txt", &nodes::probes(), probe::encode, |bytes| {
        probe::decode(&parse_frame(bytes, Kind::Peer)).ok_or(invalid.clone())
    });
    assert_golden("probe_replies.txt", &nodes::probe_replies(), probe::encode_reply, |bytes| {
        probe::decode_reply(&parse_frame(bytes, Kind::Peer)).ok_or(invalid.clone())
    });
    assert_golden(
        "key_exchanges.txt",
        &[NodeId::new(3)],
        |sender, out| authenticated::encode_key_exchange(*sender, out),
        |bytes| {
            authenticated::decode_key_exchange(&parse_frame(bytes, Kind::Peer))
                .ok_or(DecodeError::Invalid("key_exchange"))
        },
    );
    assert_golden("requests.txt", &clients::requests(), client::encode_request, |bytes| {
        client::decode_request(&parse_frame(bytes, Kind::Request))
    });
    assert_golden("replies.txt", &clients::replies(), client::encode_reply, |bytes| {
        client::decode_reply(&parse_frame(bytes, Kind::Reply))
    });
    assert_golden("records.txt", &nodes::records(), record::encode, record::decode);
    assert_golden(
        "identities.txt",
        &[nodes::identity()],
        |value, out| record::encode_identity(*value, out),
        record::decode_identity,
    );
    assert_golden("heads.txt", &[nodes::segment_head()], record::encode_head, record::decode_head);
}

#[test]
fn the_encoding_of_protocol_errors_is_frozen() {
    let supported = VersionRange::new(Version::new(2), Version::new(5)).unwrap();
    let reply = encode_to_vec(|out| frame::write_supported_versions(supported, Kind::Reply, out));
    assert_eq!(to_hex(&reply), "00000002b0fdaf4600030205");
    let decoded = client::decode_reply(&parse_frame(&reply, Kind::Reply));
    assert_eq!(decoded, Err(DecodeError::VersionRejected(supported)));

    let long_frame = vec![7; fragments::MAX_UNFRAGMENTED_BYTES + 1];
    let fragmented = encode_to_vec(|out| fragments::write_fragmented(&long_frame, out));
    assert_eq!(to_hex(&fragmented[..frame::HEADER_BYTES]), "00008000227c8ab70104");
    assert_eq!(
        fragments::first_frame_len(&fragmented),
        frame::HEADER_BYTES + fragments::FRAGMENT_BYTES
    );
}

#[test]
fn every_kind_of_message_between_nodes_has_frozen_bytes() {
    // The kind of a message is the field number in the first one or two bytes of its body.
    let proto = include_str!("../../../proto/zabkeeper/v1/peer.proto");
    let (_, rest) = proto.split_once("oneof message {").unwrap();
    let (kinds, _) = rest.split_once('}').unwrap();
    let declared = kinds.lines().filter(|line| line.ends_with(';')).count();
    let mut frames = Vec::new();
    for message in nodes::messages() {
        frames.push(encode_to_vec(|out| peer::encode(&message, Version::FIRST, out)));
    }
    frames.extend(nodes::probes().iter().map(|it| encode_to_vec(|out| probe::encode(it, out))));
    frames.extend(
        nodes::probe_replies().iter().map(|it| encode_to_vec(|out| probe::encode_reply(it, out))),
    );
    frames.push(encode_to_vec(|out| authenticated::encode_key_exchange(NodeId::new(3), out)));
    let frozen: BTreeSet<u64> = frames
        .iter()
        .map(|bytes| {
            let mut body = parse_frame(bytes, Kind::Peer).body();
            prost::encoding::decode_varint(&mut body).unwrap() >> 3
        })
        .collect();
    assert_eq!(frozen.len(), declared);
}
