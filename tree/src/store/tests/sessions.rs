//! Tests of sessions, ephemeral keys, sequenced commands, and the timeouts that a leader enforces.

use super::fixture::{SECRET, TreeFixture, add, add_sequential, txn, txn_failure};
use super::reference_tree::entry_meta;
use super::{checkpoint_changes, path, set, snapshot_items};
use crate::api::{
    Attachment, CallerId, Command, CommandError, CreateMode, Owner, Query, Response, Secret,
    SessionCommand, SessionError, SessionInfo, SessionSeq, Step,
};
use crate::store::{ExpiryState, Keepalives, MAX_KEYS_PER_DELETE, MAX_STORED_RESULT_BYTES, Store};
use alloc::boxed::Box;
use alloc::string::ToString;
use alloc::vec::Vec;
use core::assert_matches;
use proptest::prelude::*;
use zabkeeper_core::replica::Request;
use zabkeeper_core::replica::application::Application;
use zabkeeper_core::types::{
    EntryMeta, Instant, Micros, Now, ReadLevel, Revision, SessionId, WallTime,
};
use zabkeeper_core::zab::KeepaliveGrace;

#[test]
fn a_repeated_command_is_executed_once() {
    let mut fixture = TreeFixture::new();
    let attachment = fixture.open_session();
    let first = fixture.apply_sequenced(attachment, 1, set("a", "1"));
    let digest = fixture.tree.digest();
    assert_eq!(fixture.apply_sequenced(attachment, 1, set("a", "1")), first);
    assert_eq!(
        fixture.tree.original_revision(),
        Some(entry_meta(2).revision),
        "the revision of the first copy"
    );
    assert_eq!(fixture.tree.digest(), digest);
    assert_eq!(fixture.tree.get(&path("a")).unwrap().stat.version, 0);
    assert_matches!(
        fixture.apply_sequenced(attachment, 2, set("a", "2")),
        Response::Written(Ok(_))
    );
    assert_eq!(fixture.tree.original_revision(), None);
    // The second command has confirmed the result of the first command, so the tree has deleted
    // that result.
    assert_eq!(
        fixture.apply_sequenced(attachment, 1, set("a", "1")),
        Response::Session(Err(SessionError::Answered))
    );
}

#[test]
fn out_of_order_command_fails_with_a_gap() {
    let mut fixture = TreeFixture::new();
    let attachment = fixture.open_session();
    let digest = fixture.tree.digest();
    assert_eq!(
        fixture.apply_sequenced(attachment, 2, set("a", "2")),
        Response::Session(Err(SessionError::Gap))
    );
    assert_eq!(fixture.tree.digest(), digest);
}

#[test]
fn out_of_order_command_is_answered_without_logging() {
    let mut fixture = TreeFixture::new();
    let attachment = fixture.open_session();
    fixture.apply_sequenced(attachment, 1, set("a", "1"));
    let known_response = |sequence, first_unacked, in_flight: u64| {
        let seq = SessionSeq { attachment, sequence, first_unacked };
        let command = Command::Sequenced(seq, Box::new(set("a", "2"))).encode();
        fixture
            .tree
            .known_response(&command, |id| {
                *id == (CallerId::Anonymous, Some(attachment), in_flight)
            })
            .map(|(_, response)| response)
    };
    assert_eq!(known_response(2, 1, 0), None, "the previous command was applied");
    assert_eq!(known_response(3, 2, 0), Some(Response::Session(Err(SessionError::Gap))));
    assert_eq!(known_response(3, 2, 2), None, "the previous command is in flight");
    assert_eq!(
        known_response(9, 9, 0),
        None,
        "the client has the previous result, so this replica only lags behind"
    );
}

#[test]
fn attach_fences_off_the_previous_client() {
    let mut fixture = TreeFixture::new();
    let old = fixture.open_session();
    let session = old.session;
    let attach = |secret| SessionCommand::Attach {
        session,
        secret,
        timeout: 5_000,
        max_attached_at: Revision::new(u64::MAX),
    };
    assert_eq!(fixture.apply_session(attach(Secret::new([8; 16]))), Err(SessionError::Denied));
    assert_matches!(fixture.apply_sequenced(old, 1, set("a", "1")), Response::Written(Ok(_)));
    let info = fixture.apply_session(attach(SECRET)).unwrap();
    assert_eq!((info.attachment.session, info.timeout, info.last), (session, 5_000, 1));
    assert_eq!(
        fixture.apply_sequenced(old, 2, set("a", "2")),
        Response::Session(Err(SessionError::Moved))
    );
    // The client that has lost the session cannot end it.
    assert_eq!(fixture.apply_session(SessionCommand::End(old)), Err(SessionError::Moved));
    assert_matches!(
        fixture.apply_sequenced(info.attachment, 2, set("a", "2")),
        Response::Written(Ok(_))
    );
    fixture.apply_session(SessionCommand::End(info.attachment)).unwrap();
    assert_eq!(fixture.apply_session(attach(SECRET)), Err(SessionError::Gone));
}

#[test]
fn delayed_duplicate_attach_has_no_effect() {
    let mut fixture = TreeFixture::new();
    let session = fixture.open_session().session;
    let attach = |max_attached_at| SessionCommand::Attach {
        session,
        secret: SECRET,
        timeout: 2_000,
        max_attached_at,
    };
    let first = attach(Revision::new(1));
    let attachment = fixture.apply_session(first).unwrap().attachment;
    assert_eq!(fixture.apply_session(first), Err(SessionError::Moved));
    assert_matches!(
        fixture.apply_sequenced(attachment, 1, set("a", "1")),
        Response::Written(Ok(_))
    );
    assert!(fixture.apply_session(attach(attachment.since)).is_ok());
}

#[test]
fn unacked_results_are_stored_up_to_a_limit() {
    let mut fixture = TreeFixture::new();
    let attachment = fixture.open_session();
    let mut sequence = 0;
    let mut send = |fixture: &mut TreeFixture, first_unacked| {
        let seq = SessionSeq { attachment, sequence: sequence + 1, first_unacked };
        let response = fixture.apply(&Command::Sequenced(seq, Box::new(set("a", "1"))));
        sequence += u64::from(matches!(response, Response::Written(Ok(_))));
        (response, sequence)
    };
    let (refused, applied) = loop {
        let (response, sequence) = send(&mut fixture, 1);
        if let Response::Session(Err(error)) = response {
            break (error, sequence);
        }
    };
    assert_eq!(refused, SessionError::Full);
    assert!((400..MAX_STORED_RESULT_BYTES).contains(&applied), "{applied} answers are kept");
    assert_eq!(fixture.tree.get(&path("a")).unwrap().stat.version, applied - 1);
    assert_matches!(send(&mut fixture, applied).0, Response::Written(Ok(_)));
}

#[test]
fn transaction_fails_if_its_result_cannot_be_stored() {
    let mut fixture = TreeFixture::new();
    let attachment = fixture.open_session();
    let steps = |count| (0..count).map(|n| add(&n.to_string(), CreateMode::Persistent)).collect();
    assert_eq!(
        fixture.apply_sequenced(attachment, 1, txn(steps(20_000))),
        txn_failure(19_999, CommandError::TooLarge)
    );
    assert_eq!(fixture.keys(), [""; 0]);
    assert_matches!(
        fixture.apply_sequenced(attachment, 2, txn(steps(1_000))),
        Response::Txn(result) if result.steps.is_ok()
    );
}

#[test]
fn ending_a_session_deletes_its_keys_atomically() {
    let mut fixture = TreeFixture::new();
    let before = fixture.tree.digest();
    assert_eq!(
        fixture.apply(&txn(alloc::vec![add("a", CreateMode::Ephemeral)])),
        txn_failure(0, CommandError::NoSession)
    );
    let attachment = fixture.open_session();
    let ephemeral_keys =
        alloc::vec![add("a/1", CreateMode::Ephemeral), add("b", CreateMode::Ephemeral)];
    fixture.apply_sequenced(attachment, 1, txn(ephemeral_keys));
    let stat = fixture.tree.get(&path("a/1")).unwrap().stat;
    assert_eq!(stat.owner, Owner::Session(attachment.session));
    // Setting the value of an ephemeral key does not change its owner.
    fixture.apply(&set("b", "other"));
    assert_eq!(
        fixture.tree.get(&path("b")).unwrap().stat.owner,
        Owner::Session(attachment.session)
    );
    assert_eq!(fixture.tree.len(), 4, "sessions are no nodes");
    let info = fixture.apply_session(SessionCommand::End(attachment)).unwrap();
    assert_eq!((info.keys, info.last), (2, 1));
    let deleted: Vec<_> = fixture.tree.drain_effects().map(|effect| effect.path()).collect();
    assert_eq!(deleted, [path("a/1"), path("b")]);
    assert_eq!(fixture.keys(), ["/a"]);
    fixture.apply(&Command::Delete { path: path("a"), recursive: false });
    let root = fixture.tree.get(&path("")).unwrap().stat;
    assert_eq!(root.children_version, 4);
    assert_ne!(fixture.tree.digest(), before);
    assert_eq!(snapshot_items(&mut fixture.tree).len(), 1, "nothing is left of the session");
}

#[test]
#[ignore = "needs time"]
fn a_session_has_a_limited_number_of_keys() {
    let mut fixture = TreeFixture::new();
    let attachment = fixture.open_session();
    let max_keys = u64::from(MAX_KEYS_PER_DELETE);
    for (index, first) in (0..max_keys).step_by(1_000).enumerate() {
        let keys = first..max_keys.min(first + 1_000);
        let steps = keys.map(|n| add(&n.to_string(), CreateMode::Ephemeral)).collect();
        let response = fixture.apply_sequenced(attachment, index as u64 + 1, txn(steps));
        assert_matches!(response, Response::Txn(result) if result.steps.is_ok());
    }
    let one_more = || txn(alloc::vec![add("more", CreateMode::Ephemeral)]);
    assert_eq!(
        fixture.apply_sequenced(attachment, 101, one_more()),
        txn_failure(0, CommandError::TooManyKeys)
    );
    let deleted = fixture.apply_sequenced(
        attachment,
        102,
        Command::Delete { path: path("7"), recursive: false },
    );
    assert_matches!(deleted, Response::Written(Ok(_)));
    assert_matches!(
        fixture.apply_sequenced(attachment, 103, one_more()),
        Response::Txn(result) if result.steps.is_ok()
    );
    assert_eq!(fixture.apply_session(SessionCommand::End(attachment)).unwrap().keys, max_keys);
    assert!(fixture.tree.is_empty(), "all ended with it");
}

#[test]
fn ephemeral_keys_cannot_have_children() {
    let mut fixture = TreeFixture::new();
    let attachment = fixture.open_session();
    fixture.apply_sequenced(attachment, 1, txn(alloc::vec![add("a", CreateMode::Ephemeral)]));
    let digest = fixture.tree.digest();
    for child in ["a/b", "a/b/c"] {
        let refused = Response::Written(Err(CommandError::EphemeralParent));
        assert_eq!(fixture.apply(&set(child, "1")), refused);
        assert_eq!(
            fixture.apply(&txn(alloc::vec![
                add("x", CreateMode::Persistent),
                add(child, CreateMode::Persistent)
            ])),
            txn_failure(1, CommandError::EphemeralParent)
        );
    }
    assert_eq!(
        fixture.apply(&txn(alloc::vec![add_sequential("a", "n")])),
        txn_failure(0, CommandError::EphemeralParent)
    );
    assert_eq!(fixture.tree.digest(), digest);
}

fn now(millis: u64) -> Now {
    Now { at: Instant::from_micros(millis * 1000), wall: WallTime::from_millis(millis) }
}

/// The other replicas have reported all keepalives to the leader.
const GRACE: KeepaliveGrace =
    KeepaliveGrace { silence: Micros::millis(300), blind: Instant::from_micros(0) };

fn session_query(attachment: Attachment) -> Request<Query> {
    Request::Read { query: Query::Session(attachment), level: ReadLevel::Linearizable }
}

#[test]
fn session_expires_only_if_no_node_receives_keepalives() {
    let mut fixture = TreeFixture::new();
    let attachment = fixture.open_session();
    let tree = &fixture.tree;
    let (mut expiry, mut leader_keepalives, mut follower_keepalives) = Default::default();
    let mut first_end_between = |from: u64, to: u64, leader_keepalives: &mut Keepalives| {
        let mut times = (from..to).step_by(50);
        times.find(|millis| {
            !tree.on_leader_step(&mut expiry, leader_keepalives, now(*millis), GRACE).0.is_empty()
        })
    };
    assert_eq!(
        first_end_between(10_000, 11_000, &mut leader_keepalives),
        None,
        "a new leader grants the whole time"
    );
    tree.on_request(&mut leader_keepalives, now(11_000), &session_query(attachment));
    assert_eq!(first_end_between(11_000, 13_000, &mut leader_keepalives), None);
    let end = first_end_between(13_000, 20_000, &mut leader_keepalives).unwrap();
    assert!((13_300..13_600).contains(&end), "it ended {end}");
    // Another replica receives a keepalive, and reports it late.
    let mut expiry = Default::default();
    tree.on_leader_step(&mut expiry, &mut leader_keepalives, now(20_000), GRACE);
    tree.on_request(&mut follower_keepalives, now(21_900), &session_query(attachment));
    let report = tree.build_keepalive_report(&mut follower_keepalives, now(22_100), false).unwrap();
    assert_eq!(
        tree.build_keepalive_report(&mut follower_keepalives, now(22_200), false),
        None,
        "a keepalive is reported once"
    );
    assert_eq!(
        tree.build_keepalive_report(&mut follower_keepalives, now(22_100), true),
        Some(report.clone()),
        "a new leader needs it again"
    );
    tree.on_keepalive_report(&mut expiry, now(22_150), &report);
    let ended = |millis| {
        !tree
            .on_leader_step(&mut expiry.clone(), &mut Keepalives::default(), now(millis), GRACE)
            .0
            .is_empty()
    };
    // The leader's last check was more than four seconds ago, as if the leader had been paused. So
    // it first waits for the reports of the other replicas, and does not end the session yet.
    assert!(!ended(24_400));
    // A leader that keeps running counts the timeout from the reported keepalive, at 21.95 s.
    let mut running_expiry = ExpiryState::default();
    let mut keepalives = Keepalives::default();
    let end = (20_000..30_000).step_by(50).find(|millis| {
        if *millis == 22_150 {
            tree.on_keepalive_report(&mut running_expiry, now(*millis), &report);
        }
        let (commands, _) =
            tree.on_leader_step(&mut running_expiry, &mut keepalives, now(*millis), GRACE);
        !commands.is_empty()
    });
    assert_eq!(end, Some(24_400));
    for garbage in [b"\xff".as_slice(), b"\x01\x00", &[0xff; 40]] {
        tree.on_keepalive_report(&mut expiry, now(22_150), garbage);
    }
}

#[test]
fn stale_keepalives_are_cleaned_up_incrementally() {
    let mut fixture = TreeFixture::new();
    let attachment = fixture.open_session();
    let mut keepalives = Keepalives::default();
    (100..10_100).for_each(|session| keepalives.record(SessionId::new(session), now(0).at));
    fixture.tree.keep_alive(&mut keepalives, now(1), attachment.session);
    assert!(keepalives.last_received.len() > 9_900, "{} are left", keepalives.last_received.len());
    for session in 20_000..30_000 {
        fixture.tree.keep_alive(&mut keepalives, now(2), SessionId::new(session));
    }
    assert!(keepalives.last_received.len() < 1_100, "{} are left", keepalives.last_received.len());
    assert_eq!(keepalives.unreported_sessions.len(), keepalives.last_received.len());
    assert!(keepalives.last_received.contains_key(&attachment.session), "this session is open");
}

#[test]
fn shortened_session_timeout_applies_after_old_lease_ends() {
    let mut fixture = TreeFixture::new();
    let open = SessionCommand::Open { secret: SECRET, timeout: 60_000, stores_results: true };
    let attachment = fixture.apply_session(open).unwrap().attachment;
    let session = attachment.session;
    let max_attached_at = attachment.since;
    let attach =
        SessionCommand::Attach { session, secret: SECRET, timeout: 2_000, max_attached_at };
    let attachment = fixture.apply_session(attach).unwrap().attachment;
    // Returns the time at which a new leader ends the session, if the last keepalive of the session
    // arrives at the time `last_keepalive`.
    let end_time = |last_keepalive: u64| {
        let (mut expiry, mut keepalives) = Default::default();
        let mut times = (10_000..200_000).step_by(100);
        times.find(|millis| {
            if *millis <= last_keepalive {
                fixture.tree.on_request(&mut keepalives, now(*millis), &session_query(attachment));
            }
            !fixture
                .tree
                .on_leader_step(&mut expiry, &mut keepalives, now(*millis), GRACE)
                .0
                .is_empty()
        })
    };
    assert_eq!(end_time(0), Some(70_000), "the earlier client may rely on it until then");
    let later = end_time(90_000).unwrap();
    assert!((92_000..93_000).contains(&later), "it ended {later}");
}

#[test]
fn new_leader_does_not_extend_old_session_lease() {
    let mut fixture = TreeFixture::new();
    let open = SessionCommand::Open { secret: SECRET, timeout: 60_000, stores_results: true };
    let attachment = fixture.apply_session(open).unwrap().attachment;
    let session = attachment.session;
    let max_attached_at = attachment.since;
    fixture
        .apply_session(SessionCommand::Attach {
            session,
            secret: SECRET,
            timeout: 2_000,
            max_attached_at,
        })
        .unwrap();
    // The replica applies the attachment as a follower, at 10 s.
    let end_time = |leads_from: u64| {
        let (mut expiry, mut keepalives) = Default::default();
        fixture.tree.update_timers(&mut keepalives, now(10_000));
        let mut times = (leads_from..200_000).step_by(100);
        times.find(|millis| {
            !fixture
                .tree
                .on_leader_step(&mut expiry, &mut keepalives, now(*millis), GRACE)
                .0
                .is_empty()
        })
    };
    assert_eq!(end_time(40_000), Some(70_000));
    assert_eq!(end_time(90_000), Some(92_400));
}

#[test]
fn deletion_of_a_reused_container_is_proposed_again() {
    let mut fixture = TreeFixture::new();
    fixture.apply(&txn(alloc::vec![
        add("box", CreateMode::Container),
        add("box/in", CreateMode::Persistent)
    ]));
    let (mut expiry, mut keepalives) = Default::default();
    let delete = Command::Delete { path: path("box/in"), recursive: false };
    let begin = entry_meta(90).time.as_millis();
    for round in 0..3 {
        fixture.apply(&delete);
        let now = now(begin + round * 100);
        assert_eq!(
            fixture.tree.on_leader_step(&mut expiry, &mut keepalives, now, GRACE).0.len(),
            1,
            "{round}"
        );
        // The container has a new child, so the proposed deletion would have no effect. The leader
        // must propose another deletion when the container is empty again.
        fixture.apply(&set("box/in", "again"));
    }
}

#[test]
fn command_ids_differ_between_attachments() {
    let mut fixture = TreeFixture::new();
    let old = fixture.open_session();
    let new = Attachment { since: Revision::new(9), ..old };
    let command_id = |attachment| {
        let seq = SessionSeq { attachment, sequence: 1, first_unacked: 1 };
        Store::command_id(&Command::Sequenced(seq, Box::new(set("a", "1"))).encode())
    };
    assert_eq!(command_id(old), command_id(old));
    assert_ne!(command_id(old), command_id(new));
}

#[test]
fn a_proposed_deletion_has_no_effect_once_the_key_has_changed() {
    let mut fixture = TreeFixture::new();
    fixture.apply(&txn(alloc::vec![
        add("box", CreateMode::Container),
        add("box/in", CreateMode::Persistent),
        add("short", CreateMode::TtlMillis(1_000)),
    ]));
    let time = |fixture: &TreeFixture| entry_meta(fixture.applied_revision).time.as_millis();
    let propose = |fixture: &TreeFixture, after: u64| -> Vec<Command> {
        let now = now(time(fixture) + after);
        let (mut expiry, mut keepalives) = Default::default();
        let commands = fixture.tree.on_leader_step(&mut expiry, &mut keepalives, now, GRACE).0;
        let again = Now { at: now.at.after(Micros::millis(100)), ..now };
        assert_eq!(
            fixture.tree.on_leader_step(&mut expiry, &mut keepalives, again, GRACE).0,
            [],
            "once"
        );
        commands.iter().map(|bytes| Command::decode(bytes).unwrap()).collect()
    };
    assert_eq!(propose(&fixture, 899), []);
    let deletion = propose(&fixture, 1_000);
    assert_eq!(deletion.len(), 1);
    fixture.apply(&set("short", "renewed"));
    fixture.apply(&deletion[0]);
    assert_eq!(fixture.keys(), ["/box", "/box/in", "/short"]);
    fixture.apply(&Command::Delete { path: path("box/in"), recursive: false });
    let deletion = propose(&fixture, 0);
    assert_eq!(deletion.len(), 1);
    let mut used = fixture.clone();
    used.apply(&set("box/in", "again"));
    used.apply(&deletion[0]);
    assert_eq!(used.keys(), ["/box", "/box/in", "/short"]);
    fixture.apply(&deletion[0]);
    assert_eq!(fixture.keys(), ["/short"]);
}

#[test]
fn old_logs_with_wall_clock_expiry_can_be_applied() {
    let mut fixture = TreeFixture::new();
    fixture.apply(&txn(alloc::vec![add("short", CreateMode::TtlMillis(1_000))]));
    let delete_expired = |created| Command::DeleteExpired { path: path("short"), created };
    let created = entry_meta(1).revision;
    // All log entries so far are only a few milliseconds apart, so the key has not expired yet.
    assert_eq!(
        fixture.apply(&delete_expired(created)),
        Response::Written(Err(CommandError::CheckFailed))
    );
    let late = WallTime::from_millis(entry_meta(1).time.as_millis() + 1_000);
    let other = fixture.tree.apply_command(
        EntryMeta { time: late, ..entry_meta(80) },
        &delete_expired(entry_meta(7).revision).encode(),
    );
    assert_eq!(other, Response::Written(Err(CommandError::CheckFailed)));
    let deleted = fixture.tree.apply_command(
        EntryMeta { time: late, ..entry_meta(90) },
        &delete_expired(created).encode(),
    );
    assert_matches!(deleted, Response::Written(Ok(_)));
}

/// Random actions of clients that use a few sessions. Many commands are repeated or out of order.
#[derive(Clone, Debug)]
enum ClientAction {
    Open,
    Attach(u64),
    End(u64),
    Send { session: u64, sequence_rewind: u64, command: Command },
    Unsequenced(Command),
}

fn arb_command() -> impl Strategy<Value = Command> {
    let mode = prop::sample::select(
        &[
            CreateMode::Persistent,
            CreateMode::Ephemeral,
            CreateMode::Ephemeral,
            CreateMode::Container,
            CreateMode::TtlMillis(20),
        ][..],
    );
    let text = prop::sample::select(&["a", "a/b", "b", "b/c"][..]);
    let step = (text, mode, 0..8u8).prop_map(|(text, mode, kind)| match kind {
        0 => Step::Delete { path: path(text), recursive: true },
        1 => add_sequential(text, "n"),
        2 => Step::Get(path(text)),
        _ => add(text, mode),
    });
    prop_oneof![3 => prop::collection::vec(step, 1..4).prop_map(txn), 2 => super::arb_command()]
}

fn arb_action() -> impl Strategy<Value = ClientAction> {
    prop_oneof![
        1 => Just(ClientAction::Open),
        1 => (0..3u64).prop_map(ClientAction::Attach),
        1 => (0..3u64).prop_map(ClientAction::End),
        9 => (0..3u64, 0..3u64, arb_command())
            .prop_map(|(session, rewind, command)| ClientAction::Send { session, sequence_rewind: rewind, command }),
        2 => arb_command().prop_map(ClientAction::Unsequenced),
    ]
}

impl TreeFixture {
    /// Returns the open session with this index, if there is one.
    fn nth_session(&self, index: u64) -> Option<SessionInfo> {
        let Response::Sessions { sessions, has_more: false } =
            self.tree.query(&Query::Sessions { after: None, limit: 100 })
        else {
            panic!("that many sessions were not opened");
        };
        sessions.get(index as usize).copied()
    }

    fn perform(&mut self, action: ClientAction) -> Option<Response> {
        let command = match action {
            ClientAction::Open => {
                let timeout = 2_000;
                let stores_results = !self.applied_revision.is_multiple_of(3);
                Command::Session(SessionCommand::Open { secret: SECRET, timeout, stores_results })
            }
            ClientAction::Attach(index) => {
                let session = self.nth_session(index)?.attachment.session;
                let max_attached_at = Revision::new(u64::MAX);
                Command::Session(SessionCommand::Attach {
                    session,
                    secret: SECRET,
                    timeout: 3_000,
                    max_attached_at,
                })
            }
            ClientAction::End(index) => {
                Command::Session(SessionCommand::End(self.nth_session(index)?.attachment))
            }
            ClientAction::Send { session, sequence_rewind: rewind, command } => {
                let info = self.nth_session(session)?;
                let sequence = (info.last + 2).saturating_sub(rewind).max(1);
                let seq = SessionSeq {
                    attachment: info.attachment,
                    sequence,
                    first_unacked: sequence.saturating_sub(1).max(1),
                };
                Command::Sequenced(seq, Box::new(command))
            }
            ClientAction::Unsequenced(command) => command,
        };
        Some(self.apply(&command))
    }
}

proptest! {
    /// Applies further commands to the original and the loaded state. If the snapshot or checkpoint
    /// lacks any data, the two states then differ.
    #[test]
    fn a_loaded_state_behaves_like_the_original(
        before in prop::collection::vec(arb_action(), 0..40),
        between in prop::collection::vec(arb_action(), 0..20),
        after in prop::collection::vec(arb_action(), 0..20),
    ) {
        let mut fixture = TreeFixture::new();
        before.into_iter().for_each(|action| drop(fixture.perform(action)));
        let mut stored: alloc::collections::BTreeMap<_, _> =
            snapshot_items(&mut fixture.tree).into_iter().map(|item| (item.key, item.value)).collect();
        checkpoint_changes(&mut fixture.tree);
        between.into_iter().for_each(|action| drop(fixture.perform(action)));
        for change in checkpoint_changes(&mut fixture.tree) {
            match change.value {
                Some(value) => drop(stored.insert(change.key, value)),
                None => drop(stored.remove(&change.key)),
            }
        }
        let mut copy = TreeFixture { tree: Store::empty(), applied_revision: fixture.applied_revision };
        for (key, value) in &stored {
            copy.tree.load(key, value).unwrap();
        }
        copy.tree.finish_load(Revision::new(fixture.applied_revision)).unwrap();
        prop_assert_eq!(&copy.tree, &fixture.tree);
        for action in after {
            prop_assert_eq!(copy.perform(action.clone()), fixture.perform(action));
            prop_assert_eq!(copy.tree.digest(), fixture.tree.digest());
        }
        prop_assert_eq!(&copy.tree, &fixture.tree);
    }
}

#[test]
fn load_rejects_elements_of_a_missing_session() {
    let mut fixture = TreeFixture::new();
    let attachment = fixture.open_session();
    fixture.apply_sequenced(attachment, 1, txn(alloc::vec![add("a", CreateMode::Ephemeral)]));
    let all = snapshot_items(&mut fixture.tree);
    let load = |skip: u8| {
        let mut tree = Store::empty();
        for item in all.iter().filter(|item| item.key.first() != Some(&skip)) {
            tree.load(&item.key, &item.value)?;
        }
        tree.finish_load(Revision::new(9))
    };
    assert_eq!(load(0), Ok(()));
    assert!(load(2).is_err() && load(3).is_err(), "the session, or its result, is missing");
    assert_eq!(SessionId::new(1), attachment.session);
}

#[test]
fn many_stored_results_count_as_growth() {
    let mut fixture = TreeFixture::new();
    let attachment = fixture.open_session();
    let delete = |sequence, first_unacked| {
        let delete = Command::Delete { path: path("none"), recursive: false };
        Command::Sequenced(SessionSeq { attachment, sequence, first_unacked }, Box::new(delete))
    };
    let grows = |fixture: &TreeFixture, command: &Command| fixture.tree.may_grow(&command.encode());
    let stored_count = (1..1_000).take_while(|sequence| {
        let command = delete(*sequence, 1);
        let grows = grows(&fixture, &command);
        fixture.apply(&command);
        !grows
    });
    let stored_count = stored_count.count() as u64;
    assert!((130..400).contains(&stored_count), "more than a client has under way: {stored_count}");
    assert!(
        grows(&fixture, &delete(stored_count + 2, 1))
            && !grows(&fixture, &delete(stored_count + 2, 2))
    );
}

#[test]
fn sequenced_recursive_delete_counts_as_slow() {
    let mut fixture = TreeFixture::new();
    let attachment = fixture.open_session();
    fixture.apply(&set("a/b", "1"));
    let delete = Command::Delete { path: path("a"), recursive: true };
    assert!(fixture.tree.is_slow_to_apply(&delete.encode()));
    let seq = SessionSeq { attachment, sequence: 1, first_unacked: 1 };
    assert!(fixture.tree.is_slow_to_apply(&Command::Sequenced(seq, Box::new(delete)).encode()));
}

#[test]
fn a_command_creates_a_limited_number_of_parents() {
    let mut fixture = TreeFixture::new();
    let deep = |levels| set(&["a"; 2_000][..levels].join("/"), "1");
    assert_eq!(fixture.apply(&deep(34)), Response::Written(Err(CommandError::NoParent)));
    assert_eq!(fixture.tree.len(), 1);
    assert_matches!(fixture.apply(&deep(33)), Response::Written(Ok(_)));
    assert_matches!(fixture.apply(&deep(65)), Response::Written(Ok(_)));
    assert_eq!(fixture.tree.len(), 1 + 65);
}
