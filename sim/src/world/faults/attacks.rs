//! Faults caused by attackers: forged votes, connections from fake followers, and floods of
//! requests.

use crate::model::event::WorldEvent;
use crate::plan::fault::{FakeHandshake, FloodKind, ForgedClaim, ForgedStamp, VoteForgery};
use crate::plan::op::{FIRST_TXN_KEY, OpKind, PlannedOp};
use crate::report::describe;
use crate::rng::{RngStream, stream_rng};
use crate::violation::CheckResult;
use crate::world::World;
use zabkeeper_core::types::{
    BootToken, Epoch, Incarnation, NodeId, ReadLevel, Revision, RngExt, Round, Txid,
};
use zabkeeper_core::zab::{Candidate, Event, Message, PeerState, Record, ReplayStamp, Vote};
use zabkeeper_tree::api::{Command, Path, Query};

/// Lowest client id that a flood uses. All other clients have lower ids.
const FIRST_FLOOD_CLIENT_ID: u32 = 5_000;

/// Key that floods read or write. Transactions use it too, so the linearizability search ignores
/// it.
const FLOOD_KEY: u32 = FIRST_TXN_KEY;

impl World {
    /// Delivers a forged vote, and schedules the next one.
    pub(crate) fn deliver_forged_vote(
        &mut self,
        to: NodeId,
        from: NodeId,
        forgery: VoteForgery,
    ) -> CheckResult {
        let Some(remaining) = forgery.count.checked_sub(1) else { return Ok(()) };
        if self.quiet_period.is_some() || from == to {
            return Ok(());
        }
        let next = WorldEvent::ForgedVote {
            to,
            from,
            forgery: VoteForgery { count: remaining, ..forgery },
        };
        self.queue.push(self.now + forgery.vote_interval_micros, next);
        let Some(mut vote) = self.net.recorded_traffic.last_vote(from, to).cloned() else {
            return Ok(());
        };
        self.falsify_vote(&mut vote, to, forgery.claim);
        vote.stamp = match forgery.stamp {
            ForgedStamp::Guessed => {
                let mut rng = stream_rng(self.plan.seed, RngStream::Network).split(self.now);
                let boot = rng.next_u64();
                let seq = rng.next_u64();
                ReplayStamp { boot, seq, asks: rng.next_u64(), answers: rng.next_u64() }
            }
            ForgedStamp::Reused => vote.stamp,
            ForgedStamp::Advanced { ahead } => {
                ReplayStamp { seq: vote.stamp.seq.saturating_add(ahead), ..vote.stamp }
            }
        };
        self.checks.epochs.record_forged_vote(&vote);
        self.count_event(&format!("forged: {:?}", forgery.claim));
        self.deliver(to, Event::Notified(vote))
    }

    /// Changes a vote so that it contains a false claim.
    fn falsify_vote(&self, vote: &mut Vote, to: NodeId, claim: ForgedClaim) {
        let from = vote.from;
        let history_of = |node: NodeId| {
            let issued = &self.host(node).issued_journal;
            (issued.current, issued.log.last().txid)
        };
        let inflated_candidate = |node: NodeId| {
            let (epoch, txid) = history_of(node);
            Candidate { epoch, txid: txid.next().unwrap_or(txid), node }
        };
        let round = self.host(to).election_round();
        vote.stance = PeerState::Looking;
        vote.round = round.max(self.host(from).election_round());
        match claim {
            ForgedClaim::SenderInflated => {
                vote.own = inflated_candidate(from);
                vote.candidate = vote.own;
            }
            ForgedClaim::SenderEmpty => {
                vote.own = Candidate { epoch: Epoch::ZERO, txid: Txid::ZERO, node: from };
                vote.candidate = vote.own;
            }
            ForgedClaim::ReceiverInflated => vote.candidate = inflated_candidate(to),
            ForgedClaim::ThirdNodeInflated => {
                let third =
                    self.hosts.iter().map(|host| host.id).find(|id| *id != from && *id != to);
                vote.candidate = inflated_candidate(third.unwrap_or(from));
            }
            ForgedClaim::FarRound => vote.round = Round::new(round.get().saturating_add(1 << 20)),
            ForgedClaim::LastRound => vote.round = Round::new(u64::MAX),
            ForgedClaim::FalseLeader => {
                let epoch = history_of(to).0.next().unwrap_or_default();
                vote.stance = PeerState::Leading(Some(epoch));
                vote.candidate.node = from;
            }
        }
    }

    /// Lets an attacker connect to `node` and send messages in the name of `from`. The connection
    /// closes after the last message. If the attacker sends nothing, the connection stays open.
    pub(crate) fn connect_fake_peer(
        &mut self,
        node: NodeId,
        from: NodeId,
        handshake: FakeHandshake,
    ) -> CheckResult {
        if self.quiet_period.is_some() || from == node {
            return Ok(());
        }
        let Some(mut info) = self.net.recorded_traffic.follower_info_of(from).cloned() else {
            return Ok(());
        };
        let last_txid = self.host(node).issued_journal.log.last().txid;
        let ack = Message::Ack { epoch: last_txid.epoch(), upto: last_txid };
        let messages = match handshake {
            FakeHandshake::Silence => vec![],
            FakeHandshake::FuturePromise { ahead } => {
                info.accepted = Epoch::new(info.accepted.get().saturating_add(ahead));
                vec![Message::FollowerInfo(info)]
            }
            FakeHandshake::OtherDisk => {
                info.incarnation = Incarnation::new(u64::MAX);
                vec![Message::FollowerInfo(info)]
            }
            FakeHandshake::ClonedDisk => {
                let journal = &self.host(from).disk.journal_state;
                let mut rng = stream_rng(self.plan.seed, RngStream::Boot).split(self.now);
                let boot_record = journal.boot_record(from, BootToken::new(rng.next_u64()));
                if let Record::Begin(boot_tokens) = boot_record {
                    info.lives = boot_tokens;
                }
                info.accepted = journal.promise.map_or(Epoch::ZERO, |promise| promise.epoch);
                vec![Message::FollowerInfo(info)]
            }
            FakeHandshake::FalseAck => vec![Message::FollowerInfo(info), ack],
            FakeHandshake::AckWithoutInfo => vec![ack],
        };
        self.count_event(&format!("stranger: {}", describe::variant_name(&handshake)));
        let conn = self.net.new_fake_peer_conn();
        let boot = self.host(node).boot_count;
        let closes_conn = !messages.is_empty();
        let messages = messages.into_iter().map(|msg| Event::Received { conn, msg });
        let events = std::iter::once(Event::Accepted(conn)).chain(messages);
        for event in events.chain(closes_conn.then_some(Event::Closed(conn))) {
            if self.is_running(node, boot) {
                self.deliver(node, event)?;
            }
        }
        Ok(())
    }

    /// Writes many keys below a common parent, and then deletes the parent with all keys.
    fn flood_bulk_keys(&mut self, node: NodeId, count: u32, timeout: u64) -> CheckResult {
        let path = |text: String| Path::parse(&text).expect("plain segments");
        let parent = path(format!("bulk/{}", self.history.calls.len()));
        let client = FIRST_FLOOD_CLIENT_ID + self.history.calls.len() as u32;
        let sets = (0..count).map(|n| {
            let value = vec![b'b'; 8].into();
            (OpKind::Set, Command::Set { path: path(format!("{parent}/{n}")), value })
        });
        let deletes = [
            Command::Clear { path: parent.clone() },
            Command::Clear { path: parent.clone() },
            Command::Delete { path: parent.clone(), recursive: true },
            Command::Delete { path: parent.clone(), recursive: false },
        ];
        let deletes = deletes.map(|command| (OpKind::Delete, command));
        let mut calls = Vec::new();
        // The values of these calls are not unique, so use key 0, which the linearizability search
        // ignores.
        for (kind, command) in sets.chain(deletes).collect::<Vec<_>>() {
            let op = PlannedOp {
                at: self.now,
                client,
                node: node.get(),
                kind,
                key: 0,
                value_bytes: 0,
                timeout_micros: timeout,
            };
            let query = Query::Get { path: parent.clone() };
            let call = self.history.add_custom(op, query, Some(command));
            self.history.record_start(call, self.now);
            self.queue.push(self.now + timeout, WorldEvent::CallTimeout { call });
            calls.push(call);
        }
        self.count_event("flood: many keys, and their deletion");
        self.deliver_calls(calls)
    }

    /// Sends many requests to a node at the same time.
    pub(crate) fn flood_requests(
        &mut self,
        node: NodeId,
        kind: FloodKind,
        count: u32,
        timeout: u64,
    ) -> CheckResult {
        if self.quiet_period.is_some() || self.host(node).is_twin {
            return Ok(());
        }
        if kind == FloodKind::BulkKeys {
            return self.flood_bulk_keys(node, count, timeout);
        }
        let (kind, reads_future_revision) = match kind {
            FloodKind::Writes => (OpKind::Set, false),
            FloodKind::Reads => (OpKind::Get, false),
            FloodKind::LocalReads => (OpKind::LocalGet, false),
            FloodKind::FutureReads | FloodKind::BulkKeys => (OpKind::LocalGet, true),
        };
        let client = FIRST_FLOOD_CLIENT_ID + self.history.calls.len() as u32;
        let op = PlannedOp {
            at: self.now,
            client,
            node: node.get(),
            kind,
            key: FLOOD_KEY,
            value_bytes: 0,
            timeout_micros: timeout,
        };
        let calls: Vec<usize> = (0..count).map(|_| self.history.add(op.clone())).collect();
        for call in &calls {
            self.history.record_start(*call, self.now);
            if reads_future_revision {
                let call = &mut self.history.calls[*call];
                // This read waits for a revision that will never exist.
                call.seen_revision = Revision::new(1 << 40);
                call.level = ReadLevel::Local(Revision::ZERO);
            }
            self.queue.push(self.now + timeout, WorldEvent::CallTimeout { call: *call });
        }
        self.deliver_calls(calls)
    }
}

impl World {
    /// Replays old votes to a node repeatedly, until the time `until`. Before the quiet period,
    /// replays the votes of the epoch that `epochs_back` selects. In the quiet period, replays only
    /// votes that must have no effect.
    pub(crate) fn replay_votes(&mut self, to: NodeId, epochs_back: u32, until: u64) -> CheckResult {
        let round = self.host(to).election_round();
        let votes = match &self.quiet_period {
            None => self.net.recorded_traffic.votes_of_epoch(epochs_back),
            // Leave out votes from the nodes that must recover. The receiver would reply to them,
            // and the reply could hide that the receiver fails to resend a lost message.
            Some(quiet) if epochs_back > 0 => self
                .net
                .recorded_traffic
                .harmless_votes(round, |from| !quiet.healthy_nodes.contains(&from)),
            Some(_) => self.net.recorded_traffic.harmless_votes(round, |_| true),
        };
        let mut rng = stream_rng(self.plan.seed, RngStream::Network).split(self.now);
        for vote in votes.into_iter().filter(|vote| vote.from != to) {
            let at = self.now + rng.between(0, 5_000);
            self.queue.push(at, WorldEvent::Datagram { to, vote, seq: 0 });
        }
        if self.now < until {
            let interval = self.plan.options.timeouts.finalize.min(40_000) + 1_000;
            self.queue
                .push(self.now + interval, WorldEvent::ReplayVotes { to, epochs_back, until });
        }
        Ok(())
    }
}
