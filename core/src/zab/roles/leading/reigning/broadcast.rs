//! Broadcast: proposals, acknowledgements and commits.

use super::{Handled, Reigning};
use crate::words::{ConnId, Epoch, NodeId, Payload, Txid};
use crate::zab::cx::{Cx, Next};
use crate::zab::error::PeerFault;
use crate::zab::history::entry::{Body, Entry, Origin};
use crate::zab::message::Message;
use crate::zab::note::LeaveReason;
use crate::zab::roles::leading::rounds::Asker;
use crate::zab::state::State;
use alloc::vec::Vec;

impl Reigning {
    /// Proposes the writes of this node's clients, and requests the heartbeat round that their
    /// linearizable reads need.
    pub(crate) fn serve(&mut self, cx: &mut Cx<'_>) -> Next {
        if !self.established {
            return Next::Stay;
        }
        if let next @ (Next::Look(_) | Next::Halt(_)) = self.propose_what_fits(cx) {
            return next;
        }
        if let Some(question) = cx.s.requests.ask() {
            self.ask(cx, Asker::Own(question));
        }
        Next::Stay
    }

    /// Proposes commands that come from the application itself, not from a client.
    pub(crate) fn propose_commands(&mut self, cx: &mut Cx<'_>, commands: Vec<Payload>) -> Next {
        if !self.established || !self.accepts_commands() {
            return Next::Stay;
        }
        let bodies = commands.into_iter().map(|it| (None, Body::Command(it))).collect();
        self.propose(cx, bodies)
    }

    pub(super) fn next_txid(&self, s: &State) -> Option<Txid> {
        let last = s.log.last().txid;
        let next = if last.epoch() == self.epoch { last.next()? } else { Txid::first(self.epoch) };
        let fits = next.counter() <= s.cfg.limits.counter_max;
        planted!(CounterWraps => return Some(if fits { next } else { Txid::first(self.epoch) }));
        fits.then_some(next)
    }

    /// Appends entries to the log. Sends them to all followers to which the earlier entries were
    /// already sent.
    pub(super) fn propose(&mut self, cx: &mut Cx<'_>, bodies: Vec<(Option<Origin>, Body)>) -> Next {
        if bodies.is_empty() {
            return Next::Stay;
        }
        let before = cx.s.log.last();
        let mut end = before;
        let Some(mut txid) = self.next_txid(cx.s) else {
            return Next::Look(LeaveReason::CounterFull);
        };
        // If the entry numbers of this epoch run out, the remaining writes are not proposed. The
        // nodes that received them from clients send them to the next leader.
        let room = (cx.s.cfg.limits.counter_max - txid.counter()).saturating_add(1);
        let fits = usize::try_from(room).unwrap_or(usize::MAX);
        let all_fit = bodies.len() <= fits;
        let mut entries = Vec::with_capacity(bodies.len());
        for (origin, body) in bodies.into_iter().take(fits) {
            if origin.is_some() {
                self.last_write = txid;
            }
            let entry = Entry::new(end, txid, cx.now.wall, origin, body);
            end = entry.position();
            txid = txid.next().unwrap_or(txid);
            entries.push(entry);
        }
        self.spend_room(entries.iter().map(Entry::size).sum());
        cx.append(entries);
        planted!(LeaderCountsUnflushed => cx.s.durable = end.txid);
        self.broadcast(cx, before.txid);
        match self.advance(cx) {
            Next::Stay if !all_fit => Next::Look(LeaveReason::CounterFull),
            next => next,
        }
    }

    /// Sends the entries after `from` to all followers whose cursor is at `from`. Encodes each
    /// message only once for all followers.
    fn broadcast(&mut self, cx: &mut Cx<'_>, from: Txid) {
        let epoch = self.epoch;
        let limits = &cx.s.cfg.limits;
        let (window, max_bytes) = (limits.window_bytes, limits.writes_bytes());
        let mut cursor = from;
        loop {
            let mut to = Vec::new();
            let entries = cx.s.log.batch(cursor, cx.s.log.last().txid, max_bytes);
            let Some(last) = entries.last().map(|entry| entry.txid) else {
                break;
            };
            let bytes = entries.iter().map(Entry::size).sum();
            for (conn, follower) in self.followers.iter_mut().filter(|(_, it)| !it.busy) {
                if follower.feed.is_live_at(cursor, window) {
                    follower.feed.sent(last, bytes);
                    to.push(*conn);
                }
            }
            if to.is_empty() {
                break;
            }
            cx.send_all(to, Message::Propose { epoch, entries });
            cursor = last;
        }
    }

    pub(super) fn on_ack(
        &mut self,
        cx: &mut Cx<'_>,
        conn: ConnId,
        epoch: Epoch,
        upto: Txid,
    ) -> Handled {
        let node = self.hear(cx, conn, epoch)?;
        if !self.follower(conn)?.feed.on_ack(epoch, upto) {
            return Err(PeerFault::Beyond(upto));
        }
        self.remember(node, upto);
        self.pump(cx, conn);
        Ok(self.advance(cx))
    }

    /// Commits the entries of this epoch that a quorum has on disk, and tells the followers.
    /// Earlier entries were committed when this leader was established.
    pub(super) fn advance(&mut self, cx: &mut Cx<'_>) -> Next {
        if planted!(CommitOldEpochByCounting, !self.established => false) {
            return Next::Stay;
        }
        let at = |id: NodeId| {
            if id == cx.s.node() {
                return if self.entered { cx.s.durable } else { Txid::ZERO };
            }
            let peers = self.followers.values().filter(|follower| follower.guest.node == id);
            peers.map(|follower| follower.feed.matched).max().unwrap_or(Txid::ZERO)
        };
        let reached = cx.s.ensemble.watermark(at);
        planted!(RemovedLeaderCountsItself: reached = {
            cx.s.ensemble.watermark(|id| cx.or_itself(id, at(id)))
        });
        let own = planted!(CommitOldEpochByCounting, reached.epoch() == self.epoch => true);
        if own && reached > cx.s.commit {
            let was_pending = cx.s.ensemble.pending().is_some();
            cx.commit(reached);
            if was_pending && cx.s.ensemble.pending().is_none() {
                // Once the new membership is committed, later entries need only a majority of its
                // voters. Some of these entries may already have that majority, so count again.
                return self.advance(cx);
            }
        }
        self.tell_commits(cx);
        self.name_successor(cx);
        Next::Stay
    }

    /// Sends the commit index to each follower, but never beyond the last entry that was sent to
    /// the follower.
    fn tell_commits(&mut self, cx: &mut Cx<'_>) {
        let (epoch, commit) = (self.epoch, cx.s.commit);
        let mut to = Vec::new();
        for (conn, follower) in self.followers.iter_mut().filter(|(_, it)| it.is_ready()) {
            let upto = commit.min(follower.feed.pin());
            if upto > follower.told {
                follower.told = upto;
                match upto == commit {
                    true => to.push(*conn),
                    false => cx.send(*conn, Message::Commit { epoch, upto }),
                }
            }
        }
        if !to.is_empty() {
            cx.send_all(to, Message::Commit { epoch, upto: commit });
        }
    }
}
