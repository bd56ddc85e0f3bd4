//! Leader election over datagrams, similar to ZooKeeper's fast leader election.
//!
//! The result is only a hint. The winner must still collect promises, and check that no node in its
//! quorum has a longer history. So a lost, late or duplicated vote costs time, never data.

mod connections;
mod tally;

use crate::words::{ConnId, Epoch, Instant, Micros, NodeId, Round, Txid};
use crate::zab::ballot::own;
use crate::zab::cx::{Cx, Next};
use crate::zab::event::Action;
use crate::zab::fresh::Worth;
use crate::zab::message::{Candidate, Stance, Vote};
use crate::zab::note::{Note, Unready};
use crate::zab::state::{Newcomer, State};
use crate::zab::status::Obstacle;
use alloc::boxed::Box;
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;

/// The number of times that this node resends its vote before it abandons a round without a winner.
const STUCK: u32 = 4;
/// After this number of resends, candidates that do not hear from a majority rank last. They cannot
/// lead, so votes for them only block the election.
const DEAF_LAST: u32 = 3;
/// After this number of resends, refused connections do not affect the rank of a candidate.
/// Otherwise nodes that have seen different refusals might never agree.
const SHUN_LESS: u32 = 2;
/// The maximum number of rounds by which a vote can be ahead of this node. Votes further ahead are
/// ignored, because no real election can produce them.
const ROUNDS: u64 = 1 << 32;

/// The role of a node without a leader.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(crate) struct Looking {
    /// False until all earlier disk writes are durable. Before that, the node must not vote,
    /// because its vote could name entries that a crash would lose.
    ready: bool,
    /// The earliest time to report again why this node's vote does not count.
    word_at: Instant,
    vote: Candidate,
    /// The votes of other nodes in this round. Contains only the latest vote of each node.
    words: BTreeMap<NodeId, Word>,
    /// The latest vote of each node that leads or follows a leader, from any round.
    settled: BTreeMap<NodeId, Vote>,
    /// True if the ensemble is known to have formed, even if this node's log does not show it yet.
    /// Before an ensemble has formed, a candidate needs the votes of all voters. After that, a
    /// majority suffices.
    formed: bool,
    /// The candidate that has a quorum of votes, and the time at which it is elected unless better
    /// votes arrive before then.
    finalize: Option<(NodeId, Instant)>,
    /// The end of a back-off during which this node joins no leader.
    join_at: Option<Instant>,
    resend_at: Instant,
    backoff: Micros,
    /// The number of times that this node's vote was resent in this round.
    resends: u32,
    /// True if an earlier round ended without a result.
    stuck: bool,
    /// True if candidates that refused connections no longer rank last, because no candidate got a
    /// majority in time.
    trusts: bool,
    /// The nodes that this node has answered individually since it last sent its vote to all
    /// members, with the time of the answer.
    answered: BTreeMap<NodeId, Instant>,
    /// The nodes to which this node has sent the newest membership since it last sent its vote to
    /// all members.
    informed: BTreeSet<NodeId>,
    /// Followers that connected before the election ended, each with the time of its arrival. They
    /// stay connected if this node wins.
    pub(crate) early: BTreeMap<ConnId, (Newcomer, Instant)>,
    /// Members that were asked over TCP whether this node belongs to the ensemble. The value
    /// contains the connection, once it is open, and the time of the question.
    asking: BTreeMap<NodeId, (Option<ConnId>, Instant)>,
}

/// The latest vote of another node in this round.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
struct Word {
    /// The candidate for which the sender votes.
    vote: NodeId,
    /// The sender's description of itself as a candidate. Candidates are compared by their own
    /// descriptions, not by those in the votes of others.
    own: Candidate,
    /// True if the sender can be elected: it does not follow another node.
    stands: bool,
    /// True if the sender leads, or was elected and claims an epoch.
    leads: bool,
    abstains: bool,
    hears: bool,
    /// The version of the newest membership that the sender knows to be committed.
    membership: Txid,
}

impl Looking {
    /// Starts to look for a leader. The first round begins once all earlier disk writes are
    /// durable.
    pub(crate) fn start(cx: &mut Cx<'_>) -> Self {
        let vote = own(cx.s);
        let mut looking = Self {
            ready: false,
            word_at: cx.now.at.after(cx.s.cfg.timeouts.disk),
            vote,
            words: BTreeMap::new(),
            settled: BTreeMap::new(),
            formed: cx.s.cfg.joined.is_some(),
            finalize: None,
            join_at: None,
            resend_at: cx.now.at,
            backoff: cx.s.cfg.timeouts.resend_min,
            resends: 0,
            stuck: false,
            trusts: false,
            answered: BTreeMap::new(),
            informed: BTreeSet::new(),
            early: BTreeMap::new(),
            asking: BTreeMap::new(),
        };
        looking.begin_if_ready(cx);
        looking
    }

    #[cfg(feature = "explore")]
    pub(crate) fn rebase(&mut self, rebase: crate::zab::testing::rebase::Rebase, resend: Micros) {
        self.finalize.iter_mut().for_each(|(_, at)| rebase.instant(at));
        self.join_at.iter_mut().for_each(|at| rebase.instant(at));
        rebase.instant(&mut self.word_at);
        self.early.values_mut().for_each(|(_, at)| rebase.instant(at));
        self.asking.values_mut().for_each(|(_, at)| rebase.instant(at));
        self.answered.clear();
        self.resends = 0;
        self.resend_at = rebase.present().after(resend);
        self.backoff = resend;
    }

    pub(crate) fn deadline(&self, s: &State) -> Option<Instant> {
        let init = s.cfg.timeouts.init;
        let own = if self.ready { self.resend_at } else { self.word_at };
        let early = self.early.values().map(|(_, at)| at.after(init)).min();
        let asking = self.asking.values().map(|(_, at)| at.after(init)).min();
        let finalize = self.finalize.map(|(_, at)| at);
        [Some(own), finalize, self.join_at, early, asking].into_iter().flatten().min()
    }

    /// Begins the election round if the disk writes that delayed it are durable.
    pub(crate) fn on_persisted(&mut self, cx: &mut Cx<'_>) -> Next {
        self.begin_if_ready(cx);
        self.tally(cx)
    }

    pub(crate) fn on_tick(&mut self, cx: &mut Cx<'_>) -> Next {
        self.drop_mute(cx);
        self.say_why_not_ready(cx);
        if !self.ready {
            return Next::Stay;
        }
        if let next @ (Next::Follow(_) | Next::Lead) = self.tally(cx) {
            return next;
        }
        let again = self.resend_at <= cx.now.at;
        if (self.join_at.take_if(|at| *at <= cx.now.at).is_some() || again)
            && let Some(leader) = self.settled_leader(cx)
        {
            return Next::Follow(Box::new(leader));
        }
        if !again {
            return Next::Stay;
        }
        self.resends += 1;
        self.trusts |= self.resends >= SHUN_LESS && self.finalize.is_none();
        planted!(ShunForever => self.trusts = false);
        // Learners do not begin new rounds, because that would only disturb the voters' election.
        let votes = cx.s.ensemble.is_voter(cx.s.node());
        if self.resends > STUCK && votes && self.is_stuck(cx.s) {
            self.leave_round(cx);
            return Next::Stay;
        }
        self.backoff = self.backoff.doubled(cx.s.cfg.timeouts.resend_max);
        self.vote = self.best(cx);
        self.broadcast(cx);
        // A silent voter may not know that this node is a member, so this node sends it the newest
        // membership.
        for node in self.missing(cx.s) {
            cx.send_members(node);
        }
        if cx.s.is_forming() {
            let of = cx.s.ensemble.voters().count();
            cx.note(Note::Forming { missing: self.missing(cx.s), of });
        }
        self.tally(cx)
    }

    /// Reports why this node's vote does not count: the disk is slow, or the node is not a member.
    fn say_why_not_ready(&mut self, cx: &mut Cx<'_>) {
        let is_member = cx.s.ensemble.member(cx.s.node()).is_some();
        if self.word_at > cx.now.at || self.ready && is_member {
            return;
        }
        self.word_at = cx.now.at.after(cx.s.cfg.timeouts.disk);
        let oldest = cx.s.ledger.oldest().unwrap_or(cx.now.at);
        cx.note(Note::Unready(match is_member {
            true => Unready::Disk(cx.now.at.since(oldest)),
            false => Unready::NotVoter(cx.s.ensemble.committed().version()),
        }));
    }

    pub(crate) fn on_vote(&mut self, cx: &mut Cx<'_>, vote: Vote, worth: Worth) -> Next {
        if !self.ready {
            return Next::Stay;
        }
        planted!(AnyPacketDelaysVote => self.resend_at = cx.now.at.after(self.backoff));
        if !worth.counts() {
            self.answer_challenge(cx, &vote, worth);
            return Next::Stay;
        }
        self.formed |= !vote.membership.is_zero();
        match vote.stance {
            Stance::Looking => self.on_looking(cx, &vote, worth),
            Stance::Following(_) | Stance::Leading(_) => {
                if vote.round == cx.s.round {
                    self.words.insert(vote.from, Word::of(&vote));
                    self.review(cx);
                }
                self.settled.insert(vote.from, vote);
                self.join_at = cx.s.standing.paused(cx.now.at);
                if let Some(leader) = self.settled_leader(cx) {
                    return Next::Follow(Box::new(leader));
                }
            }
        }
        self.tally(cx)
    }

    /// Replies to a vote that does not count because its sender has not answered this node's
    /// challenge. The reply answers the sender's challenge, and repeats this node's challenge.
    pub(crate) fn answer_challenge(&self, cx: &mut Cx<'_>, vote: &Vote, worth: Worth) {
        if self.ready && worth == Worth::Nothing && cx.may_answer(vote.from) {
            let ballot = self.ballot(cx, vote.from, Some(vote.stamp.asks));
            cx.out.push(Action::Notify { to: vote.from, vote: ballot });
        }
    }

    fn on_looking(&mut self, cx: &mut Cx<'_>, vote: &Vote, worth: Worth) {
        // The sender looks for a leader, so its earlier vote as a leader or follower is obsolete.
        self.settled.remove(&vote.from);
        if vote.membership < cx.s.ensemble.latest().version() && self.informed.insert(vote.from) {
            cx.send_members(vote.from);
        }
        if vote.round.get().saturating_sub(cx.s.round.get()) > ROUNDS {
            return;
        }
        if vote.round < cx.s.round {
            return self.answer(cx, vote.from);
        }
        let later = vote.round > cx.s.round;
        if later {
            planted!(KeepVotesOfOldRound, self.words.clear() => ());
            // The sender has begun a new round. If this node has resent its vote many times, the
            // old round probably ended without a result.
            self.stuck |= self.resends >= DEAF_LAST;
            self.set_round(cx, vote.round);
        }
        self.words.insert(vote.from, Word::of(vote));
        let said = if later {
            self.vote = self.best(cx);
            self.broadcast(cx);
            true
        } else {
            self.review(cx)
        };
        let wrong = vote.candidate != self.vote;
        if !said && (wrong || worth == Worth::First) {
            self.answer(cx, vote.from);
        }
    }

    /// Votes for the best known candidate. If that changes this node's vote, sends the vote to all
    /// members and returns true.
    fn review(&mut self, cx: &mut Cx<'_>) -> bool {
        let best = self.best(cx);
        let other = best != self.vote;
        if other {
            self.vote = best;
            self.backoff = cx.s.cfg.timeouts.resend_min;
            self.broadcast(cx);
        }
        other
    }

    /// The best candidate among this node and those whose votes have arrived in this round.
    ///
    /// Candidates rank lower if they refused connections, or if no quorum joined them after an
    /// earlier election.
    fn best(&self, cx: &Cx<'_>) -> Candidate {
        let s = &*cx.s;
        let by_hearing = self.stuck || self.resends >= DEAF_LAST;
        // A candidate that lacks a committed membership change ranks behind the others, because no
        // quorum joins it.
        let newest = self.newest_membership(s);
        let rank = |own: Candidate, abstains: bool, hears: bool| {
            let last = abstains || !self.trusts && s.standing.shuns(own.node, cx.now.at);
            let by_epoch = planted!(VoteWithoutEpoch, own => cx.without_epoch(own));
            let complete = own.txid >= newest;
            let stands = may_lead(s, own, abstains, newest);
            (stands, complete, !by_hearing || hears, !last, by_epoch, own)
        };
        let me = rank(own(s), s.standing.abstains(cx.now.at), self.hears(s));
        let others = self.words.values().filter(|word| word.stands);
        let others = others.map(|word| rank(word.own, word.abstains, word.hears));
        others.fold(me, Ord::max).5
    }

    /// The version of the newest committed membership known to this node, or to a voter whose vote
    /// has arrived in this round.
    fn newest_membership(&self, s: &State) -> Txid {
        let known = self.words.values().map(|word| word.membership);
        known.fold(s.ensemble.committed().version(), Txid::max)
    }

    fn begin_if_ready(&mut self, cx: &mut Cx<'_>) {
        let quiet = planted!(VoteUnflushed, cx.s.ledger.is_clean() => true);
        planted!(KeepDuties: quiet = true);
        if self.ready || !quiet {
            return;
        }
        self.ready = true;
        let round = cx.s.round.next();
        self.set_round(cx, round);
        cx.s.claim = own(cx.s);
        cx.note(Note::Looking { round, candidate: cx.s.claim });
        self.vote = self.best(cx);
        self.broadcast(cx);
    }

    fn set_round(&mut self, cx: &mut Cx<'_>, round: Round) {
        cx.s.round = round;
        self.finalize = None;
        self.resends = 0;
        self.backoff = cx.s.cfg.timeouts.resend_min;
    }

    /// Begins a new round, because the votes of a majority have arrived but no candidate has won.
    fn leave_round(&mut self, cx: &mut Cx<'_>) {
        let round = cx.s.round.next();
        cx.note(Note::RoundLeft(cx.s.round));
        self.words.clear();
        self.stuck = true;
        self.set_round(cx, round);
        self.vote = self.best(cx);
        self.broadcast(cx);
    }

    /// The other voters whose votes have not arrived.
    fn missing(&self, s: &State) -> Vec<NodeId> {
        let heard = |id: &NodeId| {
            *id == s.node() || self.words.contains_key(id) || self.settled.contains_key(id)
        };
        s.ensemble.voters().filter(|id| !heard(id)).collect()
    }

    /// The reason why this node has no leader, for status reports. `None` while it waits for its
    /// disk.
    pub(crate) fn obstacle(&self, s: &State) -> Option<Obstacle> {
        let mut missing = self.ready.then(|| self.missing(s))?;
        if s.is_forming() && !self.formed {
            return Some(Obstacle::Forming { missing });
        }
        // A node that has rejected this node is running, so do not report it as missing.
        missing.retain(|node| !s.rejections.contains(*node));
        Some(Obstacle::NoLeader { missing })
    }

    /// Sends this node's vote to all other members. This includes learners, which may have been
    /// promoted by entries that this node lacks.
    fn broadcast(&mut self, cx: &mut Cx<'_>) {
        planted!(UnawareVoterSilent => if !cx.s.ensemble.is_voter(cx.s.node()) {
            self.resend_at = cx.now.at.after(self.backoff);
            return;
        });
        self.answered.clear();
        self.informed.clear();
        let others: Vec<NodeId> =
            cx.s.ensemble.members().into_iter().filter(|id| *id != cx.s.identity.node).collect();
        for to in others {
            let vote = self.ballot(cx, to, None);
            cx.out.push(Action::Notify { to, vote });
        }
        // Jitter prevents the voters from sending at the same time: the wait is 75 to 125 % of the
        // back-off.
        let span = self.backoff.get();
        let jitter = cx.s.rng.below(span / 2 + 1);
        self.resend_at = cx.now.at.after(Micros::new(span - span / 4 + jitter));
    }

    fn ballot(&self, cx: &mut Cx<'_>, to: NodeId, asked: Option<u64>) -> Vote {
        let (round, hears) = (cx.s.round, self.hears(cx.s));
        let vote = Vote { hears, ..cx.ballot(to, asked, Stance::Looking, round, self.vote) };
        if is_eligible(cx.s, cx.s.node(), self.newest_membership(cx.s)) {
            return vote;
        }
        // Nodes with other logs may take this node for a voter, and would vote for it in vain.
        // Without a history, it ranks behind all voters, even those that ask not to be elected.
        let own = Candidate { epoch: Epoch::ZERO, txid: Txid::ZERO, node: cx.s.node() };
        Vote { own, abstains: true, ..vote }
    }

    /// Sends this node's vote to one other node, at most once per `resend_min`.
    fn answer(&mut self, cx: &mut Cx<'_>, to: NodeId) {
        let rest = cx.s.cfg.timeouts.resend_min;
        let often = self.answered.get(&to).is_some_and(|at| cx.now.at < at.after(rest));
        if planted!(AnswerWithoutEnd, often => false) {
            return;
        }
        self.answered.insert(to, cx.now.at);
        let vote = self.ballot(cx, to, None);
        cx.out.push(Action::Notify { to, vote });
    }
}

/// True if `node` is a voter according to this node's log. `committed` is the version of the newest
/// membership that is known to be committed.
fn is_eligible(s: &State, node: NodeId, committed: Txid) -> bool {
    let latest = s.ensemble.latest();
    match committed >= latest.version() {
        true => latest.is_voter(node),
        false => s.ensemble.is_voter(node),
    }
}

/// True if this candidate may be a voter, as far as this node can know. `committed` is the version
/// of the newest membership that is known to be committed.
///
/// If the candidate has a longer log than this node, an entry that this node lacks may have
/// promoted the candidate. So the candidate counts as a voter, unless it asks not to be elected.
fn may_lead(s: &State, candidate: Candidate, abstains: bool, committed: Txid) -> bool {
    let history = |of: Candidate| (of.epoch, of.txid);
    // Only its own log can make this node a candidate. A reported entry may never reach it.
    let is_reported = candidate.node != s.node() && s.ensemble.may_vote(candidate.node);
    let is_known = is_reported || is_eligible(s, candidate.node, committed);
    is_known || !abstains && history(candidate) > history(own(s))
}

impl Word {
    fn of(vote: &Vote) -> Self {
        Self {
            vote: vote.candidate.node,
            own: Candidate { node: vote.from, ..vote.own },
            stands: !matches!(vote.stance, Stance::Following(_)),
            leads: matches!(vote.stance, Stance::Leading(_)),
            abstains: vote.abstains,
            hears: vote.hears,
            membership: vote.membership,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn candidate() -> impl Strategy<Value = Candidate> {
        (0..3u64, 1..4u64, 1..4u64, 1..4u32).prop_map(|(epoch, e, c, node)| Candidate {
            epoch: Epoch::new(epoch),
            txid: Txid::new(Epoch::new(e), c).unwrap(),
            node: NodeId::new(node),
        })
    }

    proptest! {
        #[test]
        fn votes_order_by_current_epoch_then_txid_then_id(a in candidate(), b in candidate()) {
            // Computes the expected order of the two candidates by comparing one field after the
            // other.
            let twin = if a.epoch != b.epoch {
                a.epoch > b.epoch
            } else if a.txid.epoch() != b.txid.epoch() {
                a.txid.epoch() > b.txid.epoch()
            } else if a.txid.counter() != b.txid.counter() {
                a.txid.counter() > b.txid.counter()
            } else {
                a.node > b.node
            };
            prop_assert_eq!(a > b, twin);
            prop_assert_eq!(a == b, (a <= b) && (b <= a));
        }
    }
}
