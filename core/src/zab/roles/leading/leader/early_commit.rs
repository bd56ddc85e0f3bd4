//! The leader's part of early commits. It acknowledges the entries on its own disk to followers that
//! form a quorum with it, and these commit them without waiting for a COMMIT.
//!
//! A client can then learn of an entry before the leader does. So the read index includes every
//! entry that a follower may have committed in this way.

use super::{FollowerConn, Leading, MessageResult};
use crate::types::{ConnId, Micros, Txid};
use crate::zab::context::{Context, Transition};
use crate::zab::message::{DECLINE_LEADER_ACKS, Message, REQUEST_LEADER_ACKS};
use alloc::vec::Vec;

impl Leading {
    /// Handles a follower's request for this leader's ACKs. The answer confirms no read, so it needs
    /// no heartbeat round, and precedes the first ACK.
    pub(super) fn on_acks_requested(
        &mut self,
        cx: &mut Context<'_>,
        conn: ConnId,
    ) -> MessageResult {
        self.follower_mut(conn)?.accepts_acks = true;
        let index = self.next_read_index(cx.state);
        cx.send(conn, Message::ReadIndexAck { id: REQUEST_LEADER_ACKS, index });
        Ok(Transition::Stay)
    }

    /// Handles a follower's promise to commit nothing more on this leader's ACKs. Its own ACKs have
    /// arrived before, so reads need not wait for the entries beyond these.
    pub(super) fn on_acks_declined(&mut self, cx: &mut Context<'_>, conn: ConnId) -> MessageResult {
        let epoch = self.epoch;
        let follower = self.follower_mut(conn)?;
        follower.accepts_acks = false;
        follower.ack_sent = follower.ack_sent.min(follower.progress.matched);
        // The follower ignores an ACK that is still in flight, for which a COMMIT may have been omitted.
        cx.send(conn, Message::Commit { epoch, upto: follower.commit_sent });
        let index = self.next_read_index(cx.state);
        let to = self.synced_followers().map(|(conn, _)| conn).collect();
        cx.send_all(to, Message::ReadIndexAck { id: DECLINE_LEADER_ACKS, index });
        self.read_index.lower_indexes(index);
        cx.state.requests.lower_read_indexes(index);
        cx.state.requests.release_ready_reads(cx.state.applied, cx.out);
        Ok(Transition::Stay)
    }

    /// The last entry that a connected follower may have committed early.
    pub(super) fn last_ack_sent(&self) -> Txid {
        self.followers.values().map(|follower| follower.ack_sent).max().unwrap_or_default()
    }

    /// Acknowledges the uncommitted entries on this node's disk, if every follower can commit them
    /// early. One that has to wait for the COMMIT would otherwise lag a whole round trip behind
    /// answered writes, and its clients' local reads would miss them.
    pub(super) fn broadcast_ack(&mut self, cx: &mut Context<'_>) {
        let durable = cx.state.durable_txid;
        mutant!(LeaderAcksUnflushed: durable = cx.state.log.last().txid);
        let is_changing = cx.state.ensemble.pending().is_some();
        mutant!(LeaderAcksDuringChange: is_changing = false);
        let can_commit_early = |follower: &FollowerConn| {
            let pair = [cx.state.node(), follower.peer.node];
            let is_quorum = cx.state.ensemble.committed().is_quorum(|id| pair.contains(&id));
            mutant!(LeaderAcksWithoutQuorum: is_quorum = cx.state.ensemble.is_voter(pair[1]));
            mutant!(LeaderAcksToLearner: is_quorum = is_quorum || !cx.state.ensemble.is_voter(pair[1]));
            follower.accepts_acks && !follower.latency.is_disk_late() && is_quorum
        };
        if durable <= cx.state.commit.index
            || is_changing
            || !self.is_epoch_durable
            || !cx.state.allows_early_commit
            || !self.followers.values().all(can_commit_early)
        {
            return;
        }
        let mut to = Vec::new();
        for (conn, follower) in &mut self.followers {
            // A follower that lacks entries because of flow control waits for the COMMIT.
            if follower.ack_sent < durable && durable <= follower.progress.last_sent() {
                follower.ack_sent = durable;
                to.push(*conn);
            }
        }
        cx.send_all(to, Message::Ack { epoch: self.epoch, upto: durable });
    }

    /// Compares the followers' disks. News of a write needs at least the shortest one-way delay to
    /// reach another node, so a disk may be that much slower than the fastest one.
    pub(super) fn check_follower_disks(&mut self, cx: &Context<'_>) {
        let latencies = || self.synced_followers().map(|(_, follower)| &follower.latency);
        let fastest = latencies().map(|latency| latency.flush_time(cx.now.at)).min();
        let round_trip = latencies().map(|latency| latency.round_trip()).min();
        let Some((fastest, round_trip)) = fastest.zip(round_trip) else { return };
        let limit = Micros::new(fastest.get() + round_trip.get() / 2);
        for follower in self.followers.values_mut() {
            follower.latency.check_disk(cx.now.at, limit);
        }
    }
}
