//! The state, outputs and clock with which a unit test drives a single role.

use crate::types::{
    ClusterId, ConnId, Epoch, Incarnation, Micros, NodeId, Now, Txid, Version, WallTime,
};
use crate::zab::config::Config;
use crate::zab::context::Context;
use crate::zab::error::CloseReason;
use crate::zab::event::{Action, Actions};
use crate::zab::history::entry::{Entry, EntryBody, Position};
use crate::zab::history::log::Log;
use crate::zab::history::record::{EpochPromise, Identity, LogBase, RecoveredState};
use crate::zab::membership::change_status::MemberChanges;
use crate::zab::membership::config::Membership;
use crate::zab::membership::member::{Member, MemberKind};
use crate::zab::message::{EpochAck, FollowerInfo, Message};
use crate::zab::state::{IdentifiedPeer, NodeState};
use alloc::sync::Arc;
use alloc::vec::Vec;

pub(crate) const VOTERS: [u32; 5] = [1, 2, 3, 4, 5];
pub(crate) const LEARNER: u32 = 6;
/// The counter of the last entry in a new context's log.
pub(crate) const LOG_END: u64 = 5;

pub(crate) fn node(id: u32) -> NodeId {
    NodeId::new(id)
}

pub(crate) fn conn(id: u32) -> ConnId {
    ConnId::new(id.into())
}

/// A txid of epoch 1.
pub(crate) fn txid(counter: u64) -> Txid {
    Txid::new(Epoch::new(1), counter).unwrap()
}

/// Has the nodes 1 to 6. Those that are no `voters` are learners.
pub(crate) fn membership(version: u64, voters: &[u32]) -> Arc<Membership> {
    let member = |id| {
        let kind = if voters.contains(&id) { MemberKind::Voter } else { MemberKind::Learner };
        (node(id), Member { kind, ..Member::initial("host:1", "host:2") })
    };
    let members = (1..=LEARNER).map(member).collect();
    let changes = MemberChanges { last_id: node(LEARNER), ..MemberChanges::default() };
    Arc::new(Membership::new(txid(version), ClusterId::new(9), members).with_changes(changes))
}

pub(crate) struct TestContext {
    pub(crate) state: NodeState,
    pub(crate) out: Actions,
    pub(crate) now: Now,
}

impl TestContext {
    /// A node in epoch 1, whose log begins with the membership of [`VOTERS`].
    pub(crate) fn new(id: u32) -> Self {
        let (members, epoch) = (membership(1, &VOTERS), Epoch::new(1));
        let identity = Identity {
            list: members.list_digest(),
            node: node(id),
            incarnation: Incarnation::new(1),
        };
        let disk = RecoveredState {
            promise: Some(EpochPromise { epoch, leader: node(1) }),
            current: epoch,
            ..RecoveredState::fresh(identity, members.clone())
        };
        let log = Log::new(LogBase { at: Position::ZERO, membership: members });
        let state = NodeState::new(Config::new(node(id)), disk, log, 1);
        let mut test = Self { state, out: Actions::new(), now: Now::default() };
        (1..=LOG_END).for_each(|counter| test.append(txid(counter)));
        test
    }

    pub(crate) fn cx(&mut self) -> Context<'_> {
        Context { state: &mut self.state, out: &mut self.out, now: self.now }
    }

    pub(crate) fn append(&mut self, txid: Txid) {
        let body = EntryBody::Command([0; 100].as_slice().into());
        let entry = Entry::new(self.state.log.last(), txid, WallTime::default(), None, body);
        self.state.log.append(entry).unwrap();
        self.state.durable_txid = txid;
    }

    pub(crate) fn advance(&mut self, duration: Micros) {
        self.now.at = self.now.at.after(duration);
    }

    pub(crate) fn complete_writes(&mut self) {
        self.state.io.complete_writes(self.state.io.last_issued(), self.now.at);
    }

    /// Another node with the same disk content.
    pub(crate) fn peer(&mut self, id: u32) -> IdentifiedPeer {
        let info = FollowerInfo { node: node(id), ..self.cx().follower_info() };
        IdentifiedPeer { info, version: Version::FIRST }
    }

    /// A promise of epoch 2 by a node whose log ends at this counter.
    pub(crate) fn epoch_ack(&self, counter: u64) -> EpochAck {
        let unknown = Position { txid: txid(counter), ..Position::ZERO };
        EpochAck {
            epoch: Epoch::new(2),
            counted: true,
            current: Epoch::new(1),
            last: self.state.log.position_at(unknown.txid).unwrap_or(unknown),
            base: Txid::ZERO,
            commit: Txid::ZERO,
            staged: None,
        }
    }

    /// Discards all actions so far, and returns what `select` picks from them.
    pub(crate) fn take<T>(&mut self, select: impl Fn(Action) -> Option<T>) -> Vec<T> {
        self.out.actions.drain(..).filter_map(select).collect()
    }

    pub(crate) fn take_messages(&mut self) -> Vec<Message> {
        self.take(|action| match action {
            Action::Send { msg, .. } => Some(msg),
            _ => None,
        })
    }

    pub(crate) fn take_closed(&mut self) -> Vec<(ConnId, CloseReason)> {
        self.take(|action| match action {
            Action::Close { conn, why } => Some((conn, why)),
            _ => None,
        })
    }
}
