//! Commands and queries of simulated clients. Each value contains the id of the request that wrote
//! it, so all written values differ.

use crate::plan::op::{EXPIRING_KEY, FIRST_TXN_KEY, OpKind, PROTECTED_KEYS, PlannedOp};
use crate::variants::unknown_variant;
use zabkeeper_core::types::Payload;
use zabkeeper_tree::api::{
    Check, Command, CreateMode, ExpectedState, ParentPolicy, Path, Query, Response, Step, Txn,
};

/// Parent of the keys on which ZooKeeper clients set ACLs.
pub(crate) const PROTECTED_PARENT: &str = "z";

/// Path of the key with this number.
pub fn key_path(key: u32) -> Path {
    let parent = if PROTECTED_KEYS.contains(&key) { PROTECTED_PARENT } else { "k" };
    Path::parse(&format!("{parent}/{key}")).expect("two plain segments")
}

/// Value that the request `id` writes: the id, padded to `size` bytes.
pub fn unique_value(id: usize, size: u32) -> Payload {
    let mut text = format!("v{id}.").into_bytes();
    text.resize(text.len().max(size as usize), b'.');
    text.into()
}

/// Id of the request that wrote a value.
pub fn writer_id(value: &[u8]) -> Option<usize> {
    let text = std::str::from_utf8(value).ok()?;
    text.strip_prefix('v')?.split('.').next()?.parse().ok()
}

/// Command of a write, or `None` for a read.
pub fn to_command(id: usize, op: &PlannedOp) -> Option<Command> {
    let path = key_path(op.key);
    match op.kind {
        OpKind::Set => Some(Command::Set { path, value: unique_value(id, op.value_bytes) }),
        OpKind::Add => Some(Command::Add { path, value: unique_value(id, op.value_bytes) }),
        OpKind::Delete => Some(Command::Delete { path, recursive: false }),
        OpKind::Transact => Some(Command::Txn(transaction(id, op))),
        OpKind::Get | OpKind::LocalGet | OpKind::List | OpKind::LocalList => None,
    }
}

/// Creates a transaction, whose kind depends on the request's id. Most kinds use the request's key
/// and the next key, so that transactions of different requests affect each other.
fn transaction(id: usize, op: &PlannedOp) -> Txn {
    let parents = ParentPolicy::Make;
    // A transaction may write several values, so each value has only a third of the planned size.
    let size = op.value_bytes / 3;
    let own_path = key_path(op.key);
    let next_path = key_path(FIRST_TXN_KEY + (op.key + 1) % 4);
    let child = own_path.child("c").expect("a plain segment");
    let set =
        |path: &Path| Step::Set { path: path.clone(), value: unique_value(id, size), parents };

    let delete = |path: &Path| Step::Delete { path: path.clone(), recursive: false };
    let check = |path: &Path, expected| Check { path: path.clone(), expected };
    let add = |path: &Path, mode| Step::Add {
        path: path.clone(),
        value: unique_value(id, size),
        parents,
        mode,
    };
    if op.key == EXPIRING_KEY {
        let key = own_path.child(&id.to_string()).expect("a plain segment");
        return Txn { then: vec![add(&key, CreateMode::TtlMillis(3_000))], ..Txn::default() };
    }
    match id % 9 {
        0 => Txn {
            checks: vec![check(&own_path, ExpectedState::Absent)],
            then: vec![set(&own_path), set(&next_path)],
            otherwise: vec![Step::Get(own_path), set(&next_path)],
        },
        // If the request's key exists, deletes it and adds the next key. The transaction fails if
        // the next key already exists.
        1 => Txn {
            checks: vec![check(&own_path, ExpectedState::Present)],
            then: vec![delete(&own_path), add(&next_path, CreateMode::Persistent)],
            otherwise: vec![set(&own_path)],
        },
        2 => Txn {
            then: vec![
                set(&next_path),
                Step::Check(check(&own_path, ExpectedState::Version(id as u64 / 4 % 3))),
                set(&own_path),
            ],
            ..Txn::default()
        },
        3 => Txn::compare_or_get(
            own_path.clone(),
            ExpectedState::Version(id as u64 / 4 % 3),
            set(&own_path),
        ),
        // If the client has a session, the key is deleted when the session ends.
        4 | 5 => Txn {
            checks: vec![check(&own_path, ExpectedState::Present)],
            then: vec![delete(&own_path), add(&own_path, CreateMode::Ephemeral)],
            otherwise: vec![add(&own_path, CreateMode::Ephemeral), set(&next_path)],
        },
        6 => Txn {
            then: vec![
                set(&next_path),
                Step::AddSequential {
                    parent: own_path,
                    prefix: "n".to_owned(),
                    value: unique_value(id, size),
                    parents,
                    mode: if id.is_multiple_of(2) {
                        CreateMode::Ephemeral
                    } else {
                        CreateMode::TtlMillis(700)
                    },
                },
            ],
            ..Txn::default()
        },
        7 => Txn {
            checks: vec![check(&own_path, ExpectedState::Absent)],
            then: vec![add(&own_path, CreateMode::Container), set(&child)],
            otherwise: vec![Step::Delete { path: own_path, recursive: true }],
        },
        _ => Txn {
            checks: vec![check(&own_path, ExpectedState::Absent)],
            then: vec![add(&own_path, CreateMode::TtlMillis(300))],
            otherwise: vec![delete(&own_path)],
        },
    }
}

/// Query of a read. For a write, a query for the written key.
pub fn to_query(op: &PlannedOp) -> Query {
    let path = key_path(op.key);
    match op.kind {
        OpKind::List | OpKind::LocalList => Query::List {
            path: Path::parse("k").expect("a plain segment"),
            recursive: false,
            after: (!op.key.is_multiple_of(2)).then_some(path),
            limit: if op.key.is_multiple_of(3) { 2 } else { u32::MAX },
            with_values: true,
        },
        OpKind::Set
        | OpKind::Add
        | OpKind::Delete
        | OpKind::Transact
        | OpKind::Get
        | OpKind::LocalGet => Query::Get { path },
    }
}

/// Id of the request that wrote the value found by a Get query; `None` if the query found no value.
pub fn observed_writer(response: &Response) -> Option<usize> {
    match response {
        Response::KeyValue(Some(found)) => writer_id(found.value.as_ref()?),
        Response::Written(_)
        | Response::Txn(_)
        | Response::KeyValue(None)
        | Response::List(_)
        | Response::Status(_)
        | Response::Session(_)
        | Response::Sessions { .. }
        | Response::Changes(_) => None,
        _ => unknown_variant(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn value_contains_id_of_its_writer() {
        assert_eq!(writer_id(&unique_value(17, 40)), Some(17));
        assert_eq!(writer_id(&unique_value(0, 0)), Some(0));
        assert_eq!(writer_id(b"x"), None);
    }
}
