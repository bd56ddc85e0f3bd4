//! Checks that the formats of commands in logs, and of elements in state stores and snapshots, have
//! not changed.
//!
//! `golden-VERSION.txt` contains the bytes that the release VERSION wrote, and
//! `golden-level-N.txt` those that feature level N adds. Such a file must never be changed, since
//! running ensembles and stored data depend on the formats.
//!
//! A release with new commands needs another list of commands in this module, and a file of its
//! own. `UPDATE=1 cargo test -p zabkeeper-core golden` writes the file if it does not exist.

use super::access::commands_with_users;
use super::path;
use super::zookeeper::{commands_of_level_4, undelete_commands};
use crate::api::{
    ACL_CHECK_FEATURE_LEVEL, Attachment, Check, Command, CreateMode,
    DERIVED_PASSWORDS_FEATURE_LEVEL, ExpectedState, ParentPolicy, Secret, SessionCommand,
    SessionSeq, Step, Txn, UNDELETE_FEATURE_LEVEL, ZOOKEEPER_FEATURE_LEVEL, ZkCommand,
};
use crate::store::Store;
use alloc::boxed::Box;
use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;
use std::fs;
use zabkeeper_core::replica::application::Application;
use zabkeeper_core::types::{
    ClusterId, Digest, EntryMeta, Payload, Revision, SessionId, Version, WallTime,
};

fn value(text: &str) -> Payload {
    text.as_bytes().into()
}

fn transact(then: Vec<Step>) -> Command {
    Command::Txn(Txn { then, ..Txn::default() })
}

fn add(key: &str, mode: CreateMode) -> Step {
    Step::Add { path: path(key), value: value("v"), parents: ParentPolicy::Make, mode }
}

fn add_sequential(mode: CreateMode, parents: ParentPolicy) -> Step {
    let parent = path("jobs");
    let prefix = "job-".into();
    Step::AddSequential { parent, prefix, value: value("v"), parents, mode }
}

/// Commands that cover every kind of command, check and step in release 0.1.0. They are applied at
/// the revisions 1, 2, 3 and so on. For example, the ninth command opens session 9.
fn commands_of_0_1_0() -> Vec<Command> {
    let secret = Secret::new(*b"0123456789abcdef");
    let expected = [
        ExpectedState::Absent,
        ExpectedState::Present,
        ExpectedState::Version(1),
        ExpectedState::Revision(Revision::new(300)),
        ExpectedState::Value(value("v")),
        ExpectedState::Children(2),
    ];
    let check = |expected| Check { path: path("a"), expected };
    let session = SessionId::new(9);
    let attachment = Attachment { session, since: Revision::new(10) };
    let sequenced = |sequence, first_unacked, command| {
        Command::Sequenced(SessionSeq { attachment, sequence, first_unacked }, Box::new(command))
    };
    [
        Command::Add { path: path("a/b"), value: value("") },
        Command::Set { path: path("a/b"), value: value("value") },
        Command::Add { path: path("a/b"), value: value("again") },
        Command::Set { path: path("tree/x/y"), value: value("v") },
        Command::Delete { path: path("tree/x/y"), recursive: false },
        Command::Delete { path: path("tree"), recursive: true },
        Command::Set { path: path("part/x/y"), value: value("v") },
        Command::Clear { path: path("part") },
        Command::Session(SessionCommand::Open {
            secret,
            timeout: 86_400_000,
            stores_results: true,
        }),
        Command::Session(SessionCommand::Attach {
            session,
            secret,
            timeout: 10_000,
            max_attached_at: Revision::new(9),
        }),
        sequenced(
            1,
            1,
            transact(
                [add("lock", CreateMode::Ephemeral), add("a/c", CreateMode::Persistent)].into(),
            ),
        ),
        sequenced(2, 1, Command::Add { path: path("a"), value: value("v") }),
        sequenced(3, 1, Command::Set { path: path("lock"), value: value("w") }),
        sequenced(4, 2, transact([Step::Get(path("a/b")), Step::Get(path("none"))].into())),
        sequenced(
            5,
            2,
            transact([add_sequential(CreateMode::Ephemeral, ParentPolicy::Make)].into()),
        ),
        sequenced(6, 2, transact([Step::Check(check(ExpectedState::Absent))].into())),
        Command::Session(SessionCommand::Open { secret, timeout: 1_000, stores_results: false }),
        Command::Session(SessionCommand::End(Attachment {
            session: SessionId::new(17),
            since: Revision::new(17),
        })),
        transact([add("c", CreateMode::Container), add("c/d", CreateMode::Persistent)].into()),
        transact(
            [
                add("t", CreateMode::TtlMillis(1)),
                add_sequential(CreateMode::TtlMillis(1 << 40), ParentPolicy::Need),
            ]
            .into(),
        ),
        Command::DeleteExpired { path: path("t"), created: Revision::new(20) },
        Command::Txn(Txn {
            checks: expected.map(check).into(),
            then: [Step::Set { path: path("a"), value: value("v"), parents: ParentPolicy::Need }]
                .into(),
            otherwise: [
                Step::Set { path: path("a"), value: value("w"), parents: ParentPolicy::Make },
                Step::Delete { path: path("a/c"), recursive: false },
                Step::Delete { path: path("c/d"), recursive: true },
            ]
            .into(),
        }),
    ]
    .into()
}

fn to_hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

fn from_hex(hex: &str) -> Vec<u8> {
    let byte_at = |offset| u8::from_str_radix(&hex[offset..offset + 2], 16).unwrap();
    (0..hex.len()).step_by(2).map(byte_at).collect()
}

/// Encodes the commands, and the elements and digest of the state that results from them.
fn encode_golden(level: Version, commands: &[Command]) -> String {
    let mut text = String::new();
    let mut tree = Store::empty();
    tree.set_feature_level(level);
    for (revision, command) in (1..).zip(commands) {
        let encoded = command.encode();
        text += &format!("command {}\n", to_hex(&encoded));
        let time = WallTime::from_millis(1_800_000_000_000 + 10 * revision);
        tree.apply(EntryMeta { revision: Revision::new(revision), time }, &encoded);
        // Calling `drain_effects` also adds the changes to the history. The checkpoint contains
        // this history.
        tree.drain_effects().for_each(drop);
    }
    tree.begin_checkpoint();
    loop {
        let (changes, is_last) = tree.read_checkpoint(usize::MAX);
        for change in changes {
            if let Some(value) = change.value {
                text += &format!("element {} {}\n", to_hex(&change.key), to_hex(&value));
            }
        }
        if is_last {
            break;
        }
    }
    text + &format!("digest {}\n", tree.digest())
}

/// Checks that encoding the commands gives the content of the file, and that decoding the file
/// gives the commands.
fn check_golden_file(name: &str, level: Version, commands: &[Command]) {
    let file = format!("{}/src/store/tests/{name}", env!("CARGO_MANIFEST_DIR"));
    let actual = encode_golden(level, commands);
    if std::env::var_os("UPDATE").is_some() && !fs::exists(&file).unwrap() {
        fs::write(&file, &actual).unwrap();
    }
    let golden = fs::read_to_string(&file).unwrap();
    for (actual_line, golden_line) in actual.lines().zip(golden.lines()) {
        assert_eq!(actual_line, golden_line, "{name}: the format has changed");
    }
    assert_eq!(actual.len(), golden.len(), "{name}");

    let mut tree = Store::empty();
    let mut decoded = Vec::new();
    for line in golden.lines() {
        match *line.split(' ').collect::<Vec<_>>() {
            ["command", command] => decoded.push(Command::decode(&from_hex(command)).unwrap()),
            ["element", key, value] => tree.load(&from_hex(key), &from_hex(value)).unwrap(),
            ["digest", digest] => {
                tree.finish_load(Revision::new(commands.len() as u64)).unwrap();
                assert_eq!(format!("{}", tree.digest()), digest);
                assert_ne!(tree.digest(), Digest::ZERO);
            }
            _ => panic!("{line}"),
        }
    }
    assert_eq!(decoded, commands);
}

#[test]
fn formats_match_golden_file_of_0_1_0() {
    check_golden_file("golden-0.1.0.txt", Version::FIRST, &commands_of_0_1_0());
}

#[test]
fn formats_match_golden_file_of_feature_level_4() {
    check_golden_file("golden-level-4.txt", ZOOKEEPER_FEATURE_LEVEL, &commands_of_level_4());
}

#[test]
fn formats_of_users_match_golden_file_of_feature_level_4() {
    check_golden_file("golden-level-4-users.txt", ZOOKEEPER_FEATURE_LEVEL, &commands_with_users());
}

#[test]
fn formats_match_golden_file_of_feature_level_5() {
    let cluster = ClusterId::new(77);
    let open =
        Command::ZooKeeper(ZkCommand::OpenWithDerivedPassword { timeout_millis: 4_000, cluster });
    assert!(Store::needs_undo_if_unanswered(&open.encode()));
    check_golden_file("golden-level-5.txt", DERIVED_PASSWORDS_FEATURE_LEVEL, &[open]);
}

#[test]
fn format_of_undelete_matches_golden_file_of_feature_level_5() {
    check_golden_file("golden-level-5-undelete.txt", UNDELETE_FEATURE_LEVEL, &undelete_commands());
}

#[test]
fn check_of_an_acl_matches_golden_file_of_feature_level_6() {
    let commands =
        [transact([Step::CheckNoAcl(path("a")), add("a", CreateMode::Persistent)].into())];
    check_golden_file("golden-level-6.txt", ACL_CHECK_FEATURE_LEVEL, &commands);
}
