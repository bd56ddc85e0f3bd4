//! The role of a follower: connecting to a leader and disconnecting from it. The submodules handle
//! the leader's messages.

mod broadcast;
mod joined;
mod receiving;
mod sync;

use crate::words::{ConnId, Instant, NodeId, Round};
use crate::zab::ballot::own;
use crate::zab::cx::{Cx, Next};
use crate::zab::error::{CloseReason, HaltReason, PeerFault};
use crate::zab::ledger::Duty;
use crate::zab::message::{Candidate, Message, Rejection, Stance, Vote};
use crate::zab::note::{LeaveReason, Note};
use crate::zab::state::State;
use crate::zab::status::Obstacle;
use joined::{Joined, Stage, Sync};

/// The number of refused connections after which a follower looks for another leader.
const REFUSALS: u32 = 3;

/// The role of a node that follows a leader, or tries to connect to it.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(crate) struct Following {
    pub(crate) leader: NodeId,
    round: Round,
    candidate: Candidate,
    /// The last time that bytes arrived from the leader, or the start of this role if none have
    /// arrived yet.
    heard: Instant,
    /// The number of failed connections: the leader's host refused them, or they were closed before
    /// LEADER-INFO arrived.
    refused: u32,
    /// A counter that grows when the connection or the disk makes progress. ALIVE messages report
    /// it to the leader.
    work: u64,
    /// True if the leader was named by its predecessor instead of elected.
    successor: bool,
    link: Link,
}

#[derive(Clone, PartialEq, Eq, Hash, Debug)]
#[expect(clippy::large_enum_variant, reason = "a node has one")]
enum Link {
    /// Not connected. If `again_at` is set, the next attempt to connect begins at that time.
    /// Otherwise an attempt is in progress.
    Dialling { again_at: Option<Instant> },
    /// Connected to the leader.
    Joined(Joined),
}

impl Link {
    /// Begins an attempt to connect. An attempt at a wrong address may get no answer at all. So if
    /// the leader has several possible addresses, the next attempt does not wait for this one.
    fn dial(cx: &mut Cx<'_>, leader: NodeId) -> Self {
        cx.connect(leader);
        let next_attempt = cx.now.at.after(cx.s.cfg.timeouts.resend_max);
        let again_at = cx.s.ensemble.has_several_addresses(leader).then_some(next_attempt);
        Self::Dialling { again_at }
    }
}

impl Following {
    /// Follows the leader that this vote names.
    pub(crate) fn start(cx: &mut Cx<'_>, vote: &Vote) -> Self {
        let leader = vote.candidate.node;
        cx.s.round = vote.round;
        let link = Link::dial(cx, leader);
        if let Stance::Leading(Some(epoch)) | Stance::Following(Some(epoch)) = vote.stance {
            cx.note(Note::Joins { leader, epoch });
        }
        Self {
            leader,
            round: vote.round,
            candidate: vote.candidate,
            heard: cx.now.at,
            refused: 0,
            work: 0,
            successor: false,
            link,
        }
    }

    /// Follows the successor that the previous leader has named. The timeout for connecting to it
    /// is shorter than after an election, because the successor already claims the next epoch.
    pub(crate) fn start_with_successor(cx: &mut Cx<'_>, leader: NodeId) -> Self {
        let candidate = Candidate { node: leader, ..own(cx.s) };
        let round = cx.s.round.next();
        let vote = cx.ballot(leader, None, Stance::Looking, round, candidate);
        Self { successor: true, ..Self::start(cx, &vote) }
    }

    #[cfg(feature = "explore")]
    pub(crate) fn rebase(&mut self, rebase: crate::zab::testing::rebase::Rebase) {
        rebase.instant(&mut self.heard);
        self.work = 0;
        match &mut self.link {
            Link::Dialling { again_at } => again_at.iter_mut().for_each(|at| rebase.instant(at)),
            Link::Joined(joined) => joined.rebase(rebase),
        }
    }

    fn joined(&self) -> Option<&Joined> {
        match &self.link {
            Link::Joined(joined) => Some(joined),
            Link::Dialling { .. } => None,
        }
    }

    pub(crate) fn deadline(&self, s: &State) -> Option<Instant> {
        let timer = match &self.link {
            Link::Dialling { again_at } => *again_at,
            Link::Joined(joined) => joined.bond().map(|bond| bond.alive_at),
        };
        Instant::earliest([timer, s.disk_hangs_at(), Some(self.silent_at(s))])
    }

    /// The time at which this node gives up on the leader, unless it hears from the leader first.
    fn silent_at(&self, s: &State) -> Instant {
        let serving = self.joined().filter(|joined| joined.is_serving()).and_then(Joined::terms);
        // The connection to a successor must open within the `sync` timeout. After that, the longer
        // `init` timeout applies, because the successor must write its promise to disk before it
        // sends LEADER-INFO.
        let first = match self.successor && self.joined().is_none() {
            true => s.cfg.timeouts.sync,
            false => s.cfg.timeouts.init,
        };
        let silence = serving.map_or(first, |terms| terms.silence);
        self.heard.after(silence)
    }

    pub(crate) fn is_serving(&self) -> bool {
        self.joined().is_some_and(Joined::is_serving)
    }

    /// The last time that this node heard from the leader; `None` unless this node is up to date.
    pub(crate) fn led(&self) -> Option<Instant> {
        self.is_serving().then_some(self.heard)
    }

    /// The leader's address for clients; empty while it is unknown.
    pub(crate) fn leader_addr(&self) -> &str {
        self.joined().and_then(Joined::terms).map_or("", |terms| &terms.client_addr)
    }

    /// True if the leader last reported that the ensemble has no room for more data.
    pub(crate) fn is_full(&self) -> bool {
        self.joined().and_then(Joined::bond).is_some_and(|bond| bond.full)
    }

    /// The reason why this node does not serve clients. `None` if it serves clients.
    pub(crate) fn obstacle(&self) -> Option<Obstacle> {
        let leader = self.leader;
        match self.joined().map(|joined| &joined.stage) {
            Some(Stage::Entered { serving: true, .. }) => None,
            Some(Stage::Syncing(_, Sync { snapshot: Some(incoming), .. })) => {
                Some(incoming.obstacle(leader))
            }
            _ => Some(Obstacle::CatchingUp { leader }),
        }
    }

    /// Creates the reply to the vote of a node that looks for a leader.
    pub(crate) fn ballot(&self, cx: &mut Cx<'_>, vote: &Vote) -> Vote {
        let (to, asked) = (vote.from, vote.stamp.asks);
        // The reply contains the epoch only if `to` can join the leader now. A learner must wait
        // until the leader is established, but a voter can join earlier.
        let is_voter = cx.s.ensemble.is_voter(to);
        let has_joined =
            |joined: &&Joined| joined.is_serving() || is_voter && joined.bond().is_some();
        let epoch = self.joined().filter(has_joined).and_then(Joined::terms).map(|it| it.epoch);
        // The elected node may not know that it has won, because votes were lost. If it has begun a
        // new round, this node must vote for it in that round. Otherwise the elected node would
        // never begin to lead.
        let is_unaware = to == self.leader && self.is_unanswered();
        let round = if is_unaware { self.round.max(vote.round) } else { self.round };
        cx.ballot(to, Some(asked), Stance::Following(epoch), round, self.candidate)
    }

    pub(crate) fn on_tick(&mut self, cx: &mut Cx<'_>) -> Next {
        if let Link::Dialling { again_at } = &mut self.link
            && again_at.take_if(|at| *at <= cx.now.at).is_some()
        {
            self.link = Link::dial(cx, self.leader);
        }
        planted!(NoHeartbeat => if self.is_serving() { self.heard = cx.now.at });
        if planted!(ServeOnHungDisk, cx.s.disk_hangs(cx.now.at) => false) {
            return Next::Look(LeaveReason::SlowDisk);
        }
        planted!(AcceptOnlySuccessor => if self.successor { self.heard = cx.now.at });
        if self.silent_at(cx.s) <= cx.now.at {
            let serving = self.is_serving();
            let why = if serving { LeaveReason::Silence } else { LeaveReason::InitTimeout };
            if self.is_unanswered() {
                cx.shun(self.leader);
            }
            return Next::Look(why);
        }
        if let Link::Joined(joined) = &mut self.link {
            joined.tell_alive(cx, self.work);
        }
        Next::Stay
    }

    /// True until LEADER-INFO has arrived from the leader.
    fn is_unanswered(&self) -> bool {
        self.joined().is_none_or(|it| it.stage == Stage::Greeting)
    }

    /// Records that the leader is alive, because part of a message has arrived.
    pub(crate) fn on_heard(&mut self, cx: &Cx<'_>, conn: ConnId) {
        if self.holds(conn) {
            self.heard = cx.now.at;
            self.work += 1;
        }
    }

    pub(crate) fn on_connected(&mut self, cx: &mut Cx<'_>, conn: ConnId, to: NodeId) {
        if to != self.leader || self.joined().is_some() {
            cx.close(conn, CloseReason::RoleChange);
            return;
        }
        self.link = Link::Joined(Joined::new(self.leader, conn));
        let info = cx.follower_info();
        cx.send(conn, Message::FollowerInfo(info));
    }

    /// Schedules the next attempt to connect to the leader.
    pub(crate) fn on_connect_failed(&mut self, cx: &Cx<'_>, to: NodeId) {
        if let Link::Dialling { again_at } = &mut self.link
            && to == self.leader
        {
            *again_at = Some(cx.now.at.after(cx.s.cfg.timeouts.redial));
        }
    }

    /// Handles a refused connection. The leader may just be restarting, so this node tries several
    /// times before it looks for another leader.
    pub(crate) fn on_refused(&mut self, cx: &mut Cx<'_>, to: NodeId) -> Next {
        if to != self.leader || self.joined().is_some() {
            return Next::Stay;
        }
        self.refused += 1;
        planted!(AcceptOnlySuccessor => if self.successor { self.refused = 0 });
        if self.refused >= REFUSALS {
            cx.shun(self.leader);
            return Next::Look(LeaveReason::Refused);
        }
        self.on_connect_failed(cx, to);
        Next::Stay
    }

    pub(crate) fn on_closed(&mut self, cx: &mut Cx<'_>, conn: ConnId) -> Next {
        if !self.holds(conn) {
            cx.note(Note::StaleConn(conn));
            return Next::Stay;
        }
        let unanswered = self.is_unanswered();
        if let Link::Joined(joined) = self.hang_up() {
            joined.park(cx);
        }
        if unanswered {
            return self.on_refused(cx, self.leader);
        }
        Next::Look(LeaveReason::Disconnected)
    }

    /// Removes the connection from this role. The caller must close the connection if it is still
    /// open.
    fn hang_up(&mut self) -> Link {
        core::mem::replace(&mut self.link, Link::Dialling { again_at: None })
    }

    /// The connection to the leader; `None` unless this node is up to date.
    pub(crate) fn reports_to(&self) -> Option<ConnId> {
        self.joined().filter(|joined| joined.is_serving()).map(|joined| joined.conn)
    }

    pub(crate) fn holds(&self, conn: ConnId) -> bool {
        self.joined().is_some_and(|joined| joined.conn == conn)
    }

    pub(crate) fn on_message(&mut self, cx: &mut Cx<'_>, msg: Message) -> Next {
        let Link::Joined(joined) = &mut self.link else {
            return Next::Stay;
        };
        self.heard = cx.now.at;
        self.work += u64::from(!matches!(msg, Message::Ping { .. }));
        let handled = match msg {
            Message::Rejected(why) => return self.on_rejected(cx, why),
            msg => joined.on_message(cx, msg),
        };
        handled.unwrap_or_else(|fault| self.fault(cx, fault))
    }

    fn fault(&mut self, cx: &mut Cx<'_>, fault: PeerFault) -> Next {
        if let Link::Joined(joined) = self.hang_up() {
            let conn = joined.conn;
            cx.note(Note::PeerFault { conn, fault: fault.clone() });
            cx.close(conn, CloseReason::Fault(fault));
            // A snapshot from a leader that broke the protocol is not resumed.
            if let Stage::Syncing(_, Sync { snapshot: Some(incoming), .. }) = joined.stage {
                incoming.drop(cx.out);
            }
        }
        Next::Look(LeaveReason::Fault)
    }

    fn on_rejected(&mut self, cx: &mut Cx<'_>, why: Rejection) -> Next {
        if let Rejection::NotBefore { epoch, wait } = why {
            cx.s.standing.wait(self.leader, epoch, cx.now.at, wait);
        }
        // The leader's rejection is enough to prove that this disk is an old copy, because the
        // leader knows what this node has acknowledged.
        let old = why == Rejection::OldDisk;
        match cx.denied(self.leader, why) {
            _ if old => Next::Halt(HaltReason::OldDisk),
            Next::Stay => Next::Look(LeaveReason::Rejected),
            next => next,
        }
    }

    /// Handles completed disk writes: performs each [`Duty`] that waited for them.
    pub(crate) fn on_duties(&mut self, cx: &mut Cx<'_>) {
        self.work += 1;
        match &mut self.link {
            Link::Joined(joined) => joined.on_duties(cx),
            Link::Dialling { .. } => {
                while let Some(duty) = cx.s.ledger.due() {
                    if let Duty::Logged(txid) = duty {
                        cx.logged(txid);
                    }
                }
            }
        }
    }

    /// Handles the application's verdict on a received snapshot.
    pub(crate) fn on_verified(&mut self, cx: &mut Cx<'_>, stage: u64, good: bool) -> Next {
        match &mut self.link {
            Link::Joined(joined) => match joined.on_verified(cx, stage, good) {
                Ok(()) => Next::Stay,
                Err(fault) => self.fault(cx, fault),
            },
            Link::Dialling { .. } => {
                cx.parked_verified(stage, good);
                Next::Stay
            }
        }
    }

    /// Handles the report that the state store has made a snapshot durable.
    pub(crate) fn on_sealed(&mut self, cx: &mut Cx<'_>, stage: u64) {
        self.gets_on(cx);
        match &mut self.link {
            Link::Joined(joined) => joined.on_sealed(cx, stage),
            Link::Dialling { .. } => cx.parked_sealed(stage),
        }
    }

    /// Records how many parts of a snapshot the state store has stored.
    pub(crate) fn on_staged(&mut self, cx: &mut Cx<'_>, stage: u64, parts: u64) {
        self.gets_on(cx);
        match &mut self.link {
            Link::Joined(joined) => joined.on_staged(cx, stage, parts),
            Link::Dialling { .. } => cx.parked_staged(stage, parts),
        }
    }

    /// Records progress of the state store.
    pub(crate) fn gets_on(&mut self, cx: &mut Cx<'_>) {
        self.work += 1;
        if let Link::Joined(joined) = &mut self.link {
            joined.gets_on(cx);
        }
    }

    /// Sends waiting client requests to the leader, if this node is up to date.
    pub(crate) fn pass_on(&mut self, cx: &mut Cx<'_>) {
        if let Link::Joined(joined) = &mut self.link
            && joined.is_serving()
        {
            joined.pass_on(cx);
        }
    }

    /// Sends waiting client writes to the leader, if this node is up to date and flow control
    /// allows it.
    pub(crate) fn pass_writes(&self, cx: &mut Cx<'_>) {
        if let Some(joined) = self.joined().filter(|joined| joined.is_serving()) {
            joined.pass_writes(cx);
        }
    }

    /// Closes the connection. Keeps a partly received snapshot, so that the next connection can
    /// resume it.
    pub(crate) fn leave(mut self, cx: &mut Cx<'_>) {
        if let Link::Joined(joined) = self.hang_up() {
            let conn = joined.conn;
            joined.park(cx);
            cx.close(conn, CloseReason::RoleChange);
        }
    }
}
