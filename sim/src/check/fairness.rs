//! Small work never waits behind large work: a node keeps memory for small requests, and starts
//! only a few large deletions at a time.

use crate::violation::{CheckResult, ensure};
use std::collections::BTreeMap;
use std::fmt::Debug;
use zabkeeper_core::replica::{ClientRequest, Request};
use zabkeeper_core::types::RequestId;
use zabkeeper_tree::api::{AccessMode, Command, Permission, Query, Response, Step};
use zabkeeper_tree::service::Service;
use zabkeeper_tree::store::Store;

/// Checks that no connection waits for a small part of the memory that is still free.
pub fn check_small_requests_get_memory(service: &Service) -> CheckResult {
    let Some(bytes) = service.smallest_memory_wait() else { return Ok(()) };
    let memory = service.limits().memory_bytes;
    let free = (memory - memory / 8).saturating_sub(service.used_bytes());
    ensure!(
        bytes > free / 10,
        "small work does not wait behind large work",
        "a client waits for {bytes} bytes while {free} are free: {}",
        service.describe_memory()
    );
    Ok(())
}

/// The transactions in progress at one node that delete many keys, with the numbers of these keys.
#[derive(Debug, Default)]
pub struct LargeDeletions {
    in_progress: BTreeMap<RequestId, usize>,
}

impl LargeDeletions {
    /// Checks the requests that a service has just started.
    pub fn on_requests_started(
        &mut self,
        service: &Service,
        tree: &Store,
        requests: &[ClientRequest<Query>],
    ) -> CheckResult {
        let batch = service.limits().work_per_iteration;
        // Calls of the process itself have no connection, and are not limited.
        let is_open = |request_id: RequestId| {
            matches!(service.request_origin(request_id), Some((Some(_), _)))
        };
        self.in_progress.retain(|request_id, _| is_open(*request_id));
        for request in requests {
            let keys = deleted_child_count(tree, &request.request);
            if keys > batch / 2 && is_open(request.ticket) {
                let earlier: usize = self.in_progress.values().sum();
                ensure!(
                    earlier <= 2 * batch,
                    "small work does not wait behind large work",
                    "a deletion of {keys} keys starts while deletions of {earlier} are in progress"
                );
                self.in_progress.insert(request.ticket, keys);
            }
        }
        Ok(())
    }
}

/// Number of children of the key that a transaction deletes recursively in its first step. A
/// transaction that access control refuses deletes nothing.
fn deleted_child_count(tree: &Store, request: &Request<Query>) -> usize {
    if let Request::Write(body) = request
        && let Ok(command) = Command::decode(body)
        && let (caller, Command::Txn(txn)) = command.split_caller()
        && let Some(Step::Delete { path, recursive: true }) = txn.then.first()
        && (tree.access().mode() != AccessMode::On
            || tree.access().allows(caller, Permission::Write, path))
        && let Response::KeyValue(Some(key)) =
            tree.query_ignoring_acls(&Query::Get { path: path.clone() })
    {
        return key.stat.children as usize;
    }
    0
}
