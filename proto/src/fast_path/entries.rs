//! Encodes log entries directly from the core's types, without prost. Log entries make up most of
//! the data that nodes send and store.

use crate::convert::boot_tokens_to_wire;
#[cfg(test)]
use crate::fast_path::payloads;
use crate::fast_path::small_buf::{
    SmallBuf, delimited_len, fixed64_field_len, txid_len, uint64_field_len,
};
use crate::wire;
use prost::encoding::{WireType, encode_key, encode_varint, message, uint64};
use zabkeeper_core::types::Txid;
use zabkeeper_core::zab;
use zabkeeper_core::zab::{Entry, RequestOrigin};

/// Log entries to encode as the repeated field `tag` of a message.
#[derive(Clone, Copy)]
pub(crate) struct EntriesField<'a> {
    pub(crate) tag: u32,
    pub(crate) entries: &'a [Entry],
}

impl EntriesField<'_> {
    /// Size of the encoded entries in bytes.
    fn encoded_len(self) -> usize {
        let lengths = self.entries.iter().map(|entry| delimited_len(entry_len(entry)));
        lengths.sum()
    }

    /// Appends the encoded entries.
    fn encode(self, out: &mut Vec<u8>) {
        for entry in self.entries {
            encode_key_and_len(self.tag, entry_len(entry), out);
            encode_entry(entry, out);
        }
    }
}

/// Appends field `tag`: an embedded message with an epoch and entries. Omits the epoch if it is 0.
pub(crate) fn encode_entries_message(
    tag: u32,
    epoch: u64,
    entries: EntriesField<'_>,
    out: &mut Vec<u8>,
) {
    let epoch_len = if epoch == 0 { 0 } else { uint64::encoded_len(1, &epoch) };
    let length = epoch_len + entries.encoded_len();
    out.reserve(delimited_len(length));
    encode_key_and_len(tag, length, out);
    if epoch != 0 {
        uint64::encode(1, &epoch, out);
    }
    entries.encode(out);
}

/// Appends an embedded `Append` message as field `tag`.
pub(crate) fn encode_append(tag: u32, entries: &[Entry], commit: Txid, out: &mut Vec<u8>) {
    let entries = EntriesField { tag: 1, entries };
    let commit_len = if commit.is_zero() { 0 } else { delimited_len(txid_len(commit)) };
    let length = entries.encoded_len() + commit_len;
    out.reserve(delimited_len(length));
    encode_key_and_len(tag, length, out);
    entries.encode(out);
    if commit_len > 0 {
        let mut commit_field = SmallBuf::new();
        commit_field.put_txid(2, commit);
        out.extend_from_slice(commit_field.as_slice());
    }
}

/// Appends the field key and the length of an embedded message with `length` bytes.
fn encode_key_and_len(tag: u32, length: usize, out: &mut Vec<u8>) {
    encode_key(tag, WireType::LengthDelimited, out);
    encode_varint(length as u64, out);
}

fn entry_len(entry: &Entry) -> usize {
    let head = delimited_len(txid_len(entry.txid))
        + delimited_len(txid_len(entry.prev))
        + uint64_field_len(entry.revision.get())
        + fixed64_field_len(entry.chain.get())
        + uint64_field_len(entry.time.as_millis())
        + entry.origin.map_or(0, |origin| delimited_len(origin_len(origin)));
    match &entry.body {
        zab::EntryBody::Command(command) => head + delimited_len(command.len()),
        zab::EntryBody::Membership(membership) => {
            head + message::encoded_len(8, &wire::Membership::from(&**membership))
        }
        zab::EntryBody::Lives(boot_tokens) => {
            head + message::encoded_len(9, &boot_tokens_to_wire(boot_tokens))
        }
    }
}

fn origin_len(origin: RequestOrigin) -> usize {
    fixed64_field_len(origin.boot) + uint64_field_len(origin.seq)
}

fn encode_entry(entry: &Entry, out: &mut Vec<u8>) {
    let mut head = SmallBuf::new();
    head.put_txid(1, entry.txid);
    head.put_txid(2, entry.prev);
    head.put_uint64(3, entry.revision.get());
    head.put_fixed64(4, entry.chain.get());
    head.put_uint64(5, entry.time.as_millis());
    if let Some(origin) = entry.origin {
        head.put_key_and_len(6, origin_len(origin));
        head.put_fixed64(1, origin.boot);
        head.put_uint64(2, origin.seq);
    }
    match &entry.body {
        zab::EntryBody::Command(command) => {
            head.put_key_and_len(7, command.len());
            out.extend_from_slice(head.as_slice());
            out.extend_from_slice(command);
        }
        zab::EntryBody::Membership(membership) => {
            out.extend_from_slice(head.as_slice());
            message::encode(8, &wire::Membership::from(&**membership), out);
        }
        zab::EntryBody::Lives(boot_tokens) => {
            out.extend_from_slice(head.as_slice());
            message::encode(9, &boot_tokens_to_wire(boot_tokens), out);
        }
    }
}

/// Converts the entry to a type that prost can encode.
#[cfg(test)]
fn to_wire(entry: &Entry) -> payloads::Entry {
    use payloads::Body;
    let body = match &entry.body {
        zab::EntryBody::Command(command) => Body::Command(command.clone()),
        zab::EntryBody::Membership(membership) => Body::Membership((&**membership).into()),
        zab::EntryBody::Lives(boot_tokens) => Body::BootTokens(boot_tokens_to_wire(boot_tokens)),
    };
    payloads::Entry {
        txid: Some(entry.txid.into()),
        prev: Some(entry.prev.into()),
        revision: entry.revision.get(),
        chain: entry.chain.get(),
        time_ms: entry.time.as_millis(),
        origin: entry.origin.map(wire::Origin::from),
        body: Some(body),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::frame::{self, Kind};
    use crate::{peer, record, strategies};
    use proptest::prelude::*;
    use prost::Message as _;
    use zabkeeper_core::types::{Digest, Epoch, Revision, Version, WallTime};
    use zabkeeper_core::zab::{Message, Record};

    fn entries_to_wire(entries: &[Entry]) -> Vec<payloads::Entry> {
        entries.iter().map(to_wire).collect()
    }

    #[test]
    fn largest_entry_header_fits_the_buffer() {
        let max_txid = Txid::new(Epoch::new(u64::MAX), u64::MAX).unwrap();
        let entry = Entry {
            txid: max_txid,
            prev: max_txid,
            revision: Revision::new(u64::MAX),
            time: WallTime::from_millis(u64::MAX),
            origin: Some(RequestOrigin { boot: u64::MAX, seq: u64::MAX }),
            body: zab::EntryBody::Command(vec![7; 1 << 21].into()),
            chain: Digest::new(u64::MAX),
        };
        let mut bytes = Vec::new();
        encode_entry(&entry, &mut bytes);
        assert_eq!(bytes, to_wire(&entry).encode_to_vec());
        assert_eq!(bytes.len(), entry_len(&entry));
    }

    proptest! {
        #[test]
        fn messages_with_entries_encode_like_prost(
            entries in strategies::entries(),
            epoch in 1..300u64,
            commit in strategies::txid(),
        ) {
            let wire_commit = (!commit.is_zero()).then(|| commit.into());
            let append = wire::Append { entries: entries_to_wire(&entries), commit: wire_commit };
            let append = wire::Record { record: Some(wire::record::Record::Append(append)) };
            let mut bytes = Vec::new();
            record::encode(&Record::Append { entries: entries.clone(), commit }, &mut bytes);
            prop_assert_eq!(bytes, append.encode_to_vec());

            let log = wire::LogEntries { entries: entries_to_wire(&entries) };
            let log = (Message::LogEntries { entries: entries.clone() },
                wire::peer_message::Message::LogEntries(log));
            let propose = wire::Propose { epoch, entries: entries_to_wire(&entries) };
            let propose = (Message::Propose { epoch: Epoch::new(epoch), entries },
                wire::peer_message::Message::Propose(propose));
            for (message, wire) in [log, propose] {
                let (mut bytes, mut expected) = (Vec::new(), Vec::new());
                peer::encode(&message, Version::FIRST, &mut bytes);
                let wire = wire::PeerMessage { message: Some(wire) };
                frame::write(&mut expected, Kind::Peer, &wire);
                prop_assert_eq!(bytes, expected);
            }
        }
    }
}
