//! Tests programs that keep running while their ensemble is deleted and created again at the same
//! addresses.

use crate::cli_support::LONG;
use crate::ensemble_support::{Ensemble, key};
use std::time::Duration;
use zabkeeper_client::kv;
use zabkeeper_core::client::{Heard, SessionState};
use zabkeeper_core::store::{Lasts, Reach, SessionError, Watch};
use zabkeeper_core::words::{ReadLevel, Revision};
use zabkeeper_runtime_mio::client::{
    Calls, ClientError, ClientOptions, SessionOptions, Shared, Watching,
};

#[test]
fn running_programs_notice_that_the_ensemble_was_set_up_again() {
    let mut ensemble = Ensemble::start("");
    let endpoints = (0..3).map(|node| ensemble.endpoint(node)).collect();
    let options = ClientOptions { timeout: LONG, ..ClientOptions::new(endpoints) };
    let session = Some(SessionOptions::new(Duration::from_secs(600)));
    let mut plain = Shared::start(options.clone()).unwrap();
    let mut worker = Shared::start(ClientOptions { session, ..options.clone() }).unwrap();
    worker.create(&key("lock"), b"".as_slice().into(), Lasts::Session).unwrap();
    assert!(worker.lives_until().is_some());
    let watch = Watch { path: key("a"), reach: Reach::Node, values: true };
    let simple = kv::Client::open(options.clone().into()).unwrap();
    let old_entry = simple.get("started").unwrap().unwrap();
    let mut watching = Watching::new(options, watch, Some(Revision::ZERO)).unwrap();
    for number in 0..50 {
        plain.set(&key("a"), format!("old{number}").into_bytes().into()).unwrap();
    }
    let mut hear = |value: &str| {
        let mut lost = false;
        loop {
            let found = match watching.next_within(LONG).unwrap().expect("something happens") {
                Heard::Lost(_) => {
                    lost = true;
                    None
                }
                Heard::State(nodes) => nodes.into_iter().find_map(|found| found.value),
                Heard::Changes(told) => told.effects.iter().find_map(|effect| effect.value.clone()),
                Heard::Upto(_) | Heard::Whole => None,
            };
            if found.as_deref() == Some(value.as_bytes()) {
                return lost;
            }
        }
    };
    assert!(!hear("old49"));

    (0..3).for_each(|node| ensemble.kill(node));
    for node in 0..3 {
        std::fs::remove_dir_all(ensemble.data_path(node)).unwrap();
    }
    (0..3).for_each(|node| ensemble.spawn(node));
    ensemble.client(&[0]).set(&key("a"), b"new".as_slice().into()).unwrap();

    assert!(hear("new"), "the watch says that changes are missing");
    assert!(plain.get(&key("a"), ReadLevel::Linearizable).unwrap().answer.is_some());
    let local = plain.get(&key("a"), ReadLevel::Local(Revision::ZERO)).unwrap();
    assert!(local.revision < Revision::new(50), "{}", local.revision);
    assert_eq!(simple.replace(&old_entry, ""), Err(kv::Error::Changed));
    let late = worker.set(&key("a"), b"late".as_slice().into());
    assert_eq!(late, Err(ClientError::Session(SessionError::Gone)));
    assert_eq!(worker.session(), Some(SessionState::Ended(SessionError::Gone)));
    assert_eq!(worker.lives_until(), None);
}
