//! A ZooKeeper client that behaves like Java's: it pings after a third of the session timeout,
//! gives up on a node after two thirds, resumes its session elsewhere, and restores its watches.
//!
//! ZooKeeperLease (82): if a request was answered, the session lasts for two thirds of its timeout
//! after the request was sent. The client would not notice an earlier end. The session also lasts
//! until the client gives up its connection, unless the network or a pause of the client delays that.
//!
//! ZooKeeperReadOnly (85): a node in read-only mode resumes no session, executes no write, and does
//! not tell the holder of a lock that its session has expired.

use super::link::{InboundPacket, Link, LinkState};
use super::workload::{Workload, probe_write};
use crate::check::global_log::GlobalLog;
use crate::check::zookeeper::connection::{ClientMemory, PendingRequest};
use crate::plan::zookeeper::ZooKeeperOptions;
use crate::violation::{CheckResult, ensure, fail};
use std::mem;
use std::net::Ipv4Addr;
use zabkeeper_core::types::{Revision, Rng, RngExt, SessionId};
use zabkeeper_tree::api::{ZkError, ZkOpFailure, ZkRead, ZkRequest, ZkResponse};
use zabkeeper_zookeeper::client::{ConnectRequest, ConnectResponse};

/// Second byte of the addresses of the first client. Native clients have lower ones.
const FIRST_NETWORK: u8 = 100;

const READ_ONLY_INVARIANT: &str = "ZooKeeperReadOnly (85)";

#[derive(Debug)]
pub(crate) enum ZkInput {
    Tick,
    Opened,
    Received(Vec<u8>),
    /// The connection has failed, or the node has closed it.
    Closed,
    FaultsEnded,
    EnsembleReplaced,
}

#[derive(Debug)]
pub(crate) enum ZkAction {
    /// Connects from this address to the next node.
    Connect(Ipv4Addr),
    Send(Vec<u8>),
    Close,
    /// Forgets the connection without closing it, as if its packets were lost from now on.
    Abandon,
    /// Counts an event for the summary of the run.
    Count(&'static str),
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Phase {
    Working,
    /// The faults have ended, and the client must complete a write and a sync.
    Probing,
    /// The client sends nothing more, so that its session ends.
    Finished,
}

#[derive(Debug)]
struct Session {
    credentials: ConnectResponse,
    /// True once the client has sent closeSession. It then no longer relies on the session.
    is_closing: bool,
    is_from_old_ensemble: bool,
}

impl Session {
    fn id(&self) -> SessionId {
        SessionId::new(self.credentials.session_id as u64)
    }

    /// Like kazoo, the client keeps the id of a read-only connection, and presents it again.
    fn is_read_only(&self) -> bool {
        self.credentials.read_only == Some(true)
    }
}

#[derive(Debug)]
pub(crate) struct ZkClient {
    pub(crate) accepts_read_only: bool,
    options: ZooKeeperOptions,
    rng: Rng,
    workload: Workload,
    network: u8,
    phase: Phase,
    session: Option<Session>,
    memory: ClientMemory,
    link: Option<Link>,
    link_count: u16,
    handshake_sent_at: u64,
    max_pending: usize,
    /// True if the client sends requests before its handshake is answered.
    is_eager: bool,
    connect_at: u64,
    burst_at: u64,
    /// The client sends nothing until this time, as during a long garbage collection.
    paused_until: u64,
    /// When the client would give up its connection if the network had no delay.
    vouched_until: u64,
    actions: Vec<ZkAction>,
}

impl ZkClient {
    pub(crate) fn new(index: u8, mut options: ZooKeeperOptions, mut rng: Rng) -> Self {
        // Some clients are idle for long enough to ping.
        if rng.chance(250_000) {
            options.burst_interval = options.burst_interval.max(options.session_timeout);
        }
        let network = FIRST_NETWORK + index;
        Self {
            accepts_read_only: false,
            options,
            workload: Workload::new(rng.split(0), format!("10.{network}.0.0/16")),
            network,
            phase: Phase::Working,
            session: None,
            memory: ClientMemory::default(),
            link: None,
            link_count: 0,
            handshake_sent_at: 0,
            max_pending: *rng.pick(&[2, 4, usize::MAX, usize::MAX]),
            is_eager: rng.chance(500_000),
            connect_at: rng.between(0, 500_000),
            burst_at: 0,
            paused_until: 0,
            vouched_until: 0,
            actions: Vec::new(),
            rng,
        }
    }

    pub(crate) fn is_finished(&self) -> bool {
        self.phase == Phase::Finished
    }

    /// True while the client has a read-only connection.
    pub(crate) fn is_read_only(&self) -> bool {
        self.link.as_ref().is_some_and(|link| link.state == LinkState::Established)
            && self.session.as_ref().is_some_and(Session::is_read_only)
    }

    pub(crate) fn address(&self) -> Option<Ipv4Addr> {
        self.link.as_ref().map(|link| link.address)
    }

    /// Time at which the client needs its next [`ZkInput::Tick`].
    pub(crate) fn deadline(&self) -> Option<u64> {
        let at = match &self.link {
            _ if self.is_finished() => return None,
            None => self.connect_at,
            Some(link) if link.state != LinkState::Established => self.give_up_at(link),
            Some(link) => self.give_up_at(link).min(self.ping_at(link)).min(self.burst_at),
        };
        Some(at.max(self.paused_until))
    }

    fn give_up_at(&self, link: &Link) -> u64 {
        link.last_received_at + self.lease_micros()
    }

    fn ping_at(&self, link: &Link) -> u64 {
        link.last_sent_at + self.options.session_timeout / 3
    }

    const fn lease_micros(&self) -> u64 {
        self.options.session_timeout * 2 / 3
    }

    pub(crate) const fn on_node_sent(&mut self, now: u64) {
        // Without pings, events alone would keep the connection beyond the end of the session.
        if now >= self.paused_until {
            self.vouched_until = now + self.lease_micros();
        }
    }

    pub(crate) fn on_node_closed(&mut self, now: u64) {
        self.vouched_until = self.vouched_until.min(now);
    }

    /// Checks that the session has lasted for as long as the client has seemed connected.
    fn check_connected_session(&self, now: u64, log: &mut GlobalLog) -> CheckResult {
        let (Some(link), Some(session)) = (&self.link, &self.session) else { return Ok(()) };
        if link.state != LinkState::Established
            || session.is_closing
            || session.is_read_only()
            || self.is_finished()
        {
            return Ok(());
        }
        let until = now.min(self.give_up_at(link)).min(self.vouched_until);
        log.sessions.record_lease(session.id(), until)
    }

    /// Handles an input, and checks all replies and events in it.
    pub(crate) fn handle(&mut self, now: u64, input: ZkInput, log: &mut GlobalLog) -> CheckResult {
        if !matches!(input, ZkInput::EnsembleReplaced) {
            self.check_connected_session(now, log)?;
        }
        match input {
            ZkInput::Tick => self.on_tick(now, log)?,
            ZkInput::Opened => self.on_opened(now),
            ZkInput::Received(bytes) => self.on_received(now, &bytes, log)?,
            ZkInput::Closed => self.end_link(ZkAction::Close, now, log)?,
            ZkInput::FaultsEnded => self.start_probing(),
            ZkInput::EnsembleReplaced => {
                self.link = None;
                self.actions.push(ZkAction::Close);
                self.memory = ClientMemory::default();
                if let Some(session) = &mut self.session {
                    session.is_from_old_ensemble = true;
                }
            }
        }
        self.flush(now, log);
        Ok(())
    }

    pub(crate) fn take_actions(&mut self) -> Vec<ZkAction> {
        mem::take(&mut self.actions)
    }

    fn flush(&mut self, now: u64, log: &mut GlobalLog) {
        let Some(link) = &mut self.link else { return };
        let may_send = match link.state {
            LinkState::Dialling => false,
            LinkState::Handshaking => self.is_eager,
            LinkState::Established => true,
        };
        if may_send {
            link.send_queued(self.max_pending, now, &mut log.zookeeper);
        }
        let mut bytes = mem::take(&mut link.output);
        if bytes.len() > 1 && self.rng.chance(100_000) {
            let rest = bytes.split_off(self.rng.between(1, bytes.len() as u64 - 1) as usize);
            self.actions.push(ZkAction::Send(mem::replace(&mut bytes, rest)));
        }
        if !bytes.is_empty() {
            self.actions.push(ZkAction::Send(bytes));
        }
    }

    fn on_tick(&mut self, now: u64, log: &mut GlobalLog) -> CheckResult {
        if self.deadline().is_none_or(|deadline| now < deadline) {
            return Ok(());
        }
        let Some(link) = &self.link else {
            self.link_count += 1;
            let [high, low] = self.link_count.to_be_bytes();
            let address = Ipv4Addr::new(10, self.network, high, low);
            self.link = Some(Link::new(address, now));
            self.actions.push(ZkAction::Connect(address));
            return Ok(());
        };
        if now >= self.give_up_at(link) {
            self.actions.push(ZkAction::Count("zookeeper: gives up on a node"));
            return self.end_link(ZkAction::Close, now, log);
        }
        if now >= self.ping_at(link)
            && let Some(link) = &mut self.link
        {
            let ping = ZkRequest::Read { read: ZkRead::Nothing, watch: false };
            link.send(ping, now, &mut log.zookeeper);
        }
        if now >= self.burst_at { self.start_burst(now, log) } else { Ok(()) }
    }

    /// Sends a few requests at once. Sometimes the client then leaves the node, closes its session
    /// or pauses.
    fn start_burst(&mut self, now: u64, log: &mut GlobalLog) -> CheckResult {
        self.burst_at = now + self.rng.between(1, 2 * self.options.burst_interval);
        let Some(link) = &mut self.link else { return Ok(()) };
        if now >= self.options.idle_from || self.session.as_ref().is_none_or(|it| it.is_closing) {
            return Ok(());
        }
        if link.queue.is_empty() {
            link.queue
                .extend((0..self.rng.log_uniform(1, 8)).map(|_| self.workload.next_request()));
        }
        self.flush(now, log);
        match self.rng.weighted_index(&[180, 8, 4, 2, 1]) {
            0 => {}
            1 => self.end_link(ZkAction::Close, now, log)?,
            2 => self.end_link(ZkAction::Abandon, now, log)?,
            3 => self.close_session(log),
            _ => self.paused_until = now + self.rng.between(0, 2 * self.options.session_timeout),
        }
        Ok(())
    }

    fn close_session(&mut self, log: &mut GlobalLog) {
        if let (Some(link), Some(session)) = (&mut self.link, &mut self.session) {
            session.is_closing = true;
            log.sessions.release_lease(session.id());
            link.queue.push_back(ZkRequest::CloseSession);
        }
    }

    fn start_probing(&mut self) {
        self.phase = Phase::Probing;
        self.paused_until = 0;
        self.burst_at = u64::MAX;
        // Some runs have such small limits that a node refuses even a short pipeline.
        self.max_pending = 1;
        if let Some(link) = self.link.as_mut().filter(|it| it.state != LinkState::Dialling) {
            link.queue.extend([probe_write(), ZkRequest::Sync]);
        }
    }

    fn on_opened(&mut self, now: u64) {
        let Some(link) = &mut self.link else { return };
        let last_zxid_seen = self.memory.last_zxid.get() as i64;
        let timeout_millis = self.options.session_timeout.div_ceil(1_000) as i32;
        let mut handshake = match &self.session {
            Some(session) => ConnectRequest::resume(&session.credentials, last_zxid_seen),
            None => ConnectRequest { last_zxid_seen, ..ConnectRequest::new(timeout_millis) },
        };
        handshake.read_only = Some(self.accepts_read_only);
        link.send_handshake(&handshake, now);
        self.handshake_sent_at = now;
        // The ids do not change later, because the reply to auth has no zxid. So it would be
        // unknown from which event on they apply.
        if self.rng.chance(800_000) {
            link.queue_auth(self.workload.random_user());
        }
        if !self.memory.watches.is_empty() {
            let watches = self.memory.watches.to_vec();
            let read = ZkRead::SetWatches { since: self.memory.last_zxid, watches };
            link.queue.push_back(ZkRequest::Read { read, watch: false });
        }
        match self.phase {
            Phase::Probing => link.queue.extend([probe_write(), ZkRequest::Sync]),
            _ => link.queue.push_back(self.workload.next_request()),
        }
    }

    fn on_received(&mut self, now: u64, bytes: &[u8], log: &mut GlobalLog) -> CheckResult {
        if let Some(link) = &mut self.link {
            link.last_received_at = now;
            link.input.extend_from_slice(bytes);
        }
        while let Some(link) = &mut self.link
            && let Some(inbound) = link.next_inbound()?
        {
            match inbound {
                InboundPacket::Handshake(response) => self.on_handshake(now, response, log)?,
                InboundPacket::Event(event) => {
                    link.checker.on_event(event, &mut self.memory);
                    self.actions.push(ZkAction::Count(match link.checker.is_restoring_watches() {
                        true => "zookeeper: missed event",
                        false => "zookeeper: event",
                    }));
                }
                InboundPacket::Reply { pending, zxid, response } => {
                    self.on_reply(now, &pending, (zxid, &response), log)?
                }
            }
        }
        Ok(())
    }

    fn on_handshake(
        &mut self,
        now: u64,
        response: ConnectResponse,
        log: &mut GlobalLog,
    ) -> CheckResult {
        if response.session_id == 0 {
            self.actions.push(ZkAction::Count("zookeeper: session expired"));
            return self.on_session_ended(now, log);
        }
        if response.read_only == Some(true) {
            let session = &self.session;
            ensure!(session.is_none(), READ_ONLY_INVARIANT, "{session:?} is resumed as read-only");
            self.actions.push(ZkAction::Count("zookeeper: read-only connection"));
        }
        match &self.session {
            Some(session) => {
                ensure!(
                    session.credentials == response && !session.is_from_old_ensemble,
                    "ZooKeeperLease (82)",
                    "{session:?} is resumed as {response:?}"
                );
                self.actions.push(ZkAction::Count("zookeeper: session resumed"));
            }
            None => {
                let credentials = response;
                self.session =
                    Some(Session { credentials, is_closing: false, is_from_old_ensemble: false });
            }
        }
        if self.session.as_ref().is_some_and(|session| session.is_closing) {
            self.close_session(log);
        }
        self.renew_lease(self.handshake_sent_at, log)
    }

    fn on_reply(
        &mut self,
        now: u64,
        pending: &PendingRequest,
        (zxid, response): (Revision, &ZkResponse),
        log: &mut GlobalLog,
    ) -> CheckResult {
        if *response == ZkResponse::Error(ZkError::SessionExpired) {
            return self.on_session_ended(now, log);
        }
        if self.is_read_only() && matches!(pending.request, ZkRequest::Write(_) | ZkRequest::Sync) {
            return self.on_refusal(now, response, log);
        }
        if pending.has_raced_with_roles(zxid, log) {
            // The next connection starts with known watches.
            self.link = None;
            self.actions.extend([ZkAction::Count("zookeeper: watch uncertain"), ZkAction::Close]);
            return Ok(());
        }
        let (Some(link), Some(session)) = (&mut self.link, &self.session) else { return Ok(()) };
        link.checker.check_reply(pending, (zxid, response), session.id(), &mut self.memory, log)?;
        let is_idle = link.queue.is_empty() && link.checker.pending.is_empty();
        self.actions.push(ZkAction::Count(reply_label(&pending.request, response)));
        self.renew_lease(pending.sent_at, log)?;
        match pending.request {
            ZkRequest::CloseSession => self.on_session_ended(now, log),
            // The last requests of each connection in this phase are the probe.
            _ if self.phase == Phase::Probing && is_idle => self.finish(now, log),
            _ => Ok(()),
        }
    }

    /// Handles the reply to a write or sync on a read-only connection.
    fn on_refusal(&mut self, now: u64, response: &ZkResponse, log: &GlobalLog) -> CheckResult {
        let error = ZkError::NotReadOnly;
        ensure!(
            *response == ZkResponse::Error(error)
                || *response == ZkResponse::Written(Err(ZkOpFailure { index: 0, error })),
            READ_ONLY_INVARIANT,
            "a write or sync gets {response:?}"
        );
        self.actions.push(ZkAction::Count("zookeeper: write refused as read-only"));
        // The node may stay cut off for ever, so the client looks for one at which it can write.
        if self.phase == Phase::Probing {
            return self.end_link(ZkAction::Close, now, log);
        }
        Ok(())
    }

    fn finish(&mut self, now: u64, log: &mut GlobalLog) -> CheckResult {
        self.phase = Phase::Finished;
        self.actions.push(ZkAction::Count("zookeeper: recovered"));
        match self.rng.below(3) {
            0 => self.close_session(log),
            1 => self.end_link(ZkAction::Close, now, log)?,
            _ => {}
        }
        Ok(())
    }

    fn renew_lease(&self, sent_at: u64, log: &mut GlobalLog) -> CheckResult {
        match self.session.as_ref().filter(|session| !session.is_closing && !session.is_read_only())
        {
            Some(session) => log.sessions.record_lease(session.id(), sent_at + self.lease_micros()),
            None => Ok(()),
        }
    }

    /// Handles a node's claim that the session has ended. The client starts afresh.
    fn on_session_ended(&mut self, now: u64, log: &GlobalLog) -> CheckResult {
        let Some(session) = self.session.take() else {
            fail!("ZooKeeperLease (82)", "a request for a new session gets session expired")
        };
        // A node in read-only mode says this of an open session too, unless it holds a lock.
        let may_give_up = self.accepts_read_only
            && !log.zookeeper.has_held_lock_since(session.id(), self.memory.last_zxid);
        ensure!(
            session.is_from_old_ensemble || may_give_up || !log.sessions.is_open(session.id()),
            "ZooKeeperLease (82)",
            "a client gets session expired for its open session {}",
            session.id()
        );
        self.memory.watches = Default::default();
        self.end_link(ZkAction::Close, now, log)
    }

    fn end_link(&mut self, action: ZkAction, now: u64, log: &GlobalLog) -> CheckResult {
        let Some(link) = self.link.take() else { return Ok(()) };
        self.actions.push(action);
        self.connect_at = now
            + match link.state {
                LinkState::Established => self.rng.log_uniform(100, 400_000),
                LinkState::Dialling | LinkState::Handshaking => self.rng.between(1_000, 150_000),
            };
        link.checker.check_last_events(self.memory.last_zxid, log)
    }
}

/// Name under which the summary of a run counts a reply.
fn reply_label(request: &ZkRequest, response: &ZkResponse) -> &'static str {
    match (request, response) {
        (_, ZkResponse::Error(ZkError::NoAuth)) => "zookeeper: read not permitted",
        (_, ZkResponse::Written(Err(failure))) if failure.index > 0 => "zookeeper: multi undone",
        (_, ZkResponse::Written(Err(_))) => "zookeeper: write failed",
        (_, ZkResponse::Written(Ok(_))) => "zookeeper: written",
        (ZkRequest::CloseSession, _) => "zookeeper: session closed",
        (ZkRequest::Read { read: ZkRead::Nothing, .. }, _) => "zookeeper: ping",
        _ => "zookeeper: read",
    }
}
