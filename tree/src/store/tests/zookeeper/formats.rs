//! Tests of the encodings of feature level 4.

use super::fixture::{
    CLUSTER, OPEN_SESSION, ZkFixture, check, create, create_as, create_protected,
    create_sequential, data, delete, private_acl, set_acl, set_data, user_ids,
};
use super::strategies::arb_op;
use crate::api::{
    Acl, AclEntry, AclScheme, Attachment, Command, MAX_LARGE_VALUE_BYTES, Permissions,
    SessionCommand, SessionSeq, Step, Txn, ZkCommand, ZkError, ZkId, ZkIds, ZkLifetime, ZkOp,
};
use crate::store::DecodeError;
use crate::store::session::record::SessionState;
use crate::store::tests::fixture::SECRET;
use crate::store::tests::{path, set};
use crate::store::tree::node::Node;
use alloc::boxed::Box;
use alloc::vec;
use alloc::vec::Vec;
use proptest::prelude::*;
use zabkeeper_core::types::{Revision, SessionId};

fn sequenced(attachment: Attachment, sequence: u64, command: Command) -> Command {
    Command::Sequenced(
        SessionSeq { attachment, sequence, first_unacked: sequence },
        Box::new(command),
    )
}

fn write(ids: ZkIds, ops: Vec<ZkOp>) -> Command {
    Command::ZooKeeper(ZkCommand::Write { ids, ops })
}

/// Commands that cover everything that feature level 4 adds, for the revisions 1, 2, 3 and so on.
pub(in crate::store::tests) fn commands_of_level_4() -> Vec<Command> {
    let session = SessionId::new(1);
    let ids = AclScheme::ALL.map(|scheme| ZkId { scheme, id: scheme.name().into() });
    let entries =
        (1..).zip(ids.clone()).map(|(bits, id)| AclEntry { permissions: Permissions(bits), id });
    let writes = [
        vec![create("/null")],
        vec![create_protected("/schemes", Acl::new(entries.collect())), set_data("/schemes", 0)],
        vec![
            create_as("/ephemeral", ZkLifetime::Ephemeral),
            create_as("/container", ZkLifetime::Container),
            create_as("/ttl", ZkLifetime::TimeToLive(1_000)),
            create_sequential("/container/n-"),
        ],
        vec![set_acl("/container", private_acl())],
        vec![create("/gone"), check("/gone", 0), delete("/gone", -1)],
        vec![check("/null", i32::MIN), ZkOp::Fail(ZkError::InvalidAcl)],
        Vec::new(),
    ];
    let resume = ZkCommand::Resume {
        session,
        secret: SECRET,
        timeout_millis: 30_000,
        cluster: CLUSTER,
        last_zxid_seen: Revision::new(1),
    };
    let attachment = Attachment { session, since: Revision::new(2) };
    let mut commands = vec![OPEN_SESSION, Command::ZooKeeper(resume)];
    for (sequence, ops) in (1..).zip(writes) {
        commands.push(sequenced(attachment, sequence, write(ids.to_vec().into(), ops)));
    }
    let then = vec![Step::Delete { path: path("ttl"), recursive: false }];
    commands.push(Command::Expiry(Txn { then, ..Txn::default() }));
    // A native session stores the error of a refused write.
    commands.push(Command::Session(SessionCommand::Open {
        secret: SECRET,
        timeout: 1_000,
        stores_results: true,
    }));
    let native = Attachment { session: SessionId::new(11), since: Revision::new(11) };
    commands.push(sequenced(native, 1, set("container", "")));
    commands
}

#[test]
fn invalid_commands_are_refused() {
    let attachment = ZkFixture::new().attachment;
    let too_large = data(&"a".repeat(MAX_LARGE_VALUE_BYTES + 1));
    let set_too_large = ZkOp::SetData { path: path("a"), data: too_large, version: 0 };
    for (command, error) in [
        (sequenced(attachment, 1, OPEN_SESSION), DecodeError::Kind(11)),
        (sequenced(attachment, 1, Command::Expiry(Txn::default())), DecodeError::Kind(12)),
        (
            write(ZkIds::default(), vec![set_too_large]),
            DecodeError::ValueTooLarge(MAX_LARGE_VALUE_BYTES + 1),
        ),
    ] {
        assert_eq!(Command::decode(&command.encode()), Err(error));
    }
    for (bytes, error) in [
        (b"\x01\x0b\x05".as_slice(), DecodeError::Kind(5)),
        (b"\x01\x0b\x03\x01\x08\x00\x00", DecodeError::Kind(8)),
        (b"\x01\x0b\x03\x00\xff\xff\xff\xff\x0f", DecodeError::Short),
        (b"\x01\x0b\x03\x00\x01\x06\x01", DecodeError::Number),
        (b"\x01\x0b\x03\x00\x01\x05\x02/a\x00", DecodeError::LeadingSlash),
        // The open ACL, written as a list.
        (b"\x01\x0b\x03\x00\x01\x04\x00\x04\x01\x1f\x01\x00\x00", DecodeError::Number),
    ] {
        assert_eq!(Command::decode(bytes), Err(error), "{bytes:?}");
    }
}

#[test]
fn session_has_one_valid_set_of_flags() {
    let decode = |header: [u8; 2], cluster: &[u8]| {
        let bytes = [&header[..], &[9; 16], &[1, 1, 0, 1, 0], cluster].concat();
        let mut encoded = Vec::new();
        SessionState::decode(&bytes)?.encode_into(&mut encoded);
        assert_eq!(encoded, bytes);
        Ok(())
    };
    assert_eq!(decode([2, 6], &[77]), Ok(()));
    assert_eq!(decode([2, 2], &[5]), Ok(()), "an imported session");
    assert_eq!(decode([2, 8], &[4, 9]), Ok(()), "a native session of user 9");
    for [format, flags] in [[1, 2], [2, 0], [2, 4], [2, 18]] {
        assert_eq!(decode([format, flags], &[5]), Err(DecodeError::Kind(flags)));
    }
}

#[test]
fn private_flags_of_a_node_need_their_fields() {
    assert!(Node::decode("a", b"\x01\x10\x01\x01\x00\x00\x00\x02").is_ok());
    assert_eq!(
        Node::decode("a", b"\x01\x10\x01\x01\x00\x00\x00\x00"),
        Err(DecodeError::Kind(0x10))
    );
    assert_eq!(Node::decode("a", b"\x01\x20\x01\x01\x00\x00\x00"), Err(DecodeError::Kind(0x20)));
}

proptest! {
    #[test]
    fn damaged_write_is_refused_or_canonical_and_applicable(
        ops in prop::collection::vec(arb_op(), 0..4),
        position: prop::sample::Index,
        replacements in prop::collection::vec(prop_oneof![0..8u8, Just(b'/'), any::<u8>()], 16),
    ) {
        let fixture = ZkFixture::with([create("/a")]);
        let mut bytes = write(user_ids("u"), ops).encode().to_vec();
        let position = 3 + position.index(bytes.len() - 3);
        for replacement in replacements {
            bytes[position] = replacement;
            if let Ok(command) = Command::decode(&bytes) {
                prop_assert_eq!(&*command.encode(), &*bytes);
                let mut fixture = fixture.clone();
                fixture.base.apply_sequenced(fixture.attachment, 2, command);
                prop_assert_eq!(fixture.reload(|_| {}), Ok(()));
            }
        }
    }
}
