//! Checks leadership transfers: the successor must have all entries of the epoch that the transfer
//! ends, and a transfer must not delay writes for long: TransferEndsInTime (70).

use crate::model::host::{Host, host_index};
use crate::violation::{CheckResult, ensure};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Debug;
use zabkeeper_core::replica::Input;
use zabkeeper_core::types::{Epoch, Instant, NodeId, Txid};
use zabkeeper_core::zab::{Action, EntryBody, Event, LeaveReason, Message, Node, Note, Record};
use zabkeeper_tree::api::Query;

/// The facts from before a step that [`TransferChecker::on_step`] needs.
#[derive(Clone, Copy, Debug)]
pub(crate) struct PreStepState {
    is_transferring: bool,
    is_tick: bool,
}

impl PreStepState {
    pub(crate) fn capture(node: &Node, input: &Input<Query>) -> Self {
        let is_tick = matches!(input, Input::Event(Event::Tick));
        Self { is_transferring: node.is_transferring(), is_tick }
    }
}

/// Leadership transfers in progress.
#[derive(Debug, Default)]
pub struct TransferChecker {
    /// For each node that leadership was transferred to, the epoch that the transfer ended. An
    /// element is removed when its node leads or looks for a leader.
    successors: BTreeMap<NodeId, Epoch>,
    /// The epochs in which a transfer has failed. Their leaders continued to propose entries, so a
    /// successor that took over too late may lack some.
    failed_transfer_epochs: BTreeSet<Epoch>,
    /// The last entry that each follower has acknowledged in each epoch.
    last_acked_txids: BTreeMap<(NodeId, Epoch), Txid>,
    /// For each epoch whose leader no longer votes, the time of the leader's first tick since then,
    /// on its own clock.
    leader_removal_times: BTreeMap<Epoch, Instant>,
}

impl TransferChecker {
    /// Checks the step of a leader. Writes wait during a transfer, so the leader must not prolong
    /// it with commands of its own. A leader that no longer votes has time for only one transfer.
    pub(crate) fn on_step(
        &mut self,
        host: &Host,
        before: PreStepState,
        actions: &[Action],
        now: Instant,
    ) -> CheckResult {
        let Some(node) = host.process.as_ref().map(|process| process.node()) else {
            return Ok(());
        };
        let Some(epoch) = node.leader_epoch().filter(|_| node.is_established()) else {
            return Ok(());
        };
        ensure!(
            !(before.is_transferring && node.is_transferring() && actions.iter().any(logs_command)),
            "TransferEndsInTime (70)",
            "{} proposes a command while it transfers its leadership",
            host.id
        );
        if node.ensemble().is_voter(host.id) {
            self.leader_removal_times.remove(&epoch);
        } else if before.is_tick {
            let elapsed = now.since(*self.leader_removal_times.entry(epoch).or_insert(now));
            ensure!(
                elapsed <= host.config.timeouts.sync,
                "TransferEndsInTime (70)",
                "{} still leads {} us after it has ceased to vote",
                host.id,
                elapsed.get()
            );
        }
        Ok(())
    }

    /// Checks that a leader names only a successor that has acknowledged the leader's whole log.
    pub fn on_send(&mut self, host: &Host, to: NodeId, msg: &Message) -> CheckResult {
        match *msg {
            Message::Ack { epoch, upto } | Message::NewLeaderAck { epoch, end: upto, .. } => {
                let acknowledged = self.last_acked_txids.entry((host.id, epoch)).or_default();
                *acknowledged = upto.max(*acknowledged);
            }
            Message::LeaderTransfer { epoch, successor } if successor == to => {
                let acknowledged =
                    self.last_acked_txids.get(&(to, epoch)).copied().unwrap_or_default();
                let last = host.issued_journal.log.last().txid;
                ensure!(
                    acknowledged >= last,
                    "a successor is up to date",
                    "{} names {to} as its successor, which has acknowledged {acknowledged} of {last}",
                    host.id
                );
            }
            _ => {}
        }
        Ok(())
    }

    /// Checks a transition of a node.
    pub fn on_note(&mut self, hosts: &[Host], node: NodeId, note: &Note) -> CheckResult {
        match note {
            Note::LeadershipTransferred { epoch, to }
                if *to == node && !self.failed_transfer_epochs.contains(epoch) =>
            {
                self.successors.insert(node, *epoch);
            }
            Note::TransferFailed { .. } => {
                let epoch = hosts[host_index(node)].issued_journal.current;
                self.successors.retain(|_, ended_epoch| *ended_epoch != epoch);
                self.failed_transfer_epochs.insert(epoch);
            }
            Note::SteppedDown { why: LeaveReason::Behind(other), .. } => {
                let Some(ended_epoch) = self.successors.remove(&node) else { return Ok(()) };
                let host = &hosts[host_index(*other)];
                ensure!(
                    host.issued_journal.current > ended_epoch
                        || host.disk_replaced
                        || host.has_foreign_disk,
                    "a successor is up to date",
                    "{node} was to lead after {ended_epoch}, but lacks entries of it that {other} has"
                );
            }
            Note::Looking { .. } | Note::Established { .. } | Note::LeftLeader { .. } => {
                self.successors.remove(&node);
            }
            _ => {}
        }
        Ok(())
    }
}

fn logs_command(action: &Action) -> bool {
    let Action::Persist { record: Record::Append { entries, .. }, .. } = action else {
        return false;
    };
    entries.iter().any(|entry| matches!(entry.body, EntryBody::Command(_)))
}
