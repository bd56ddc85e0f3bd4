//! Lists the sessions, with the ephemeral keys that they own.
//!
//! No query returns the keys of a session, and a search of the whole tree would be too slow for a
//! page that refreshes itself. So the names come from the node's index, and each is shown only if
//! the client may list the key's parent.

use super::body::{MAX_JSON_EXPANSION, MAX_METADATA_JSON_BYTES};
use super::request::KeyRequest;
use super::service::ServiceConnection;
use super::{conditions, errors};
use crate::admin_port::response::{HttpError, HttpResponse};
use crate::formats::json::session_json;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::timeout;
use zabkeeper_client::Completion;
use zabkeeper_core::api::{MAX_PATH_BYTES, Op, Path, Query, Response, SessionInfo};
use zabkeeper_core::types::{ReadLevel, Revision, SessionId};

const DEFAULT_PAGE_SESSIONS: u32 = 100;
const MAX_PAGE_SESSIONS: u32 = 1000;
/// A page ends before the session with which it would have more keys. Of a session that has more
/// keys itself, only this number is shown.
const MAX_PAGE_KEYS: u64 = 1000;
const INDEX_TIMEOUT: Duration = Duration::from_secs(5);

pub(super) async fn get_sessions(request: &KeyRequest<'_>) -> Result<HttpResponse, HttpError> {
    request.params.allow_only(&["limit", "after"])?;
    let limit = request.params.limit(DEFAULT_PAGE_SESSIONS, MAX_PAGE_SESSIONS)?;
    let after = request.params.text("after").filter(|id| !id.is_empty());
    let after = after.map(|id| id.parse().map(SessionId::new)).transpose();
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
    let key_count = sessions.iter().map(|it| it.keys).sum::<u64>().min(MAX_PAGE_KEYS) as usize;
    // The length of the keys and their parents is not known before they are in memory.
    let budget = &request.state.key_budget;
    let _reservation = budget.requests.reserve(key_count * 2 * MAX_PATH_BYTES).await?;
    let mut owned = owned_keys(request, &sessions, key_count).await?;
    remove_hidden_keys(&mut connection, &mut owned, revision).await?;
    let key_bytes: usize = owned.values().flatten().map(|path| path.as_str().len() + 1).sum();
    let max_bytes = MAX_METADATA_JSON_BYTES * (page_len + 1) + MAX_JSON_EXPANSION * key_bytes;
    let render = move || page_json(&sessions, &owned, has_more, revision);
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

async fn owned_keys(
    request: &KeyRequest<'_>,
    sessions: &[SessionInfo],
    limit: usize,
) -> Result<BTreeMap<SessionId, Vec<Path>>, HttpError> {
    let unresponsive = || errors::unavailable("the node does not answer; try another node");
    let node = request.state.node.attached_node().ok_or_else(unresponsive)?;
    let ids = sessions.iter().map(|session| session.attachment.session).collect();
    let reply = node.handle.ephemeral_keys(ids, limit);
    timeout(INDEX_TIMEOUT, reply).await.ok().and_then(Result::ok).ok_or_else(unresponsive)
}

async fn remove_hidden_keys(
    connection: &mut ServiceConnection,
    owned: &mut BTreeMap<SessionId, Vec<Path>>,
    revision: Revision,
) -> Result<(), HttpError> {
    let parents = owned.values().flatten().filter_map(Path::parent);
    let mut may_list: BTreeMap<Path, bool> = parents.map(|parent| (parent, false)).collect();
    for (parent, is_allowed) in &mut may_list {
        let path = parent.clone();
        let query =
            Query::List { path, recursive: false, after: None, limit: 1, with_values: false };
        let listed = connection.execute(Op::Read { query, level: ReadLevel::Local(revision) });
        *is_allowed = matches!(listed.await?.response, Response::List(Some(_)));
    }
    for keys in owned.values_mut() {
        keys.retain(|key| key.parent().is_some_and(|it| may_list.get(&it) == Some(&true)));
    }
    Ok(())
}

/// Ids are also given as text, because those from ZooKeeper are too large for JavaScript's numbers.
fn page_json(
    sessions: &[SessionInfo],
    owned: &BTreeMap<SessionId, Vec<Path>>,
    has_more: bool,
    revision: Revision,
) -> Value {
    let id_text = |session: &SessionInfo| session.attachment.session.get().to_string();
    let to_json = |session: &SessionInfo| {
        let keys = owned.get(&session.attachment.session).into_iter().flatten();
        let mut fields = session_json(session);
        fields["id"] = id_text(session).into();
        fields["owned"] = keys.map(Path::to_string).collect();
        fields
    };
    let next = sessions.last().filter(|_| has_more).map(id_text);
    let mut fields = json!({"revision": revision.get(), "next": next});
    fields["sessions"] = sessions.iter().map(to_json).collect();
    fields
}
