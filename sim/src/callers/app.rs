//! Commands and queries of simulated clients. Each value contains the id of the request that wrote
//! it, so all written values differ.

use crate::run::plan::{EXPIRING, Op, OpKind, TRANSACTED};
use zabkeeper_core::store::{
    Answer, Check, Command, Expected, Lasts, Parents, Path, Query, Step, Txn,
};
use zabkeeper_core::words::Payload;

/// Path of the key with this number.
pub fn path(key: u32) -> Path {
    Path::parse(&format!("k/{key}")).expect("two plain segments")
}

/// Value that the request `id` writes: the id, padded to `size` bytes.
pub fn value(id: usize, size: u32) -> Payload {
    let mut text = format!("v{id}.").into_bytes();
    text.resize(text.len().max(size as usize), b'.');
    text.into()
}

/// Id of the request that wrote a value.
pub fn writer(value: &[u8]) -> Option<usize> {
    let text = std::str::from_utf8(value).ok()?;
    text.strip_prefix('v')?.split('.').next()?.parse().ok()
}

/// Command of a write, or `None` for a read.
pub fn command(id: usize, op: &Op) -> Option<Command> {
    let path = path(op.key);
    match op.kind {
        OpKind::Set => Some(Command::Set { path, value: value(id, op.size) }),
        OpKind::Add => Some(Command::Add { path, value: value(id, op.size) }),
        OpKind::Delete => Some(Command::Delete { path, recursive: false }),
        OpKind::Transact => Some(Command::Transact(txn(id, op))),
        OpKind::Get | OpKind::Peek | OpKind::List | OpKind::PeekList => None,
    }
}

/// Creates a transaction, whose kind depends on the request's id. Most kinds use the request's key
/// and the next key, so that transactions of different requests affect each other.
fn txn(id: usize, op: &Op) -> Txn {
    let parents = Parents::Make;
    // A transaction may write several values, so each value has only a third of the planned size.
    let size = op.size / 3;
    let (here, next) = (path(op.key), path(TRANSACTED + (op.key + 1) % 4));
    let below = here.child("c").expect("a plain segment");
    let set = |path: &Path| Step::Set { path: path.clone(), value: value(id, size), parents };
    let add = |path: &Path| Step::Add {
        path: path.clone(),
        value: value(id, size),
        parents,
        lasts: Lasts::Always,
    };
    let delete = |path: &Path| Step::Delete { path: path.clone(), recursive: false };
    let check = |path: &Path, expected| Check { path: path.clone(), expected };
    let created = |path: &Path, lasts| Step::Add {
        path: path.clone(),
        value: value(id, size),
        parents,
        lasts,
    };
    if op.key == EXPIRING {
        let key = here.child(&id.to_string()).expect("a plain segment");
        return Txn { then: vec![created(&key, Lasts::Millis(3_000))], ..Txn::default() };
    }
    match id % 9 {
        0 => Txn {
            checks: vec![check(&here, Expected::Absent)],
            then: vec![set(&here), set(&next)],
            otherwise: vec![Step::Get(here), set(&next)],
        },
        // If the request's key exists, deletes it and adds the next key. The transaction fails if
        // the next key already exists.
        1 => Txn {
            checks: vec![check(&here, Expected::Present)],
            then: vec![delete(&here), add(&next)],
            otherwise: vec![set(&here)],
        },
        2 => Txn {
            then: vec![
                set(&next),
                Step::Check(check(&here, Expected::Version(id as u64 / 4 % 3))),
                set(&here),
            ],
            ..Txn::default()
        },
        3 => Txn::compare(here.clone(), Expected::Version(id as u64 / 4 % 3), set(&here)),
        // If the client has a session, the key is deleted when the session ends.
        4 | 5 => Txn {
            checks: vec![check(&here, Expected::Present)],
            then: vec![delete(&here), created(&here, Lasts::Session)],
            otherwise: vec![created(&here, Lasts::Session), set(&next)],
        },
        6 => Txn {
            then: vec![
                set(&next),
                Step::Next {
                    above: here,
                    prefix: "n".to_owned(),
                    value: value(id, size),
                    parents,
                    lasts: if id.is_multiple_of(2) { Lasts::Session } else { Lasts::Millis(700) },
                },
            ],
            ..Txn::default()
        },
        7 => Txn {
            checks: vec![check(&here, Expected::Absent)],
            then: vec![created(&here, Lasts::Container), set(&below)],
            otherwise: vec![Step::Delete { path: here, recursive: true }],
        },
        _ => Txn {
            checks: vec![check(&here, Expected::Absent)],
            then: vec![created(&here, Lasts::Millis(300))],
            otherwise: vec![delete(&here)],
        },
    }
}

/// Query of a read. For a write, a query for the written key.
pub fn query(op: &Op) -> Query {
    let path = path(op.key);
    match op.kind {
        OpKind::List | OpKind::PeekList => Query::List {
            path: Path::parse("k").expect("a plain segment"),
            recursive: false,
            after: (!op.key.is_multiple_of(2)).then_some(path),
            limit: if op.key.is_multiple_of(3) { 2 } else { u32::MAX },
            values: true,
        },
        OpKind::Set
        | OpKind::Add
        | OpKind::Delete
        | OpKind::Transact
        | OpKind::Get
        | OpKind::Peek => Query::Get { path },
    }
}

/// Id of the request that wrote the value found by a Get query; `None` if the query found no value.
pub fn found(answer: &Answer) -> Option<usize> {
    match answer {
        Answer::Node(Some(found)) => writer(found.value.as_ref()?),
        Answer::Written(_)
        | Answer::Transacted(_)
        | Answer::Node(None)
        | Answer::List(_)
        | Answer::Status(_)
        | Answer::Session(_)
        | Answer::Sessions { .. }
        | Answer::Changes(_) => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_value_names_its_writer() {
        assert_eq!(writer(&value(17, 40)), Some(17));
        assert_eq!(writer(&value(0, 0)), Some(0));
        assert_eq!(writer(b"x"), None);
    }
}
