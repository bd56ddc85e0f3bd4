//! Sends a snapshot to one follower.
//!
//! The application freezes its state at one log position, and reads the frozen elements in order.
//! The leader sends the resulting byte stream in chunks. It keeps each chunk in memory until the
//! follower has acknowledged it, so that the transfer can resume after a lost connection.

use crate::types::{ConnId, Digest, Instant, Micros, Payload};
use crate::zab::context::Context;
use crate::zab::event::Upcall;
use crate::zab::history::entry::Position;
use crate::zab::membership::config::Membership;
use crate::zab::message::{Message, SnapshotHeader, SnapshotItem};
use crate::zab::snapshot::stream;
use crate::zab::state::RetentionHold;
use alloc::collections::VecDeque;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::mem;

/// The minimum size of a snapshot chunk in bytes, unless the message limit is lower.
const MIN_CHUNK_BYTES: usize = 4 << 10;
/// The size of each snapshot chunk in bytes, if the message limit is even lower.
const HARD_MIN_CHUNK_BYTES: usize = 64;
const INITIAL_CHUNK_BYTES: usize = 16 << 10;
/// If a connection breaks after it has delivered fewer than this number of snapshot chunks, the
/// chunk size is halved.
const MIN_CHUNKS_PER_CONN: u64 = 8;
/// If a snapshot chunk is acknowledged within this time, the chunk size doubles.
const FAST_ACK_THRESHOLD: Micros = Micros::millis(100);
/// If the acknowledgement of a snapshot chunk takes at least this time, the chunk size is halved.
const SLOW_ACK_THRESHOLD: Micros = Micros::millis(1000);

/// The transfer of one snapshot to a follower.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(crate) struct SnapshotSender {
    /// The application's id for the transfer: the connection on which the transfer began, even if
    /// it has continued on another one.
    id: ConnId,
    position: Position,
    membership: Arc<Membership>,
    /// True once the application has frozen its state for this transfer, or if the follower already
    /// has the whole snapshot.
    is_open: bool,
    /// Snapshot bytes that the application has read but that are not sent yet. One large element
    /// can fill thousands of chunks, so taking a chunk must not move the rest.
    unsent: VecDeque<u8>,
    is_reading: bool,
    is_fully_read: bool,
    /// Snapshot chunks sent but not yet acknowledged, oldest first.
    in_flight: VecDeque<SentChunk>,
    bytes_sent: u64,
    bytes_acked: u64,
    /// The offset in the snapshot at which the transfer on the current connection began.
    conn_start_offset: u64,
    chunk_bytes: usize,
}

#[derive(Clone, PartialEq, Eq, Hash, Debug)]
struct SentChunk {
    offset: u64,
    bytes: Payload,
    is_last: bool,
    sent_at: Instant,
}

impl SentChunk {
    fn end_offset(&self) -> u64 {
        self.offset + self.bytes.len() as u64
    }

    fn to_message(&self) -> Message {
        Message::SnapshotChunk { from: self.offset, bytes: self.bytes.clone(), last: self.is_last }
    }
}

impl SnapshotSender {
    /// Begins a transfer: asks the application to freeze its current state.
    pub(crate) fn open(cx: &mut Context<'_>, conn: ConnId) -> Self {
        cx.out.upcall(Upcall::OpenSnapshot(conn));
        let at = cx.state.applied;
        let mut sender = Self {
            id: conn,
            position: at,
            membership: cx.state.log.membership_at(at.txid),
            is_open: false,
            unsent: VecDeque::new(),
            is_reading: false,
            is_fully_read: false,
            in_flight: VecDeque::new(),
            bytes_sent: 0,
            bytes_acked: 0,
            conn_start_offset: 0,
            chunk_bytes: INITIAL_CHUNK_BYTES,
        };
        sender.clamp_chunk_size(cx.state.cfg.limits.message_bytes);
        sender
    }

    /// Resumes a transfer for a follower that already has all bytes of the snapshot. Only an empty
    /// last chunk still has to be sent. The caller must have checked that `at` is a position in
    /// this leader's history.
    pub(crate) fn resume_fully_received(
        cx: &mut Context<'_>,
        conn: ConnId,
        at: Position,
        bytes_received: u64,
    ) -> Self {
        cx.send(conn, Message::SnapshotResume { at: at.txid, from: bytes_received });
        Self {
            id: conn,
            position: at,
            membership: cx.state.log.membership_at(at.txid),
            is_open: true,
            unsent: VecDeque::new(),
            is_reading: false,
            is_fully_read: true,
            in_flight: VecDeque::new(),
            bytes_sent: bytes_received,
            bytes_acked: bytes_received,
            conn_start_offset: bytes_received,
            chunk_bytes: INITIAL_CHUNK_BYTES,
        }
    }

    pub(crate) fn id(&self) -> ConnId {
        self.id
    }

    /// The position of the last entry contained in the snapshot.
    pub(crate) fn position(&self) -> Position {
        self.position
    }

    /// The log entries that a follower needs after this snapshot.
    pub(crate) fn retention_hold(&self) -> RetentionHold {
        let credit_bytes = usize::try_from(self.bytes_acked).unwrap_or(usize::MAX);
        RetentionHold { after: self.position.txid, credit_bytes }
    }

    /// Announces the snapshot to the follower, after the application has frozen its state.
    pub(crate) fn on_opened(
        &mut self,
        cx: &mut Context<'_>,
        conn: ConnId,
        digest: Digest,
        bytes: u64,
    ) {
        self.is_open = true;
        let membership = self.membership.clone();
        mutant!(SnapshotWithOldMembership: membership = cx.state.log.base().membership.clone());
        mutant!(SnapshotOmitsLevel: membership = {
            Arc::new(Membership::clone(&membership).with_level(crate::types::Version::FIRST))
        });
        cx.send(
            conn,
            Message::Snapshot(SnapshotHeader { at: self.position, membership, digest, bytes }),
        );
    }

    /// Sends as many snapshot chunks as the flow-control window allows. Requests more data from the
    /// application if there is not enough for the next chunk.
    pub(crate) fn send_pending_chunks(&mut self, cx: &mut Context<'_>, conn: ConnId) {
        if !self.is_open {
            return;
        }
        let message_bytes = cx.state.cfg.limits.message_bytes;
        while (self.in_flight.len() as u64) < cx.state.cfg.limits.window_chunks.max(1)
            && !self.has_sent_last_chunk()
        {
            if self.unsent.len() < self.chunk_bytes && !self.is_fully_read {
                if !self.is_reading {
                    self.is_reading = true;
                    cx.out.upcall(Upcall::ReadSnapshot { conn: self.id, max_bytes: message_bytes });
                }
                return;
            }
            let size = self.chunk_bytes.min(self.unsent.len());
            let bytes = Payload::from(self.unsent.make_contiguous().split_at(size).0);
            self.unsent.drain(..size);
            let is_last = self.is_fully_read && self.unsent.is_empty();
            let chunk = SentChunk { offset: self.bytes_sent, bytes, is_last, sent_at: cx.now.at };
            self.bytes_sent = chunk.end_offset();
            cx.send(conn, chunk.to_message());
            self.in_flight.push_back(chunk);
        }
    }

    /// True if all snapshot chunks sent so far are acknowledged, and the next one waits for the
    /// application.
    pub(crate) fn is_waiting_for_read(&self) -> bool {
        self.in_flight.is_empty() && (!self.is_open || self.is_reading)
    }

    /// True while the application reads the next chunk of the snapshot.
    pub(crate) fn is_reading(&self) -> bool {
        self.is_reading
    }

    fn has_sent_last_chunk(&self) -> bool {
        self.in_flight.back().is_some_and(|chunk| chunk.is_last)
    }

    /// Appends elements to the snapshot stream. The application has read them from its frozen
    /// state.
    pub(crate) fn on_items_read(
        &mut self,
        cx: &mut Context<'_>,
        items: &[SnapshotItem],
        is_last: bool,
    ) {
        self.is_reading = false;
        let mut unsent = Vec::from(mem::take(&mut self.unsent));
        items.iter().for_each(|item| stream::encode_item(item, &mut unsent));
        self.unsent = unsent.into();
        self.is_fully_read = is_last;
        if is_last {
            self.close(cx);
        }
    }

    /// Tells the application to release the frozen state.
    pub(crate) fn close(&self, cx: &mut Context<'_>) {
        cx.out.upcall(Upcall::CloseSnapshot(self.id));
    }

    /// Handles a cumulative acknowledgement of stream bytes. Returns false if it contradicts what
    /// was sent.
    pub(crate) fn on_ack(&mut self, now: Instant, upto: u64, is_installed: bool) -> bool {
        if upto < self.bytes_acked
            || upto > self.bytes_sent
            || is_installed && !(self.has_sent_last_chunk() && upto == self.bytes_sent)
        {
            return false;
        }
        self.bytes_acked = upto;
        while let Some(chunk) =
            self.in_flight.pop_front_if(|chunk| chunk.end_offset() <= upto && !chunk.is_last)
        {
            let round_trip = now.since(chunk.sent_at);
            if round_trip <= FAST_ACK_THRESHOLD {
                self.chunk_bytes = self.chunk_bytes.saturating_mul(2);
            } else if round_trip >= SLOW_ACK_THRESHOLD {
                self.chunk_bytes /= 2;
            }
        }
        true
    }

    /// Keeps the chunk size between the minimum size of a chunk and the message limit.
    pub(crate) fn clamp_chunk_size(&mut self, message_bytes: usize) {
        let max_bytes = message_bytes.max(HARD_MIN_CHUNK_BYTES);
        self.chunk_bytes = self.chunk_bytes.clamp(MIN_CHUNK_BYTES.min(max_bytes), max_bytes);
    }

    /// True if the transfer can resume for a follower that already has the first `bytes_received`
    /// bytes of the snapshot at position `at`.
    pub(crate) fn can_resume(&self, at: Position, bytes_received: u64) -> bool {
        let is_in_range = self.bytes_acked <= bytes_received && bytes_received <= self.bytes_sent;
        self.is_open && self.position == at && is_in_range
    }

    /// Resumes the transfer on another connection. Skips the first `bytes_received` bytes, which
    /// the follower already has. Reduces the chunk size if the last connection delivered only a few
    /// chunks.
    pub(crate) fn resume(&mut self, cx: &mut Context<'_>, conn: ConnId, bytes_received: u64) {
        let mut unacked = Vec::new();
        self.in_flight.iter().for_each(|chunk| unacked.extend_from_slice(&chunk.bytes));
        let first_offset = self.in_flight.front().map_or(bytes_received, |chunk| chunk.offset);
        let skip_bytes =
            usize::try_from(bytes_received.saturating_sub(first_offset)).unwrap_or(usize::MAX);
        unacked.extend_from_slice(self.unsent.make_contiguous());
        self.unsent = unacked.split_off(skip_bytes.min(unacked.len())).into();
        self.in_flight.clear();
        if bytes_received.saturating_sub(self.conn_start_offset)
            < MIN_CHUNKS_PER_CONN * self.chunk_bytes as u64
        {
            self.chunk_bytes /= 2;
            self.clamp_chunk_size(cx.state.cfg.limits.message_bytes);
        }
        self.conn_start_offset = bytes_received;
        self.bytes_acked = bytes_received;
        self.bytes_sent = bytes_received;
        cx.send(conn, Message::SnapshotResume { at: self.position.txid, from: bytes_received });
    }
}
