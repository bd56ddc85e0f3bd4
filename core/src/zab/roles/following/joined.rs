//! A follower's connection to its leader: its stages, the dispatch of messages, and the discovery
//! phase.

use crate::words::{ConnId, Epoch, Instant, Micros, NodeId, Txid};
use crate::zab::cx::{Cx, Next};
use crate::zab::error::PeerFault;
use crate::zab::event::Action;
use crate::zab::history::entry::Entry;
use crate::zab::history::storage::Promise;
use crate::zab::incoming::Incoming;
use crate::zab::message::{EpochAck, Message};
use crate::zab::note::{LeaveReason, Note};
use crate::zab::rejections::Rejections;
use alloc::string::String;
use alloc::vec::Vec;

/// The maximum amount by which a leader's epoch can exceed the epoch that this node has promised.
/// Only a faulty leader exceeds this limit.
const LEADER_EPOCHS: u64 = 1 << 32;
/// The maximum time that a follower waits for a silent leader, whatever timeout the leader
/// announces.
const SILENCE_MAX: Micros = Micros::millis(60_000);

/// A follower's connection to its leader.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(super) struct Joined {
    pub(super) leader: NodeId,
    pub(super) conn: ConnId,
    pub(super) stage: Stage,
}

/// The stages of the protocol on this connection.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
#[expect(clippy::large_enum_variant, reason = "a node has one")]
pub(super) enum Stage {
    /// This node waits for LEADER-INFO.
    Greeting,
    /// This node is writing the promise of the leader's epoch to disk.
    Promising(Terms),
    /// This node has acknowledged the epoch, and receives the leader's history.
    Syncing(Bond, Sync),
    /// This node is writing the rest of the history to disk, up to this entry, and then the epoch.
    Entering(Bond, Txid),
    /// This node has the history and the epoch on disk. It serves clients once the leader allows
    /// it.
    Entered { bond: Bond, serving: bool },
}

/// The content of the leader's LEADER-INFO.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(super) struct Terms {
    pub(super) epoch: Epoch,
    pub(super) committed: Txid,
    pub(super) client_addr: String,
    /// The maximum time that an up-to-date follower waits for a silent leader.
    pub(super) silence: Micros,
}

/// The state of the connection after the epoch was acknowledged.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(super) struct Bond {
    pub(super) terms: Terms,
    /// True if the leader last reported that the ensemble has no room for more data.
    pub(super) full: bool,
    /// The time at which this node sends the next ALIVE, unless it answers a heartbeat first.
    pub(super) alive_at: Instant,
}

/// The progress of the synchronisation.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub(super) struct Sync {
    pub(super) snapshot: Option<Incoming>,
    /// True once the leader has sent entries that continue this node's log. This proves that the
    /// log was a prefix of the leader's log.
    pub(super) continues: bool,
    /// Entries of the history that arrived while the disk was busy. They are written together.
    pub(super) pending: Vec<Entry>,
    /// The last entry on disk, if its acknowledgement waits until the state store has caught up.
    pub(super) unacked: Option<Txid>,
}

impl Bond {
    /// Postpones the next ALIVE, because the node has just answered a heartbeat or sent ALIVE.
    pub(super) fn put_off_alive(&mut self, cx: &Cx<'_>) {
        self.alive_at = alive_at(cx);
    }
}

fn alive_at(cx: &Cx<'_>) -> Instant {
    cx.now.at.after(Micros::new(cx.s.cfg.timeouts.ping.get().saturating_mul(2)))
}

impl Joined {
    pub(super) const fn new(leader: NodeId, conn: ConnId) -> Self {
        Self { leader, conn, stage: Stage::Greeting }
    }

    #[cfg(feature = "explore")]
    pub(super) fn rebase(&mut self, rebase: crate::zab::testing::rebase::Rebase) {
        if let Some(bond) = self.bond_mut() {
            rebase.instant(&mut bond.alive_at);
        }
    }

    pub(super) const fn bond(&self) -> Option<&Bond> {
        match &self.stage {
            Stage::Greeting | Stage::Promising(_) => None,
            Stage::Syncing(bond, _) | Stage::Entering(bond, _) | Stage::Entered { bond, .. } => {
                Some(bond)
            }
        }
    }

    const fn bond_mut(&mut self) -> Option<&mut Bond> {
        match &mut self.stage {
            Stage::Greeting | Stage::Promising(_) => None,
            Stage::Syncing(bond, _) | Stage::Entering(bond, _) | Stage::Entered { bond, .. } => {
                Some(bond)
            }
        }
    }

    /// The content of LEADER-INFO, once it has arrived.
    pub(super) const fn terms(&self) -> Option<&Terms> {
        match (&self.stage, self.bond()) {
            (Stage::Promising(terms), _) | (_, Some(Bond { terms, .. })) => Some(terms),
            _ => None,
        }
    }

    /// Moves the current stage out, so that its content can be reused. The caller must set the next
    /// stage.
    pub(super) const fn leave_stage(&mut self) -> Stage {
        core::mem::replace(&mut self.stage, Stage::Greeting)
    }

    pub(super) fn is_serving(&self) -> bool {
        matches!(self.stage, Stage::Entered { serving: true, .. })
    }

    /// Keeps a partly received snapshot, so that a leader can resume the transfer.
    pub(super) fn park(self, cx: &mut Cx<'_>) {
        if let Stage::Syncing(_, Sync { snapshot: Some(incoming), .. }) = self.stage
            && let Some(parked) = incoming.park(cx.now.at)
        {
            cx.s.parked = Some(parked);
        }
    }

    pub(super) fn on_message(&mut self, cx: &mut Cx<'_>, msg: Message) -> Result<Next, PeerFault> {
        match msg {
            Message::LeaderInfo { epoch, version, commit, client_addr, ping, sync } => {
                if !cx.s.cfg.versions.contains(version) {
                    return Err(PeerFault::Version(version));
                }
                cx.out.push(Action::Speak { conn: self.conn, version });
                let silence = sync.max(ping.doubled(SILENCE_MAX)).max(cx.s.cfg.timeouts.ping);
                let silence = silence.min(SILENCE_MAX);
                let terms = Terms { epoch, committed: commit, client_addr, silence };
                return self.on_leader_info(cx, terms);
            }
            Message::Truncate { to } => return self.on_truncate(cx, to),
            Message::NewLeader { epoch, end } => return self.on_new_leader(cx, epoch, end),
            Message::Snapshot(head) => self.on_snapshot(cx, head)?,
            Message::SnapshotResume { at, from } => self.on_resume(cx, at, from)?,
            Message::SnapshotChunk { from, bytes, last } => {
                self.on_chunk(cx, from, &bytes, last)?
            }
            Message::LogEntries { entries } => return self.on_log_entries(cx, entries),
            Message::Propose { epoch, entries } => return self.on_propose(cx, epoch, entries),
            Message::Commit { epoch, upto } => self.on_commit(cx, epoch, upto)?,
            Message::UpToDate { epoch, commit, full } => {
                self.on_up_to_date(cx, epoch, (commit, full))?;
            }
            Message::Ping { epoch, nonce, commit, full } => {
                self.on_ping(cx, epoch, nonce, (commit, full))?;
            }
            Message::LeaderTransfer { epoch, successor } => {
                return self.on_transfer(cx, epoch, successor);
            }
            Message::ForwardRefused { seqs, why } => cx.s.requests.refused(&seqs, why, cx.out),
            Message::ReadIndexAck { id, index } => {
                cx.s.requests.indexed(id, index);
                cx.s.requests.readable(cx.s.applied, cx.out);
            }
            Message::Rejected(_)
            | Message::FollowerInfo(_)
            | Message::EpochAck(_)
            | Message::EpochNack { .. }
            | Message::SnapshotChunkAck { .. }
            | Message::LogEntriesAck { .. }
            | Message::NewLeaderAck { .. }
            | Message::Ack { .. }
            | Message::Pong { .. }
            | Message::Alive { .. }
            | Message::Forward { .. }
            | Message::Report { .. }
            | Message::ReadIndex { .. } => {
                return Err(PeerFault::Unexpected("a follower's message"));
            }
        }
        Ok(Next::Stay)
    }

    /// Sends ALIVE if this node has answered no heartbeat for a while, for example during
    /// synchronisation.
    pub(super) fn tell_alive(&mut self, cx: &mut Cx<'_>, work: u64) {
        let conn = self.conn;
        let Some(bond) = self.bond_mut().filter(|bond| bond.alive_at <= cx.now.at) else { return };
        cx.send(conn, Message::Alive { epoch: bond.terms.epoch, work });
        bond.put_off_alive(cx);
    }

    /// Handles LEADER-INFO: promises the leader's epoch, unless this node has promised a higher
    /// one.
    ///
    /// If this node has promised the same epoch to another leader, it still follows this leader,
    /// but its acknowledgement does not count towards a quorum.
    fn on_leader_info(&mut self, cx: &mut Cx<'_>, terms: Terms) -> Result<Next, PeerFault> {
        if self.stage != Stage::Greeting {
            return Err(PeerFault::Unexpected("LEADER-INFO"));
        }
        let epoch = terms.epoch;
        if epoch == Epoch::ZERO {
            return Err(PeerFault::Unexpected("an epoch of nobody"));
        }
        let accepted = cx.s.accepted();
        if epoch.get() - accepted.get().min(epoch.get()) > LEADER_EPOCHS {
            return Err(PeerFault::EpochTooFar(epoch));
        }
        // This leader accepts this node, so earlier rejections by other members are obsolete.
        cx.s.rejections = Rejections::default();
        if epoch < accepted {
            cx.send(self.conn, Message::EpochNack { accepted });
            return Ok(Next::Look(LeaveReason::HigherEpoch(accepted)));
        }
        let held = cx.s.promise.filter(|promise| promise.epoch == epoch);
        let counted = held.is_none_or(|promise| promise.leader == self.leader);
        planted!(AckEpochToAnother: counted = true);
        cx.note(Note::EpochAccepted { epoch, leader: self.leader, counted });
        if held.is_none() {
            cx.promise(Promise { epoch, leader: self.leader });
            planted!(PromiseInMemory => { self.acknowledge_epoch(cx, terms, counted); return Ok(Next::Stay) });
            self.stage = Stage::Promising(terms);
            return Ok(Next::Stay);
        }
        self.acknowledge_epoch(cx, terms, counted);
        Ok(Next::Stay)
    }

    /// Acknowledges the epoch, after the promise has become durable.
    pub(super) fn on_promised(&mut self, cx: &mut Cx<'_>) {
        match self.leave_stage() {
            Stage::Promising(terms) => self.acknowledge_epoch(cx, terms, true),
            stage => self.stage = stage,
        }
    }

    fn acknowledge_epoch(&mut self, cx: &mut Cx<'_>, terms: Terms, counted: bool) {
        let epoch = terms.epoch;
        planted!(EnterBeforeHistory => cx.enter_early(epoch));
        let ack = EpochAck {
            epoch,
            counted,
            current: cx.s.current,
            last: cx.s.log.last(),
            base: cx.s.log.base().at.txid,
            commit: cx.s.commit,
            staged: cx.s.parked.as_ref().map(Incoming::staged),
        };
        let bond = Bond { terms, full: false, alive_at: alive_at(cx) };
        self.stage = Stage::Syncing(bond, Sync::default());
        assert_eq!(ack.last.txid, cx.s.durable, "an epoch is acknowledged with a quiet disk");
        cx.send(self.conn, Message::EpochAck(ack));
    }
}
