//! Lists the sessions, with their clients and the ephemeral keys that they own.

use super::body::{MAX_JSON_EXPANSION, MAX_METADATA_JSON_BYTES};
use super::request::KeyRequest;
use super::service::ServiceConnection;
use super::{conditions, errors, session_clients};
use crate::admin_port::response::{HttpError, HttpResponse};
use crate::cluster_status::SessionClients;
use crate::formats::json::{insert_client, session_json};
use crate::formats::session_id::parse_session_id;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use zabkeeper_client::Completion;
use zabkeeper_core::types::{ReadLevel, Revision, SessionId};
use zabkeeper_tree::api::{
    MAX_PATH_BYTES, MAX_SESSIONS_PER_LOOKUP, Op, Path, Query, Response, SessionInfo,
};

const DEFAULT_PAGE_SESSIONS: u32 = 100;
const MAX_PAGE_SESSIONS: u32 = MAX_SESSIONS_PER_LOOKUP as u32;
/// A page ends before the session with which it would have more keys. Of a session that has more
/// keys itself, only this number is shown.
const MAX_PAGE_KEYS: u64 = 1000;

pub(super) async fn get_sessions(request: &KeyRequest<'_>) -> Result<HttpResponse, HttpError> {
    request.params.allow_only(&["limit", "after"])?;
    let limit = request.params.limit(DEFAULT_PAGE_SESSIONS, MAX_PAGE_SESSIONS)?;
    let after = request.params.text("after").filter(|id| !id.is_empty());
    let after = after.map(parse_session_id).transpose();
    let after = after.map_err(|_| HttpError::invalid("after must be the id of a session"))?;
    let mut connection = request.connect().await?;
    let op = Op::Read { query: Query::Sessions { after, limit }, level: ReadLevel::Linearizable };
    let Completion { revision, response, .. } = connection.execute(op).await?;
    let Response::Sessions { mut sessions, has_more } = response else {
        return Err(errors::failed_read(&response));
    };
    let page_len = page_len(&sessions);
    let has_more = has_more || page_len < sessions.len();
    sessions.truncate(page_len);
    let ids = sessions.iter().map(|it| it.attachment.session).collect();
    let clients = session_clients::find(request.state, &mut connection, ids).await?;
    connection.release_reply_memory();
    let key_count = sessions.iter().map(|it| it.keys).sum::<u64>().min(MAX_PAGE_KEYS) as usize;
    // The length of the keys is not known before they are in memory.
    let budget = &request.state.key_budget;
    let _reservation = budget.requests.reserve(key_count * MAX_PATH_BYTES).await?;
    let mut owned = BTreeMap::new();
    for session in &sessions {
        let keys = owned_keys(&mut connection, session, revision).await?;
        owned.insert(session.attachment.session, keys);
    }
    let key_bytes: usize = owned.values().flatten().map(|path| path.as_str().len() + 1).sum();
    let logins = owned.keys().filter_map(|id| clients.get(*id)).flat_map(|client| &client.logins);
    let text_bytes = key_bytes + logins.chain(clients.warnings()).map(String::len).sum::<usize>();
    let max_bytes = MAX_METADATA_JSON_BYTES * (2 * page_len + 1) + MAX_JSON_EXPANSION * text_bytes;
    let render = move || page_json(&sessions, &owned, &clients, has_more, revision);
    let mut response = request.json_response(max_bytes, render).await?;
    conditions::set_revision(&mut response, revision);
    Ok(response)
}

fn page_len(sessions: &[SessionInfo]) -> usize {
    let mut key_count = 0;
    let first_excess = sessions.iter().position(|session| {
        key_count += session.keys;
        key_count > MAX_PAGE_KEYS
    });
    first_excess.map_or(sessions.len(), |index| index.max(1))
}

/// No more keys than the session had at `revision`, since the memory was reserved for those.
async fn owned_keys(
    connection: &mut ServiceConnection,
    info: &SessionInfo,
    revision: Revision,
) -> Result<Vec<Path>, HttpError> {
    let max_keys = info.keys.min(MAX_PAGE_KEYS) as usize;
    let mut keys: Vec<Path> = Vec::new();
    while keys.len() < max_keys {
        let query = Query::SessionKeys {
            session: info.attachment.session,
            path: Path::root(),
            after: keys.last().cloned(),
            limit: (max_keys - keys.len()) as u32,
        };
        let read = Op::Read { query, level: ReadLevel::Local(revision) };
        let page = match connection.execute(read).await?.response {
            Response::List(Some(page)) => page,
            // The session has ended meanwhile.
            Response::List(None) => break,
            other => return Err(errors::failed_read(&other)),
        };
        keys.extend(page.nodes.into_iter().map(|entry| entry.path));
        if !page.more {
            break;
        }
    }
    Ok(keys)
}

fn page_json(
    sessions: &[SessionInfo],
    owned: &BTreeMap<SessionId, Vec<Path>>,
    clients: &SessionClients,
    has_more: bool,
    revision: Revision,
) -> Value {
    let to_json = |session: &SessionInfo| {
        let keys = owned.get(&session.attachment.session).into_iter().flatten();
        let mut fields = session_json(session);
        fields["owned"] = keys.map(Path::to_string).collect();
        insert_client(&mut fields, clients.get(session.attachment.session));
        fields
    };
    let next =
        sessions.last().filter(|_| has_more).map(|it| it.attachment.session.get().to_string());
    let mut fields =
        json!({"revision": revision.get(), "next": next, "warnings": clients.warnings()});
    fields["sessions"] = sessions.iter().map(to_json).collect();
    fields
}
