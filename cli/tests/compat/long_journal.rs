//! Writes and checks the directory of a node whose large values have extended the interval between
//! checkpoints. A start must replay much more than `Limits.CheckpointBytes`.

use crate::archive;
use crate::data::fixtures;
use crate::support::{Port, TestEnsemble, key};
use serde_json::json;
use std::fs;
use std::path::Path;
use zabkeeper_client::Operations;
use zabkeeper_core::types::ReadLevel;

const RELEASES: [&str; 1] = ["0.7.0"];

const DATA: &str = "long-journal-n1.data";
const VALUE_BYTES: usize = 1 << 20;
/// The values fill five intervals of the default length.
const VALUE_COUNT: u8 = 80;

/// Most bytes are zeros, which the archive omits.
fn value(number: u8) -> Vec<u8> {
    let mut value = vec![0; VALUE_BYTES];
    value[0] = number;
    value[VALUE_BYTES - 1] = number;
    value
}

pub(crate) fn record(program: &Path, to: &Path) {
    // The history lies beside the data directory, so that the archive stays small.
    let settings = json!({"History": {"Dir": "history"}, "Limits": {"JournalBytes": 0}});
    let builder = TestEnsemble::builder().nodes(1).program(program).port(Port::Admin);
    let mut ensemble = builder.config(settings).start();
    let mut client = ensemble.client();
    let checkpoint_count = || ensemble[0].metric("disk_checkpoints_total");
    // The interval grows with the size of the history.
    let is_extended = (0..20).any(|_| {
        let count_before = checkpoint_count();
        let mut write_count = 0;
        while checkpoint_count() == count_before {
            client.set(&key("filler"), value(0).into()).expect("a write");
            write_count += 1;
        }
        write_count > usize::from(VALUE_COUNT)
    });
    assert!(is_extended, "the longer interval needs free memory and disk space");

    let count_before = checkpoint_count();
    for number in 1..=VALUE_COUNT {
        client.set(&key(&format!("app/{number}")), value(number).into()).expect("a write");
    }
    assert_eq!(checkpoint_count(), count_before, "only the journal has the values");
    ensemble.kill(0);
    fs::write(to.join(DATA), archive::pack(&ensemble[0].data_dir())).expect("it is written");
}

#[test]
#[ignore = "needs time"]
fn node_replays_the_long_journal_of_a_release() {
    for release in RELEASES {
        let mut ensemble = TestEnsemble::builder().nodes(1).build();
        let packed = fs::read(fixtures().join(release).join(DATA)).expect("an archive");
        archive::unpack(&packed, &ensemble[0].data_dir());
        ensemble.start_all();
        ensemble.succeed(&["set", "app/new", "value"]);
        let mut client = ensemble.client();
        for number in 1..=VALUE_COUNT {
            let read = client.get(&key(&format!("app/{number}")), ReadLevel::Linearizable);
            let found = read.expect("a read").answer.expect("the key exists");
            assert!(found.value == Some(value(number).into()), "the value of app/{number} differs");
        }
        ensemble.stop_all();
    }
}
