//! Small work never waits behind large work: a node keeps memory for small requests, and starts only
//! a few large deletions at a time.

use super::{Check, ensure};
use std::collections::BTreeMap;
use zabkeeper_core::replica::{App, ClientRequest, Request};
use zabkeeper_core::service::Service;
use zabkeeper_core::store::{Answer, Command, Query, Step, Tree};
use zabkeeper_core::words::Ticket;

/// Checks that no connection waits for a small part of the memory that is still free.
pub fn small_requests_get_memory(service: &Service) -> Check {
    let Some(bytes) = service.smallest_memory_wait() else { return Ok(()) };
    let memory = service.limits().memory;
    let free = (memory - memory / 8).saturating_sub(service.used());
    ensure!(
        bytes > free / 10,
        "small work does not wait behind large work",
        "a client waits for {bytes} bytes while {free} are free: {}",
        service.memory()
    );
    Ok(())
}

/// The transactions in progress at one node that delete many keys, with the numbers of these keys.
#[derive(Debug, Default)]
pub struct LargeDeletions {
    in_progress: BTreeMap<Ticket, usize>,
}

impl LargeDeletions {
    /// Checks the requests that a service has just started.
    pub fn started(
        &mut self,
        service: &Service,
        tree: &Tree,
        requests: &[ClientRequest<Query>],
    ) -> Check {
        let batch = service.limits().batch;
        // Calls of the process itself have no connection, and are not limited.
        let is_open = |ticket: Ticket| matches!(service.asker(ticket), Some((Some(_), _)));
        self.in_progress.retain(|ticket, _| is_open(*ticket));
        for request in requests {
            let keys = deleted_children(tree, &request.request);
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

/// Number of children of the key that a transaction deletes recursively in its first step.
fn deleted_children(tree: &Tree, request: &Request<Query>) -> usize {
    if let Request::Write(body) = request
        && let Ok(Command::Transact(txn)) = Command::decode(body)
        && let Some(Step::Delete { path, recursive: true }) = txn.then.first()
        && let Answer::Node(Some(key)) = tree.query(&Query::Get { path: path.clone() })
    {
        return key.stat.children as usize;
    }
    0
}
