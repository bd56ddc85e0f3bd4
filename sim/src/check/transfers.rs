//! Checks leadership transfers: the successor must have all entries of the epoch that the transfer
//! ends.

use super::{Check, ensure};
use crate::world::host::Host;
use crate::world::place;
use std::collections::{BTreeMap, BTreeSet};
use zabkeeper_core::words::{Epoch, NodeId, Txid};
use zabkeeper_core::zab::{LeaveReason, Message, Note};

/// Leadership transfers in progress.
#[derive(Debug, Default)]
pub struct Transfers {
    /// For each node that leadership was transferred to, the epoch that the transfer ended. An
    /// element is removed when its node leads or looks for a leader.
    successors: BTreeMap<NodeId, Epoch>,
    /// The epochs in which a transfer has failed. Their leaders continued to propose entries, so a
    /// successor that took over too late may lack some.
    failed: BTreeSet<Epoch>,
    /// The last entry that each follower has acknowledged in each epoch.
    acknowledged: BTreeMap<(NodeId, Epoch), Txid>,
}

impl Transfers {
    /// Checks that a leader names only a successor that has acknowledged the leader's whole log.
    pub fn sent(&mut self, host: &Host, to: NodeId, msg: &Message) -> Check {
        match *msg {
            Message::Ack { epoch, upto } | Message::NewLeaderAck { epoch, end: upto, .. } => {
                let acknowledged = self.acknowledged.entry((host.id, epoch)).or_default();
                *acknowledged = upto.max(*acknowledged);
            }
            Message::LeaderTransfer { epoch, successor } if successor == to => {
                let acknowledged = self.acknowledged.get(&(to, epoch)).copied().unwrap_or_default();
                let last = host.issued.log.last().txid;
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
    pub fn noted(&mut self, hosts: &[Host], node: NodeId, note: &Note) -> Check {
        match note {
            Note::LeadershipTransferred { epoch, to }
                if *to == node && !self.failed.contains(epoch) =>
            {
                self.successors.insert(node, *epoch);
            }
            Note::TransferFailed { .. } => {
                let epoch = hosts[place(node)].issued.current;
                self.successors.retain(|_, ended| *ended != epoch);
                self.failed.insert(epoch);
            }
            Note::SteppedDown { why: LeaveReason::Behind(other), .. } => {
                let Some(ended) = self.successors.remove(&node) else { return Ok(()) };
                let host = &hosts[place(*other)];
                ensure!(
                    host.issued.current > ended || host.wiped || host.foreign,
                    "a successor is up to date",
                    "{node} was to lead after {ended}, but lacks entries of it that {other} has"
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
