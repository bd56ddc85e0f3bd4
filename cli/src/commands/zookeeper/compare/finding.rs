//! A line of the output: a difference, or a node that could not be read.

use crate::commands::zookeeper::remote::Unreadable;
use crate::output::{permission_letters, printable};
use serde_json::{Value, json};
use std::collections::HashMap;
use zabkeeper_tree::api::Permissions;
use zabkeeper_zookeeper::client::AclItem;

pub(super) const SIDE_NAMES: [&str; 2] = ["a", "b"];

const EXCERPT_BYTES: usize = 48;
/// The equal bytes that an excerpt shows before the first difference.
const EXCERPT_CONTEXT_BYTES: usize = 16;

#[derive(Debug, PartialEq)]
pub(super) enum Finding {
    Difference { path: String, field: &'static str, values: [FieldValue; 2] },
    Unreadable { path: String, side: usize, reason: Unreadable },
}

#[derive(Debug, PartialEq)]
pub(super) enum FieldValue {
    Exists(bool),
    Number(i64),
    /// A zxid, which ZooKeeper's tools show in hexadecimal.
    Id(i64),
    /// The owner of an ephemeral znode, or 0.
    Session(i64),
    NullData,
    Data {
        bytes: usize,
        offset: usize,
        excerpt: Vec<u8>,
    },
    Acl(Vec<String>),
}

impl Finding {
    pub(super) fn to_text(&self) -> String {
        match self {
            Self::Difference { path, field, values: [a, b] } => {
                format!("{}\t{field}\t{}\t{}", printable(path.as_bytes()), a.to_text(), b.to_text())
            }
            Self::Unreadable { path, side, reason } => {
                let mut columns = ["-", "-"].map(String::from);
                columns[*side] = reason.to_string();
                format!("{}\tunreadable\t{}", printable(path.as_bytes()), columns.join("\t"))
            }
        }
    }

    pub(super) fn to_json(&self) -> Value {
        match self {
            Self::Difference { path, field, values } => {
                let mut json = json!({"event": "difference", "path": path, "field": field});
                for (side, value) in SIDE_NAMES.iter().zip(values) {
                    json[side] = value.to_json();
                    if let FieldValue::Session(id) = value {
                        json[format!("{side}_session_id")] =
                            (*id != 0).then(|| id.cast_unsigned().to_string()).into();
                    }
                }
                json
            }
            Self::Unreadable { path, side, reason } => json!({
                "event": "unreadable",
                "path": path,
                "side": SIDE_NAMES[*side],
                "reason": reason.to_string(),
            }),
        }
    }
}

impl FieldValue {
    /// Excerpts around the first byte that differs.
    pub(super) fn of_data(data: [Option<&[u8]>; 2]) -> [Self; 2] {
        let [a, b] = data.map(Option::unwrap_or_default);
        let equal_bytes = a.iter().zip(b).take_while(|(a, b)| a == b).count();
        let is_short = a.len().max(b.len()) <= EXCERPT_BYTES;
        let offset = if is_short { 0 } else { equal_bytes.saturating_sub(EXCERPT_CONTEXT_BYTES) };
        data.map(|data| {
            let Some(data) = data else { return Self::NullData };
            let excerpt = data[offset..].iter().copied().take(EXCERPT_BYTES).collect();
            Self::Data { bytes: data.len(), offset, excerpt }
        })
    }

    /// A hash would let readers of the output guess the password, so it is replaced by a number:
    /// the first hash of a user is `hash1`, and a different one is `hash2`.
    pub(super) fn of_acls(acls: [&[AclItem]; 2]) -> [Self; 2] {
        let mut hash_numbers = HashNumbers::default();
        acls.map(|acl| {
            Self::Acl(acl.iter().map(|item| describe_entry(item, &mut hash_numbers)).collect())
        })
    }

    fn to_text(&self) -> String {
        match self {
            Self::Exists(true) => "yes".to_owned(),
            Self::Exists(false) => "no".to_owned(),
            Self::Number(number) => number.to_string(),
            Self::Id(id) | Self::Session(id) => format!("{id:#x}"),
            Self::NullData => "null".to_owned(),
            Self::Data { bytes, excerpt, .. } if excerpt.len() == *bytes => {
                format!("\"{}\"", printable(excerpt))
            }
            Self::Data { bytes, offset, excerpt } => {
                format!("\"{}\" (at offset {offset} of {bytes} bytes)", printable(excerpt))
            }
            Self::Acl(entries) => printable(entries.join(",").as_bytes()),
        }
    }

    fn to_json(&self) -> Value {
        match self {
            Self::Exists(exists) => json!(exists),
            Self::Number(number) | Self::Id(number) | Self::Session(number) => json!(number),
            Self::NullData => Value::Null,
            Self::Data { bytes, offset, excerpt } => {
                json!({"bytes": bytes, "offset": offset, "excerpt": printable(excerpt)})
            }
            Self::Acl(entries) => json!(entries),
        }
    }
}

/// For each user, the number of each hash.
type HashNumbers<'a> = HashMap<&'a str, HashMap<&'a str, usize>>;

fn describe_entry<'a>(item: &'a AclItem, hash_numbers: &mut HashNumbers<'a>) -> String {
    let AclItem { permissions, scheme, id } = item;
    // ZooKeeper also stores bits that have no meaning, and thus no letter.
    let permissions = match permissions.0 {
        bits if bits > Permissions::ALL.0 => format!("{bits:#x}"),
        _ => permission_letters(*permissions),
    };
    let Some((user, hash)) = id.split_once(':').filter(|_| scheme == "digest") else {
        return format!("{scheme}:{id}:{permissions}");
    };
    let numbers = hash_numbers.entry(user).or_default();
    let next_number = numbers.len() + 1;
    format!("{scheme}:{user}:hash{}:{permissions}", numbers.entry(hash).or_insert(next_number))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn long_data_is_shown_around_its_first_difference() {
        let a = [b'.'; 1000];
        let mut b = a;
        b[990] = 0xff;
        let [_, value] = FieldValue::of_data([Some(&a), Some(&b)]);
        let expected = r#""................\xff........." (at offset 974 of 1000 bytes)"#;
        assert_eq!(value.to_text(), expected);
        let texts = FieldValue::of_data([None, Some(b"")]).map(|value| value.to_text());
        assert_eq!(texts, ["null", r#""""#]);
    }

    #[test]
    fn different_acls_look_different_without_their_hashes() {
        let entry = |bits, id| AclItem::new(Permissions(bits), "digest", id);
        let a = [entry(31, "u:first"), entry(1, "v:same")];
        let b = [entry(31, "u:second"), entry(33, "v:same")];
        let texts = FieldValue::of_acls([&a, &b]).map(|value| value.to_text());
        assert_eq!(texts[0], "digest:u:hash1:cdrwa,digest:v:hash1:r");
        assert_eq!(texts[1], "digest:u:hash2:cdrwa,digest:v:hash1:0x21");
    }
}
