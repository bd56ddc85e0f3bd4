//! Flow control for writes. The leader proposes only as much as its own disk and those of a quorum
//! can absorb.
//!
//! Writes that arrive while the leader's disk is busy are proposed together, because a few large
//! proposals need much less processor time than many small ones.
//!
//! Followers forward their clients' writes, and limit the total size of the writes in flight. The
//! leader queues forwarded writes, and refuses those that have waited too long.

use super::{Handled, Reigning};
use crate::words::{ConnId, NodeId, RefuseReason};
use crate::zab::cx::{Cx, Next};
use crate::zab::history::entry::{Body, Origin};
use crate::zab::message::{Forwarded, Message};
use crate::zab::state::State;
use alloc::vec::Vec;

impl Reigning {
    /// True while the leader should collect more writes before it proposes them together: until its
    /// disk or a quorum has stored the writes proposed earlier, or the new writes reach the limit
    /// `batch_bytes`.
    fn is_collecting(&self, cx: &Cx<'_>) -> bool {
        let is_stored = cx.s.durable.max(cx.s.commit) >= self.last_write;
        let bytes = self.waiting.bytes() + cx.s.requests.held_bytes();
        !is_stored && bytes < cx.s.cfg.limits.batch_bytes
    }

    /// The number of bytes that the leader can propose now. It is limited by the room on this node,
    /// and on a quorum of the voters.
    fn room(&self, cx: &Cx<'_>) -> usize {
        let own = cx.s.room();
        if self.followers.values().all(|follower| follower.room.is_none()) {
            return own;
        }
        let reach = cx.s.ensemble.reach(|id| {
            if id == cx.s.node() {
                return u64::MAX;
            }
            let peers = self.ready().filter(|(_, follower)| follower.guest.node == id);
            peers.map(|(_, follower)| follower.room.unwrap_or(u64::MAX)).max().unwrap_or(0)
        });
        own.min(usize::try_from(reach).unwrap_or(usize::MAX))
    }

    /// True if the ensemble has no room for more data: the connected voters form a quorum, but
    /// those with free space do not.
    pub(crate) fn is_full(&self, s: &State) -> bool {
        let here = |id: NodeId, full: bool| {
            if id == s.node() {
                return full || !s.is_short_of_space();
            }
            let mut peers = self.ready().filter(|(_, follower)| follower.guest.node == id);
            peers.any(|(_, follower)| full || !follower.full)
        };
        s.is_quorum(|id| here(id, true)) && !s.is_quorum(|id| here(id, false))
    }

    /// Subtracts the proposed bytes from the number of bytes that each follower can accept. The
    /// next report from the follower replaces this estimate.
    pub(super) fn spend_room(&mut self, bytes: usize) {
        for room in self.followers.values_mut().filter_map(|follower| follower.room.as_mut()) {
            *room = room.saturating_sub(bytes as u64);
        }
    }

    /// True while writes that followers have forwarded wait for flow control.
    pub(crate) fn holds_writes(&self) -> bool {
        !self.waiting.is_empty()
    }

    /// Proposes the waiting writes, unless the leader should collect more writes first.
    pub(crate) fn propose_what_fits(&mut self, cx: &mut Cx<'_>) -> Next {
        match self.is_collecting(cx) {
            true => Next::Stay,
            false => self.propose_waiting(cx),
        }
    }

    /// Proposes the waiting writes as far as flow control allows. If this node's own clients also
    /// have waiting writes, forwarded writes get only half of the available bytes.
    pub(super) fn propose_waiting(&mut self, cx: &mut Cx<'_>) -> Next {
        if planted!(ProposeEarly, !self.established => false) {
            return Next::Stay;
        }
        if planted!(ProposeAfterTransfer, self.is_transferring() => false) {
            return Next::Stay;
        }
        let mut room = self.room(cx);
        let half = if cx.s.requests.holds_writes() { room / 2 } else { 0 };
        let mut list: Vec<(Option<Origin>, Body)> = Vec::new();
        while room > half
            && let Some((_, request)) = self.waiting.pop_if(|_| true)
        {
            room = room.saturating_sub(request.body.len().max(1));
            list.push((Some(request.origin), Body::Command(request.body)));
        }
        let own = cx.s.requests.send_writes(room);
        list.extend(own.into_iter().map(|w| (Some(w.origin), Body::Command(w.body))));
        self.propose(cx, list)
    }

    /// Handles writes forwarded by a follower: queues the valid ones, and refuses the others.
    pub(super) fn on_forward(
        &mut self,
        cx: &mut Cx<'_>,
        conn: ConnId,
        mut requests: Vec<Forwarded>,
    ) -> Handled {
        let limits = &cx.s.cfg.limits;
        // Each write is checked separately, so that an invalid one does not affect the others.
        let is_large = |request: &mut Forwarded| request.body.len() > limits.command_bytes;
        let large: Vec<Forwarded> = requests.extract_if(.., is_large).collect();
        let knows = |request: &Forwarded| planted!(NumberUnsupported, (cx.s.cfg.knows.0)(&request.body) => true);
        let unsupported: Vec<Forwarded> = requests.extract_if(.., |it| !knows(it)).collect();
        if !large.is_empty() || !unsupported.is_empty() {
            // All writes of a message can share one buffer. Copy the accepted writes, so that the
            // buffer with the refused ones can be freed.
            requests.iter_mut().for_each(|request| request.body = request.body.alone());
        }
        let why = if !self.established {
            Some(RefuseReason::NoLeader)
        } else if self.waiting.bytes() >= limits.pending_bytes {
            Some(RefuseReason::Busy)
        } else {
            None
        };
        refuse(cx, conn, &large, RefuseReason::TooLarge);
        refuse(cx, conn, &unsupported, RefuseReason::Unsupported);
        if let Some(why) = why {
            refuse(cx, conn, &requests, why);
            return Ok(Next::Stay);
        }
        for request in requests {
            self.waiting.push(conn, cx.now.at, request);
        }
        Ok(self.propose_what_fits(cx))
    }

    /// Refuses forwarded writes that have waited for longer than the `disk` timeout.
    pub(super) fn refuse_late(&mut self, cx: &mut Cx<'_>) {
        let patience = cx.s.cfg.timeouts.disk;
        while let Some((conn, late)) =
            self.waiting.pop_if(|(_, since, _)| since.after(patience) <= cx.now.at)
        {
            let seqs = alloc::vec![late.origin];
            cx.send(conn, Message::ForwardRefused { seqs, why: RefuseReason::Busy });
        }
    }
}

/// Tells a follower that these writes were not executed and never will be.
fn refuse(cx: &mut Cx<'_>, conn: ConnId, requests: &[Forwarded], why: RefuseReason) {
    if !requests.is_empty() {
        let seqs = requests.iter().map(|request| request.origin).collect();
        cx.send(conn, Message::ForwardRefused { seqs, why });
    }
}
