//! The events of a watch, as `zabkeeper watch` prints them and as event streams contain them.

use super::json::insert_value;
use serde_json::{Map, Value, json};
use zabkeeper_core::types::Revision;
use zabkeeper_tree::api::{Effect, KeyValue, Path};
use zabkeeper_tree::client::Position;

/// A change of a key, or its current value.
#[derive(Clone, Debug)]
pub struct ChangeRecord {
    /// The revision of the key's last change.
    pub revision: Revision,
    /// `created`, `set`, `deleted` or `present`.
    pub event: &'static str,
    /// The key, with a leading slash.
    pub key: String,
    /// `None` if the key was deleted.
    pub version: Option<u64>,
    /// `None` if the key has no value.
    pub value: Option<Vec<u8>>,
    /// The position from which another watch can continue without missing a change.
    pub resume_at: Position,
}

impl ChangeRecord {
    /// A change at `revision`.
    pub fn from_effect(revision: Revision, effect: &Effect, resume_at: Position) -> Self {
        let event = match (effect.before, effect.after) {
            (None, _) => "created",
            (_, None) => "deleted",
            _ => "set",
        };
        let value = effect.value.as_ref().map(|value| value.to_vec());
        let key = effect.path().to_string();
        Self { revision, event, key, version: effect.after, value, resume_at }
    }

    /// A key of the current state.
    pub fn from_state(entry: KeyValue, resume_at: Position) -> Self {
        Self {
            revision: entry.stat.modified,
            event: "present",
            key: entry.path.to_string(),
            version: Some(entry.stat.version),
            value: entry.value.map(|value| value.to_vec()),
            resume_at,
        }
    }

    /// The record as a JSON object.
    pub fn to_json(&self) -> Value {
        let mut fields = Map::new();
        fields.insert("revision".to_owned(), self.revision.get().into());
        fields.insert("event".to_owned(), self.event.into());
        fields.insert("key".to_owned(), self.key.clone().into());
        fields.insert("version".to_owned(), json!(self.version));
        if let Some(value) = &self.value {
            insert_value(&mut fields, value);
        }
        fields.insert("position".to_owned(), self.resume_at.to_string().into());
        Value::Object(fields)
    }
}

/// Changes are missing, and the current state follows.
pub fn lost_json() -> Value {
    json!({"event": "lost"})
}

/// The current state is complete, apart from the keys that an ACL forbids the client to read.
pub fn whole_json(resume_at: Position, protected_keys: &[Path]) -> Value {
    let mut fields = json!({"event": "whole", "position": resume_at.to_string()});
    if !protected_keys.is_empty() {
        fields["protected"] = protected_keys.iter().map(Path::to_string).collect();
    }
    fields
}

/// All changes up to `revision` were reported.
pub fn upto_json(revision: Revision, resume_at: Position) -> Value {
    json!({"event": "upto", "revision": revision.get(), "position": resume_at.to_string()})
}
