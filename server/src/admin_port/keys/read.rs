//! Reads a key, its ACL, or one page of a listing. All reads are linearizable.

use super::body::{self, MAX_JSON_EXPANSION, MAX_METADATA_JSON_BYTES, max_json_bytes};
use super::request::KeyRequest;
use super::service::ServiceConnection;
use super::target::parse_path;
use super::{conditions, errors};
use crate::admin_port::budget::MemoryReservation;
use crate::admin_port::response::{self, HttpError, HttpResponse};
use crate::formats::json::{acl_json, listed_key_json, read_json};
use hyper::StatusCode;
use serde_json::{Map, Value, json};
use zabkeeper_client::{Completion, Read};
use zabkeeper_core::types::{ReadLevel, Revision};
use zabkeeper_tree::api::{CommandError, KeyValue, Op, Page, Path, Permissions, Query, Response};

const DEFAULT_PAGE_KEYS: u32 = 1000;
const MAX_PAGE_KEYS: u32 = 10_000;
const VALUE_TYPE: &str = "application/octet-stream";

pub(super) async fn get_key(
    request: &KeyRequest<'_>,
    path: Path,
) -> Result<HttpResponse, HttpError> {
    // The others cannot occur here, but the error for a misspelt parameter should name them.
    request.params.allow_only(&["meta", "list", "watch", "acl"])?;
    let headers = &request.head.headers;
    let expected = conditions::if_match(headers)?;
    let mut connection = request.connect().await?;
    let Read { revision, answer } = read_key(&mut connection, &path).await?;
    let Some(entry) = answer else { return Ok(not_found(&path, revision)) };
    let stat = entry.stat;
    if expected.is_some_and(|states| !states.iter().any(|it| conditions::is_met(it, Some(&stat)))) {
        return Err(errors::precondition_failed(&path));
    }
    // The metadata changes with the key's children, so the entity tag does not validate it.
    let mut response = if request.params.flag("meta") {
        let max_bytes = max_json_bytes(&entry);
        let mut console_fields = Map::new();
        if request.permit.is_console() {
            let permissions = request.write_permissions(path).await?;
            for (name, wanted) in
                [("may_set", Permissions::WRITE), ("may_delete", Permissions::DELETE)]
            {
                console_fields.insert(name.into(), permissions.intersects(wanted).into());
            }
        }
        let render =
            move || read_json(&entry, revision).into_iter().chain(console_fields).collect();
        request.json_response(max_bytes, render).await?
    } else if conditions::is_not_modified(headers, &stat) {
        let mut response =
            body::reserved_response(VALUE_TYPE, Vec::new(), MemoryReservation::default());
        *response.status_mut() = StatusCode::NOT_MODIFIED;
        response
    } else {
        let value = entry.value.as_deref().unwrap_or_default();
        let reservation = request.state.key_budget.responses.reserve(value.len()).await?;
        body::reserved_response(VALUE_TYPE, value.to_vec(), reservation)
    };
    conditions::set_etag(&mut response, &stat);
    conditions::set_revision(&mut response, revision);
    Ok(response)
}

pub(super) async fn read_key(
    connection: &mut ServiceConnection,
    path: &Path,
) -> Result<Read<KeyValue>, HttpError> {
    let op = Op::Read { query: Query::Get { path: path.clone() }, level: ReadLevel::Linearizable };
    match connection.execute(op).await? {
        Completion { revision, response: Response::KeyValue(answer), .. } => {
            Ok(Read { revision, answer })
        }
        Completion { response: Response::PermissionDenied, .. } => {
            Err(errors::command_error(path, CommandError::PermissionDenied))
        }
        other => Err(errors::failed_read(&other.response)),
    }
}

pub(super) async fn get_acl(
    request: &KeyRequest<'_>,
    path: Path,
) -> Result<HttpResponse, HttpError> {
    request.params.allow_only(&["acl"])?;
    let mut connection = request.connect().await?;
    let op = Op::Read { query: Query::Acl { path: path.clone() }, level: ReadLevel::Linearizable };
    let Completion { revision, response, .. } = connection.execute(op).await?;
    let acl = match response {
        Response::Acl(Some(acl)) => acl,
        Response::Acl(None) => return Ok(not_found(&path, revision)),
        other => return Err(errors::failed_read(&other)),
    };
    let entries = acl.entries().unwrap_or_default();
    let id_bytes: usize = entries.iter().map(|entry| entry.id.id.len()).sum();
    let max_bytes = MAX_METADATA_JSON_BYTES * (entries.len() + 1) + MAX_JSON_EXPANSION * id_bytes;
    let render = move || json!({"revision": revision.get(), "acl": acl_json(&acl)});
    let mut response = request.json_response(max_bytes, render).await?;
    conditions::set_revision(&mut response, revision);
    Ok(response)
}

pub(super) async fn get_listing(
    request: &KeyRequest<'_>,
    path: Path,
) -> Result<HttpResponse, HttpError> {
    let params = &request.params;
    params.allow_only(&[
        "list",
        "recursive",
        "values",
        "partial",
        "limit",
        "after",
        "contains",
        "order",
    ])?;
    let after = params.text("after").filter(|key| !key.is_empty()).map(parse_path).transpose()?;
    if after.as_ref().is_some_and(|after| !after.starts_with(&path)) {
        let text = format!("after takes the whole name of a key below {path}, as in \"next\"");
        return Err(HttpError::invalid(text));
    }
    let (recursive, with_values) = (params.flag("recursive"), params.flag("values"));
    let limit = params.limit(DEFAULT_PAGE_KEYS, MAX_PAGE_KEYS)?;
    let read = |query| Op::Read { query, level: ReadLevel::Linearizable };
    let partial = Query::PartialList {
        path: path.clone(),
        recursive,
        after: after.clone(),
        limit,
        with_values,
    };
    let mut connection = request.connect().await?;
    let Completion { revision, response, .. } = if params.flag("partial") {
        connection.execute(read(partial)).await?
    } else {
        let query = Query::List { path: path.clone(), recursive, after, limit, with_values };
        let listed = connection.execute(read(query)).await?;
        if listed.response == Response::PermissionDenied {
            return Err(explain_refusal(&connection.execute(read(partial)).await?.response));
        }
        listed
    };
    let page = match response {
        Response::List(Some(page)) => page,
        Response::List(None) => return Ok(not_found(&path, revision)),
        other => return Err(errors::failed_read(&other)),
    };
    // The last key may occur again in `next`.
    let next_bytes = page.nodes.last().map_or(0, |it| MAX_JSON_EXPANSION * it.path.as_str().len());
    let max_bytes =
        MAX_METADATA_JSON_BYTES + next_bytes + page.nodes.iter().map(max_json_bytes).sum::<usize>();
    let mut response = request.json_response(max_bytes, move || page_json(&page, revision)).await?;
    conditions::set_revision(&mut response, revision);
    Ok(response)
}

/// The error for a refused listing. `partial` is the response to the same listing with `partial`.
fn explain_refusal(partial: &Response) -> HttpError {
    let mut error = errors::permission_denied();
    if let Response::List(Some(page)) = partial
        && let Some(KeyValue { path, .. }) = page.nodes.iter().find(|entry| entry.is_protected())
    {
        error.message = format!(
            "{path}: an ACL, not a role, forbids reading this key; add the parameter partial to \
             list the rest"
        );
    }
    error
}

fn page_json(page: &Page, revision: Revision) -> Value {
    let next = page.nodes.last().filter(|_| page.more).map(|entry| entry.path.to_string());
    let mut fields = json!({"revision": revision.get(), "next": next});
    fields["keys"] = page.nodes.iter().map(listed_key_json).collect();
    fields
}

/// Contains the revision, so that a client can watch for the key from there.
pub(super) fn not_found(path: &Path, revision: Revision) -> HttpResponse {
    let mut response = response::json(Err(errors::key_not_found(path)));
    conditions::set_revision(&mut response, revision);
    response
}
