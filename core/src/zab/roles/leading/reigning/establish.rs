//! Establishment: the initial history and the epoch become durable on a quorum.

use super::{Follower, Handled, Reigning};
use crate::words::{ClusterId, ConnId, Epoch, Life, NodeId, Txid, Version};
use crate::zab::cx::{Cx, Next};
use crate::zab::error::PeerFault;
use crate::zab::history::entry::Body;
use crate::zab::membership::list::Membership;
use crate::zab::membership::lives::Recorded;
use crate::zab::membership::member::Addresses;
use crate::zab::message::Message;
use crate::zab::note::{LeaveReason, Note};
use alloc::collections::BTreeMap;
use alloc::sync::Arc;
use alloc::vec::Vec;

impl Reigning {
    /// Checks the epoch in a follower's message, and records that the follower is alive.
    pub(super) fn hear(
        &mut self,
        cx: &Cx<'_>,
        conn: ConnId,
        epoch: Epoch,
    ) -> Result<NodeId, PeerFault> {
        let node = self.follower(conn)?.guest.node;
        if epoch != self.epoch {
            return Err(PeerFault::Epoch { got: epoch, expected: self.epoch });
        }
        self.heard.insert(node, cx.now.at);
        Ok(node)
    }

    /// Handles NEW-LEADER-ACK: the initial history and the epoch are on the follower's disk.
    pub(super) fn on_new_leader_ack(
        &mut self,
        cx: &mut Cx<'_>,
        conn: ConnId,
        epoch: Epoch,
        (end, full): (Txid, bool),
    ) -> Handled {
        let node = self.hear(cx, conn, epoch)?;
        let follower = self.follower(conn)?;
        if !follower.feed.on_history_ack(epoch, end) {
            return Err(PeerFault::History(end));
        }
        follower.full = full;
        self.progress(cx, conn);
        self.remember(node, end);
        cx.note(Note::FollowerReady(node));
        if self.established {
            self.welcome(cx, conn);
            self.pump(cx, conn);
            return Ok(match self.record_lives(cx) {
                Next::Stay => self.advance(cx),
                next => next,
            });
        }
        Ok(self.establish(cx))
    }

    /// Records the last entry that a node has acknowledged. The record is kept when the node
    /// disconnects.
    pub(super) fn remember(&mut self, node: NodeId, upto: Txid) {
        let acked = self.office.acked.entry(node).or_default();
        *acked = (*acked).max(Some(upto));
    }

    /// The followers that have the history and the epoch on disk.
    pub(super) fn ready(&self) -> impl Iterator<Item = (ConnId, &Follower)> {
        let followers = self.followers.iter().map(|(conn, follower)| (*conn, follower));
        followers.filter(|(_, follower)| follower.is_ready())
    }

    /// Proposes a log entry with the current [`Life`] of each member that has entered this epoch.
    /// Once a node has this entry, it rejects a member that runs on an older copy of its disk.
    ///
    /// Skips members that have not entered this epoch yet. If a node enters no epoch during a life,
    /// it deletes that life from its disk at the next start. If the log contained the deleted life,
    /// the other nodes would wrongly reject the disk as an old copy.
    pub(super) fn record_lives(&mut self, cx: &mut Cx<'_>) -> Next {
        let peers = self.ready().map(|(_, follower)| (follower.guest.node, follower.guest.life));
        let own = self.entered.then(|| (cx.s.node(), cx.s.lives.present()));
        let members = cx.s.ensemble.latest().members();
        let present = peers.chain(own).filter(|(node, _)| members.contains_key(node));
        let new = present.filter_map(|(node, life)| {
            let known = cx.s.ensemble.life_of(node).map(|recorded| recorded.life);
            Some((node, life?)).filter(|_| known != life)
        });
        let lives: BTreeMap<NodeId, Life> = new.collect();
        if lives.is_empty() || self.has_successor() {
            return Next::Stay;
        }
        cx.note(Note::LivesProposed(lives.len()));
        self.propose(cx, alloc::vec![(None, Body::Lives(lives.into_iter().collect()))])
    }

    /// Lets a follower serve clients, and sends it the current commit index.
    fn welcome(&mut self, cx: &mut Cx<'_>, conn: ConnId) {
        let (epoch, full) = (self.epoch, self.is_full(cx.s));
        self.blind = self.blind.max(cx.now.at);
        if let Some(follower) = self.followers.get_mut(&conn) {
            follower.told = cx.s.commit.min(follower.feed.pin());
            let commit = planted!(OldCommit, follower.told => follower.ack.commit);
            cx.send(conn, Message::UpToDate { epoch, commit, full });
        }
    }

    /// Handles the report that the history and the epoch are on this node's own disk.
    pub(super) fn on_entered(&mut self, cx: &mut Cx<'_>) -> Next {
        self.entered = true;
        self.office.progress = cx.now.at;
        if self.established {
            return self.record_lives(cx);
        }
        self.establish(cx)
    }

    /// Establishes this leader once a quorum has the epoch and the whole initial history on disk.
    /// This commits the history, and allows the leader to propose new entries.
    pub(super) fn establish(&mut self, cx: &mut Cx<'_>) -> Next {
        let holds = |id| {
            let own = id == cx.s.node() && self.entered;
            own || self.ready().any(|(_, follower)| follower.guest.node == id)
        };
        if self.established || !cx.s.is_quorum(holds) {
            return Next::Stay;
        }
        self.established = true;
        let last = cx.s.log.last().txid;
        cx.note(Note::Established { epoch: self.epoch, last });
        cx.serves();
        cx.s.standing.forgive(cx.s.node());
        cx.commit(last);
        for conn in self.ready().map(|(conn, _)| conn).collect::<Vec<_>>() {
            self.welcome(cx, conn);
        }
        for conn in self.guests.keys().copied().collect::<Vec<_>>() {
            if let next @ (Next::Look(_) | Next::Halt(_)) = self.greet(cx, conn) {
                return next;
            }
        }
        cx.rejoin();
        if self.is_full(cx.s) || cx.s.is_short_of_space() {
            cx.s.requests.refuse_growing(cx.out);
        }
        if cx.s.ensemble.is_forming()
            && cx.s.ensemble.pending().is_none()
            && let next @ (Next::Look(_) | Next::Halt(_)) = self.propose_formation(cx)
        {
            return next;
        }
        match self.record_lives(cx) {
            Next::Stay => self.serve(cx),
            next => next,
        }
    }

    /// Proposes the first entry of the ensemble: the cluster id, the initial members, and the
    /// newest feature level that all of them support.
    fn propose_formation(&mut self, cx: &mut Cx<'_>) -> Next {
        let mut members = cx.s.ensemble.committed().members().clone();
        let Some(version) = self.next_txid(cx.s) else {
            return Next::Look(LeaveReason::CounterFull);
        };
        let own = (cx.s.node(), cx.s.identity.incarnation, cx.s.lives.present(), cx.client_addr());
        let others = self.conns().map(|(_, guest)| {
            (guest.node, guest.incarnation, guest.life, guest.client_addr.clone())
        });
        for (node, disk, life, client_addr) in others.chain([own]) {
            if let Some(member) = members.get_mut(&node) {
                if !client_addr.is_empty() {
                    member.addresses.set(Addresses::REQUEST, client_addr);
                }
                member.incarnation = Some(disk);
                member.life = life.map(|life| Recorded { at: version, life });
            }
        }
        let cluster = ClusterId::new(cx.s.rng.split(0).next_u64());
        let supported = self.conns().map(|(_, guest)| guest.version);
        let level = supported.fold(cx.s.cfg.versions.newest(), Version::min);
        let membership = Membership::new(version, cluster, members).with_level(level);
        let membership = Arc::new(membership);
        self.propose(cx, alloc::vec![(None, Body::Membership(membership))])
    }
}
