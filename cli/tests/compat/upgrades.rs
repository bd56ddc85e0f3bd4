//! Upgrades a running ensemble from a release to this build and back, one node at a time.

use crate::cli_support::TestProcess;
use crate::nodes::Bootstrap::{Join, Peers};
use crate::nodes::{Addresses, BUILT, Ensemble, released};
use std::path::Path;
use std::process::{Command, Stdio};
use zabkeeper_core::store;
use zabkeeper_core::words::ReadLevel;
use zabkeeper_runtime_mio::client::{Calls, Client};

/// A client that stays connected. Each check writes a key, and verifies that no earlier write was
/// lost.
struct Writer {
    client: Client,
    written: u32,
}

impl Writer {
    fn check(&mut self) {
        let key = |number| store::Path::parse(&format!("written/{number}")).expect("a key");
        self.client.add(&key(self.written), b"".as_slice().into()).expect("a write works");
        self.written += 1;
        for number in 0..self.written {
            let read = self.client.get(&key(number), ReadLevel::Linearizable);
            assert!(read.expect("a read works").answer.is_some(), "write {number} is lost");
        }
    }
}

/// Restarts the nodes one after another with `program`, while the client keeps writing.
fn roll(ensemble: &mut Ensemble, order: &[usize], program: &Path, writer: &mut Writer) {
    for &node in order {
        ensemble.stop(node);
        writer.check();
        ensemble.change_program(program);
        ensemble.start(node);
        ensemble.settled();
        writer.check();
    }
}

/// Starts three nodes of a release, and upgrades, downgrades and upgrades them in this order.
fn upgrade(release: &Path, addresses: Addresses, order: [usize; 3]) -> (Ensemble, Writer) {
    let mut ensemble = Ensemble::new(release, addresses);
    ensemble.start_all();
    ensemble.settled();
    let mut writer = Writer { client: ensemble.client(), written: 0 };
    for program in [Path::new(BUILT), release, Path::new(BUILT)] {
        roll(&mut ensemble, &order, program, &mut writer);
    }
    // The client commands of the older release must still work with the upgraded nodes.
    ensemble.change_program(release);
    assert_eq!(ensemble.settled().len(), 3);
    (ensemble, writer)
}

const ORDERS: [[usize; 3]; 3] = [[0, 1, 2], [2, 1, 0], [1, 2, 0]];

#[test]
#[ignore = "needs the released programs"]
fn an_ensemble_of_0_1_0_changes_its_release_node_by_node() {
    let release = released("0.1.0");
    for order in ORDERS {
        let (mut ensemble, mut writer) = upgrade(&release, Addresses::private(0, 3), order);
        ensemble.change_program(BUILT);
        ensemble.json(&ensemble.endpoints(), &["upgrade", "--raise"]);
        writer.check();
        ensemble.stop(order[0]);
        ensemble.change_program(&release);
        assert_eq!(ensemble.launch(order[0]).wait_for_exit(), Some(7), "it refuses the newer data");
        ensemble.change_program(BUILT);
        ensemble.start(order[0]);
        ensemble.settled();
        writer.check();
        ensemble.stop_all();
    }
}

#[test]
#[ignore = "needs the released programs"]
fn an_ensemble_of_0_2_0_changes_its_release_node_by_node() {
    for order in ORDERS {
        let (mut ensemble, _) = upgrade(&released("0.2.0"), Addresses::private(1, 3), order);
        ensemble.stop_all();
    }
}

fn start_client(program: &Path, ensemble: &Ensemble, args: &[&str]) -> TestProcess {
    let mut command = Command::new(program);
    command.args(args).env("ZABKEEPER_ENDPOINTS", ensemble.endpoints()).stderr(Stdio::null());
    TestProcess::start(&mut command)
}

fn move_leader(ensemble: &Ensemble, node: usize) {
    ensemble.settled();
    ensemble.json(&ensemble.endpoints(), &["leader", "move", &format!("n{}", node + 1)]);
    assert_eq!(ensemble.leader(), node);
}

#[test]
#[ignore = "needs the released programs"]
fn members_change_and_clients_of_0_2_0_continue_while_the_releases_are_mixed() {
    let (old, new) = (&released("0.2.0"), Path::new(BUILT));
    let mut ensemble = Ensemble::new(old, Addresses::private(2, 6));
    ensemble.set_bootstraps(&[Peers(3), Peers(3), Peers(3), Join, Join, Join]);
    ensemble.set_members(&[0, 1, 2]);
    ensemble.enable_admin_ports();
    ensemble.start_all();
    ensemble.settled();
    let mut writer = Writer { client: ensemble.client(), written: 0 };
    let watch = start_client(old, &ensemble, &["watch", "written", "--from", "0"]);
    let job = ["lock", "job", "--session", "60s", "--", "sh", "-c", "echo held; exec cat"];
    let mut lock = start_client(old, &ensemble, &job);
    lock.wait_for_line(|line| line == "held");
    roll(&mut ensemble, &[2], new, &mut writer);

    // An old leader and an old command add a new node.
    ensemble.change_program(old);
    move_leader(&ensemble, 1);
    ensemble.join(3, new, &["member", "replace", "n1"]);
    ensemble.expect_removal(0);
    writer.check();

    // A new leader and a new command add an old node.
    ensemble.change_program(new);
    move_leader(&ensemble, 2);
    ensemble.join(4, old, &["member", "add"]);
    writer.check();

    // A new command asks an old leader to add a new node, and to remove itself.
    move_leader(&ensemble, 1);
    ensemble.join(5, new, &["member", "replace", "n2"]);
    ensemble.expect_removal(1);
    writer.check();

    // Each release saves a backup from a node of the other, which this build can restore.
    let dir = tempfile::tempdir().expect("a temporary directory");
    for (program, node) in [(old.as_path(), 2), (new, 4)] {
        let file = dir.path().join("backup.zkb");
        ensemble.settled();
        ensemble.change_program(program);
        ensemble.backup(node, &file);
        Ensemble::new(new, Addresses::private(3, 1)).restore(0, &file);
    }

    roll(&mut ensemble, &[4], new, &mut writer);
    for number in 0..writer.written {
        watch.wait_for_line(|line| line.contains(&format!("created /written/{number}")));
    }
    ensemble.change_program(old);
    ensemble.json(&ensemble.endpoints(), &["get", "job"]);
    drop(lock.child.stdin.take());
    assert_eq!(lock.wait_for_exit(), Some(0), "the job kept its lock");
    ensemble.stop_all();
}

#[test]
#[ignore = "needs the released programs"]
fn nodes_that_allow_tls_work_beside_nodes_of_0_2_0() {
    let (old, new) = (&released("0.2.0"), Path::new(BUILT));
    let mut ensemble = Ensemble::new(old, Addresses::private(7, 5));
    ensemble.set_bootstraps(&[Peers(3), Peers(3), Peers(3), Join, Join]);
    ensemble.set_members(&[0, 1, 2]);
    ensemble.allow_tls();
    ensemble.start_all();
    ensemble.settled();
    let mut writer = Writer { client: ensemble.client(), written: 0 };

    // A node with TLS joins nodes without it. Then it leads, and adds an old node.
    ensemble.join(3, new, &["member", "add"]);
    move_leader(&ensemble, 3);
    ensemble.join(4, old, &["member", "add"]);
    writer.check();

    roll(&mut ensemble, &[0, 1, 2, 4], new, &mut writer);
    ensemble.change_program(old);
    assert_eq!(ensemble.settled().len(), 5, "an old client still works");
    ensemble.stop_all();
}
