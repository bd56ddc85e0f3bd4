//! The correct responses to the queries of a caller.

use super::model::is_revocation_notice;
use super::state::AccessState;
use crate::check::global_log::GlobalLog;
use crate::variants::unknown_variant;
use zabkeeper_core::types::Revision;
use zabkeeper_tree::api::{
    AccessError, AccessQuery, AccessResponse, CallerId, Permission, Query, Response, SessionError,
    SessionInfo,
};

/// True if `response` is what the caller must get from the state after the entry `at`.
pub(crate) fn is_correct_read(
    log: &GlobalLog,
    caller: CallerId,
    query: &Query,
    at: Revision,
    response: &Response,
) -> bool {
    let state = log.access.state_at(at);
    let is_refused = match query {
        Query::Get { path } | Query::List { path, .. } | Query::PartialList { path, .. } => {
            let is_hidden = log.zookeeper.is_hidden(path, at) && !state.bypasses_acls(caller);
            is_hidden || state.refuses(caller, Permission::Read, path)
        }
        Query::Watch { watch, .. } => {
            let is_hidden =
                log.zookeeper.is_hidden(&watch.path, at) && !state.bypasses_acls(caller);
            is_hidden || state.refuses_watch(caller, &watch.path)
        }
        Query::Sessions { .. } => state.refuses_caller(caller),
        Query::Session(_) => false,
        Query::Access(query) => {
            let is_about_caller = matches!(&**query, AccessQuery::Explain { user, .. }
                if state.users.get(user).is_some_and(|user| caller == CallerId::User(user.id)));
            !is_about_caller && !state.is_admin(caller)
        }
        _ => unknown_variant(),
    };
    let may_see = |info: &SessionInfo| !state.refuses_session(caller, info.attachment.session);
    match (query, response) {
        _ if is_refused => *response == Response::PermissionDenied,
        (Query::Watch { .. }, Response::Changes(_)) => true,
        (Query::Sessions { .. }, Response::Sessions { sessions, .. }) => {
            sessions.iter().all(may_see)
        }
        (Query::Session(attachment), Response::Session(result)) => match result {
            Ok(info) => may_see(info),
            Err(SessionError::Denied) => state.refuses_session(caller, attachment.session),
            Err(_) => true,
        },
        (Query::Access(query), Response::Access(response)) => describes(state, query, response),
        (_, Response::KeyValue(_) | Response::List(_)) => {
            log.is_correct_response(query, at, response)
        }
        _ => false,
    }
}

fn describes(state: &AccessState, query: &AccessQuery, response: &AccessResponse) -> bool {
    match (query, response) {
        (AccessQuery::Users { .. }, AccessResponse::Users { users, has_more: false }) => {
            users.len() == state.users.len()
                && users.iter().zip(&state.users).all(|(info, (name, user))| {
                    (info.id, &info.name) == (user.id, name)
                        && info.roles.iter().eq(&user.roles)
                        && info.token_ids.iter().eq(user.tokens.keys())
                })
        }
        (AccessQuery::Explain { user, permission, path }, response) => {
            match (state.users.get(user), response) {
                (None, AccessResponse::Failed(AccessError::UserNotFound)) => true,
                (Some(user), AccessResponse::Explanation(explanation)) => {
                    let is_allowed = state.allows(CallerId::User(user.id), *permission, path);
                    (explanation.mode, explanation.is_allowed) == (state.mode, is_allowed)
                }
                _ => false,
            }
        }
        _ => false,
    }
}

/// A node refuses a keepalive for the session of another user without asking a quorum.
pub(crate) fn is_refused_keepalive(response: &Response) -> bool {
    *response == Response::Session(Err(SessionError::Denied)) || is_revocation_notice(response)
}
