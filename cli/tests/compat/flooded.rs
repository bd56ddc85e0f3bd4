//! Writes and checks the directory of a node that was stopped during a flood of large values. Only
//! release 0.11.0 then leaves a long log, a reserve, segments of twice the usual size, and a history
//! that has gaps.

use crate::archive;
use crate::cli_support::wait_until;
use crate::data::fixtures;
use crate::linked_history::wait_until_recorded;
use crate::support::flood::{BUSY_JOURNAL, flood_with};
use crate::support::{TestEnsemble, TestNode};
use serde::{Deserialize, Serialize};
use serde_json::json;
use std::fs;
use std::path::Path;
use zabkeeper_server::recorder::History;

const RELEASE: &str = "0.11.0";

const DATA: &str = "flooded-n1.data";
const EXPECTED: &str = "flooded.json";
const RESERVE: &str = "spare-0000000000.zkj";
const LONG_LOG_BYTES: u64 = 208 << 20;

#[derive(Serialize, Deserialize)]
struct Expected {
    /// The revision at which the key `app` got the value `0` or `1`, before each of the two floods.
    revisions: [u64; 2],
    /// The output of `export`, without the large values.
    small_keys: String,
    /// The output of `list` for the large values.
    large_keys: String,
}

fn ensemble() -> TestEnsemble {
    // With a smaller history, the release lets no flood begin.
    let settings = json!({"History": {"Bytes": 1_001_000_000}});
    TestEnsemble::builder().nodes(1).config(settings).build()
}

fn list_large_keys(node: &TestNode) -> String {
    node.succeed(&["list", "large", "--output", "json"])
}

fn range_count(node: &TestNode) -> usize {
    History::open(&node.data_dir().join("history")).unwrap().ranges().len()
}

pub(crate) fn record(program: &Path, to: &Path) {
    let mut ensemble = ensemble();
    ensemble[0].program = program.into();
    ensemble[0].spawn_preloaded(BUSY_JOURNAL);
    let node = &ensemble[0];
    node.wait_until_serving();
    let revisions = ["0", "1"].map(|value| {
        wait_until_recorded(node);
        node.succeed(&["set", "app", value]);
        let revision = wait_until_recorded(node);
        // An archive omits zeros.
        flood_with(
            &ensemble,
            |bytes| vec![0; bytes],
            |_| {
                node.data_dir().join(RESERVE).exists()
                    && node.segment_bytes("journal-") > LONG_LOG_BYTES
            },
        );
        revision
    });
    node.succeed(&["set", "app", "only in the log"]);
    let small_keys = node.succeed(&["export", "app"]);
    let expected = Expected { revisions, small_keys, large_keys: list_large_keys(node) };
    ensemble.stop_all();
    fs::write(to.join(DATA), archive::pack(&ensemble[0].data_dir())).unwrap();
    fs::write(to.join(EXPECTED), serde_json::to_string_pretty(&expected).unwrap() + "\n").unwrap();
}

#[test]
#[ignore = "needs time"]
fn node_opens_a_flooded_directory_and_frees_its_reserve_and_its_long_log() {
    let (mut ensemble, dir) = (ensemble(), fixtures().join(RELEASE));
    let node = &mut ensemble[0];
    let expected: Expected =
        serde_json::from_slice(&fs::read(dir.join(EXPECTED)).unwrap()).unwrap();
    archive::unpack(&fs::read(dir.join(DATA)).unwrap(), &node.data_dir());
    let reserve = node.data_dir().join(RESERVE);
    assert!(reserve.exists() && node.segment_bytes("journal-") > LONG_LOG_BYTES);
    assert_eq!(range_count(node), 2);

    for _ in 0..2 {
        node.restart();
        wait_until_recorded(node);
        assert!(!reserve.exists());
        assert_eq!(node.succeed(&["export", "app"]), expected.small_keys);
        assert_eq!(list_large_keys(node), expected.large_keys);
        for (value, revision) in expected.revisions.iter().enumerate() {
            let at = revision.to_string();
            let past = node.succeed(&["get", "app", "--at", &at, "--config", &node.config_file]);
            assert_eq!(past, format!("{value}\n"));
        }
        assert_eq!(range_count(node), 3);
        wait_until("a checkpoint ends the long log", || node.segment_bytes("journal-") <= 64 << 20);
        node.kill();
    }
}
