//! Tests programs that keep running while their ensemble is deleted and created again at the same
//! addresses.

use crate::cli_support::TEST_TIMEOUT;
use crate::support::{TestEnsemble, key};
use std::time::Duration;
use zabkeeper_client::kv;
use zabkeeper_client::{
    ClientError, ClientOptions, Operations, SessionOptions, SharedClient, WatchStream,
};
use zabkeeper_core::types::{ReadLevel, Revision};
use zabkeeper_tree::api::{CreateMode, SessionError, Watch, WatchScope};
use zabkeeper_tree::client::{SessionState, WatchEvent};

#[test]
fn running_clients_notice_a_recreated_ensemble() {
    let mut ensemble = TestEnsemble::start();
    let endpoints = (0..3).map(|node| ensemble.endpoint(node)).collect();
    let options = ClientOptions { timeout: TEST_TIMEOUT, ..ClientOptions::new(endpoints) };
    let session = Some(SessionOptions::new(Duration::from_secs(600)));
    let mut sessionless = SharedClient::start(options.clone()).unwrap();
    let mut worker = SharedClient::start(ClientOptions { session, ..options.clone() }).unwrap();
    worker.create_with_mode(&key("lock"), b"".as_slice().into(), CreateMode::Ephemeral).unwrap();
    assert!(worker.lease_expiry().is_some());
    let watch = Watch { path: key("a"), scope: WatchScope::Node, values: true };
    let kv_client = kv::Client::open(options.clone().into()).unwrap();
    let old_entry = kv_client.get("started").unwrap().unwrap();
    let mut stream = WatchStream::new(options, watch, Some(Revision::ZERO)).unwrap();
    for number in 0..50 {
        sessionless.set(&key("a"), format!("old{number}").into_bytes().into()).unwrap();
    }
    let mut wait_for_value = |value: &str| {
        let mut missed_changes = false;
        loop {
            let new_value =
                match stream.next_within(TEST_TIMEOUT).unwrap().expect("something happens") {
                    WatchEvent::Lost(_) => {
                        missed_changes = true;
                        None
                    }
                    WatchEvent::State(entries) => entries.into_iter().find_map(|entry| entry.value),
                    WatchEvent::Changes(changes) => {
                        changes.effects.iter().find_map(|effect| effect.value.clone())
                    }
                    WatchEvent::Upto(_) | WatchEvent::Whole => None,
                };
            if new_value.as_deref() == Some(value.as_bytes()) {
                return missed_changes;
            }
        }
    };
    assert!(!wait_for_value("old49"));

    ensemble.kill_all();
    for node in 0..3 {
        std::fs::remove_dir_all(ensemble[node].data_dir()).unwrap();
    }
    ensemble.start_all();
    ensemble.client_of(&[0]).set(&key("a"), b"new".as_slice().into()).unwrap();

    assert!(wait_for_value("new"), "the watch says that changes are missing");
    assert!(sessionless.get(&key("a"), ReadLevel::Linearizable).unwrap().answer.is_some());
    let local = sessionless.get(&key("a"), ReadLevel::Local(Revision::ZERO)).unwrap();
    assert!(local.revision < Revision::new(50), "{}", local.revision);
    assert_eq!(kv_client.replace(&old_entry, ""), Err(kv::Error::Changed));
    let late = worker.set(&key("a"), b"late".as_slice().into());
    assert_eq!(late, Err(ClientError::Session(SessionError::Gone)));
    assert_eq!(worker.session(), Some(SessionState::Ended(SessionError::Gone)));
    assert_eq!(worker.lease_expiry(), None);
}
