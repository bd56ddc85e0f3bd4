//! Entity tags, and the conditions `If-Match` and `If-None-Match`.
//!
//! The entity tag of a key is the revision at which its value was last set. Unlike the version, it
//! differs if the key was deleted and created again.

use crate::admin_port::response::{HttpError, HttpResponse};
use hyper::HeaderMap;
use hyper::header::{ETAG, HeaderName, HeaderValue, IF_MATCH, IF_NONE_MATCH};
use zabkeeper_core::api::{ExpectedState, Stat};
use zabkeeper_core::types::Revision;

const REVISION_HEADER: HeaderName = HeaderName::from_static("zabkeeper-revision");

pub(super) fn set_etag(response: &mut HttpResponse, stat: &Stat) {
    if let Ok(tag) = HeaderValue::try_from(format!("\"{}\"", stat.modified.get())) {
        response.headers_mut().insert(ETAG, tag);
    }
}

pub(super) fn set_revision(response: &mut HttpResponse, revision: Revision) {
    response.headers_mut().insert(REVISION_HEADER, revision.get().into());
}

/// The condition of a `PUT`.
pub(super) fn put_condition(headers: &HeaderMap) -> Result<Option<ExpectedState>, HttpError> {
    match (if_match(headers)?, single_value(headers, &IF_NONE_MATCH)?) {
        (expected, None) => Ok(expected),
        (None, Some("*")) => Ok(Some(ExpectedState::Absent)),
        (None, Some(_)) => Err(HttpError::invalid("a write supports only If-None-Match: *")),
        (Some(_), Some(_)) => Err(HttpError::invalid("send If-Match or If-None-Match, not both")),
    }
}

/// The quotes of the tag are optional, because a shell easily removes them.
pub(super) fn if_match(headers: &HeaderMap) -> Result<Option<ExpectedState>, HttpError> {
    let Some(tag) = single_value(headers, &IF_MATCH)? else { return Ok(None) };
    if tag == "*" {
        return Ok(Some(ExpectedState::Present));
    }
    let revision = parse_tag(tag).ok_or_else(|| {
        HttpError::invalid("If-Match takes * or one ETag of this API, such as \"17\"")
    })?;
    Ok(Some(ExpectedState::Revision(revision)))
}

/// Refuses a condition that the request would otherwise ignore.
pub(super) fn reject(headers: &HeaderMap, name: &HeaderName) -> Result<(), HttpError> {
    if headers.contains_key(name) {
        return Err(HttpError::invalid(format!("this request does not support the header {name}")));
    }
    Ok(())
}

/// True if `If-None-Match` says that the client has the current value.
pub(super) fn is_not_modified(headers: &HeaderMap, stat: &Stat) -> bool {
    let lists = headers.get_all(IF_NONE_MATCH).iter().filter_map(|list| list.to_str().ok());
    lists.flat_map(|list| list.split(',')).map(str::trim).any(|tag| {
        tag == "*" || parse_tag(tag.strip_prefix("W/").unwrap_or(tag)) == Some(stat.modified)
    })
}

/// True if a key that was read meets a condition of this module.
pub(super) fn is_met(expected: &ExpectedState, stat: Option<&Stat>) -> bool {
    match (expected, stat) {
        (ExpectedState::Absent, None) | (ExpectedState::Present, Some(_)) => true,
        (ExpectedState::Revision(revision), Some(stat)) => stat.modified == *revision,
        _ => false,
    }
}

fn parse_tag(tag: &str) -> Option<Revision> {
    let unquoted = tag.strip_prefix('"').and_then(|rest| rest.strip_suffix('"'));
    unquoted.unwrap_or(tag).parse().ok().map(Revision::new)
}

fn single_value<'a>(
    headers: &'a HeaderMap,
    name: &HeaderName,
) -> Result<Option<&'a str>, HttpError> {
    let mut values = headers.get_all(name).iter();
    match (values.next().map(HeaderValue::to_str), values.next()) {
        (None, _) => Ok(None),
        (Some(Ok(value)), None) => Ok(Some(value.trim())),
        _ => Err(HttpError::invalid(format!("send the header {name} once, in ASCII"))),
    }
}
