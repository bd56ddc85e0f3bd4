//! Confirms that the keys that are missing after a gap no longer exist.
//!
//! The state of a watch omits unreadable keys too. Usually the stream names all of them, so the
//! other keys are gone. Otherwise, a read of each key tells a deleted key from an unreadable one.

use crate::output;
use std::thread;
use std::time::Duration;
use zabkeeper_client::{Client, ClientError, MemberCache, Operations, Options, WatchStream};
use zabkeeper_core::types::ReadLevel;
use zabkeeper_tree::api::Path;
use zabkeeper_tree::client::MAX_PROTECTED_KEYS;

const RETRY_DELAY: Duration = Duration::from_millis(500);

pub(super) struct DeletionCheck {
    options: Options,
    /// Shared with the watch, which may have outlived all nodes that `options` names.
    members: MemberCache,
}

impl DeletionCheck {
    pub(super) fn new(options: Options, members: MemberCache) -> Self {
        Self { options, members }
    }

    /// Returns those keys that do not exist, in the same order. `keys` are neither in the state that
    /// `stream` has just completed, nor among its protected keys. Like the watch, a read waits for
    /// as long as the ensemble is unavailable.
    pub(super) fn deleted_among(
        &self,
        keys: Vec<Path>,
        stream: &WatchStream,
    ) -> Result<Vec<Path>, ClientError> {
        let names_all_protected_keys =
            stream.protected_keys().len() < MAX_PROTECTED_KEYS && !stream.has_pending_gap();
        if names_all_protected_keys || keys.is_empty() {
            return Ok(keys);
        }
        let mut deleted = Vec::new();
        let mut client = Client::connect_with(self.options.clone(), &self.members)?;
        for key in keys {
            if is_deleted(&mut client, &key)? {
                deleted.push(key);
            }
        }
        Ok(deleted)
    }
}

fn is_deleted(client: &mut Client, key: &Path) -> Result<bool, ClientError> {
    let mut has_warned = false;
    loop {
        match client.get(key, ReadLevel::Linearizable) {
            Ok(read) => return Ok(read.answer.is_none()),
            Err(ClientError::PermissionDenied) => return Ok(false),
            Err(error) if is_temporary(&error) => {
                if !has_warned {
                    has_warned = true;
                    output::print_stderr(format_args!(
                        "zabkeeper: still trying: {}",
                        output::escape_controls(&error.to_string())
                    ));
                }
                thread::sleep(RETRY_DELAY);
            }
            Err(error) => return Err(error),
        }
    }
}

fn is_temporary(error: &ClientError) -> bool {
    matches!(
        error,
        ClientError::Refused(_)
            | ClientError::Unreachable(_)
            | ClientError::Timeout(..)
            | ClientError::Unknown
            | ClientError::EnsembleReplaced
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::net::TcpListener;
    use std::sync::mpsc::channel;
    use zabkeeper_tree::api::{Watch, WatchScope};

    #[test]
    fn without_hidden_keys_a_deletion_needs_no_answer_from_a_node() {
        let silent_node = TcpListener::bind("127.0.0.1:0").unwrap();
        let options = Options::new(&silent_node.local_addr().unwrap().to_string()).unwrap();
        let (sender, result) = channel();
        thread::spawn(move || {
            let watch = Watch { path: Path::root(), scope: WatchScope::Subtree, values: true };
            let stream = WatchStream::open(options.clone(), watch, None).unwrap();
            let check = DeletionCheck::new(options, MemberCache::new());
            sender.send(check.deleted_among(vec![Path::parse("gone").unwrap()], &stream)).unwrap();
        });
        let deleted = result.recv_timeout(Duration::from_secs(60)).unwrap().unwrap();
        assert_eq!(deleted, [Path::parse("gone").unwrap()]);
    }
}
