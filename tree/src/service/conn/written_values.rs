//! The large values that a connection's unanswered writes will store. Its later reads will return
//! them, although the tree does not have them yet.

use crate::api::{Command, Path, Step, ZkCommand, ZkOp};
use alloc::vec::Vec;
use zabkeeper_core::types::{Payload, RequestId};

/// The replies to a full pipeline of smaller values fit into a connection's default limit. Few
/// larger writes are in progress at once, so a linear search suffices.
const MIN_VALUE_BYTES: usize = 16 << 10;

#[derive(Clone, Debug)]
struct WrittenValue {
    request_id: RequestId,
    path: Path,
    bytes: usize,
}

#[derive(Clone, Debug, Default)]
pub(crate) struct WrittenValues(Vec<WrittenValue>);

impl WrittenValues {
    pub(crate) const fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(crate) const fn may_have_large_value(write_bytes: usize) -> bool {
        write_bytes >= MIN_VALUE_BYTES
    }

    /// Sequential names do not count, because a client learns them only from the reply.
    pub(crate) fn add(&mut self, request_id: RequestId, command: &Command) {
        let mut add_value = |path: &Path, value: &Payload| {
            if value.len() >= MIN_VALUE_BYTES {
                self.0.push(WrittenValue { request_id, path: path.clone(), bytes: value.len() });
            }
        };
        match command {
            Command::Add { path, value } | Command::Set { path, value } => add_value(path, value),
            Command::Txn(txn) => {
                for step in txn.steps() {
                    if let Step::Add { path, value, .. } | Step::Set { path, value, .. } = step {
                        add_value(path, value);
                    }
                }
            }
            Command::ZooKeeper(ZkCommand::Write { ops, .. }) => {
                for op in ops {
                    match op {
                        ZkOp::SetData { path, data: Some(data), .. } => add_value(path, data),
                        ZkOp::Create {
                            parent,
                            name,
                            data: Some(data),
                            is_sequential: false,
                            ..
                        } => {
                            if let Ok(path) = parent.child(name) {
                                add_value(&path, data);
                            }
                        }
                        _ => {}
                    }
                }
            }
            Command::Sequenced(_, command) => self.add(request_id, command),
            _ => {}
        }
    }

    pub(crate) fn remove(&mut self, request_id: RequestId) {
        self.0.retain(|value| value.request_id != request_id);
    }

    /// The size of the largest of these values for a key, or 0.
    pub(crate) fn max_bytes(&self, path: &Path) -> usize {
        let values = self.0.iter().filter(|value| value.path == *path);
        values.map(|value| value.bytes).max().unwrap_or(0)
    }
}
