//! What misbehaving ZooKeeper clients send. Their replies are not checked.

use crate::plan::fault::ZkHostileKind;
use zabkeeper_core::types::{Rng, RngExt};
use zabkeeper_tree::api::{ANY_VERSION, MIN_SESSION_MILLIS};
use zabkeeper_zookeeper::client::{ConnectRequest, Request, SetWatches};

/// Number of watches in one setWatches.
const WATCHES_PER_REQUEST: u32 = 20;

/// Number of operations in a multi.
const OPS_PER_MULTI: usize = 100;

/// Everything that a client sends, as soon as it has connected.
pub(crate) fn initial_bytes(kind: ZkHostileKind, request_count: u32, rng: &mut Rng) -> Vec<u8> {
    let mut bytes = Vec::new();
    match kind {
        ZkHostileKind::Silent => return bytes,
        ZkHostileKind::FourLetterWord => return b"ruok".to_vec(),
        _ => ConnectRequest::new(MIN_SESSION_MILLIS as i32).encode(&mut bytes),
    }
    for index in 0..request_count {
        nth_request(kind, index).encode(index as i32, &mut bytes);
    }
    match kind {
        ZkHostileKind::Unfinished => {
            bytes.truncate(rng.between(1, bytes.len() as u64 - 1) as usize)
        }
        ZkHostileKind::Garbage => {
            for _ in 0..rng.between(1, 4) {
                let index = rng.below(bytes.len() as u64) as usize;
                bytes[index] = rng.next_u64() as u8;
            }
        }
        _ => {}
    }
    bytes
}

fn nth_request(kind: ZkHostileKind, index: u32) -> Request {
    match kind {
        ZkHostileKind::Watching => Request::SetWatches(SetWatches {
            exists: (0..WATCHES_PER_REQUEST).map(|n| format!("/missing/{index}/{n}")).collect(),
            recursive: vec!["/k".to_owned()],
            ..SetWatches::default()
        }),
        ZkHostileKind::Transacting if index < 4 => {
            let check = Request::Check { path: "/k".to_owned(), version: ANY_VERSION };
            Request::Multi(vec![check; OPS_PER_MULTI])
        }
        ZkHostileKind::NeverReading if index == 0 => {
            Request::AddWatch { path: "/".to_owned(), is_recursive: true }
        }
        // No key has this name, so no damage can turn the request into a write of a checked key.
        ZkHostileKind::Garbage => {
            Request::GetData { path: "/damaged/path".to_owned(), watch: true }
        }
        _ => Request::GetChildren2 { path: "/k".to_owned(), watch: true },
    }
}
