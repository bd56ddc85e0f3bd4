//! Tests the transfer of a snapshot or of log entries to a follower. The follower acknowledges the
//! data that it has stored, and can resume the transfer after a broken connection. The leader does
//! not disconnect the follower while the transfer makes progress.

use super::*;
use zabkeeper_core::zab::{
    HealthIssue, Record, Retention, SnapshotItem, SnapshotResumePoint, stream,
};

fn snapshot_items(count: u8, bytes: usize) -> Vec<SnapshotItem> {
    let item = |n| SnapshotItem { key: [n].as_slice().into(), value: vec![n; bytes].into() };
    (0..count).map(item).collect()
}

fn encode_stream(items: &[SnapshotItem]) -> Vec<u8> {
    let mut stream = Vec::new();
    items.iter().for_each(|item| stream::encode_item(item, &mut stream));
    stream
}

impl NodeHarness {
    fn has_installed_snapshot(&self) -> bool {
        let install = |action: &Action| {
            matches!(action, Action::Persist { record: Record::Install { .. }, .. })
        };
        self.actions.iter().any(install)
    }

    /// Reconnects a follower to its leader, which is still in epoch 2.
    pub(super) fn rejoin_leader(&mut self, conn: ConnId) {
        let leader = Candidate { epoch: e(1), txid: t(1, 1), node: n(3) };
        self.receive_vote(3, leader, 4, PeerState::Leading(Some(e(2))));
        self.receive_vote(2, leader, 4, PeerState::Following(Some(e(2))));
        self.handle_event(Event::Connected { conn, to: n(3) });
        self.receive(conn, leader_info(2));
    }

    fn has_acked_chunk(&self, upto: u64, done: bool) -> bool {
        self.has_sent(|msg| *msg == Message::SnapshotChunkAck { upto, done })
    }

    /// The offset and length in bytes of each snapshot part that was sent.
    fn sent_chunks(&self) -> Vec<(u64, u64)> {
        let chunk = |action: &Action| match action {
            Action::Send { msg: Message::SnapshotChunk { from, bytes, .. }, .. } => {
                Some((*from, bytes.len() as u64))
            }
            _ => None,
        };
        self.actions.iter().filter_map(chunk).collect()
    }
}

#[test]
fn stored_snapshot_chunks_are_acknowledged() {
    let mut harness = syncing_follower();
    harness.receive(CONN1, snapshot_message(2, 5));
    let stream = encode_stream(&snapshot_items(2, 10));
    let end = stream.len() as u64;
    harness.receive(CONN1, snapshot_chunk(0, &stream, false));
    assert!(!harness.has_acked_chunk(end, false), "{:?}", harness.actions);
    harness.handle_event(Event::Staged { stage: harness.last_stage_id(), parts: 1 });
    assert!(harness.has_acked_chunk(end, false), "{:?}", harness.actions);
}

#[test]
fn a_value_larger_than_the_window_is_acknowledged_in_parts() {
    let mut harness = syncing_follower();
    harness.receive(CONN1, snapshot_message(2, 5));
    let stream = encode_stream(&snapshot_items(1, 1000));
    harness.receive(CONN1, snapshot_chunk(0, &stream[..600], false));
    assert!(harness.has_acked_chunk(600, false));
    harness.receive(CONN1, snapshot_chunk(600, &stream[600..], false));
    assert!(!harness.has_acked_chunk(stream.len() as u64, false));
}

#[test]
fn a_snapshot_is_acknowledged_when_it_is_installed() {
    let mut harness = syncing_follower();
    harness.defer_writes = true;
    harness.receive(CONN1, snapshot_message(2, 5));
    let stream = encode_stream(&snapshot_items(1, 10));
    let end = stream.len() as u64;
    harness.receive(CONN1, snapshot_chunk(0, &stream, true));
    harness.handle_event(Event::Staged { stage: harness.last_stage_id(), parts: 1 });
    harness.finish_verification(true);
    harness.handle_event(Event::Sealed(harness.last_stage_id()));
    assert!(!harness.has_acked_chunk(end, true), "{:?}", harness.actions);
    harness.complete_writes();
    assert!(harness.has_acked_chunk(end, true));
}

#[test]
fn snapshot_is_durable_before_install_record_is_written() {
    let mut harness = syncing_follower();
    harness.receive(CONN1, snapshot_message(2, 5));
    let stream = encode_stream(&snapshot_items(1, 10));
    harness.receive(CONN1, snapshot_chunk(0, &stream, true));
    let stage = harness.last_stage_id();
    harness.handle_event(Event::Staged { stage, parts: 1 });
    harness.handle_event(Event::Sealed(stage));
    assert!(!harness.actions.iter().any(|action| matches!(action, Action::Seal { .. })));
    harness.finish_verification(true);
    let at = foreign_position(2, 5);
    assert!(harness.actions.contains(&Action::Seal { stage, at, digest: Digest::ZERO }));
    harness.handle_event(Event::Staged { stage, parts: 1 });
    harness.handle_event(Event::Sealed(stage + 1));
    assert!(!harness.has_installed_snapshot(), "{:?}", harness.actions);
    assert_eq!(harness.node.status().last, t(1, 1));
    harness.handle_event(Event::Sealed(stage));
    assert!(harness.has_installed_snapshot());
    assert_eq!(harness.node.status().last, t(2, 5));
    assert!(harness.has_acked_chunk(stream.len() as u64, true));
}

#[test]
fn a_node_reports_the_progress_of_a_snapshot() {
    let health_issue = |harness: &NodeHarness| harness.node.status().obstacles.first().cloned();
    let installing = |bytes, total, sealing| {
        Some(HealthIssue::Installing { leader: n(3), bytes, total, sealing })
    };
    let mut harness = syncing_follower();
    assert_eq!(health_issue(&harness), Some(HealthIssue::CatchingUp { leader: n(3) }));
    harness.receive(CONN1, snapshot_message(2, 5));
    let stream = encode_stream(&snapshot_items(3, 100));
    let end = stream.len() as u64;
    harness.receive(CONN1, snapshot_chunk(0, &stream[..150], false));
    assert_eq!(health_issue(&harness), installing(150, None, false));
    harness.receive(CONN1, snapshot_chunk(150, &stream[150..], true));
    harness.finish_verification(true);
    assert_eq!(health_issue(&harness), installing(end, Some(end), true));
    harness.handle_event(Event::Sealed(harness.last_stage_id()));
    assert_eq!(health_issue(&harness), Some(HealthIssue::CatchingUp { leader: n(3) }));
}

#[test]
fn a_snapshot_sealed_without_a_leader_is_installed_later() {
    // The received snapshot is sealed (made durable) at three different times: before the follower
    // reconnects, after it has reconnected but before the transfer resumes, and after the transfer
    // has resumed.
    for seal_point in 0..3 {
        let mut harness = syncing_follower();
        harness.receive(CONN1, snapshot_message(2, 5));
        let stream = encode_stream(&snapshot_items(3, 100));
        let end = stream.len() as u64;
        harness.receive(CONN1, snapshot_chunk(0, &stream, true));
        harness.handle_event(Event::Staged { stage: harness.last_stage_id(), parts: 1 });
        let stage = harness.last_stage_id();
        harness.handle_event(Event::Closed(CONN1));
        harness.finish_verification(true);
        let seal = |harness: &mut NodeHarness, should_seal: bool| {
            if should_seal {
                harness.handle_event(Event::Sealed(stage));
            }
        };
        seal(&mut harness, seal_point == 0);
        assert_eq!(harness.role(), RoleStatus::Looking);
        harness.rejoin_leader(CONN2);
        assert!(!harness.has_installed_snapshot(), "the leader may want something else");
        seal(&mut harness, seal_point == 1);
        harness.receive(CONN2, Message::SnapshotResume { at: t(2, 5), from: end });
        harness.receive(CONN2, snapshot_chunk(end, b"", true));
        seal(&mut harness, seal_point == 2);
        assert!(
            harness.has_installed_snapshot() && harness.has_acked_chunk(end, true),
            "{seal_point}: {:?}",
            harness.actions
        );
        assert!(!harness.actions.contains(&Action::StageDrop(stage)));
    }
}

#[test]
fn a_snapshot_is_dropped_if_the_leader_has_the_log() {
    let mut harness = syncing_follower();
    harness.receive(CONN1, snapshot_message(2, 5));
    harness.receive(CONN1, snapshot_chunk(0, &encode_stream(&snapshot_items(3, 100)), true));
    let stage = harness.last_stage_id();
    harness.finish_verification(true);
    harness.handle_event(Event::Closed(CONN1));
    harness.rejoin_leader(CONN2);
    let entry = initial_history(1).1.pop().unwrap();
    harness.receive(CONN2, Message::LogEntries { entries: vec![entry] });
    assert!(harness.actions.contains(&Action::StageDrop(stage)));
    assert!(harness.upcalls.contains(&Upcall::AbortInstall));
    harness.handle_event(Event::Sealed(stage));
    assert!(!harness.has_installed_snapshot());
    assert_eq!(harness.node.status().last, t(1, 2));
}

#[test]
fn synced_entries_are_acknowledged_when_durable() {
    let mut harness = syncing_follower();
    harness.defer_writes = true;
    let entry = initial_history(1).1.pop().unwrap();
    harness.receive(CONN1, Message::LogEntries { entries: vec![entry] });
    let acked = |msg: &Message| *msg == Message::LogEntriesAck { upto: t(1, 2) };
    assert!(!harness.has_sent(acked));
    harness.complete_writes();
    assert!(harness.has_sent(acked));
}

#[test]
fn entries_received_during_a_flush_share_one_write() {
    let mut harness = syncing_follower();
    harness.defer_writes = true;
    for entry in initial_history(50).1.into_iter().skip(1) {
        harness.receive(CONN1, Message::LogEntries { entries: vec![entry] });
    }
    let appends = |harness: &NodeHarness| {
        let record = |action: &Action| match action {
            Action::Persist { id, record: Record::Append { entries, .. } } => {
                Some((*id, entries.len()))
            }
            _ => None,
        };
        harness.actions.iter().filter_map(record).collect::<Vec<_>>()
    };
    let first = appends(&harness);
    assert_eq!(first.iter().map(|(_, length)| *length).collect::<Vec<_>>(), [1]);
    harness.handle_event(Event::Persisted(first[0].0));
    let all_entries = appends(&harness);
    assert_eq!(all_entries.iter().map(|(_, length)| *length).collect::<Vec<_>>(), [1, 49]);
}

#[test]
fn truncate_or_snapshot_after_entries_aborts_sync() {
    let to = initial_log_end(0);
    for unexpected in [Message::Truncate { to }, snapshot_message(2, 5)] {
        let mut harness = syncing_follower();
        harness.defer_writes = true;
        for entry in initial_history(2).1.into_iter().skip(1) {
            harness.receive(CONN1, Message::LogEntries { entries: vec![entry] });
        }
        harness.receive(CONN1, unexpected);
        assert_eq!(harness.role(), RoleStatus::Looking);
        assert_eq!(harness.node.status().last, t(1, 2));
    }
}

#[test]
fn a_follower_resumes_a_snapshot_on_another_connection() {
    let mut harness = syncing_follower();
    harness.receive(CONN1, snapshot_message(2, 5));
    let stream = encode_stream(&snapshot_items(3, 100));
    harness.receive(CONN1, snapshot_chunk(0, &stream[..150], false));
    harness.handle_event(Event::Closed(CONN1));
    assert_eq!(harness.role(), RoleStatus::Looking);
    harness.take_actions();
    harness.rejoin_leader(CONN2);
    let at = foreign_position(2, 5);
    let staged = Some(SnapshotResumePoint { at, received: 150, whole: false });
    assert!(harness.has_sent(|msg| matches!(msg, Message::EpochAck(ack) if ack.staged == staged)));
    harness.receive(CONN2, Message::SnapshotResume { at: at.txid, from: 150 });
    harness.receive(CONN2, snapshot_chunk(150, &stream[150..], true));
    let stored = harness.actions.iter().filter_map(|action| match action {
        Action::Stage { items, .. } => Some(items.len()),
        _ => None,
    });
    assert_eq!(stored.sum::<usize>(), 2, "the first was stored before");
    let aborts_transfer = |action: &Action| {
        matches!(action, Action::StageOpen(_) | Action::StageDrop(_) | Action::Close { .. })
    };
    assert!(!harness.actions.iter().any(aborts_transfer), "{:?}", harness.actions);
}

#[test]
fn a_partial_snapshot_is_dropped_if_no_leader_resumes_it() {
    let mut harness = syncing_follower();
    harness.receive(CONN1, snapshot_message(2, 5));
    harness.receive(CONN1, snapshot_chunk(0, &encode_stream(&snapshot_items(3, 100)), false));
    let stage = harness.last_stage_id();
    harness.handle_event(Event::Closed(CONN1));
    assert!(!harness.actions.contains(&Action::StageDrop(stage)));
    harness.advance(Micros::millis(40_000));
    assert!(harness.actions.contains(&Action::StageDrop(stage)));
    assert!(harness.upcalls.contains(&Upcall::AbortInstall));
}

/// Creates an established leader that sends a snapshot to node 1 on `CONN2`. Also returns the
/// snapshot's position.
fn leader_sending_snapshot() -> (NodeHarness, Position) {
    let mut config = Config::new(n(3));
    config.limits.retain_entries = 2;
    let mut harness = NodeHarness::established_leader_with(config);
    for request_id in 1..9 {
        harness.handle_event(ReplicaEvent::Submit(vec![submission(request_id)]));
        let upto = harness.node.log().last().txid;
        harness.receive(CONN1, Message::Ack { epoch: e(2), upto });
    }
    let at = harness.node.log().last();
    harness.take_actions();
    connect_follower(&mut harness, CONN2, None);
    assert_eq!(harness.upcalls.last(), Some(&Upcall::OpenSnapshot(CONN2)));
    harness.handle_event(ReplicaEvent::SnapshotOpened {
        conn: CONN2,
        digest: Digest::new(9),
        bytes: 0,
    });
    (harness, at)
}

fn connect_follower(harness: &mut NodeHarness, conn: ConnId, staged: Option<SnapshotResumePoint>) {
    harness.handle_event(Event::Accepted(conn));
    let accepted = harness.node.status().accepted;
    harness.receive(conn, Message::FollowerInfo(FollowerInfo { accepted, ..follower_info(1) }));
    let last = initial_log_end(0);
    harness.receive(conn, Message::EpochAck(EpochAck { staged, ..epoch_ack(last) }));
}

#[test]
fn leader_resumes_snapshot_at_follower_offset() {
    let (mut harness, at) = leader_sending_snapshot();
    harness.handle_event(ReplicaEvent::SnapshotRead {
        conn: CONN2,
        items: snapshot_items(10, 20_000),
        last: false,
    });
    let sent: u64 = harness.sent_chunks().iter().map(|(_, length)| length).sum();
    assert!(sent > 100_000, "{:?}", harness.sent_chunks());
    harness.handle_event(Event::Closed(CONN2));
    harness.actions.clear();
    harness.upcalls.clear();
    let conn3 = ConnId::new(3);
    connect_follower(
        &mut harness,
        conn3,
        Some(SnapshotResumePoint { at, received: 70_000, whole: false }),
    );
    assert!(harness.has_sent(|msg| *msg == Message::SnapshotResume { at: at.txid, from: 70_000 }));
    let resent = harness.sent_chunks();
    assert_eq!(resent.first().map(|(from, _)| *from), Some(70_000));
    assert!(resent.array_windows().all(|[a, b]| a.0 + a.1 == b.0), "{resent:?}");
    assert!(!harness.upcalls.iter().any(|upcall| matches!(upcall, Upcall::OpenSnapshot(_))));
}

#[test]
fn chunk_read_after_disconnect_is_sent_on_reconnect() {
    let (mut harness, at) = leader_sending_snapshot();
    harness.handle_event(Event::Closed(CONN2));
    harness.take_actions();
    harness.handle_event(ReplicaEvent::SnapshotRead {
        conn: CONN2,
        items: snapshot_items(1, 20_000),
        last: false,
    });
    assert_eq!(harness.sent_chunks(), []);
    let conn3 = ConnId::new(3);
    connect_follower(
        &mut harness,
        conn3,
        Some(SnapshotResumePoint { at, received: 0, whole: false }),
    );
    assert_eq!(harness.sent_chunks().first().map(|(from, _)| *from), Some(0));
    // The transfer continues on another connection. The leader still reads the application's state
    // under the id of the connection on which the transfer began.
    harness.handle_event(Event::Closed(conn3));
    let conn4 = ConnId::new(4);
    connect_follower(
        &mut harness,
        conn4,
        Some(SnapshotResumePoint { at, received: 0, whole: false }),
    );
    let sent = harness.sent_chunks().len();
    harness.handle_event(ReplicaEvent::SnapshotRead {
        conn: CONN2,
        items: snapshot_items(10, 20_000),
        last: true,
    });
    assert!(harness.sent_chunks().len() > sent);
    assert!(harness.upcalls.contains(&Upcall::CloseSnapshot(CONN2)));
}

#[test]
fn follower_does_not_time_out_while_leader_reads_sync_data() {
    // The follower has to wait while the leader reads data for it: missing log entries from disk in
    // the first case, and the application's state in the second.
    let reading_log = leader_with_evicted_log().0;
    let reading_state = leader_sending_snapshot().0;
    for (mut harness, joined) in [(reading_log, false), (reading_state, true)] {
        if !joined {
            connect_follower(&mut harness, CONN2, None);
        }
        for _ in 0..40 {
            harness.advance(Micros::millis(100));
            let upto = harness.node.log().last().txid;
            harness.receive(CONN1, Message::Ack { epoch: e(2), upto });
            harness.receive(CONN2, Message::Alive { epoch: e(2), work: 7 });
        }
        assert!(!harness.actions.iter().any(|action| matches!(action, Action::Close { .. })));
    }
}

#[test]
fn a_complete_snapshot_of_another_leader_is_not_sent_again() {
    let (mut harness, at) = leader_sending_snapshot();
    harness.handle_event(Event::Closed(CONN2));
    let conn3 = ConnId::new(3);
    let received = 5_000_000;
    harness.actions.clear();
    harness.upcalls.clear();
    connect_follower(&mut harness, conn3, Some(SnapshotResumePoint { at, received, whole: true }));
    assert!(
        harness.has_sent(|msg| *msg == Message::SnapshotResume { at: at.txid, from: received })
    );
    assert_eq!(harness.sent_chunks(), [(received, 0)], "an empty last chunk");
    assert!(!harness.upcalls.iter().any(|upcall| matches!(upcall, Upcall::OpenSnapshot(_))));
    harness.receive(conn3, Message::SnapshotChunkAck { upto: received, done: true });
    assert!(harness.has_sent(|msg| matches!(msg, Message::NewLeader { .. })));
    // The follower's complete snapshot belongs to a different history, so the leader must send a
    // new one.
    harness.handle_event(Event::Closed(conn3));
    harness.actions.clear();
    harness.upcalls.clear();
    let at = Position { chain: Digest::new(1), ..at };
    let conn4 = ConnId::new(4);
    connect_follower(&mut harness, conn4, Some(SnapshotResumePoint { at, received, whole: true }));
    assert!(harness.upcalls.contains(&Upcall::OpenSnapshot(conn4)));
}

#[test]
fn chunks_shrink_after_short_lived_connections() {
    let (mut harness, at) = leader_sending_snapshot();
    harness.handle_event(ReplicaEvent::SnapshotRead {
        conn: CONN2,
        items: snapshot_items(10, 30_000),
        last: false,
    });
    let mut received = 0;
    let mut conn = CONN2;
    for conn_id in 3..6 {
        received += 100;
        harness.handle_event(Event::Closed(conn));
        harness.take_actions();
        conn = ConnId::new(conn_id);
        connect_follower(
            &mut harness,
            conn,
            Some(SnapshotResumePoint { at, received, whole: false }),
        );
    }
    assert_eq!(harness.sent_chunks().first(), Some(&(300, 4 << 10)));
}

#[test]
fn an_unknown_snapshot_is_sent_from_the_beginning() {
    let (mut harness, at) = leader_sending_snapshot();
    harness.handle_event(Event::Closed(CONN2));
    harness.actions.clear();
    harness.upcalls.clear();
    let conn3 = ConnId::new(3);
    connect_follower(
        &mut harness,
        conn3,
        Some(SnapshotResumePoint { at, received: 70_000, whole: false }),
    );
    assert!(harness.upcalls.contains(&Upcall::CloseSnapshot(CONN2)), "it was never sent so much");
    assert!(harness.upcalls.contains(&Upcall::OpenSnapshot(conn3)));
}

/// Creates a leader that has only its newest log entries in memory, and must read older ones from
/// disk. Also returns all entries of its log.
fn leader_with_evicted_log() -> (NodeHarness, Vec<Entry>) {
    let mut config = Config::new(n(3));
    config.limits.retain_entries = 2;
    let mut harness = NodeHarness::established_leader_with(config);
    let mut all_entries = initial_history(1).1;
    for request_id in 1..20 {
        harness.handle_event(ReplicaEvent::Submit(vec![submission(request_id)]));
        let upto = harness.node.log().last().txid;
        harness.receive(CONN1, Message::Ack { epoch: e(2), upto });
        let known = all_entries.last().unwrap().txid;
        all_entries.extend(harness.node.log().entries_after(known).cloned());
    }
    harness.defer_log_reads = true;
    harness.take_actions();
    (harness, all_entries)
}

/// The ranges of the log that the node has tried to read from disk.
fn requested_log_ranges(harness: &NodeHarness) -> Vec<(Txid, Txid)> {
    let range = |action: &Action| match action {
        Action::ReadLog { after, upto, .. } => Some((*after, *upto)),
        _ => None,
    };
    harness.actions.iter().filter_map(range).collect()
}

/// The log entries that were sent to the follower on `CONN2` to synchronise it.
fn synced_txids(harness: &NodeHarness) -> Vec<Txid> {
    let entries = |action: &Action| match action {
        Action::Send { to, msg: Message::LogEntries { entries } } if *to == [CONN2] => {
            entries.iter().map(|entry| entry.txid).collect()
        }
        _ => Vec::new(),
    };
    harness.actions.iter().flat_map(entries).collect()
}

#[test]
fn lagging_follower_gets_old_entries_from_leader_disk() {
    let (mut harness, all_entries) = leader_with_evicted_log();
    let base = harness.node.log().base().at.txid;
    connect_follower(&mut harness, CONN2, None);
    assert_eq!(requested_log_ranges(&harness), [(t(1, 1), base)]);
    assert_eq!(synced_txids(&harness), []);
    let from = Some(all_entries[0].position());
    let first = all_entries[1..6].to_vec();
    harness.handle_event(Event::LogRead { conn: CONN2, from, entries: first });
    let kind = zabkeeper_core::zab::SyncKind::Diff;
    assert!(harness.has_note(&Note::SyncPlanned { peer: n(1), kind }));
    let end = all_entries[5].position();
    assert_eq!(
        requested_log_ranges(&harness)[1..],
        [(end.txid, base)],
        "the next piece is read ahead"
    );
    let rest = all_entries.iter().filter(|entry| entry.txid > end.txid && entry.txid <= base);
    harness.handle_event(Event::LogRead {
        conn: CONN2,
        from: Some(end),
        entries: rest.cloned().collect(),
    });
    let txids: Vec<Txid> = all_entries[1..].iter().map(|entry| entry.txid).collect();
    assert_eq!(synced_txids(&harness), txids, "the rest comes from memory");
    let end = all_entries.last().unwrap().position();
    assert!(harness.has_sent(|msg| *msg == Message::NewLeader { epoch: e(2), end }));
    assert!(!harness.upcalls.iter().any(|upcall| matches!(upcall, Upcall::OpenSnapshot(_))));
}

#[test]
fn divergent_tail_is_truncated_to_entry_on_leader_disk() {
    let (mut harness, all_entries) = leader_with_evicted_log();
    harness.handle_event(Event::Accepted(CONN2));
    harness
        .receive(CONN2, Message::FollowerInfo(FollowerInfo { accepted: e(2), ..follower_info(1) }));
    // The follower's last entry is 1.5, from a failed leader. In the current leader's log, 2.1
    // follows 1.2, so the follower must delete its entries after 1.2.
    let last = Position { txid: t(1, 5), chain: Digest::new(9), ..Position::ZERO };
    harness.receive(CONN2, Message::EpochAck(epoch_ack(last)));
    assert_eq!(requested_log_ranges(&harness).first().map(|(after, _)| *after), Some(t(1, 5)));
    let to = all_entries[1].position();
    harness.handle_event(Event::LogRead {
        conn: CONN2,
        from: Some(to),
        entries: all_entries[2..4].to_vec(),
    });
    assert!(harness.has_sent(|msg| *msg == Message::Truncate { to }));
    assert_eq!(synced_txids(&harness), [all_entries[2].txid, all_entries[3].txid]);
}

#[test]
fn a_follower_gets_a_snapshot_if_old_entries_are_gone() {
    for from in [None, Some(initial_history(0).1[0].position())] {
        let (mut harness, _) = leader_with_evicted_log();
        connect_follower(&mut harness, CONN2, None);
        assert!(!harness.upcalls.contains(&Upcall::OpenSnapshot(CONN2)));
        harness.handle_event(Event::LogRead { conn: CONN2, from, entries: Vec::new() });
        assert!(harness.upcalls.contains(&Upcall::OpenSnapshot(CONN2)));
    }
}

#[test]
fn a_follower_is_dropped_if_the_next_entries_are_gone() {
    let (mut harness, all_entries) = leader_with_evicted_log();
    connect_follower(&mut harness, CONN2, None);
    let from = Some(all_entries[0].position());
    let first = all_entries[1..6].to_vec();
    harness.handle_event(Event::LogRead { conn: CONN2, from, entries: first });
    harness.handle_event(Event::LogRead { conn: CONN2, from: None, entries: Vec::new() });
    assert!(harness.actions.contains(&Action::Close { conn: CONN2, why: CloseReason::TooSlow }));
    // The leader ignores the results of log reads for which no follower waits.
    harness.handle_event(Event::LogRead { conn: CONN2, from, entries: all_entries[1..6].to_vec() });
    harness.handle_event(Event::LogRead { conn: CONN1, from, entries: all_entries[1..6].to_vec() });
    // The follower reconnects, and still needs the entries that the leader could not read from its
    // log. So the leader sends a snapshot.
    harness.take_actions();
    let new_conn = ConnId::new(3);
    connect_follower(&mut harness, new_conn, None);
    assert!(!harness.actions.iter().any(|action| matches!(action, Action::ReadLog { .. })));
    assert!(harness.upcalls.contains(&Upcall::OpenSnapshot(new_conn)), "{:?}", harness.upcalls);
}

#[test]
fn log_is_retained_while_snapshot_transfer_progresses() {
    for transferred_bytes in [3_000_000, 1_000_000, 100] {
        let mut config = Config::new(n(3));
        config.limits.retain_entries = 2;
        config.limits.retain_bytes = 1000;
        config.limits.checkpoint_bytes = Some(1000);
        config.limits.journal_bytes = 5000;
        let mut harness = NodeHarness::established_leader_with(config);
        harness.node.set_state_bytes(1 << 20);
        let write = |harness: &mut NodeHarness, request_id| {
            harness.handle_event(ReplicaEvent::Submit(vec![submission(request_id)]));
            let upto = harness.node.log().last().txid;
            harness.receive(CONN1, Message::Ack { epoch: e(2), upto });
            if let Some(Upcall::Checkpoint(at)) = harness.upcalls.last() {
                let at = at.txid;
                harness.handle_event(Event::Checkpointed(at));
            }
        };
        (1..9).for_each(|request_id| write(&mut harness, request_id));
        let at = harness.node.status().applied;
        connect_follower(&mut harness, CONN2, None);
        harness.handle_event(ReplicaEvent::SnapshotOpened {
            conn: CONN2,
            digest: Digest::new(9),
            bytes: 0,
        });
        let mut acked = 0;
        while acked < transferred_bytes {
            harness.take_actions();
            harness.handle_event(ReplicaEvent::SnapshotRead {
                conn: CONN2,
                items: snapshot_items(1, 50_000),
                last: false,
            });
            let Some((from, length)) = harness.sent_chunks().last().copied() else { continue };
            acked = (from + length).min(transferred_bytes);
            harness.receive(CONN2, Message::SnapshotChunkAck { upto: acked, done: false });
        }
        harness.take_actions();
        (10..300).for_each(|request_id| write(&mut harness, request_id));
        let retentions: Vec<Retention> = harness.actions.iter().filter_map(retention_of).collect();
        let expected = Retention {
            after: Some(at),
            most: 5000.max(transferred_bytes.min(1 << 20)),
            bytes: 5000,
        };
        assert!(
            retentions.len() > 3 && retentions.iter().all(|retention| *retention == expected),
            "{retentions:?}"
        );
        assert!(harness.node.status().log_bytes <= 4100, "{}", harness.node.status().log_bytes);
        let refused = |upcall: &Upcall| matches!(upcall, Upcall::Refuse { .. });
        assert!(!harness.upcalls.iter().any(refused));
        assert!(!harness.actions.iter().any(|action| matches!(action, Action::Close { .. })));
    }
}

#[test]
fn low_disk_space_updates_retention_while_idle() {
    let mut harness = NodeHarness::established_leader();
    harness.node.set_state_bytes(1 << 20);
    let count_retentions =
        |harness: &mut NodeHarness| harness.take_actions().iter().filter_map(retention_of).count();
    harness.advance(Micros::millis(200));
    assert_eq!(count_retentions(&mut harness), 0);
    harness.handle_event(Event::SpaceShort(true));
    harness.advance(Micros::millis(200));
    assert_eq!(count_retentions(&mut harness), 1);
    harness.advance(Micros::millis(200));
    assert_eq!(count_retentions(&mut harness), 0, "nothing has changed");
}

fn retention_of(action: &Action) -> Option<Retention> {
    match action {
        Action::KeepLog(retention) => Some(*retention),
        _ => None,
    }
}

#[test]
fn snapshot_chunks_grow_with_follower_throughput() {
    let (mut harness, _) = leader_sending_snapshot();
    let mut longest = 0;
    for _ in 0..40 {
        let read = ReplicaEvent::SnapshotRead {
            conn: CONN2,
            items: snapshot_items(20, 20_000),
            last: false,
        };
        harness.handle_event(read);
        let Some((from, length)) = harness.sent_chunks().last().copied() else { continue };
        longest = length;
        harness.receive(CONN2, Message::SnapshotChunkAck { upto: from + length, done: false });
    }
    assert_eq!(longest, 256 << 10);
}

#[test]
fn partial_message_resets_follower_timeout() {
    let mut harness = syncing_follower();
    let end = initial_log_end(0);
    harness.receive(CONN1, Message::NewLeader { epoch: e(2), end });
    harness.receive(CONN1, Message::UpToDate { epoch: e(2), commit: end.txid, full: false });
    for _ in 0..10 {
        harness.advance(Micros::millis(700));
        harness.handle_event(Event::Heard(CONN1));
    }
    assert_eq!(harness.role(), RoleStatus::Following { leader: n(3), serving: true });
    let alive = |msg: &Message| matches!(msg, Message::Alive { .. });
    assert!(harness.has_sent(alive), "no heartbeat came, so the follower sends ALIVE");
    harness.advance(Micros::millis(900));
    assert_eq!(harness.role(), RoleStatus::Looking);
}

#[test]
fn partial_message_resets_leader_timeout() {
    let mut harness = NodeHarness::established_leader();
    for _ in 0..10 {
        harness.advance(Micros::millis(700));
        harness.handle_event(Event::Heard(CONN1));
    }
    assert_eq!(harness.role(), RoleStatus::Leading { established: true });
    harness.advance(Micros::millis(900));
    assert_eq!(harness.role(), RoleStatus::Looking);
}

#[test]
fn a_follower_without_progress_is_dropped_despite_its_pings() {
    for (makes_progress, stays_connected) in [(true, true), (false, false)] {
        let (mut harness, _) = leader_sending_snapshot();
        harness.handle_event(ReplicaEvent::SnapshotRead {
            conn: CONN2,
            items: snapshot_items(10, 20_000),
            last: false,
        });
        for round in 0..40 {
            harness.advance(Micros::millis(100));
            let upto = harness.node.log().last().txid;
            harness.receive(CONN1, Message::Ack { epoch: e(2), upto });
            let work = if makes_progress { round } else { 7 };
            harness.receive(CONN2, Message::Alive { epoch: e(2), work });
        }
        let dropped = Action::Close { conn: CONN2, why: CloseReason::Silent };
        assert_eq!(!harness.actions.contains(&dropped), stays_connected, "{makes_progress}");
    }
}

#[test]
fn writes_that_the_leader_has_not_logged_are_forwarded_again_after_a_sync() {
    let mut harness = syncing_follower();
    harness.finish_sync(CONN1);
    harness.handle_event(ReplicaEvent::Submit(vec![submission(1), submission(2)]));
    harness.handle_event(Event::Closed(CONN1));
    harness.advance(Micros::millis(100));
    harness.take_actions();
    harness.rejoin_leader(CONN2);
    harness.finish_sync(CONN2);
    assert!(harness.has_note(&Note::Resubmitted(2)));
    assert!(
        harness.has_sent(|msg| matches!(msg, Message::Forward { requests } if requests.len() == 2))
    );
}

#[test]
fn checkpoint_that_ends_during_an_installation_does_not_prune_the_replaced_log() {
    let mut config = Config::new(n(1));
    config.limits.checkpoint_entries = 1;
    let mut harness = start_sync(NodeHarness::with_committed(config, 0, t(1, 1)));
    assert!(harness.upcalls.contains(&Upcall::Checkpoint(initial_log_end(0))));
    harness.defer_writes = true;
    harness.receive(CONN1, snapshot_message(2, 5));
    harness.receive(CONN1, snapshot_chunk(0, b"", true));
    harness.finish_verification(true);
    harness.handle_event(Event::Sealed(harness.last_stage_id()));
    assert!(harness.has_installed_snapshot());
    harness.take_actions();
    harness.handle_event(Event::Checkpointed(t(1, 1)));
    // A journal cannot be replayed if it prunes to a position from before the snapshot.
    let writes_record = |action: &Action| matches!(action, Action::Persist { .. });
    assert!(!harness.actions.iter().any(writes_record), "{:?}", harness.actions);
}

#[test]
fn pending_read_of_a_snapshot_is_listed_with_its_current_connection() {
    let (mut harness, _) = leader_sending_snapshot();
    assert_eq!(harness.node.snapshot_reads(), [(CONN2, Some(CONN2))]);
    harness.handle_event(Event::Closed(CONN2));
    assert_eq!(harness.node.snapshot_reads(), [(CONN2, None)]);
}

#[test]
fn ack_of_unsent_snapshot_data_closes_the_connection() {
    for (upto, done) in [(1, false), (0, true)] {
        let (mut harness, _) = leader_sending_snapshot();
        harness.receive(CONN2, Message::SnapshotChunkAck { upto, done });
        let why = CloseReason::Fault(PeerFault::Chunk(upto));
        assert!(harness.actions.contains(&Action::Close { conn: CONN2, why }), "{upto} {done}");
    }
}

#[test]
fn a_chunk_stored_without_a_leader_does_not_block_later_acks() {
    for is_stored in [false, true] {
        let mut harness = syncing_follower();
        harness.receive(CONN1, snapshot_message(2, 5));
        let stream = encode_stream(&snapshot_items(2, 100));
        harness.receive(CONN1, snapshot_chunk(0, &stream[..150], false));
        harness.handle_event(Event::Closed(CONN1));
        if is_stored {
            harness.handle_event(Event::Staged { stage: harness.last_stage_id(), parts: 1 });
        }
        harness.rejoin_leader(CONN2);
        harness.receive(CONN2, Message::SnapshotResume { at: t(2, 5), from: 150 });
        // This chunk completes no item, so its acknowledgement waits only for the first chunk.
        harness.receive(CONN2, snapshot_chunk(150, &stream[150..200], false));
        assert_eq!(harness.has_acked_chunk(200, false), is_stored);
    }
}

#[test]
fn the_progress_of_a_snapshot_is_logged_every_five_seconds() {
    let mut harness = syncing_follower();
    harness.receive(CONN1, snapshot_message(2, 5));
    let chunk = encode_stream(&snapshot_items(1, 10));
    let mut bytes = 0;
    let mut report_times_ms = Vec::new();
    for parts in 1..=20 {
        harness.advance(Micros::millis(500));
        harness.receive(CONN1, snapshot_chunk(bytes, &chunk, false));
        bytes += chunk.len() as u64;
        harness.handle_event(Event::Staged { stage: harness.last_stage_id(), parts });
        if harness.has_note(&Note::Installing { leader: n(3), bytes }) {
            report_times_ms.push(harness.now_micros / 1_000);
        }
    }
    assert_eq!(report_times_ms, [5_000, 10_000]);
}
