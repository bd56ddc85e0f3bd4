//! Checks what nodes claim in messages, for example that they have stored an entry:
//! DurableBeforeAck (14), AckStaysTrue (15), NoOldAck (16). The data that supports a claim must be
//! durable before the message is sent.

use super::global_log::GlobalLog;
use super::quorum::has_history;
use crate::model::host::Host;
use crate::violation::{CheckResult, ensure};
use std::collections::BTreeMap;
use std::fmt::Debug;
use zabkeeper_core::types::{Epoch, NodeId, Txid};
use zabkeeper_core::zab::{EpochAck, Message, PeerState, Position, Vote};

/// Latest acknowledgement that each node has sent.
#[derive(Debug, Default)]
pub struct DurabilityChecker {
    last_acks: BTreeMap<NodeId, (Epoch, Position)>,
}

impl DurabilityChecker {
    /// Checks the claims in a message to a peer.
    pub fn on_send(
        &mut self,
        host: &Host,
        to: NodeId,
        msg: &Message,
        log: &GlobalLog,
    ) -> CheckResult {
        match msg {
            Message::Ack { epoch, upto } => self.check_ack(host, *epoch, *upto, "ACK", log),
            Message::NewLeaderAck { epoch, end, .. } => {
                self.check_ack(host, *epoch, *end, "NEW-LEADER-ACK", log)
            }
            Message::EpochAck(ack) => check_epoch_ack(host, to, ack),
            Message::LeaderInfo { epoch, .. } => check_offered_epoch_durable(host, *epoch),
            Message::Pong { epoch, .. } => check_pong(host, *epoch),
            Message::LogEntriesAck { upto } => {
                let last_durable = host.disk.journal_state.log.last().txid;
                ensure!(
                    *upto <= last_durable,
                    "DurableBeforeAck (14)",
                    "{} has {upto} of the history, it says, but its disk ends at {last_durable}",
                    host.id
                );
                Ok(())
            }
            Message::SnapshotChunkAck { upto, done: false } => {
                let staged = host.disk.durable_snapshot_bytes();
                ensure!(
                    staged.is_none_or(|staged| *upto <= staged),
                    "DurableBeforeAck (14)",
                    "{} has {upto} bytes of a state, it says, but stored are {staged:?}",
                    host.id
                );
                Ok(())
            }
            Message::Commit { upto, .. } => check_committed(host, *upto, "COMMIT", log),
            Message::UpToDate { commit, .. } => check_committed(host, *commit, "UP-TO-DATE", log),
            Message::Ping { commit, .. } => check_committed(host, *commit, "PING", log),
            // The read index may name an entry that is in the leader's log but not committed yet.
            // Reads with this index wait until the entry is committed.
            Message::ReadIndexAck { index, .. } => {
                ensure!(
                    *index <= host.issued_journal.log.last().txid
                        && log.proposed_position(*index).is_some(),
                    "NoUncommittedRead (22)",
                    "{} has reads wait for {index}, which it has not logged",
                    host.id
                );
                Ok(())
            }
            Message::Snapshot(head) => {
                ensure!(
                    log.committed_position(head.at.txid) == Some(head.at),
                    "TruncSafe (19)",
                    "{} sends a snapshot at {}, which is not committed so",
                    host.id,
                    head.at.txid
                );
                Ok(())
            }
            _ => Ok(()),
        }
    }

    fn check_ack(
        &mut self,
        host: &Host,
        epoch: Epoch,
        upto: Txid,
        kind: &str,
        log: &GlobalLog,
    ) -> CheckResult {
        let promised = host.issued_journal.promise.map_or(Epoch::ZERO, |promise| promise.epoch);
        ensure!(
            epoch >= promised,
            "NoOldAck (16)",
            "{} sends {kind} for {epoch} after it promised {promised}",
            host.id
        );
        let journal = &host.disk.journal_state;
        ensure!(
            journal.current == epoch,
            "DurableBeforeAck (14)",
            "{} sends {kind} for {epoch} but its disk is in {}",
            host.id,
            journal.current
        );
        let at = log.proposed_position(upto);
        ensure!(
            at.is_some_and(|at| has_history(journal, at)),
            "DurableBeforeAck (14)",
            "{} sends {kind} up to {upto} but its disk ends at {}",
            host.id,
            journal.log.last().txid
        );
        let (last_epoch, last_at) =
            self.last_acks.entry(host.id).or_insert((epoch, Position::ZERO));
        if let Some(at) = at
            && (epoch, at.txid) > (*last_epoch, last_at.txid)
        {
            *last_epoch = epoch;
            *last_at = at;
        }
        Ok(())
    }

    /// Checks that a node's disk still holds all entries that the node acknowledged. A node that
    /// has promised a newer epoch since then is exempt, because the leader of that epoch may
    /// truncate the node's log.
    pub fn check_acks_still_durable(&mut self, host: &Host, log: &GlobalLog) -> CheckResult {
        let Some((epoch, at)) = self.last_acks.get(&host.id).copied() else { return Ok(()) };
        let promised = host.disk.journal_state.promise.map_or(Epoch::ZERO, |promise| promise.epoch);
        if promised > epoch {
            self.last_acks.remove(&host.id);
            return Ok(());
        }
        ensure!(
            log.proposed_position(at.txid) == Some(at) && has_history(&host.disk.journal_state, at),
            "AckStaysTrue (15)",
            "{} acknowledged {} in {epoch}, but its disk ends at {} now",
            host.id,
            at.txid,
            host.disk.journal_state.log.last().txid
        );
        Ok(())
    }

    /// Forgets the acknowledgements of a wiped disk.
    pub fn on_disk_wiped(&mut self, node: NodeId) {
        self.last_acks.remove(&node);
    }
}

fn check_epoch_ack(host: &Host, to: NodeId, ack: &EpochAck) -> CheckResult {
    let journal = &host.disk.journal_state;
    let promise = journal.promise;
    ensure!(
        !ack.counted
            || promise.is_some_and(|promise| promise.epoch == ack.epoch && promise.leader == to),
        "DurableBeforeAck (14)",
        "{} promises {} to {to} but its disk holds the promise {promise:?}",
        host.id,
        ack.epoch
    );
    ensure!(
        ack.last == journal.log.last() && ack.current == journal.current,
        "DurableBeforeAck (14)",
        "{} reports its history as {} in {} but its disk ends at {} in {}",
        host.id,
        ack.last.txid,
        ack.current,
        journal.log.last().txid,
        journal.current
    );
    Ok(())
}

fn check_committed(host: &Host, upto: Txid, kind: &str, log: &GlobalLog) -> CheckResult {
    ensure!(
        log.committed_position(upto).is_some(),
        "TotalOrder (2)",
        "{} sends {kind} of {upto}, which is not committed",
        host.id
    );
    Ok(())
}

/// Checks that a candidate's vote for itself matches its durable state.
pub fn check_vote_durable(host: &Host, vote: &Vote) -> CheckResult {
    if vote.stance != PeerState::Looking || vote.candidate.node != host.id {
        return Ok(());
    }
    let journal = &host.disk.journal_state;
    ensure!(
        vote.candidate.epoch == journal.current && vote.candidate.txid == journal.log.last().txid,
        "DurableBeforeAck (14)",
        "{} stands for election with {} in {} but its disk ends at {} in {}",
        host.id,
        vote.candidate.txid,
        vote.candidate.epoch,
        journal.log.last().txid,
        journal.current
    );
    Ok(())
}

fn check_offered_epoch_durable(host: &Host, epoch: Epoch) -> CheckResult {
    let durable = host.disk.journal_state.promise;
    ensure!(
        durable.is_some_and(|promise| promise.epoch == epoch && promise.leader == host.id),
        "DurableBeforeAck (14)",
        "{} offers {epoch} but its disk holds the promise {durable:?}",
        host.id
    );
    Ok(())
}

fn check_pong(host: &Host, epoch: Epoch) -> CheckResult {
    let promised = host.issued_journal.promise.map_or(Epoch::ZERO, |promise| promise.epoch);
    ensure!(
        promised == epoch,
        "NoOldAck (16)",
        "{} answers a heartbeat of {epoch} after it promised {promised}",
        host.id
    );
    Ok(())
}
