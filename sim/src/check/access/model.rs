//! Follows the committed log.
//!
//! - SessionOwner (92): with access `on`, only its user or an admin uses a session.
//! - AuthenticCaller (93): a node submits a request only for the user of its connection, and a
//!   command with a revoked credential has no effect.
//! - AccessChange (94): only an admin changes users, roles or the mode, and by the model's rules.

use super::keys::AttributedCommand;
use super::state::AccessState;
use super::{ADMIN_INVARIANT, CALLER_INVARIANT, SESSION_INVARIANT, keys};
use crate::check::sessions::{AppliedEntry, SessionChecker, to_session_command};
use crate::check::zookeeper::model::ZkModel;
use crate::variants::unknown_variant;
use crate::violation::{CheckResult, Violation, ensure};
use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use zabkeeper_core::types::{NodeId, Revision, SessionId};
use zabkeeper_tree::api::{
    AccessCommand, AccessError, AccessResponse, CallerId, Command, Response, SessionCommand,
    SessionError, VerifiedIdentity, ZkCommand,
};

/// Users, roles and the access mode at every revision.
#[derive(Debug)]
pub(crate) struct AccessModel {
    /// Each state with the revision that has produced it.
    states: Vec<(Revision, AccessState)>,
    /// Newest change of users, roles or the mode whose reply a client has received.
    pub(crate) last_acknowledged: Revision,
    /// For each start of a node, the revision that it knew to be committed when it began to serve.
    pub(crate) caught_up_at: BTreeMap<(NodeId, u64), Revision>,
}

impl Default for AccessModel {
    fn default() -> Self {
        let states = vec![(Revision::ZERO, AccessState::default())];
        Self { states, last_acknowledged: Revision::ZERO, caught_up_at: BTreeMap::new() }
    }
}

impl AccessModel {
    pub(crate) fn latest(&self) -> &AccessState {
        &self.states.last().expect("the initial state stays").1
    }

    fn index_at(&self, at: Revision) -> usize {
        self.states.partition_point(|(since, _)| *since <= at) - 1
    }

    pub(crate) fn state_at(&self, at: Revision) -> &AccessState {
        &self.states[self.index_at(at)].1
    }

    /// The states at these revisions.
    pub(crate) fn states_in(
        &self,
        revisions: RangeInclusive<Revision>,
    ) -> impl Iterator<Item = &AccessState> {
        let last = self.index_at(*revisions.end());
        let first = self.index_at(*revisions.start()).min(last);
        self.states[first..=last].iter().map(|(_, state)| state)
    }

    /// Checks the caller for which a node submits a request of a connection with this identity.
    /// `revisions` are those that the node has had since the connection was opened.
    pub(crate) fn check_caller(
        &self,
        caller: CallerId,
        identity: &VerifiedIdentity,
        revisions: RangeInclusive<Revision>,
    ) -> CheckResult {
        ensure!(
            caller == CallerId::Anonymous
                || self.states_in(revisions.clone()).any(|it| it.resolve(identity) == Some(caller)),
            CALLER_INVARIANT,
            "a request of {identity:?} is submitted for {caller:?} at {revisions:?}"
        );
        Ok(())
    }

    /// Checks a committed command before the other models apply it. Returns true if they must apply
    /// it, and false if it changes only users and roles, or if its
    /// credential or session is refused.
    pub(crate) fn apply(
        &mut self,
        sent: &AttributedCommand<'_>,
        applied: &AppliedEntry<'_>,
        sessions: &SessionChecker,
        tree: &ZkModel,
    ) -> Result<bool, Violation> {
        let caller = sent.caller;
        let is_revoked = sent.credential.is_some_and(|it| self.latest().is_revoked(it));
        if is_revoked || is_revocation_notice(applied.response) {
            ensure!(
                is_revoked && is_revocation_notice(applied.response) && applied.effects.is_empty(),
                CALLER_INVARIANT,
                "a command with {:?} leads to {:?}, with {:?}",
                sent.credential,
                applied.response,
                self.latest()
            );
            return Ok(false);
        }
        match sent.command {
            Command::Access(command) => self.apply_change(caller, command, applied).map(|()| false),
            Command::Session(command) => self.apply_session(caller, *command, applied, sessions),
            Command::ZooKeeper(command) => {
                self.apply_session(caller, to_session_command(command, applied), applied, sessions)
            }
            Command::Sequenced(seq, command) => {
                let session = seq.attachment.session;
                if sessions.is_open(session) && self.latest().refuses_session(caller, session) {
                    return check_session_refused(caller, applied).map(|()| false);
                }
                let is_executed = sessions.is_next(*seq)
                    && !matches!(applied.response, Response::Session(Err(_)));
                // The model of ZooKeeper's rules checks the roles of its writes.
                if is_executed && !matches!(**command, Command::ZooKeeper(ZkCommand::Write { .. }))
                {
                    let sent = AttributedCommand { command, ..*sent };
                    keys::check_command(self.latest(), &sent, Some(session), applied, tree)?;
                }
                Ok(true)
            }
            Command::Expiry(_) | Command::DeleteExpired { .. } | Command::Undelete(_) => Ok(true),
            _ => keys::check_command(self.latest(), sent, None, applied, tree).map(|()| true),
        }
    }

    fn apply_change(
        &mut self,
        caller: CallerId,
        command: &AccessCommand,
        applied: &AppliedEntry<'_>,
    ) -> CheckResult {
        let at = applied.entry.revision;
        let is_admin = self.latest().is_admin(caller);
        let next = self.latest().after(caller, command, at).filter(|_| is_admin);
        let is_correct = match applied.response {
            Response::PermissionDenied => !is_admin,
            Response::Access(response) if next.is_some() => **response == AccessResponse::Changed,
            Response::Access(response) => {
                is_admin && matches!(**response, AccessResponse::Failed(_))
            }
            _ => false,
        };
        ensure!(
            is_correct && applied.effects.is_empty(),
            ADMIN_INVARIANT,
            "{command:?} of {caller:?} leads to {:?} at {at}, after {:?}",
            applied.response,
            self.latest()
        );
        self.states.extend(next.map(|state| (at, state)));
        Ok(())
    }

    fn apply_session(
        &mut self,
        caller: CallerId,
        command: SessionCommand,
        applied: &AppliedEntry<'_>,
        sessions: &SessionChecker,
    ) -> Result<bool, Violation> {
        let state = self.latest();
        let at = applied.entry.revision;
        let (session, is_refused, new_owner) = match command {
            SessionCommand::Open { .. } => {
                (SessionId::new(at.get()), state.refuses_caller(caller), caller)
            }
            SessionCommand::Attach { session, .. } => {
                (session, state.refuses_takeover(caller, session), caller)
            }
            SessionCommand::Claim { attachment, .. } => {
                (attachment.session, state.refuses_takeover(caller, attachment.session), caller)
            }
            SessionCommand::End(attachment) => {
                let session = attachment.session;
                (session, state.refuses_session(caller, session), CallerId::Anonymous)
            }
            _ => unknown_variant(),
        };
        if is_refused && (sessions.is_open(session) || session.get() == at.get()) {
            return check_session_refused(caller, applied).map(|()| false);
        }
        let owner = state.session_owners.get(&session).copied().unwrap_or_default();
        if matches!(applied.response, Response::Session(Ok(_))) && owner != new_owner {
            let mut next = state.clone();
            match new_owner {
                CallerId::Anonymous => next.session_owners.remove(&session),
                user => next.session_owners.insert(session, user),
            };
            self.states.push((at, next));
        }
        Ok(true)
    }
}

fn check_session_refused(caller: CallerId, applied: &AppliedEntry<'_>) -> CheckResult {
    let is_refusal = matches!(
        applied.response,
        Response::PermissionDenied
            | Response::Session(Err(SessionError::Denied | SessionError::Moved))
    );
    ensure!(
        is_refusal && applied.effects.is_empty(),
        SESSION_INVARIANT,
        "{caller:?} may not use the session at {}, but gets {:?}",
        applied.entry.revision,
        applied.response
    );
    Ok(())
}

/// The store's response to a request whose credential was revoked.
pub(super) fn is_revocation_notice(response: &Response) -> bool {
    matches!(response, Response::Access(response)
        if **response == AccessResponse::Failed(AccessError::UnknownCredentials))
}
