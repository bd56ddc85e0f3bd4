//! A follower's part of early commits. If the leader and this node are a quorum, an entry is
//! committed once it is on both disks. The leader's ACK tells this node so one round trip before a
//! COMMIT could.
//!
//! The leader cannot know when this node commits such an entry, so all linearizable reads wait for
//! it. If this node's disk stalls, it therefore declines the leader's ACKs, which releases the reads.

use super::leader_conn::{FollowerPhase, LeaderAcks, LeaderConn};
use crate::types::{Epoch, Micros, Txid};
use crate::zab::context::Context;
use crate::zab::error::PeerFault;
use crate::zab::message::{DECLINE_LEADER_ACKS, Message, REQUEST_LEADER_ACKS};

/// Renewals of sessions are linearizable reads, so this is far below the shortest session timeout.
const STALLED_WRITE_THRESHOLD: Micros = Micros::millis(100);

impl LeaderConn {
    /// `None` unless this node serves clients.
    fn leader_acks_mut(&mut self) -> Option<&mut LeaderAcks> {
        match &mut self.phase {
            FollowerPhase::Broadcast { acked_epoch, is_serving: true } => {
                Some(&mut acked_epoch.leader_acks)
            }
            _ => None,
        }
    }

    /// Requests the leader's ACKs, or declines them while they wait for this node's disk.
    pub(super) fn update_leader_acks(&mut self, cx: &mut Context<'_>) {
        let conn = self.conn;
        let Some(acks) = self.leader_acks_mut() else { return };
        let is_stalled = cx.state.io.oldest_write_age(cx.now.at) >= STALLED_WRITE_THRESHOLD;
        match *acks {
            LeaderAcks::Declined if cx.state.allows_early_commit && !is_stalled => {
                *acks = LeaderAcks::Requested;
                cx.send(conn, Message::ReadIndex { id: REQUEST_LEADER_ACKS });
            }
            LeaderAcks::Accepted(upto) if is_stalled && upto > cx.state.commit.index => {
                mutant!(CommitAfterDeclining, *acks = LeaderAcks::Declined => ());
                cx.send(conn, Message::ReadIndex { id: DECLINE_LEADER_ACKS });
            }
            LeaderAcks::Declined | LeaderAcks::Requested | LeaderAcks::Accepted(_) => {}
        }
    }

    /// Handles the leader's answer to the request for its ACKs.
    pub(super) fn on_leader_acks_granted(&mut self) {
        if let Some(acks @ LeaderAcks::Requested) = self.leader_acks_mut() {
            *acks = LeaderAcks::Accepted(Txid::ZERO);
        }
    }

    /// Handles the leader's ACK, with which it also states that it forms a quorum with this node.
    pub(super) fn on_ack(
        &mut self,
        cx: &mut Context<'_>,
        epoch: Epoch,
        upto: Txid,
    ) -> Result<(), PeerFault> {
        self.require_entered_epoch(epoch)?;
        let acks = self.leader_acks_mut().ok_or(PeerFault::Unexpected("ACK"))?;
        if upto.epoch() != epoch || upto > cx.state.log.last().txid {
            return Err(PeerFault::Beyond(upto));
        }
        if let LeaderAcks::Accepted(acked) = acks {
            *acked = upto;
        }
        self.maybe_commit_early(cx);
        Ok(())
    }

    /// Commits the entries that are on the disks of both this node and the leader.
    pub(super) fn maybe_commit_early(&mut self, cx: &mut Context<'_>) {
        let Some(&mut LeaderAcks::Accepted(acked)) = self.leader_acks_mut() else { return };
        let upto = acked.min(cx.state.durable_txid);
        mutant!(CommitBeforeOwnFlush: upto = acked);
        mutant!(CommitWithoutLeaderAck: upto = if acked.is_zero() { upto } else { cx.state.durable_txid });
        cx.commit(upto);
    }
}
