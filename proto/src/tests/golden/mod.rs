//! Tests that encoded values never change. Every release since 0.1.0 must read and write the same
//! bytes, because running ensembles, clients and stored journals depend on them.
//!
//! Each `.txt` file belongs to a list of values in the code. It has two lines for each value: a
//! description for people, and the frozen bytes. Never change these lines. To add a value:
//!
//! 1. Append it to the end of its list, in this file, `nodes.rs` or `clients.rs`.
//! 2. Append its lines to the `.txt` file with `UPDATE=1 cargo test -p zabkeeper-proto golden`.

mod clients;
mod nodes;
mod values;

use super::{framed, parsed};
use crate::frame::{self, Kind};
use crate::{DecodeError, client, decode_datagram, encode_datagram, peer, pieces, probe, record};
use std::collections::BTreeSet;
use std::fmt::Debug;
use std::fs;
use std::path::Path;
use zabkeeper_core::words::{Version, Versions};
use zabkeeper_core::zab::VERSIONS;

fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

/// Checks that each value is encoded to its frozen bytes, and that these are decoded to the same
/// value.
fn compare<T: Debug + PartialEq>(
    name: &str,
    values: &[T],
    encode: impl Fn(&T, &mut Vec<u8>),
    decode: impl Fn(&[u8]) -> Result<T, DecodeError>,
) {
    let file = Path::new(env!("CARGO_MANIFEST_DIR")).join("src/tests/golden").join(name);
    let mut text = fs::read_to_string(&file).unwrap_or_default();
    let count = text.lines().filter(|line| line.starts_with(' ')).count();
    if std::env::var_os("UPDATE").is_some() {
        for value in values.iter().skip(count) {
            let bytes = framed(|out| encode(value, out));
            text += &format!("{value:?}\n    {}\n", hex(&bytes));
        }
        fs::write(&file, &text).unwrap();
    }
    let frozen: Vec<&str> = text.lines().filter_map(|line| line.strip_prefix("    ")).collect();
    for (value, frozen) in values.iter().zip(&frozen) {
        let bytes = framed(|out| encode(value, out));
        assert_eq!(hex(&bytes), *frozen, "{name}: the format of {value:?} has changed");
        assert_eq!(decode(&bytes).as_ref(), Ok(value), "{name}");
    }
    assert_eq!(frozen.len(), values.len(), "{name}: add the lines that are missing with UPDATE=1");
}

#[test]
fn the_bytes_of_every_message_and_record_are_frozen() {
    let put = |bytes: Vec<u8>, out: &mut Vec<u8>| out.extend(bytes);
    compare(
        "datagrams.txt",
        &nodes::datagrams(),
        |value, out| put(encode_datagram(value), out),
        decode_datagram,
    );
    compare(
        "messages.txt",
        &nodes::messages(),
        |value, out| peer::encode(value, Version::FIRST, out),
        |bytes| peer::decode(&parsed(bytes, Kind::Peer), VERSIONS),
    );
    let invalid = DecodeError::Invalid("probe");
    compare("probes.txt", &nodes::probes(), probe::encode, |bytes| {
        probe::decode(&parsed(bytes, Kind::Peer)).ok_or(invalid.clone())
    });
    compare("probe_replies.txt", &nodes::probe_replies(), probe::encode_reply, |bytes| {
        probe::decode_reply(&parsed(bytes, Kind::Peer)).ok_or(invalid.clone())
    });
    compare("requests.txt", &clients::requests(), client::encode_request, |bytes| {
        client::decode_request(&parsed(bytes, Kind::Request))
    });
    compare("replies.txt", &clients::replies(), client::encode_reply, |bytes| {
        client::decode_reply(&parsed(bytes, Kind::Reply))
    });
    compare("records.txt", &nodes::records(), record::encode, record::decode);
    compare(
        "identities.txt",
        &[nodes::identity()],
        |value, out| record::encode_identity(*value, out),
        record::decode_identity,
    );
    compare("heads.txt", &[nodes::head()], record::encode_head, record::decode_head);
}

#[test]
fn the_encoding_of_protocol_errors_is_frozen() {
    let speaks = Versions::new(Version::new(2), Version::new(5)).unwrap();
    let reply = framed(|out| frame::put_versions(speaks, Kind::Reply, out));
    assert_eq!(hex(&reply), "00000002b0fdaf4600030205");
    let read = client::decode_reply(&parsed(&reply, Kind::Reply));
    assert_eq!(read, Err(DecodeError::Speaks(speaks)));

    let long = vec![7; pieces::WHOLE + 1];
    let cut = framed(|out| pieces::put(&long, out));
    assert_eq!(hex(&cut[..frame::HEADER]), "00008000227c8ab70104");
    assert_eq!(pieces::first(&cut), frame::HEADER + pieces::PIECE);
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
        frames.push(framed(|out| peer::encode(&message, Version::FIRST, out)));
    }
    frames.extend(nodes::probes().iter().map(|it| framed(|out| probe::encode(it, out))));
    frames
        .extend(nodes::probe_replies().iter().map(|it| framed(|out| probe::encode_reply(it, out))));
    let frozen: BTreeSet<u64> = frames
        .iter()
        .map(|bytes| {
            let mut body = parsed(bytes, Kind::Peer).body();
            prost::encoding::decode_varint(&mut body).unwrap() >> 3
        })
        .collect();
    assert_eq!(frozen.len(), declared);
}
