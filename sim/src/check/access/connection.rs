//! Checks what a client receives on one connection, knowing only the client's credentials.
//!
//! AuthorizedRead (91): a reply or watch event shows only what its receiver may read at that
//! revision, and a receiver with the permission is not refused.
//!
//! CurrentPermissions (95): only `admin` and nodes read a state that a node replays after its start.

use super::model::is_revocation_notice;
use super::reads::{is_correct_read, is_refused_keepalive};
use super::state::AccessState;
use super::{
    ADMIN_INVARIANT, CALLER_INVARIANT, READ_INVARIANT, SESSION_INVARIANT, WRITE_INVARIANT,
};
use crate::check::global_log::GlobalLog;
use crate::check::sessions::is_same_response;
use crate::check::watches::{AclScope, WatchChecker};
use crate::clients::access::credentials::Credentials;
use crate::variants::unknown_variant;
use crate::violation::{CheckResult, Violation, ensure, fail};
use std::collections::BTreeMap;
use zabkeeper_core::types::{NodeId, Operation, ReadLevel, Revision};
use zabkeeper_proto::client::ClientReply;
use zabkeeper_tree::api::{
    ACCESS_FEATURE_LEVEL, AccessCommand, AccessError, AccessMode, AccessResponse, CallerId,
    Command, Credential, Op, Query, Refusal, RequestResult, Response, SessionSeq, Watch,
    WatchReport, WatchStatus,
};
use zabkeeper_tree::client::WatchEvent;

const LATEST_REVISION: Revision = Revision::new(u64::MAX);

#[derive(Debug)]
struct PendingRequest {
    op: Op,
    /// Revision that the connection's node had applied when the request was sent.
    node_revision: Revision,
    /// Newest change of permissions that was acknowledged when the request was sent.
    acknowledged: Revision,
}

#[derive(Debug)]
struct ActiveWatch {
    watch: Watch,
    checker: WatchChecker,
}

#[derive(Debug)]
pub(crate) struct ReplyChecker {
    /// The node, and the number of its starts.
    process: (NodeId, u64),
    credentials: Credentials,
    requires_authentication: bool,
    /// True if the connection is older than the feature level from which commands have a caller.
    predates_users: bool,
    pending: BTreeMap<u64, PendingRequest>,
    watches: BTreeMap<u64, ActiveWatch>,
}

impl ReplyChecker {
    pub(crate) fn new(
        process: (NodeId, u64),
        credentials: Credentials,
        requires_authentication: bool,
        log: &GlobalLog,
    ) -> Self {
        Self {
            process,
            credentials,
            requires_authentication,
            predates_users: log.membership().level() < ACCESS_FEATURE_LEVEL,
            pending: BTreeMap::new(),
            watches: BTreeMap::new(),
        }
    }

    pub(crate) fn is_idle(&self) -> bool {
        self.pending.is_empty()
    }

    pub(crate) fn is_authentication(&self, id: u64) -> bool {
        self.pending.get(&id).is_some_and(|request| matches!(request.op, Op::Authenticate(_)))
    }

    pub(crate) fn on_sent(&mut self, id: u64, op: Op, node_revision: Revision, log: &GlobalLog) {
        let acknowledged = log.access.last_acknowledged;
        self.pending.insert(id, PendingRequest { op, node_revision, acknowledged });
    }

    pub(crate) fn on_reply(&mut self, reply: &ClientReply, log: &GlobalLog) -> CheckResult {
        let Some(request) = self.pending.remove(&reply.id) else {
            return self.check_event(reply, log);
        };
        match &reply.result {
            RequestResult::Done { revision, response } => {
                self.check_response(&request, *revision, response, log)?;
                if request.op.is_write()
                    && matches!(response, Response::Written(_) | Response::Txn(_))
                {
                    self.check_credential(&request, *revision, log)?;
                }
                let acl_scope = self.acl_scope(&request, log);
                if let (
                    Op::Read { query: Query::Watch { watch, after }, .. },
                    Response::Changes(report),
                ) = (request.op, response)
                {
                    let checker = WatchChecker::new(watch.clone(), after).with_acl_scope(acl_scope);
                    checker.check_history(*revision, report, log)?;
                    let mut watch = ActiveWatch { watch, checker };
                    watch.check_report(*revision, response, log)?;
                    self.watches.insert(reply.id, watch);
                }
                Ok(())
            }
            RequestResult::Refused(refusal) => {
                self.check_refusal(&request, *refusal, log)?;
                if *refusal == Refusal::TlsRequired {
                    self.credentials.token = None;
                }
                Ok(())
            }
            RequestResult::Invalid(error) => {
                fail!("requests make sense", "{request:?} is invalid: {error}")
            }
            RequestResult::Unknown => Ok(()),
        }
    }

    /// The states in which the node may have looked up the user of a request.
    fn lookup_states<'a>(
        request: &PendingRequest,
        log: &'a GlobalLog,
    ) -> impl Iterator<Item = &'a AccessState> + use<'a> {
        log.access.states_in(request.node_revision..=LATEST_REVISION)
    }

    /// The caller with which the node accepts requests in this state, if it does.
    fn admitted_caller(&self, state: &AccessState) -> Option<CallerId> {
        state.admitted_caller(&self.credentials.identity()?, self.requires_authentication)
    }

    fn acl_scope(&self, request: &PendingRequest, log: &GlobalLog) -> AclScope {
        let is_admin = |state: &AccessState| {
            self.admitted_caller(state).is_some_and(|caller| state.bypasses_acls(caller))
        };
        if Self::lookup_states(request, log).all(is_admin) {
            AclScope::All
        } else if Self::lookup_states(request, log).any(is_admin) {
            AclScope::Either
        } else {
            AclScope::Public
        }
    }

    fn credential(&self, state: &AccessState) -> Option<Credential> {
        state.credential_of(&self.credentials.identity()?)
    }

    /// Checks that a user's write has carried the connection's credential, if it has one.
    fn check_credential(
        &self,
        request: &PendingRequest,
        at: Revision,
        log: &GlobalLog,
    ) -> CheckResult {
        let Some(command) = log.command_at(at) else { return Ok(()) };
        let has_sender = |state: &AccessState| {
            self.admitted_caller(state) == Some(command.split_caller().0)
                && self.credential(state) == command.credential()
        };
        ensure!(
            command.split_caller().0 == CallerId::Anonymous
                || Self::lookup_states(request, log).any(has_sender),
            CALLER_INVARIANT,
            "a write of {:?} is committed as {command:?}",
            self.credentials
        );
        Ok(())
    }

    fn check_refusal(
        &self,
        request: &PendingRequest,
        refusal: Refusal,
        log: &GlobalLog,
    ) -> CheckResult {
        let is_locked_out = |state: &AccessState| self.admitted_caller(state).is_none();
        let has_cause = match (refusal, &request.op) {
            (Refusal::TlsRequired, _) => {
                self.credentials.certificate.is_none()
                    && (self.requires_authentication || self.credentials.token.is_some())
            }
            // A node that lags behind must accept a new token at once.
            (Refusal::AuthenticationRequired, Op::Authenticate(Some(_))) => {
                log.access.states_in(request.acknowledged..=LATEST_REVISION).any(is_locked_out)
            }
            // A session answers a repeated command with its first result, whoever repeats it.
            (Refusal::AuthenticationRequired, Op::Write(Command::Sequenced(seq, _)))
                if was_sent_with_revoked_credential(seq, log) =>
            {
                true
            }
            (Refusal::AuthenticationRequired | Refusal::PermissionDenied, _) => {
                // A request is also refused if its sender changes before it is executed.
                let sender = |state| (self.admitted_caller(state), self.credential(state));
                let first = sender(log.access.state_at(request.node_revision));
                first.0.is_none() || Self::lookup_states(request, log).any(|it| sender(it) != first)
            }
            _ => true,
        };
        ensure!(
            has_cause,
            CALLER_INVARIANT,
            "{:?} gets {refusal:?} for {request:?}",
            self.credentials
        );
        Ok(())
    }

    fn check_response(
        &self,
        request: &PendingRequest,
        at: Revision,
        response: &Response,
        log: &GlobalLog,
    ) -> CheckResult {
        let states = Self::lookup_states(request, log);
        let mut callers: Vec<CallerId> = states.filter_map(|it| self.admitted_caller(it)).collect();
        callers.dedup();
        if self.predates_users && !callers.is_empty() && matches!(request.op, Op::Write(_)) {
            callers.push(CallerId::Anonymous);
        }
        let (invariant, is_correct) = match &request.op {
            Op::Authenticate(_) => (CALLER_INVARIANT, is_authenticated_as(&callers, response)),
            Op::Write(command) => check_write(request, command, &callers, (at, response), log),
            Op::Read { query, level } => {
                ensure!(
                    *level != ReadLevel::Linearizable
                        || at >= request.acknowledged
                        || is_refused_keepalive(response),
                    "Linearizable (23)",
                    "{request:?} is answered at {at}"
                );
                let caught_up_at = log.access.caught_up_at.get(&self.process);
                ensure!(
                    caught_up_at.is_some_and(|caught_up_at| at >= *caught_up_at)
                        || matches!(callers[..], [CallerId::Admin | CallerId::Node])
                        || is_refused_keepalive(response),
                    "CurrentPermissions (95)",
                    "{:?} gets {response:?} at {at} from a node that has caught up at {caught_up_at:?}",
                    self.credentials
                );
                let is_correct =
                    |caller: &CallerId| is_correct_read(log, *caller, query, at, response);
                (READ_INVARIANT, callers.iter().any(is_correct))
            }
            _ => unknown_variant(),
        };
        ensure!(
            is_correct,
            invariant,
            "{:?} as one of {callers:?}, gets {response:?} at {at} for {request:?}, with {:?}",
            self.credentials,
            log.access.state_at(at)
        );
        Ok(())
    }

    fn check_event(&mut self, reply: &ClientReply, log: &GlobalLog) -> CheckResult {
        let Some(mut active) = self.watches.remove(&reply.id) else {
            fail!("one answer a request", "{reply:?} belongs to no request or watch")
        };
        let RequestResult::Done { revision, response } = &reply.result else { return Ok(()) };
        let report = active.check_report(*revision, response, log)?;
        let path = &active.watch.path;
        let may_watch = |state: &AccessState| {
            self.admitted_caller(state).is_some_and(|caller| !state.refuses_watch(caller, path))
        };
        for changes in &report.changes {
            // A client that gains the permission later may receive the changes of the past.
            ensure!(
                log.access.states_in(changes.revision..=LATEST_REVISION).any(may_watch),
                READ_INVARIANT,
                "{:?} gets {changes:?}, with {:?}",
                self.credentials,
                log.access.latest()
            );
        }
        if report.status != WatchStatus::MustResume {
            self.watches.insert(reply.id, active);
        }
        Ok(())
    }
}

impl ActiveWatch {
    /// Checks that a report is complete, and contains only changes of the watched keys.
    fn check_report<'a>(
        &mut self,
        at: Revision,
        response: &'a Response,
        log: &GlobalLog,
    ) -> Result<&'a WatchReport, Violation> {
        let Response::Changes(report) = response else {
            fail!(READ_INVARIANT, "{:?} reports {response:?}", self.watch)
        };
        if report.status == WatchStatus::ChangesLost {
            self.checker.on_event(WatchEvent::Lost(at), log)?;
        }
        for changes in report.changes.iter().filter(|changes| !changes.effects.is_empty()) {
            self.checker.on_event(WatchEvent::Changes(changes.clone()), log)?;
        }
        if report.status != WatchStatus::MustResume {
            self.checker.on_event(WatchEvent::Upto(at), log)?;
        }
        Ok(report)
    }
}

fn is_authenticated_as(callers: &[CallerId], response: &Response) -> bool {
    let Response::Access(response) = response else { return false };
    matches!(&**response, AccessResponse::Authenticated(it) if callers.contains(&it.caller))
}

/// Checks that the reply to a write is that of a committed command of one of the `callers`. The
/// model has checked that command.
fn was_sent_with_revoked_credential(seq: &SessionSeq, log: &GlobalLog) -> bool {
    let has_same_number = |command: Command| {
        matches!(command.split_caller().1, Command::Sequenced(first, _)
            if (first.attachment.session, first.sequence) == (seq.attachment.session, seq.sequence))
    };
    log.entries().iter().map(|entry| entry.revision).any(|at| {
        log.response(at).is_some_and(is_revocation_notice)
            && log.command_at(at).is_some_and(has_same_number)
    })
}

fn check_write(
    request: &PendingRequest,
    command: &Command,
    callers: &[CallerId],
    (at, response): (Revision, &Response),
    log: &GlobalLog,
) -> (&'static str, bool) {
    // The node itself rejects this command, unless the admin has a certificate.
    if *command == Command::Access(Box::new(AccessCommand::SetMode(AccessMode::On)))
        && !callers.contains(&CallerId::Admin)
    {
        let failure = AccessResponse::Failed(AccessError::CertificateRequired);
        return (ADMIN_INVARIANT, *response == Response::Access(Box::new(failure)));
    }
    let committed = log.command_at(at);
    let (sender, committed) = committed.as_ref().map(Command::split_caller).unzip();
    let is_same = log.response(at).is_some_and(|first| is_same_response(first, response));
    if let Command::Sequenced(seq, _) = command {
        // A node may answer from its own state, with an error or with a stored result.
        let may_use_session = |state: &AccessState| {
            callers.iter().any(|caller| !state.refuses_session(*caller, seq.attachment.session))
        };
        let is_first_result = matches!(committed, Some(Command::Sequenced(first, _))
            if (first.attachment.session, first.sequence) == (seq.attachment.session, seq.sequence));
        let is_correct = matches!(response, Response::Session(Err(_)))
            || is_first_result
                && is_same
                && ReplyChecker::lookup_states(request, log).any(may_use_session);
        return (SESSION_INVARIANT, is_correct);
    }
    let is_correct = committed == Some(command)
        && sender.is_some_and(|sender| callers.contains(&sender))
        && is_same
        && at > request.acknowledged;
    (
        if matches!(command, Command::Access(_)) { ADMIN_INVARIANT } else { WRITE_INVARIANT },
        is_correct,
    )
}
