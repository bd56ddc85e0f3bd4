//! Lists the children of a key with a filter, or in another order.
//!
//! The store has no index for this. So each request reads the names of all children as an ordinary
//! client would, and keeps only one page of them.

use super::body::{MAX_JSON_EXPANSION, MAX_METADATA_JSON_BYTES, max_json_bytes};
use super::read::not_found;
use super::request::KeyRequest;
use super::service::ServiceConnection;
use super::target::KeyParams;
use super::{conditions, errors};
use crate::admin_port::response::{HttpError, HttpResponse};
use crate::formats::json::listed_key_json;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use zabkeeper_client::Completion;
use zabkeeper_core::types::{ReadLevel, Revision};
use zabkeeper_tree::api::{KeyValue, MAX_PATH_BYTES, Op, Path, Query, Response};
use zabkeeper_tree::store::MAX_PAGE_BYTES;

const DEFAULT_PAGE_KEYS: u32 = 100;
const MAX_PAGE_KEYS: u32 = 1000;
/// Small enough that decoding a reply does not delay the port's probes.
const KEYS_PER_READ: u32 = 2000;

/// The length of the number that ZooKeeper appends to the name of a sequential key.
const SEQUENCE_DIGITS: usize = 10;

/// The revision that created a key, its sequence number, or 0 in the order by name; and the key.
type SortKey = (u64, Path);

#[derive(Clone, Copy)]
enum Order {
    Name,
    Created,
    Sequence,
}

struct Search {
    parent: Path,
    lowercase_filter: String,
    order: Order,
    is_descending: bool,
    after: Option<SortKey>,
    limit: usize,
    page: BTreeMap<SortKey, KeyValue>,
    has_more: bool,
    match_count: u64,
}

pub(super) fn is_requested(params: &KeyParams) -> bool {
    params.text("contains").is_some() || params.text("order").is_some()
}

pub(super) async fn get_children(
    request: &KeyRequest<'_>,
    parent: Path,
) -> Result<HttpResponse, HttpError> {
    let mut search = Search::parse(&request.params, parent)?;
    let page_bytes = search.limit * MAX_PATH_BYTES + MAX_PAGE_BYTES;
    let _reservation = request.state.key_budget.requests.reserve(page_bytes).await?;
    let mut connection = request.connect().await?;
    let (revision, has_parent) = search.scan(&mut connection).await?;
    if !has_parent {
        return Ok(not_found(&search.parent, revision));
    }
    let mut page: Vec<_> = search.page.into_iter().collect();
    if search.is_descending {
        page.reverse();
    }
    if request.params.flag("values") {
        let count = read_values(&mut connection, &mut page, revision).await?;
        search.has_more |= count < page.len();
        page.truncate(count);
    }
    let last = page.last().filter(|_| search.has_more);
    let next = last.map(|((rank, path), _)| format!("{rank}/{}", path.name()));
    let max_bytes = MAX_METADATA_JSON_BYTES
        + MAX_JSON_EXPANSION * next.as_ref().map_or(0, String::len)
        + page.iter().map(|(_, entry)| max_json_bytes(entry)).sum::<usize>();
    let mut fields =
        json!({"revision": revision.get(), "next": next, "matches": search.match_count});
    let render = move || {
        fields["keys"] = page.iter().map(|(_, entry)| listed_key_json(entry)).collect::<Value>();
        fields
    };
    let mut response = request.json_response(max_bytes, render).await?;
    conditions::set_revision(&mut response, revision);
    Ok(response)
}

impl Search {
    fn parse(params: &KeyParams, parent: Path) -> Result<Self, HttpError> {
        params.allow_only(&["list", "contains", "order", "values", "partial", "limit", "after"])?;
        let order_text = params.text("order").unwrap_or("name");
        let order = match order_text.trim_prefix('-') {
            "name" => Order::Name,
            "created" => Order::Created,
            "sequence" => Order::Sequence,
            _ => {
                let text = "order must be name, created or sequence; a minus before it reverses it";
                return Err(HttpError::invalid(text));
            }
        };
        let after = params.text("after").filter(|text| !text.is_empty());
        Ok(Self {
            lowercase_filter: params.text("contains").unwrap_or_default().to_lowercase(),
            order,
            is_descending: order_text.starts_with('-'),
            after: after.map(|text| parse_cursor(text, &parent)).transpose()?,
            limit: params.limit(DEFAULT_PAGE_KEYS, MAX_PAGE_KEYS)? as usize,
            parent,
            page: BTreeMap::new(),
            has_more: false,
            match_count: 0,
        })
    }

    /// Returns the revision of the first read, so that a watch from there misses nothing; and
    /// whether the parent exists.
    async fn scan(
        &mut self,
        connection: &mut ServiceConnection,
    ) -> Result<(Revision, bool), HttpError> {
        let mut first_revision = None;
        let mut after = None;
        loop {
            let query = Query::PartialList {
                path: self.parent.clone(),
                recursive: false,
                after,
                limit: KEYS_PER_READ,
                with_values: false,
            };
            let level = first_revision.map_or(ReadLevel::Linearizable, ReadLevel::Local);
            let Completion { revision, response, .. } =
                connection.execute(Op::Read { query, level }).await?;
            let page = match response {
                Response::List(Some(page)) => page,
                Response::List(None) => return Ok((revision, false)),
                other => return Err(errors::failed_read(&other)),
            };
            let revision = *first_revision.get_or_insert(revision);
            after = page.nodes.last().map(|entry| entry.path.clone());
            page.nodes.into_iter().for_each(|entry| self.consider(entry));
            if !page.more {
                return Ok((revision, true));
            }
        }
    }

    fn consider(&mut self, entry: KeyValue) {
        let sort_key = self.sort_key(&entry);
        // As in any partial listing, a protected parent takes the place of its children.
        if entry.path == self.parent {
            self.page = BTreeMap::from([(sort_key, entry)]);
            self.has_more = false;
            return;
        }
        if !entry.path.name().to_lowercase().contains(&self.lowercase_filter) {
            return;
        }
        self.match_count += 1;
        let was_listed = |after: &SortKey| {
            if self.is_descending { sort_key >= *after } else { sort_key <= *after }
        };
        if self.after.as_ref().is_some_and(was_listed) {
            return;
        }
        self.page.insert(sort_key, entry);
        if self.page.len() > self.limit {
            self.has_more = true;
            if self.is_descending {
                self.page.pop_first();
            } else {
                self.page.pop_last();
            }
        }
    }

    fn sort_key(&self, entry: &KeyValue) -> SortKey {
        let rank = match self.order {
            Order::Name => 0,
            // Its age is unknown. At the top, it would look like the holder of a lock.
            Order::Created if entry.is_protected() && !self.is_descending => u64::MAX,
            Order::Created => entry.stat.created.get(),
            Order::Sequence => sequence_number(entry.path.name()).unwrap_or(u64::MAX),
        };
        (rank, entry.path.clone())
    }
}

fn sequence_number(name: &str) -> Option<u64> {
    let digits = name.get(name.len().checked_sub(SEQUENCE_DIGITS)?..)?;
    digits.parse().ok().filter(|_| digits.bytes().all(|byte| byte.is_ascii_digit()))
}

fn parse_cursor(text: &str, parent: &Path) -> Result<SortKey, HttpError> {
    text.split_once('/')
        .and_then(|(rank, name)| Some((rank.parse().ok()?, parent.child(name).ok()?)))
        .ok_or_else(|| HttpError::invalid("after takes the \"next\" of a page in the same order"))
}

/// Adds values until the page is full, and returns the number of its keys. A key that was deleted
/// or protected meanwhile gets no value.
async fn read_values(
    connection: &mut ServiceConnection,
    page: &mut [(SortKey, KeyValue)],
    revision: Revision,
) -> Result<usize, HttpError> {
    let mut bytes = 0;
    for (index, (_, entry)) in page.iter_mut().enumerate().filter(|(_, (_, it))| !it.is_protected())
    {
        let query = Query::Get { path: entry.path.clone() };
        let read =
            connection.execute(Op::Read { query, level: ReadLevel::Local(revision) }).await?;
        if let Response::KeyValue(Some(current)) = read.response {
            bytes += current.value.as_ref().map_or(0, |value| value.len());
            *entry = current;
        }
        if bytes >= MAX_PAGE_BYTES {
            return Ok(index + 1);
        }
    }
    Ok(page.len())
}
