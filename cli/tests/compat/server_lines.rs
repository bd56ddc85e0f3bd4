//! Writes and checks the directories of an ensemble whose log has recorded its lines `server.N`.
//! An empty `server.2` has replaced n2. Then `server.4` was added to the lines, but has never run,
//! so that change is pending. Recorded data depends on the addresses here, so they must not change.

use crate::archive;
use crate::cli_support::{BUILT, wait_until};
use crate::data::fixtures;
use crate::report::{assert_same, report};
use crate::support::{TestEnsemble, TestNode};
use std::fs;
use std::path::Path;

const RELEASES: [&str; 1] = ["0.5.0"];

const REPORT: &str = "lines.txt";
const BACKUP: &str = "lines.zkb";
const RECORDED_VOTERS: [(&str, usize); 3] = [("n1", 0), ("n3", 2), ("n4", 1)];

fn data_file(node: usize) -> String {
    format!("lines-{}.data", node + 1)
}

/// Four servers without data, of which the first three are members.
fn new_ensemble(program: &Path, listed_count: usize) -> TestEnsemble {
    let mut ensemble = TestEnsemble::builder().program(program).recorded_nodes(8, 4).build();
    ensemble.write_zoo_cfg(listed_count);
    ensemble.members.remove(&3);
    ensemble
}

/// Waits until the servers that run are the voters, and no change is in progress.
pub(crate) fn wait_for_voters(ensemble: &TestEnsemble) {
    wait_until("the running servers are the voters", || {
        ensemble.members().into_iter().all(|node| {
            let status = ensemble[node].status();
            let members = &status.membership;
            members.voters().any(|voter| voter == status.node)
                && members.voters().count() == ensemble.members.len()
                && members.changes().running().is_none()
        })
    });
    ensemble.settled();
}

fn wait_for_pending_lines(ensemble: &TestEnsemble, count: u64) {
    wait_until("the leader counts the pending lines", || {
        ensemble[ensemble.leader()].metric("server_lines_pending") == count
    });
}

/// The lines of a report that describe keys. The digests change with the members.
pub(crate) fn keys(ensemble: &TestEnsemble) -> Vec<String> {
    report(ensemble).into_iter().filter(|line| line.starts_with("key ")).collect()
}

fn recorded_keys(release: &str) -> Vec<String> {
    let text = fs::read_to_string(fixtures().join(release).join(REPORT)).expect("a report");
    text.lines().map(str::to_owned).collect()
}

/// Saves the `dataDir` of the three members, their keys, and a backup.
pub(crate) fn record(program: &Path, to: &Path) {
    let mut ensemble = new_ensemble(program, 3);
    (0..3).for_each(|node| ensemble.write_myid(node));
    ensemble.start_all();
    wait_for_voters(&ensemble);
    ensemble.succeed(&["set", "app/formed", "by three servers"]);

    ensemble[1].stop();
    fs::remove_dir_all(ensemble[1].data_dir()).expect("it is removed");
    ensemble.write_myid(1);
    ensemble.restart(1);
    wait_for_voters(&ensemble);
    ensemble.succeed(&["set", "app/replaced", "server.2"]);

    ensemble.write_zoo_cfg(4);
    for node in 0..3 {
        ensemble.restart(node);
        ensemble.settled();
    }
    wait_for_pending_lines(&ensemble, 1);
    wait_until("the log has recorded the new line", || {
        let membership = ensemble[0].status().membership;
        membership.members().values().any(|member| !member.addresses.get("pending.4").is_empty())
    });
    ensemble.succeed(&["set", "app/pending", "server.4"]);
    wait_for_voters(&ensemble);
    ensemble.assert_voters(&RECORDED_VOTERS);

    fs::write(to.join(REPORT), keys(&ensemble).join("\n") + "\n").expect("it is written");
    let backup = to.join(BACKUP).display().to_string();
    ensemble[0].succeed(&["backup", &backup, "--config", &ensemble[0].config_file]);
    ensemble.stop_all();
    for node in 0..3 {
        let packed = archive::pack(&ensemble[node].data_dir());
        fs::write(to.join(data_file(node)), packed).expect("it is written");
    }
}

/// Starts `program` with the directories of a release, and checks the keys and the members.
pub(crate) fn open(release: &str, program: &Path) -> TestEnsemble {
    let mut ensemble = new_ensemble(program, 4);
    for node in 0..3 {
        let packed = fs::read(fixtures().join(release).join(data_file(node)));
        archive::unpack(&packed.expect("an archive"), &ensemble[node].data_dir());
    }
    ensemble.start_all();
    assert_same(&recorded_keys(release), &keys(&ensemble));
    ensemble.assert_voters(&RECORDED_VOTERS);
    ensemble
}

/// Starts `server.4`, which must become a voter without a command. No line changes here, so only
/// the recorded change can admit it.
pub(crate) fn complete_change(ensemble: &mut TestEnsemble) {
    wait_for_pending_lines(ensemble, 1);
    ensemble.write_myid(3);
    ensemble.restart(3);
    ensemble.members.insert(3);
    wait_for_voters(ensemble);
    ensemble.assert_voters(&[&RECORDED_VOTERS[..], &[("n5", 3)]].concat());
    wait_for_pending_lines(ensemble, 0);
}

#[test]
#[ignore = "needs time"]
fn change_of_the_lines_that_a_release_has_left_pending_completes() {
    for release in RELEASES {
        let mut ensemble = open(release, Path::new(BUILT));
        complete_change(&mut ensemble);
        assert_same(&recorded_keys(release), &keys(&ensemble));
        ensemble.succeed(&["set", "app/new", "value"]);
        let written = keys(&ensemble);
        ensemble.kill_all();
        ensemble.start_all();
        assert_same(&written, &keys(&ensemble));
        ensemble.stop_all();
    }
}

#[test]
fn backups_of_ensembles_with_recorded_lines_can_be_restored() {
    for release in RELEASES {
        let node = TestNode::new();
        node.restore(fixtures().join(release).join(BACKUP));
        let values = node.start().succeed(&["list", "app", "--values"]);
        let expected = "/app/formed\tby three servers\n/app/pending\tserver.4\n\
                        /app/replaced\tserver.2\n";
        assert_eq!(values, expected);
    }
}
