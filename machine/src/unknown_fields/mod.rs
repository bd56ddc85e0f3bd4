//! Finds data that a version of a machine would drop when it decodes a state or command.
//!
//! serde skips unknown fields. A wrapper of the deserializer would miss those of flattened, untagged
//! and internally tagged types, which serde buffers, and would report `skip_deserializing` and the
//! tags of structs. So the decoded value is encoded again, which normally gives the same bytes.
//!
//! A name that is missing from the new bytes proves nothing yet, because it may be an alias, or a
//! field that this version omits while it has its default value. The name is unknown only if the
//! bytes still decode to the same value after its content has been replaced with nonsense.

use crate::cbor::{self, ByteSum, CborError, LOAD_STACK_BYTES};
use ciborium_ll::{Decoder, Header};
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::collections::{BTreeSet, HashMap, HashSet};
use std::ops::Range;
use zabkeeper_core::types::{Digest, Digester};

/// Each test decodes the whole value, and the missing names can be map keys from a client.
const MAX_TESTED_NAMES: usize = 32;
const MAX_SHOWN_CHARS: usize = 100;
/// The map `{{}: null, false: null}`, which is valid for no struct, enum or typed map.
const INVALID_VALUE: &[u8] = b"\xa2\xa0\xf6\xf4\xf6";

/// Fails if `value` lacks data of the bytes `stored`, from which it was decoded. The decoder has left
/// `unread` of these bytes.
pub(crate) fn check_nothing_dropped<T: Serialize + DeserializeOwned>(
    value: &T,
    stored: &[u8],
    unread: usize,
) -> Result<(), CborError> {
    // The decoder does not skip surplus elements of a tuple, but simply stops too early.
    if unread > 0 && item_at(stored, 0).end > stored.len() - unread {
        return Err(CborError::SurplusFields);
    }
    let sum_of = |value: &T| {
        let mut sum = ByteSum::default();
        cbor::encode(value, &mut sum).ok().map(|()| sum)
    };
    let sum = sum_of(value);
    let mut kept = Vec::new();
    // A state that cannot be encoded is reported by its next checkpoint.
    if sum == Some(ByteSum::of(stored)) || cbor::encode(value, &mut kept).is_err() {
        return Ok(());
    }
    let is_ignored = |start: usize| {
        let range = item_at(stored, start);
        let bytes = [&stored[..range.start], INVALID_VALUE, &stored[range.end..]].concat();
        cbor::decode(&mut &bytes[..], LOAD_STACK_BYTES).is_ok_and(|other| sum_of(&other) == sum)
    };
    let (mut tested_count, mut skipped_depths) = (0, HashSet::new());
    for key in missing_keys(stored, &kept) {
        if key.is_whole_map_missing && skipped_depths.contains(&key.depth) {
            continue;
        }
        if is_ignored(key.map_start) {
            // This is the content of a field with `skip_deserializing`, of which there can be many.
            skipped_depths.insert(key.depth);
        } else if is_ignored(key.value_start) {
            let name = String::from_utf8_lossy(key.name).chars().take(MAX_SHOWN_CHARS).collect();
            return Err(CborError::UnknownField(name));
        }
        tested_count += 1;
        if tested_count == MAX_TESTED_NAMES {
            break;
        }
    }
    Ok(())
}

/// The order of the fields is that in which keys are tested.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct MissingKey<'a> {
    /// True if all keys of the map are missing, so that it is probably no struct.
    is_whole_map_missing: bool,
    depth: usize,
    name: &'a [u8],
    map_start: usize,
    value_start: usize,
}

/// The keys that are rarer at their depth in `kept` than in `stored`, each with one occurrence for
/// each kind of map that has changed. The result does not depend on the order of hash maps in
/// `kept`, so all nodes get the same.
fn missing_keys<'a>(stored: &'a [u8], kept: &[u8]) -> BTreeSet<MissingKey<'a>> {
    #[derive(Default)]
    struct ChangedMap {
        /// Tells the types of structs apart.
        digest_of_keys: u64,
        has_kept_key: bool,
    }

    let mut surplus = HashMap::<u64, i64>::new();
    walk(kept, |item| *surplus.entry(item.digest).or_default() -= 1);
    let mut changed = HashMap::new();
    walk(stored, |item| {
        if !surplus.contains_key(&item.digest) && item.text.is_none() {
            changed.insert(item.range.start, ChangedMap::default());
        }
    });
    walk(stored, |item| *surplus.entry(item.digest).or_default() += 1);
    let is_missing = |item: &Item| surplus.get(&item.digest).is_some_and(|count| *count > 0);
    walk(stored, |item| {
        if let Some(map) = item.map_start.and_then(|start| changed.get_mut(&start)) {
            map.digest_of_keys = map.digest_of_keys.wrapping_add(item.digest);
            map.has_kept_key |= !is_missing(&item);
        }
    });
    let (mut seen, mut missing) = (HashSet::new(), BTreeSet::new());
    walk(stored, |item| {
        if let (Some(text), Some(map_start)) = (item.text.clone(), item.map_start)
            && let Some(map) = changed.get(&map_start)
            && is_missing(&item)
            && seen.insert((item.digest, map.digest_of_keys))
        {
            missing.insert(MissingKey {
                is_whole_map_missing: !map.has_kept_key,
                depth: item.depth,
                name: &stored[text],
                map_start,
                value_start: item.range.end,
            });
        }
    });
    missing
}

/// A text, map or array in CBOR.
struct Item {
    range: Range<usize>,
    /// The characters of a text.
    text: Option<Range<usize>>,
    depth: usize,
    /// The start of the map whose key this item is.
    map_start: Option<usize>,
    /// Covers the depth and the content, but not the order of the content.
    digest: u64,
}

/// An item whose end has not been read yet.
struct OpenItem {
    start: usize,
    header: Header,
    children: usize,
    digest: u64,
}

impl OpenItem {
    const fn expects_key(&self) -> bool {
        matches!(self.header, Header::Map(_)) && self.children.is_multiple_of(2)
    }

    fn is_complete(&self) -> bool {
        match self.header {
            Header::Array(length) => length == Some(self.children),
            Header::Map(length) => length == Some(self.children / 2),
            Header::Tag(_) => self.children == 1,
            Header::Text(length) | Header::Bytes(length) => length.is_some(),
            _ => true,
        }
    }
}

fn item_at(bytes: &[u8], start: usize) -> Range<usize> {
    start..walk(&bytes[start..], drop).map_or(bytes.len(), |length| start + length)
}

/// Visits the first item and all that it contains, the inner ones first. Returns its length, or
/// `None` if it is malformed. Does not recurse, because the input may be nested to any depth.
fn walk(bytes: &[u8], mut visit: impl FnMut(Item)) -> Option<usize> {
    let mut open: Vec<OpenItem> = Vec::new();
    let mut end = 0;
    loop {
        let start = end;
        let mut decoder = Decoder::from(bytes.get(start..)?);
        let header = decoder.pull().ok()?;
        let content_start = start + decoder.offset();
        end = match header {
            Header::Text(Some(length)) | Header::Bytes(Some(length)) => {
                content_start.checked_add(length)?
            }
            _ => content_start,
        };
        let mut complete = if header == Header::Break {
            Some(open.pop()?)
        } else {
            let digester = Digester::after(Digest::new(open.len() as u64));
            let digest = digester.bytes(bytes.get(start..end)?).finish().get();
            open.push(OpenItem { start, header, children: 0, digest });
            open.pop_if(|item| item.is_complete())
        };
        while let Some(OpenItem { start, header, digest, .. }) = complete {
            if matches!(header, Header::Text(_) | Header::Map(_) | Header::Array(_)) {
                visit(Item {
                    range: start..end,
                    text: matches!(header, Header::Text(Some(_))).then_some(content_start..end),
                    depth: open.len(),
                    map_start: open.last().filter(|it| it.expects_key()).map(|map| map.start),
                    digest,
                });
            }
            let Some(parent) = open.last_mut() else { return Some(end) };
            parent.children += 1;
            parent.digest = parent.digest.wrapping_add(digest);
            complete = open.pop_if(|item| item.is_complete());
        }
    }
}

#[cfg(test)]
mod tests;
