//! Looks up the keys of several commands together, before they are applied one by one.

use super::Store;
use super::node_map::BATCH_LEN;
use crate::api::Key;
use crate::store::codec::command::{self, CommandRef};
use crate::store::codec::zookeeper::{ZkCommandRef, ZkOpRef};
use alloc::vec::Vec;
use zabkeeper_core::types::Payload;

/// A smaller tree fits into the processor's caches.
const MIN_ELEMENTS: usize = 1 << 15;

impl Store {
    /// Returns the number of commands that need no further call.
    pub(crate) fn prefetch_keys<'a>(&self, commands: impl Iterator<Item = &'a Payload>) -> usize {
        if self.nodes.len() < MIN_ELEMENTS {
            return usize::MAX;
        }
        let (keys, command_count) = first_keys(commands);
        if keys.len() > 1 {
            self.all_elements().get_all(&keys);
        }
        command_count
    }
}

/// The keys of as many commands as fill a batch, and the number of these commands.
fn first_keys<'a>(commands: impl Iterator<Item = &'a Payload>) -> (Vec<Key>, usize) {
    let (mut keys, mut count) = (Vec::with_capacity(BATCH_LEN), 0);
    for command in commands.take(BATCH_LEN) {
        count += 1;
        match command::decode_trusted(command) {
            Ok((_, CommandRef::Key(path, _))) => keys.push(Key::from_path(path)),
            Ok((_, CommandRef::Txn(txn))) => {
                keys.extend(txn.steps(true).take(BATCH_LEN).map(|(path, _)| Key::from_path(path)));
            }
            Ok((_, CommandRef::ZooKeeper(ZkCommandRef::Write(write)))) => {
                keys.extend(write.ops().take(BATCH_LEN).filter_map(existing_key));
            }
            _ => {}
        }
        if keys.len() >= BATCH_LEN {
            break;
        }
    }
    (keys, count)
}

fn existing_key(op: ZkOpRef<'_>) -> Option<Key> {
    match op {
        ZkOpRef::SetData { path, .. } | ZkOpRef::Check { path, .. } => Some(Key::from_path(path)),
        ZkOpRef::Create(create) => Some(Key::from_path(create.parent)),
        ZkOpRef::Delete { parent, .. } => Some(Key::from_path(parent)),
        ZkOpRef::SetAcl { .. } | ZkOpRef::Fail(_) => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::api::{Command, Path};
    use alloc::format;

    #[test]
    fn takes_one_batch_of_commands_and_skips_malformed_ones() {
        let set = |index| {
            let path = Path::parse(&format!("a/{index}")).unwrap();
            Command::Set { path, value: b"value".as_slice().into() }.encode()
        };
        let mut commands: Vec<Payload> = (0..40).map(set).collect();
        commands[1] = b"malformed".as_slice().into();
        let (keys, count) = first_keys(commands.iter());
        assert_eq!((keys.len(), count), (BATCH_LEN - 1, BATCH_LEN));
        assert_eq!(keys[..2], ["a/0", "a/2"].map(Key::from_path));
    }
}
