//! The fence, and what `revert` takes from ZooKeeper's old files.

use super::machine::{Machine, machines, run_all};
use crate::cli_support::{run_with_input, zabkeeper_command};
use crate::support::Port;
use crate::zookeeper::revert::machine::read_tree;
use crate::zookeeper_client::{ZkClient, create_request};
use std::fs::{self, File};
use zabkeeper_zookeeper::client::CreateFlags;
use zabkeeper_zookeeper::data_tree::{DataNode, DataTree, Owner, PersistedStat, RawAclEntry};
use zabkeeper_zookeeper::files::writer::{LogWriter, Txn, TxnHeader, write_snapshot};
use zabkeeper_zookeeper::files::{FENCE_NAME, is_fence};

fn read_only() -> Vec<RawAclEntry> {
    vec![RawAclEntry { permissions: 1, ..RawAclEntry::open() }]
}

/// A log with one transaction.
pub(super) fn write_log(machine: &Machine, zxid: i64, txn: &Txn<'_>) {
    let file = File::create(machine.file(&format!("log.{zxid:x}"))).unwrap();
    LogWriter::new(file).unwrap().append(&TxnHeader { session: 1, zxid, time: 0 }, txn).unwrap();
}

/// The files of a server of release 3.4 or later, whose operator has protected `/zookeeper/quota`.
fn write_old_files(machine: &Machine, has_config: bool) {
    let mut tree = DataTree::new();
    let paths = ["/", "/zookeeper", "/zookeeper/quota", "/zookeeper/config"];
    for path in &paths[..3 + usize::from(has_config)] {
        let acl = [RawAclEntry::open()].into();
        tree.insert_node(*path, DataNode { data: None, acl, stat: PersistedStat::default() });
    }
    fs::create_dir(machine.file("")).unwrap();
    fs::write(machine.file("snapshot.0"), write_snapshot(&tree)).unwrap();
    write_log(machine, 1, &Txn::SetAcl { path: "/zookeeper/quota", acl: read_only(), version: 1 });
}

fn fence_files(dir: &std::path::Path) -> Vec<String> {
    let names = fs::read_dir(dir).unwrap().map(|it| it.unwrap().file_name().into_string().unwrap());
    let mut names: Vec<_> = names.filter(|name| is_fence(name)).collect();
    names.sort();
    names
}

#[test]
fn writes_behind_the_fence_stop_the_node_its_start_and_revert() {
    let mut machines = machines::<1>();
    write_old_files(&machines[0], true);
    run_all(&mut machines, 1);
    let [machine] = &mut machines;
    write_log(machine, 2, &Txn::CreateSession { timeout_ms: 1000 });
    assert_eq!(machine.node.wait_for_exit(), Some(5));
    machine.assert_start_fails("ZooKeeper has run since the takeover");
    let revert = machine.run(&["zookeeper", "revert"]);
    assert!(revert.exit_code == 2 && revert.stderr.contains("now reach 0x2"), "{revert:#?}");

    // That is the remedy in the error, and leaves a fence as release 0.4.0 has written it.
    let names = fence_files(&machine.file(""));
    assert!(names[0].ends_with("zabkeeper zookeeper revert") && names[1..] == [FENCE_NAME]);
    fs::remove_file(machine.file(&names[0])).unwrap();
    run_all(&mut machines, 1);
    machines[0].node.stop();
    let revert = machines[0].run(&["zookeeper", "revert"]);
    assert!(revert.exit_code == 0 && revert.stderr.contains("newer than the fence"), "{revert:#?}");
    assert_eq!(fence_files(&machines[0].file("")), [""; 0]);
}

#[test]
fn protected_system_nodes_return_and_no_temporary_directory_is_needed() {
    let mut machines = machines::<1>();
    write_old_files(&machines[0], true);
    assert!(
        machines[0]
            .succeed(&["zookeeper", "check"])
            .contains("those of /zookeeper/config, /zookeeper/quota")
    );
    run_all(&mut machines, 1);
    let [machine] = &mut machines;
    machine.node.stop();
    let mut revert = zabkeeper_command(&["zookeeper", "revert", &machine.node.config_file]);
    let output = run_with_input(revert.env("TMPDIR", "/proc/missing"), b"");
    assert!(output.status.success(), "{output:#?}");
    let tree = read_tree(&machine.file(""));
    assert_eq!(*tree.node("/zookeeper/quota").unwrap().acl, read_only());
    assert_eq!(*tree.node("/zookeeper").unwrap().acl, [RawAclEntry::open()]);
    let history = machine.run(&["history", "/", "--config"]);
    assert!(
        history.stderr.contains("use --from ") && history.stderr.contains("reverted-"),
        "{history:#?}"
    );
}

#[test]
fn containers_go_back_to_release_3_4_only_as_persistent_znodes() {
    let mut machines = machines::<1>();
    write_old_files(&machines[0], false);
    run_all(&mut machines, 1);
    let [machine] = &mut machines;
    let mut client = ZkClient::connect(machine.node.addr(Port::ZooKeeper));
    client.call(&create_request("/a", b"", CreateFlags::Container));
    machine.node.stop();
    let refused = machine.run(&["zookeeper", "revert"]);
    assert!(
        refused.exit_code == 2 && refused.stderr.contains("--containers persistent"),
        "{refused:#?}"
    );
    machine.succeed(&["zookeeper", "revert", "--dry-run", "--containers", "keep"]);
    machine.succeed(&["zookeeper", "revert", "--containers", "persistent"]);
    let tree = read_tree(&machine.file(""));
    assert_eq!(tree.node("/a").unwrap().stat.owner, Owner::Persistent);
    assert!(tree.node("/zookeeper/config").is_none());
}

#[test]
fn ensemble_that_has_never_had_a_client_begins_empty() {
    let mut machines = machines::<2>();
    for machine in &machines {
        write_old_files(machine, true);
        fs::remove_file(machine.file("log.1")).unwrap();
        fs::copy(machine.file("snapshot.0"), machine.file("snapshot.100000000")).unwrap();
        fs::write(machine.file("currentEpoch"), "1").unwrap();
    }
    run_all(&mut machines, 2);
}
