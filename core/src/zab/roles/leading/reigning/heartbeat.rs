//! Heartbeats, and the linearizable reads that wait for a heartbeat round.

use super::{Handled, Reigning};
use crate::words::{ConnId, Epoch, NodeId, Txid};
use crate::zab::cx::{Cx, Next};
use crate::zab::error::PeerFault;
use crate::zab::message::Message;
use crate::zab::roles::leading::rounds::Asker;
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;

/// The number of heartbeat rounds after which the newest membership is sent again to members that
/// are not connected.
const INVITE: u64 = 16;

impl Reigning {
    /// Begins a heartbeat round: sends a heartbeat to every follower.
    ///
    /// A heartbeat can overtake earlier messages on its connection. So its commit index covers only
    /// entries that the follower has acknowledged.
    pub(super) fn ping(&mut self, cx: &mut Cx<'_>) {
        let (epoch, nonce) = (self.epoch, self.rounds.begin());
        let full = self.is_full(cx.s);
        let mut groups: BTreeMap<Txid, Vec<ConnId>> = BTreeMap::new();
        for (conn, follower) in &self.followers {
            let commit = follower.told.min(follower.feed.held());
            planted!(OldCommit: commit = follower.ack.commit.min(commit));
            groups.entry(commit).or_default().push(*conn);
        }
        for (commit, to) in groups {
            cx.send_all(to, Message::Ping { epoch, nonce, commit, full });
        }
        if nonce.is_multiple_of(INVITE) {
            self.invite_absent(cx);
        }
        self.answer_reads(cx);
    }

    /// Sends the newest membership to all members that are not connected.
    fn invite_absent(&self, cx: &mut Cx<'_>) {
        let here: BTreeSet<NodeId> = self.conns().map(|(_, guest)| guest.node).collect();
        let members = cx.s.ensemble.latest().members().keys();
        let is_absent = |node: &NodeId| *node != cx.s.node() && !here.contains(node);
        for node in members.copied().filter(is_absent).collect::<Vec<_>>() {
            cx.invite(node);
        }
    }

    pub(super) fn on_pong(
        &mut self,
        cx: &mut Cx<'_>,
        conn: ConnId,
        epoch: Epoch,
        nonce: u64,
        (room, full, activated): (Option<u64>, bool, Txid),
    ) -> Handled {
        let node = self.hear(cx, conn, epoch)?;
        let follower = self.follower(conn)?;
        (follower.room, follower.busy, follower.full) = (room, room == Some(0), full);
        follower.activated = activated;
        self.pump(cx, conn);
        if nonce > self.rounds.last() {
            return Err(PeerFault::Unexpected("an answer to a round to come"));
        }
        self.rounds.answer(node, nonce);
        self.answer_reads(cx);
        Ok(Next::Stay)
    }

    pub(super) fn on_read_index(&mut self, cx: &mut Cx<'_>, conn: ConnId, id: u64) -> Handled {
        if !self.established {
            return Err(PeerFault::Unexpected("READ-INDEX"));
        }
        self.ask(cx, Asker::Peer(conn, id));
        Ok(Next::Stay)
    }

    /// Makes all later linearizable reads wait until the entry `txid` is applied.
    pub(crate) fn delay_reads(&mut self, txid: Txid) {
        self.read_after = txid;
    }

    pub(super) fn ask(&mut self, cx: &mut Cx<'_>, asker: Asker) {
        let index = cx.s.commit.max(self.read_after);
        planted!(ReadWithoutRound => return self.answer_read(cx, asker, index));
        self.rounds.ask(asker, index);
        if self.rounds.is_wanted() {
            self.ping(cx);
        }
        self.answer_reads(cx);
    }

    /// Answers all reads that a quorum has confirmed. If other reads still need a heartbeat round,
    /// begins one.
    fn answer_reads(&mut self, cx: &mut Cx<'_>) {
        loop {
            let own = cx.s.identity.node;
            let confirmed = self.rounds.confirmed(|has| cx.s.is_quorum(|id| id == own || has(id)));
            if let Some((asker, index)) = confirmed {
                self.answer_read(cx, asker, index);
            } else if self.rounds.is_wanted() {
                return self.ping(cx);
            } else {
                return;
            }
        }
    }

    fn answer_read(&mut self, cx: &mut Cx<'_>, asker: Asker, index: Txid) {
        match asker {
            Asker::Own(question) => {
                cx.s.requests.indexed(question, index);
                cx.s.requests.readable(cx.s.applied, cx.out);
            }
            Asker::Peer(conn, id) if self.followers.contains_key(&conn) => {
                cx.send(conn, Message::ReadIndexAck { id, index });
            }
            Asker::Peer(..) => {}
        }
    }
}
