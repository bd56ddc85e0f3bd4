//! The JSON forms of keys, transactions and sessions.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Map, Value, json};
use zabkeeper_core::types::Revision;
use zabkeeper_tree::api::{
    Acl, AclEntry, KeyValue, Owner, Path, Permissions, SessionClient, SessionInfo, Stat,
    StepResult, TxnResult, ZkId,
};
use zabkeeper_tree::store::MAX_VALUE_BYTES;

/// The JSON fields of a key: its name, its metadata, and `value` or `value_base64`.
pub fn key_json(entry: &KeyValue) -> Map<String, Value> {
    let mut fields = stat_json(&entry.stat);
    fields.insert("key".to_owned(), entry.path.to_string().into());
    if let Some(bytes) = &entry.value {
        insert_value(&mut fields, bytes);
    }
    fields
}

/// Like [`key_json`], for a key of a listing, which may be protected.
pub fn listed_key_json(entry: &KeyValue) -> Map<String, Value> {
    let mut fields = key_json(entry);
    if entry.is_protected() {
        fields.insert("protected".to_owned(), true.into());
    }
    fields
}

/// Marks a key that has an ACL, so that `import` does not drop the ACL unnoticed.
pub fn insert_has_acl(fields: &mut Map<String, Value>, stat: &Stat) {
    if stat.access.list != 0 {
        fields.insert("has_acl".to_owned(), true.into());
    }
}

/// Adds the JSON field of a value: `value`, or `value_base64` if the value is not UTF-8. A value
/// above 1 MiB with control characters is also in base64, because escapes take six bytes each.
pub fn insert_value(fields: &mut Map<String, Value>, bytes: &[u8]) {
    let needs_long_escape = |it: char| it.is_control() && !matches!(it, '\t' | '\n' | '\r');
    match std::str::from_utf8(bytes) {
        Ok(text) if text.len() <= MAX_VALUE_BYTES || !text.contains(needs_long_escape) => {
            fields.insert("value".to_owned(), text.into())
        }
        _ => fields.insert("value_base64".to_owned(), STANDARD.encode(bytes).into()),
    };
}

fn stat_json(stat: &Stat) -> Map<String, Value> {
    let owner = match stat.owner {
        Owner::None => Value::Null,
        Owner::Session(id) => json!({"session": id.get(), "session_id": id.get().to_string()}),
        Owner::Container { .. } => json!({"container": true}),
        Owner::TimeToLive(millis) => json!({"time_to_live_ms": millis}),
    };
    let fields = [
        ("owner", owner),
        ("created", json!(stat.created.get())),
        ("modified", json!(stat.modified.get())),
        ("created_at_ms", json!(stat.created_at.as_millis())),
        ("modified_at_ms", json!(stat.modified_at.as_millis())),
        ("version", json!(stat.version)),
        ("children", json!(stat.children)),
        ("children_version", json!(stat.children_version)),
        ("children_changed", json!(stat.children_changed.get())),
    ];
    let mut fields = fields.into_iter().map(|(name, value)| (name.to_owned(), value)).collect();
    insert_has_acl(&mut fields, stat);
    fields
}

/// The JSON fields of a key that was read at `revision`.
pub fn read_json(entry: &KeyValue, revision: Revision) -> Map<String, Value> {
    let mut fields = key_json(entry);
    fields.insert("revision".to_owned(), revision.get().into());
    fields
}

/// The result of a write to one key.
pub fn write_json(path: &Path, revision: Revision, stat: &Stat) -> Value {
    let mut fields = stat_json(stat);
    fields.insert("key".to_owned(), path.to_string().into());
    fields.insert("revision".to_owned(), revision.get().into());
    Value::Object(fields)
}

/// The result of a transaction.
pub fn txn_json(revision: Revision, result: &TxnResult) -> Value {
    let (steps, failed) = match &result.steps {
        Ok(steps) => (steps.iter().map(step_json).collect(), Value::Null),
        Err(failed) => {
            (Vec::new(), json!({"index": failed.index, "error": failed.error.to_string()}))
        }
    };
    let mut fields =
        json!({"revision": revision.get(), "held": result.checks_passed, "failed": failed});
    // `json!` would copy the steps.
    fields["steps"] = Value::Array(steps);
    fields
}

fn step_json(result: &StepResult) -> Value {
    match result {
        StepResult::CheckPassed => json!({"held": true}),
        StepResult::Read(Some(entry)) => Value::Object(key_json(entry)),
        StepResult::Written(stat) => Value::Object(stat_json(stat)),
        StepResult::CreatedSequential(path, stat) => {
            let mut fields = stat_json(stat);
            fields.insert("key".to_owned(), path.to_string().into());
            Value::Object(fields)
        }
        _ => Value::Null,
    }
}

/// A session, without the names of its keys. Its id is also a string, because tools that parse
/// numbers as floating point round an id from ZooKeeper to that of another session.
pub fn session_json(info: &SessionInfo) -> Value {
    json!({
        "session": info.attachment.session.get(),
        "id": info.attachment.session.get().to_string(),
        "attached": info.attachment.since.get(),
        "opened_at_ms": info.opened_at.as_millis(),
        "timeout_ms": info.timeout,
        "keys": info.keys,
        "commands": info.last,
    })
}

/// Adds the field `client` to a session, if its client was found.
pub fn insert_client(session: &mut Value, client: Option<&SessionClient>) {
    if let Some(client) = client {
        session["client"] = json!({
            "address": client.address.to_string(),
            "node": client.node.to_string(),
            "user": client.user.as_ref().map(ToString::to_string),
            "logins": client.logins,
        });
    }
}

/// The permissions of an entry of an ACL, in the notation of zkCli's `setAcl`.
pub fn permission_letters(permissions: Permissions) -> String {
    let letters = [
        (Permissions::CREATE, 'c'),
        (Permissions::DELETE, 'd'),
        (Permissions::READ, 'r'),
        (Permissions::WRITE, 'w'),
        (Permissions::ADMIN, 'a'),
    ];
    let granted = letters.iter().filter(|(permission, _)| permissions.intersects(*permission));
    granted.map(|(_, letter)| letter).collect()
}

/// The entries of an ACL, each with its scheme, id and permissions.
pub fn acl_json(acl: &Acl) -> Value {
    let open = [AclEntry { permissions: Permissions::ALL, id: ZkId::anyone() }];
    let entries = acl.entries().unwrap_or(&open).iter().map(|entry| {
        let (scheme, id) = entry.id.scheme_and_id();
        json!({"scheme": scheme, "id": id, "permissions": permission_letters(entry.permissions)})
    });
    entries.collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn non_utf8_value_is_encoded_as_base64() {
        let json_for_value = |bytes: &[u8]| {
            key_json(&KeyValue {
                path: Path::parse("a/b").unwrap(),
                value: Some(bytes.to_vec().into()),
                stat: Stat::default(),
            })
        };
        assert_eq!(json_for_value(b"text")["value"], "text");
        assert_eq!(json_for_value(b"text")["key"], "/a/b");
        assert_eq!(json_for_value(&[0xff, 0])["value_base64"], "/wA=");
        assert_eq!(json_for_value(&[0xff, 0]).get("value"), None);
        assert!(json_for_value(&vec![0; MAX_VALUE_BYTES]).contains_key("value"));
        assert!(json_for_value(&vec![0; MAX_VALUE_BYTES + 1]).contains_key("value_base64"));
        assert!(json_for_value(&vec![b'\n'; MAX_VALUE_BYTES + 1]).contains_key("value"));
    }
}
