//! Implements prost's traits for the messages `Entry` and `Forwarded`. Payloads are copied only
//! once, directly between the buffer and the core's type.

use crate::wire::{Membership, NodeLives, Origin, Txid};
use bytes::{Buf, BufMut};
use prost::DecodeError;
use prost::encoding::{self, DecodeContext, WireType, fixed64, message, skip_field, uint64};
use zabkeeper_core::types::Payload;

/// The message `Entry` of `common.proto`.
#[derive(Clone, PartialEq, Debug, Default)]
pub(crate) struct Entry {
    pub(crate) txid: Option<Txid>,
    pub(crate) prev: Option<Txid>,
    pub(crate) revision: u64,
    pub(crate) chain: u64,
    pub(crate) time_ms: u64,
    pub(crate) origin: Option<Origin>,
    pub(crate) body: Option<Body>,
}

/// The content of an entry.
#[derive(Clone, PartialEq, Debug)]
pub(crate) enum Body {
    Command(Payload),
    Membership(Membership),
    BootTokens(NodeLives),
}

/// The message `Forwarded` of `peer.proto`. If `body` is `None`, the body is empty.
#[derive(Clone, PartialEq, Debug, Default)]
pub(crate) struct Forwarded {
    pub(crate) origin: Option<Origin>,
    pub(crate) body: Option<Payload>,
}

impl prost::Message for Entry {
    fn encode_raw(&self, buf: &mut impl BufMut) {
        encode_optional_message(1, self.txid.as_ref(), buf);
        encode_optional_message(2, self.prev.as_ref(), buf);
        if self.revision != 0 {
            uint64::encode(3, &self.revision, buf);
        }
        if self.chain != 0 {
            fixed64::encode(4, &self.chain, buf);
        }
        if self.time_ms != 0 {
            uint64::encode(5, &self.time_ms, buf);
        }
        encode_optional_message(6, self.origin.as_ref(), buf);
        match &self.body {
            Some(Body::Command(command)) => encode_payload(7, command, buf),
            Some(Body::Membership(membership)) => message::encode(8, membership, buf),
            Some(Body::BootTokens(tokens)) => message::encode(9, tokens, buf),
            None => {}
        }
    }

    fn merge_field(
        &mut self,
        tag: u32,
        wire_type: WireType,
        buf: &mut impl Buf,
        ctx: DecodeContext,
    ) -> Result<(), DecodeError> {
        match tag {
            1 => message::merge(wire_type, self.txid.get_or_insert_default(), buf, ctx),
            2 => message::merge(wire_type, self.prev.get_or_insert_default(), buf, ctx),
            3 => uint64::merge(wire_type, &mut self.revision, buf, ctx),
            4 => fixed64::merge(wire_type, &mut self.chain, buf, ctx),
            5 => uint64::merge(wire_type, &mut self.time_ms, buf, ctx),
            6 => message::merge(wire_type, self.origin.get_or_insert_default(), buf, ctx),
            7 => {
                self.body = Some(Body::Command(decode_payload(wire_type, buf)?));
                Ok(())
            }
            8 => {
                // If the body is already a membership, merge the two, as protobuf requires. Replace
                // a body of any other kind.
                let mut membership = match self.body.take() {
                    Some(Body::Membership(membership)) => membership,
                    _ => Membership::default(),
                };
                message::merge(wire_type, &mut membership, buf, ctx)?;
                self.body = Some(Body::Membership(membership));
                Ok(())
            }
            9 => {
                let mut tokens = match self.body.take() {
                    Some(Body::BootTokens(tokens)) => tokens,
                    _ => NodeLives::default(),
                };
                message::merge(wire_type, &mut tokens, buf, ctx)?;
                self.body = Some(Body::BootTokens(tokens));
                Ok(())
            }
            _ => skip_field(wire_type, tag, buf, ctx),
        }
    }

    fn encoded_len(&self) -> usize {
        let len_if_nonzero = |value: u64, size: usize| if value == 0 { 0 } else { size };
        let body = match &self.body {
            Some(Body::Command(command)) => payload_len(7, command),
            Some(Body::Membership(membership)) => message::encoded_len(8, membership),
            Some(Body::BootTokens(tokens)) => message::encoded_len(9, tokens),
            None => 0,
        };
        optional_message_len(1, self.txid.as_ref())
            + optional_message_len(2, self.prev.as_ref())
            + len_if_nonzero(self.revision, uint64::encoded_len(3, &self.revision))
            + len_if_nonzero(self.chain, fixed64::encoded_len(4, &self.chain))
            + len_if_nonzero(self.time_ms, uint64::encoded_len(5, &self.time_ms))
            + optional_message_len(6, self.origin.as_ref())
            + body
    }

    fn clear(&mut self) {
        *self = Self::default();
    }
}

impl prost::Message for Forwarded {
    fn encode_raw(&self, buf: &mut impl BufMut) {
        encode_optional_message(1, self.origin.as_ref(), buf);
        if let Some(body) = self.body.as_ref().filter(|body| !body.is_empty()) {
            encode_payload(2, body, buf);
        }
    }

    fn merge_field(
        &mut self,
        tag: u32,
        wire_type: WireType,
        buf: &mut impl Buf,
        ctx: DecodeContext,
    ) -> Result<(), DecodeError> {
        match tag {
            1 => message::merge(wire_type, self.origin.get_or_insert_default(), buf, ctx),
            2 => {
                self.body = Some(decode_payload(wire_type, buf)?);
                Ok(())
            }
            _ => skip_field(wire_type, tag, buf, ctx),
        }
    }

    fn encoded_len(&self) -> usize {
        let body = self.body.as_ref().filter(|body| !body.is_empty());
        optional_message_len(1, self.origin.as_ref()) + body.map_or(0, |body| payload_len(2, body))
    }

    fn clear(&mut self) {
        *self = Self::default();
    }
}

fn encode_optional_message(tag: u32, field: Option<&impl prost::Message>, buf: &mut impl BufMut) {
    if let Some(field) = field {
        message::encode(tag, field, buf);
    }
}

fn optional_message_len(tag: u32, field: Option<&impl prost::Message>) -> usize {
    field.map_or(0, |field| message::encoded_len(tag, field))
}

fn encode_payload(tag: u32, payload: &Payload, buf: &mut impl BufMut) {
    encoding::encode_key(tag, WireType::LengthDelimited, buf);
    encoding::encode_varint(payload.len() as u64, buf);
    buf.put_slice(payload);
}

fn payload_len(tag: u32, payload: &Payload) -> usize {
    let length = payload.len();
    encoding::key_len(tag) + encoding::encoded_len_varint(length as u64) + length
}

fn decode_payload(wire_type: WireType, buf: &mut impl Buf) -> Result<Payload, DecodeError> {
    encoding::check_wire_type(WireType::LengthDelimited, wire_type)?;
    let length = usize::try_from(encoding::decode_varint(buf)?).unwrap_or(usize::MAX);
    if length > buf.remaining() {
        #[expect(deprecated, reason = "prost offers no other way to make its error")]
        return Err(DecodeError::new("bytes that end before their length"));
    }
    match buf.chunk().get(..length) {
        Some(bytes) => {
            let payload = bytes.into();
            buf.advance(length);
            Ok(payload)
        }
        None => Ok((&*buf.copy_to_bytes(length)).into()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::strategies;
    use crate::wire::NodeLife;
    use bytes::Bytes;
    use proptest::prelude::*;
    use prost::Message;

    /// `Entry` and `Forwarded` with prost's derived implementation. The tests compare them with the
    /// handwritten types in this file.
    #[derive(Clone, PartialEq, Message)]
    struct DerivedEntry {
        #[prost(message, optional, tag = "1")]
        txid: Option<Txid>,
        #[prost(message, optional, tag = "2")]
        prev: Option<Txid>,
        #[prost(uint64, tag = "3")]
        revision: u64,
        #[prost(fixed64, tag = "4")]
        chain: u64,
        #[prost(uint64, tag = "5")]
        time_ms: u64,
        #[prost(message, optional, tag = "6")]
        origin: Option<Origin>,
        #[prost(oneof = "DerivedBody", tags = "7, 8, 9")]
        body: Option<DerivedBody>,
    }

    #[derive(Clone, PartialEq, prost::Oneof)]
    enum DerivedBody {
        #[prost(bytes, tag = "7")]
        Command(Bytes),
        #[prost(message, tag = "8")]
        Membership(Membership),
        #[prost(message, tag = "9")]
        BootTokens(NodeLives),
    }

    #[derive(Clone, PartialEq, Message)]
    struct DerivedForwarded {
        #[prost(message, optional, tag = "1")]
        origin: Option<Origin>,
        #[prost(bytes = "bytes", tag = "2")]
        body: Bytes,
    }

    fn to_derived(entry: Entry) -> DerivedEntry {
        let Entry { txid, prev, revision, chain, time_ms, origin, body } = entry;
        let body = body.map(|body| match body {
            Body::Command(command) => DerivedBody::Command(Bytes::copy_from_slice(&command)),
            Body::Membership(membership) => DerivedBody::Membership(membership),
            Body::BootTokens(tokens) => DerivedBody::BootTokens(tokens),
        });
        DerivedEntry { txid, prev, revision, chain, time_ms, origin, body }
    }

    fn txid() -> impl Strategy<Value = Option<Txid>> {
        prop::option::of(
            (any::<u64>(), 0..300u64).prop_map(|(epoch, counter)| Txid { epoch, counter }),
        )
    }

    fn origin() -> impl Strategy<Value = Option<Origin>> {
        prop::option::of((any::<u64>(), 0..300u64).prop_map(|(boot, seq)| Origin { boot, seq }))
    }

    fn bytes() -> impl Strategy<Value = Vec<u8>> {
        prop_oneof![
            prop::collection::vec(any::<u8>(), 0..4),
            prop::collection::vec(any::<u8>(), 200)
        ]
    }

    fn entry() -> impl Strategy<Value = Entry> {
        let membership = (txid(), prop::option::of(any::<u64>())).prop_map(|(version, cluster)| {
            Membership { version, cluster, ..Membership::default() }
        });
        let body = prop_oneof![
            bytes().prop_map(|bytes| Body::Command(bytes.into())),
            membership.prop_map(Body::Membership),
            prop::collection::vec((0..300u32, any::<u64>()), 0..3).prop_map(|tokens| {
                let tokens = tokens.into_iter().map(|(node, token)| NodeLife { node, life: token });
                Body::BootTokens(NodeLives { lives: tokens.collect() })
            }),
        ];
        let number = || prop_oneof![Just(0), any::<u64>()];
        let numbers = (number(), number(), number());
        (txid(), txid(), numbers, origin(), prop::option::of(body)).prop_map(
            |(txid, prev, (revision, chain, time_ms), origin, body)| Entry {
                txid,
                prev,
                revision,
                chain,
                time_ms,
                origin,
                body,
            },
        )
    }

    proptest! {
        #[test]
        fn entries_encode_like_prost(entry in entry()) {
            let bytes = to_derived(entry.clone()).encode_to_vec();
            prop_assert_eq!(entry.encode_to_vec(), bytes.clone());
            prop_assert_eq!(entry.encoded_len(), bytes.len());
            prop_assert_eq!(Entry::decode(&bytes[..]), Ok(entry));
        }

        #[test]
        fn forwarded_requests_encode_like_prost(origin in origin(), body in bytes()) {
            let derived = DerivedForwarded { origin, body: body.clone().into() };
            let handwritten = Forwarded { origin, body: Some(body.into()) };
            let bytes = derived.encode_to_vec();
            prop_assert_eq!(handwritten.encode_to_vec(), bytes.clone());
            prop_assert_eq!(handwritten.encoded_len(), bytes.len());
            let decoded = Forwarded::decode(&bytes[..]).unwrap();
            prop_assert_eq!(decoded.body.unwrap_or_else(|| (&[][..]).into()), handwritten.body.unwrap());
        }

        #[test]
        fn corrupt_input_decodes_like_prost(
            entry in entry(),
            at in any::<prop::sample::Index>(),
            replacement in prop::collection::vec(any::<u8>(), 0..6),
        ) {
            let bytes = strategies::corrupt_bytes(entry.encode_to_vec(), at, replacement);
            let handwritten = Entry::decode(&bytes[..]).ok().map(to_derived);
            prop_assert_eq!(handwritten, DerivedEntry::decode(&bytes[..]).ok());
        }
    }
}
