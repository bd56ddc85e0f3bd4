//! Translates the requests of ZooKeeper's clients into commands and queries.

use super::read_only;
use crate::api::{
    AccessMode, Attachment, Command, DERIVED_PASSWORDS_FEATURE_LEVEL, LARGE_VALUES_FEATURE_LEVEL,
    Op, Query, Refusal, RequestResult, Response, SessionCommand, SessionSeq, ZkCommand, ZkConnect,
    ZkError, ZkOp, ZkQuery, ZkRead, ZkRequest, ZkResponse, ZkWatchKind,
};
use crate::service::Service;
use crate::service::conn::{
    BlockedOn, PendingRequest, Protocol, ReceivedRequest, ResultAction, ZkConn, ZkStage,
};
use crate::service::limits::Limits;
use crate::service::transport::{ClientFault, Transport};
use crate::store::MAX_VALUE_BYTES;
use alloc::boxed::Box;
use core::mem;
use zabkeeper_core::types::{ConnId, Micros, ReadLevel, RequestId, Revision};

/// Work of answering a four-letter word, in small requests. Some words list all connections.
const FOUR_LETTER_WORD_WORK_UNITS: usize = 256;

const FORBIDDEN_WORD_REPLY: &str = "Not executed: the connection's user lacks the permission.\n";

/// Why a request of a ZooKeeper client does not continue on the common path.
pub(in crate::service) enum ZkInterruption {
    Blocked(BlockedOn),
    /// The connection must be closed instead of a reply.
    Failed(ClientFault),
}

impl Service {
    /// Replaces a [`ZkRequest`] with the operation that executes it. A request that must wait
    /// afterwards passes through here again.
    pub(in crate::service) fn translate_zookeeper_request(
        &mut self,
        conn_id: ConnId,
        request: &mut ReceivedRequest,
        transport: &mut impl Transport,
    ) -> Result<(), ZkInterruption> {
        let conn = self.conns.get_mut(conn_id).and_then(|conn| conn.protocol.zookeeper_mut());
        let Some(conn) = conn else { return Ok(()) };
        let Ok(op) = &mut request.inbound.op else { return Ok(()) };
        let must_wait_for_leader = self.backlog.is_leaderless;
        mutant!(PingWithoutLeader: must_wait_for_leader = false);
        match conn.stage {
            ZkStage::Connecting => return Err(ZkInterruption::Blocked(BlockedOn::Handshake)),
            ZkStage::Established(_) if must_wait_for_leader => {
                return Err(ZkInterruption::Blocked(BlockedOn::Leader));
            }
            ZkStage::Accepted(_) | ZkStage::Established(_) | ZkStage::ReadOnly => {}
        }
        let Op::ZooKeeper(packet) = op else { return Ok(()) };
        match (conn.stage, mem::replace(packet, ZkRequest::Disconnect)) {
            (ZkStage::ReadOnly, packet) => {
                let packet = read_only::restrict_request(packet);
                *op = translate_read(conn, None, packet, &self.limits);
                if self.access.policy.mode != AccessMode::Off {
                    self.check_zookeeper_watches(conn_id, op, transport.access());
                }
            }
            (ZkStage::Established(attachment), packet) => {
                *op = translate_in_session(conn, attachment, packet, &self.limits);
                if self.limits.allows_large_values()
                    && transport.feature_level() < LARGE_VALUES_FEATURE_LEVEL
                {
                    apply_limits_of_older_releases(op, &self.limits)?;
                }
                let has_lease = self.zookeeper_availability.has_lease(conn, self.now);
                mutant!(PingWithoutLeader: has_lease = true);
                if let Op::Read { level, .. } = op
                    && !has_lease
                    && let Some(conn) = self.conns.get_mut(conn_id)
                {
                    conn.input.discard_confirmation();
                    *level = ReadLevel::Linearizable;
                }
                if self.access.policy.mode != AccessMode::Off {
                    self.check_zookeeper_watches(conn_id, op, transport.access());
                }
            }
            (_, ZkRequest::Connect(connect))
                if connect.accepts_read_only && self.zookeeper_availability.is_read_only =>
            {
                let read = read_only::accept_handshake(conn, connect, transport)
                    .map_err(ZkInterruption::Failed)?;
                *op = translate_read(conn, None, read, &self.limits);
            }
            (_, ZkRequest::Connect(connect)) => {
                *op = translate_handshake(
                    conn,
                    connect,
                    self.access.derives_session_passwords,
                    transport,
                )
                .map_err(ZkInterruption::Failed)?;
            }
            (_, ZkRequest::FourLetterWord(word)) => {
                conn.next_action = Some(ResultAction::Close);
                let result = self.answer_four_letter_word(conn_id, word, transport);
                request.inbound.op = Err(Box::new(result));
            }
            _ => return Err(ZkInterruption::Failed(ClientFault::Refused(Refusal::Unsupported))),
        }
        Ok(())
    }

    fn answer_four_letter_word(
        &mut self,
        conn_id: ConnId,
        word: [u8; 4],
        transport: &mut impl Transport,
    ) -> RequestResult<Response> {
        let text = if self.may_answer_four_letter_word(conn_id, word, transport.access()) {
            self.work_units_done += FOUR_LETTER_WORD_WORK_UNITS;
            transport.four_letter_word(conn_id, word, self.zookeeper_watches.counts)
        } else {
            FORBIDDEN_WORD_REPLY.as_bytes().into()
        };
        let response = Response::ZooKeeper(ZkResponse::Text(text));
        RequestResult::Done { revision: self.applied_revision, response }
    }

    /// Adds a translated request to the pipeline of its connection. If it was refused, closes the
    /// connection instead.
    pub(in crate::service) fn add_zookeeper_request(
        &mut self,
        conn_id: ConnId,
        request: PendingRequest,
    ) {
        if let Some(fault) = request.result.as_ref().and_then(fault_of_uncertain_result) {
            self.close_after_replies(conn_id, Some(fault));
            return;
        }
        let Some(conn) = self.conns.get_mut(conn_id) else { return };
        let request_id = request.request_id;
        conn.add_request(request);
        let Protocol::ZooKeeper(zookeeper) = &mut conn.protocol else { return };
        let Some(action) = zookeeper.next_action.take() else { return };
        let is_last = matches!(action, ResultAction::Close);
        if matches!(action, ResultAction::Establish { .. } | ResultAction::ReportExpiry) {
            zookeeper.stage = ZkStage::Connecting;
        }
        zookeeper.actions.push_back((request_id, action));
        if is_last {
            self.close_after_replies(conn_id, None);
        }
    }

    /// Stops reading a connection, and closes it once the requests in its pipeline are answered.
    /// The watches stay until then: a reply must not show a change whose event is missing.
    pub(in crate::service) fn close_after_replies(
        &mut self,
        conn_id: ConnId,
        fault: Option<ClientFault>,
    ) {
        let Some(conn) = self.conns.get_mut(conn_id) else { return };
        let Protocol::ZooKeeper(zookeeper) = &mut conn.protocol else { return };
        zookeeper.is_closing = true;
        zookeeper.fault = zookeeper.fault.or(fault);
        conn.session = None;
        if let Some(BlockedOn::FreshState(request_id)) = conn.input.blocked_on() {
            self.outbox.cancel(request_id);
        }
        conn.input.discard_input();
        conn.memory.consume_request_reservation();
        if !conn.needs_reply_reservation() {
            conn.memory.cancel_reply_reservation();
        }
        self.update_resource_charge(conn_id);
        self.queue_for_writing(conn_id);
    }

    /// Closes a connection after the replies to the requests before `first_dropped`.
    pub(super) fn close_before(
        &mut self,
        conn_id: ConnId,
        first_dropped: RequestId,
        fault: ClientFault,
    ) {
        let Some(conn) = self.conns.get_mut(conn_id) else { return };
        while let Some(request) = conn.pipeline.pop_newest_from(first_dropped) {
            if request.result.is_none() {
                self.outbox.cancel(request.request_id);
            }
            if request.result.is_none()
                && request.implicit_key_count > self.limits.max_unthrottled_write_keys()
            {
                self.throttle.on_abandoned(request.implicit_key_count, self.now);
            }
        }
        if conn.pipeline.is_empty() {
            conn.memory.stop_awaiting_reply_memory();
        }
        self.close_after_replies(conn_id, Some(fault));
    }

    /// Closes a connection without any further reply or event.
    pub(in crate::service) fn abort_zookeeper_conn(&mut self, conn_id: ConnId, fault: ClientFault) {
        let conn = self.conns.get_mut(conn_id).and_then(|conn| conn.protocol.zookeeper_mut());
        let Some(conn) = conn else { return };
        self.zookeeper_watches.abandon(conn_id, conn);
        self.close_before(conn_id, RequestId::default(), fault);
    }
}

/// The reason to close a connection, unless the request was executed.
pub(super) const fn fault_of_uncertain_result(
    result: &RequestResult<Response>,
) -> Option<ClientFault> {
    match result {
        RequestResult::Done { .. } => None,
        RequestResult::Refused(Refusal::NoLeader | Refusal::Stopping | Refusal::Full) => {
            Some(ClientFault::Unavailable)
        }
        RequestResult::Refused(refusal) => Some(ClientFault::Refused(*refusal)),
        RequestResult::Invalid(_) => Some(ClientFault::Refused(Refusal::Unsupported)),
        RequestResult::Unknown => Some(ClientFault::UnknownResult),
    }
}

fn translate_handshake(
    conn: &mut ZkConn,
    connect: ZkConnect,
    derives_passwords: bool,
    transport: &mut impl Transport,
) -> Result<Op, ClientFault> {
    let ZkConnect { last_zxid_seen, timeout_millis, session, secret, ids, .. } = connect;
    let node = transport.zookeeper_node_state().ok_or(ClientFault::Unavailable)?;
    if last_zxid_seen > node.applied {
        return Err(ClientFault::ZxidAhead);
    }
    conn.session_timeout = Micros::millis(timeout_millis);
    conn.ids = ids;
    let has_derived_password = derives_passwords
        && session.is_none()
        && transport.feature_level() >= DERIVED_PASSWORDS_FEATURE_LEVEL;
    conn.next_action = Some(ResultAction::Establish { has_derived_password });
    let cluster = node.cluster;
    Ok(Op::Write(Command::ZooKeeper(match session {
        None if has_derived_password => {
            ZkCommand::OpenWithDerivedPassword { timeout_millis, cluster }
        }
        None => ZkCommand::Open { secret, timeout_millis, cluster },
        Some(session) => {
            ZkCommand::Resume { session, secret, timeout_millis, cluster, last_zxid_seen }
        }
    })))
}

fn translate_in_session(
    conn: &mut ZkConn,
    attachment: Attachment,
    packet: ZkRequest,
    limits: &Limits,
) -> Op {
    match packet {
        ZkRequest::Write(mut ops) => {
            fail_oversized_data(&mut ops, limits.max_value_bytes);
            conn.last_sequence += 1;
            let sequence = conn.last_sequence;
            let seq = SessionSeq { attachment, sequence, first_unacked: sequence };
            let write = Command::ZooKeeper(ZkCommand::Write { ids: conn.ids.clone(), ops });
            Op::Write(Command::Sequenced(seq, Box::new(write)))
        }
        ZkRequest::CloseSession => {
            conn.next_action = Some(ResultAction::Close);
            Op::Write(Command::Session(SessionCommand::End(attachment)))
        }
        packet => translate_read(conn, Some(attachment), packet, limits),
    }
}

/// A request that needs the log closes the connection instead.
fn translate_read(
    conn: &mut ZkConn,
    attachment: Option<Attachment>,
    packet: ZkRequest,
    limits: &Limits,
) -> Op {
    let mut level = ReadLevel::Local(Revision::ZERO);
    let mut read = ZkRead::Nothing;
    match packet {
        ZkRequest::Read { read: requested, watch } => {
            if matches!(requested, ZkRead::Multi(_)) {
                conn.next_action = Some(ResultAction::CloseIfTooLarge);
            } else if watch {
                conn.next_action = watch_action(&requested);
            }
            read = requested;
        }
        ZkRequest::Sync => level = ReadLevel::Linearizable,
        ZkRequest::SetIds(ids) => conn.ids = ids,
        ZkRequest::AddWatch(watch) => {
            conn.next_action = Some(ResultAction::SetWatch(watch.path, watch.kind));
        }
        ZkRequest::CheckWatches(path, filter) => {
            conn.next_action = Some(ResultAction::CheckWatches(path, filter));
        }
        ZkRequest::RemoveWatches(path, filter) => {
            conn.next_action = Some(ResultAction::RemoveWatches(path, filter));
        }
        ZkRequest::Disconnect
        | ZkRequest::Connect(_)
        | ZkRequest::Write(_)
        | ZkRequest::CloseSession
        | ZkRequest::FourLetterWord(_) => {
            conn.next_action = Some(ResultAction::Close);
        }
    }
    let query = ZkQuery {
        attachment,
        after_sequence: conn.last_sequence,
        ids: conn.ids.clone(),
        max_reply_bytes: limits.max_zookeeper_reply_bytes(),
        read,
    };
    Op::Read { query: Query::ZooKeeper(Box::new(query)), level }
}

/// Their nodes could neither receive nor apply a large write.
#[cold]
fn apply_limits_of_older_releases(op: &mut Op, limits: &Limits) -> Result<(), ZkInterruption> {
    let Op::Write(command) = op else { return Ok(()) };
    if let Command::Sequenced(_, write) = command
        && let Command::ZooKeeper(ZkCommand::Write { ops, .. }) = &mut **write
    {
        fail_oversized_data(ops, MAX_VALUE_BYTES);
    }
    if limits.is_large_command(command) {
        return Err(ZkInterruption::Failed(ClientFault::Refused(Refusal::TooLarge)));
    }
    Ok(())
}

/// The limit is a setting of this node, so the store cannot apply it.
fn fail_oversized_data(ops: &mut [ZkOp], max_value_bytes: usize) {
    for op in ops {
        if let ZkOp::Create { data: Some(data), .. } | ZkOp::SetData { data: Some(data), .. } = op
            && data.len() > max_value_bytes
        {
            *op = ZkOp::Fail(ZkError::BadArguments);
        }
    }
}

fn watch_action(read: &ZkRead) -> Option<ResultAction> {
    let (path, kind) = match read {
        ZkRead::Exists(path) => (path, ZkWatchKind::Exists),
        ZkRead::GetData(path) => (path, ZkWatchKind::Data),
        ZkRead::GetChildren(path) => (path, ZkWatchKind::Children),
        _ => return None,
    };
    Some(ResultAction::SetWatch(path.clone(), kind))
}
