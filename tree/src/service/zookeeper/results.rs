//! Turns the replica's results into replies for ZooKeeper's clients, and sets their watches.

use super::requests::fault_of_uncertain_result;
use super::watches::kinds_of;
use crate::api::{
    Refusal, RequestResult, Response, SessionError, SessionInfo, ZkError, ZkResponse, ZkWatchKind,
    session_password,
};
use crate::service::Service;
use crate::service::conn::{BlockedOn, Protocol, ResultAction, ZkStage};
use crate::service::transport::ClientFault;
use core::mem;
use zabkeeper_core::types::{ConnId, RequestId, Revision};

impl Service {
    /// Turns the result of an unanswered request into its reply. Returns false if the connection is
    /// closed instead.
    pub(in crate::service) fn prepare_zookeeper_reply(
        &mut self,
        conn_id: ConnId,
        request_id: RequestId,
        result: &mut RequestResult<Response>,
    ) -> bool {
        let conn = self.conns.get_mut(conn_id).and_then(|conn| conn.protocol.zookeeper_mut());
        let Some(conn) = conn else { return false };
        let action = conn.take_action(request_id);
        // Most results are their own replies, and need not be copied.
        if action.is_none()
            && let RequestResult::Done { response: Response::ZooKeeper(response), .. } = result
            && !matches!(response, ZkResponse::WatchesRestored { .. })
        {
            conn.last_answered = request_id;
            conn.last_answered_at = self.now;
            return true;
        }
        let taken = mem::replace(result, RequestResult::Unknown);
        let Some(reply) = self.zookeeper_reply(conn_id, request_id, action, taken) else {
            return false;
        };
        *result = reply;
        true
    }

    fn zookeeper_reply(
        &mut self,
        conn_id: ConnId,
        request_id: RequestId,
        action: Option<ResultAction>,
        result: RequestResult<Response>,
    ) -> Option<RequestResult<Response>> {
        let fault = fault_of_uncertain_result(&result);
        mutant!(ContinueAfterRefusal => if let Some(reply) = self.continue_after_refusal(conn_id, request_id, &result) { return Some(reply) });
        if matches!(action, Some(ResultAction::CloseIfTooLarge))
            && let RequestResult::Done {
                response: Response::ZooKeeper(ZkResponse::TooLarge), ..
            } = &result
        {
            self.close_before(conn_id, request_id, ClientFault::ReplyTooLarge);
            return None;
        }
        let RequestResult::Done { revision, response } = result else {
            self.close_before(conn_id, request_id, fault?);
            return None;
        };
        let response = match response {
            Response::ZooKeeper(_) if matches!(action, Some(ResultAction::ConfirmReadOnly)) => {
                if let Some(conn) = self.conns.get_mut(conn_id) {
                    conn.last_keepalive = self.now;
                }
                Ok(ZkResponse::ConnectedReadOnly)
            }
            Response::ZooKeeper(response) => Ok(self.on_response(conn_id, action, response)),
            Response::Session(Ok(info)) => match action {
                Some(ResultAction::Establish { has_derived_password }) => {
                    Ok(self.establish(conn_id, &info, has_derived_password))
                }
                Some(ResultAction::ReportExpiry) => {
                    self.on_session_error(conn_id, request_id, SessionError::Gone)
                }
                _ => Ok(ZkResponse::Empty),
            },
            Response::Session(Err(error)) => self.on_session_error(conn_id, request_id, error),
            Response::PermissionDenied => Err(ClientFault::Refused(Refusal::PermissionDenied)),
            _ => Err(ClientFault::UnknownResult),
        };
        match response {
            Ok(response) => {
                let conn = self.conns.get_mut(conn_id)?.protocol.zookeeper_mut()?;
                conn.last_answered = request_id;
                conn.last_answered_at = self.now;
                Some(RequestResult::Done { revision, response: Response::ZooKeeper(response) })
            }
            Err(fault) => {
                self.close_before(conn_id, request_id, fault);
                None
            }
        }
    }

    fn establish(
        &mut self,
        conn_id: ConnId,
        info: &SessionInfo,
        has_derived_password: bool,
    ) -> ZkResponse {
        let session = info.attachment.session;
        if let Some(conn) = self.conns.get_mut(conn_id)
            && let Protocol::ZooKeeper(zookeeper) = &mut conn.protocol
        {
            zookeeper.stage = ZkStage::Established(info.attachment);
            zookeeper.last_sequence = info.last;
            conn.session = Some(session);
            conn.last_keepalive = self.now;
            if conn.input.blocked_on() == Some(BlockedOn::Handshake) {
                self.queue_for_reading(conn_id);
            }
        }
        let password = has_derived_password.then(|| session_password(session));
        ZkResponse::Connected { session, password }
    }

    fn on_session_error(
        &mut self,
        conn_id: ConnId,
        request_id: RequestId,
        error: SessionError,
    ) -> Result<ZkResponse, ClientFault> {
        let pipeline = self.conns.get(conn_id).map(|conn| &conn.pipeline);
        let request = pipeline.and_then(|pipeline| pipeline.find_unanswered(request_id));
        let is_write = request.is_some_and(|request| request.is_write);
        match error {
            // An error in the reply to a ping or to an auth packet would mislead clients.
            SessionError::Gone | SessionError::Denied if is_write => {
                let next_request = RequestId::new(request_id.get() + 1);
                self.close_before(conn_id, next_request, ClientFault::SessionLost);
                Ok(ZkResponse::Error(ZkError::SessionExpired))
            }
            SessionError::Gone | SessionError::Denied | SessionError::Moved => {
                Err(ClientFault::SessionLost)
            }
            SessionError::Gap | SessionError::Answered | SessionError::Full => {
                Err(ClientFault::UnknownResult)
            }
        }
    }

    fn on_response(
        &mut self,
        conn_id: ConnId,
        action: Option<ResultAction>,
        response: ZkResponse,
    ) -> ZkResponse {
        let response = self.change_watches(conn_id, action, response);
        self.enforce_watch_budget();
        response
    }

    fn change_watches(
        &mut self,
        conn_id: ConnId,
        action: Option<ResultAction>,
        response: ZkResponse,
    ) -> ZkResponse {
        let conn = self.conns.get_mut(conn_id).and_then(|conn| conn.protocol.zookeeper_mut());
        let Some(conn) = conn else { return response };
        let index = &mut self.zookeeper_watches;
        if let ZkResponse::WatchesRestored { missed, watches } = response {
            for event in missed {
                index.counts.bytes += conn.push_event(event, Revision::ZERO);
            }
            for watch in watches {
                index.add(conn_id, conn, &watch.path, watch.kind);
            }
            return ZkResponse::Empty;
        }
        let mut has_watch = false;
        match action {
            Some(ResultAction::SetWatch(path, kind)) => {
                let is_set = match response {
                    ZkResponse::Error(ZkError::NoNode) => kind == ZkWatchKind::Exists,
                    ZkResponse::Error(_) | ZkResponse::TooLarge => false,
                    _ => true,
                };
                if is_set {
                    index.add(conn_id, conn, &path, kind);
                }
                return response;
            }
            Some(ResultAction::CheckWatches(path, filter)) => {
                let key = path.to_key();
                has_watch = kinds_of(filter)
                    .iter()
                    .any(|&kind| conn.watches.contains(&(key.clone(), kind)));
            }
            Some(ResultAction::RemoveWatches(path, filter)) => {
                for &kind in kinds_of(filter) {
                    has_watch |= index.remove(conn_id, conn, &path.to_key(), kind);
                }
            }
            Some(
                ResultAction::Establish { .. }
                | ResultAction::ConfirmReadOnly
                | ResultAction::ReportExpiry
                | ResultAction::Close
                | ResultAction::CloseIfTooLarge,
            )
            | None => return response,
        }
        if has_watch { ZkResponse::Empty } else { ZkResponse::Error(ZkError::NoWatcher) }
    }

    /// A planted bug: answers a refused write with an error, and reuses its sequence number.
    #[cfg(feature = "mutants")]
    fn continue_after_refusal(
        &mut self,
        conn_id: ConnId,
        request_id: RequestId,
        result: &RequestResult<Response>,
    ) -> Option<RequestResult<Response>> {
        let conn = self.conns.get_mut(conn_id)?;
        let request = conn.pipeline.find_unanswered(request_id)?;
        if !matches!(result, RequestResult::Refused(_)) || request.session.is_none() {
            return None;
        }
        let zookeeper = conn.protocol.zookeeper_mut()?;
        zookeeper.last_sequence = zookeeper.last_sequence.saturating_sub(1);
        let response = Response::ZooKeeper(ZkResponse::Error(ZkError::BadArguments));
        Some(RequestResult::Done { revision: self.applied_revision, response })
    }
}
