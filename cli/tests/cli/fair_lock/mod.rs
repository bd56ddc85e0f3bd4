//! Fair locks, on the command line and in the Rust client.

mod command;
mod library;

use crate::cli_support::wait_until;
use crate::support::TestEnsemble;
use zabkeeper_client::kv::Client;

const KEY: &str = "jobs/a";
const QUEUE: &str = "jobs/a.lock-queue";

fn start_node() -> TestEnsemble {
    TestEnsemble::builder().nodes(1).start()
}

/// Waits until the tickets have these values, in this order.
fn wait_for_queue(ensemble: &TestEnsemble, expected: &[&str]) {
    let client = Client::open(ensemble.client_options()).unwrap();
    wait_until(&format!("the queue is {expected:?}"), || {
        let tickets = client.list(QUEUE).unwrap();
        let names: Vec<String> =
            tickets.map(|ticket| ticket.unwrap().text().unwrap().to_owned()).collect();
        names == expected
    });
}

fn wait_until_nothing_is_left(ensemble: &TestEnsemble) {
    wait_until("the key and its queue are gone", || ensemble.succeed(&["list", "jobs"]).is_empty());
    wait_until("all sessions have ended", || ensemble.succeed(&["session", "list"]).is_empty());
}
