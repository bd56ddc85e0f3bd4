//! Entity tags, and the conditions `If-Match` and `If-None-Match`.
//!
//! The entity tag of a key is the revision at which its value was last set. Unlike the version, it
//! differs if the key was deleted and created again.

use crate::admin_port::response::{HttpError, HttpResponse};
use hyper::HeaderMap;
use hyper::header::{ETAG, HeaderName, HeaderValue, IF_MATCH, IF_NONE_MATCH};
use zabkeeper_core::types::Revision;
use zabkeeper_tree::api::{ExpectedState, Stat};

const REVISION_HEADER: HeaderName = HeaderName::from_static("zabkeeper-revision");

pub(super) fn set_etag(response: &mut HttpResponse, stat: &Stat) {
    if let Ok(tag) = HeaderValue::try_from(format!("\"{}\"", stat.modified.get())) {
        response.headers_mut().insert(ETAG, tag);
    }
}

pub(super) fn set_revision(response: &mut HttpResponse, revision: Revision) {
    response.headers_mut().insert(REVISION_HEADER, revision.get().into());
}

/// The condition of a `PUT`: the states of which the key must have one.
pub(super) fn put_condition(headers: &HeaderMap) -> Result<Option<Vec<ExpectedState>>, HttpError> {
    match (if_match(headers)?, single_value(headers, &IF_NONE_MATCH)?) {
        (expected, None) => Ok(expected),
        (None, Some("*")) => Ok(Some(vec![ExpectedState::Absent])),
        (None, Some(_)) => Err(HttpError::invalid("a write supports only If-None-Match: *")),
        (Some(_), Some(_)) => Err(HttpError::invalid("send If-Match or If-None-Match, not both")),
    }
}

/// The states of which the key must have one. Weak tags, and those of other servers, match none.
/// The quotes of a tag are optional, because a shell easily removes them.
pub(super) fn if_match(headers: &HeaderMap) -> Result<Option<Vec<ExpectedState>>, HttpError> {
    let invalid = || HttpError::invalid("If-Match takes * or ETags, such as \"17\"");
    let lists = headers.get_all(IF_MATCH).iter().map(HeaderValue::to_str);
    let lists: Vec<_> = lists.collect::<Result<_, _>>().map_err(|_| invalid())?;
    let tags: Vec<_> = lists.iter().flat_map(|list| list.split(',')).map(str::trim).collect();
    let is_tag = |tag: &&str| {
        let is_quoted = tag.trim_prefix("W/").starts_with('"') && tag.ends_with('"');
        is_quoted || parse_tag(tag).is_some()
    };
    match tags[..] {
        [] => Ok(None),
        ["*"] => Ok(Some(vec![ExpectedState::Present])),
        _ if tags.iter().all(is_tag) => {
            Ok(Some(tags.into_iter().filter_map(parse_tag).map(ExpectedState::Revision).collect()))
        }
        _ => Err(invalid()),
    }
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
    lists
        .flat_map(|list| list.split(','))
        .map(str::trim)
        .any(|tag| tag == "*" || parse_tag(tag.trim_prefix("W/")) == Some(stat.modified))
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
    let unquoted = tag.strip_circumfix('"', '"');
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
