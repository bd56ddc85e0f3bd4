//! ZooKeeper's clients during an upgrade, and after a restore.

use crate::cli_support::wait_until;
use crate::nodes::{Addresses, BUILT, Ensemble, released};
use crate::zookeeper_client::{ZkClient, send_word};
use zabkeeper_zookeeper::client::CreateFlags;

#[test]
#[ignore = "needs the released programs"]
fn port_serves_an_ensemble_of_0_2_0_only_after_its_level_is_raised() {
    let mut ensemble = Ensemble::new(released("0.2.0"), Addresses::private(4, 3));
    ensemble.start_all();
    ensemble.json(&ensemble.endpoints(), &["set", "old", "value"]);
    ensemble.change_program(BUILT);
    ensemble.enable_zookeeper_ports();
    for node in 0..3 {
        ensemble.stop(node);
        ensemble.start(node);
        ensemble.settled();
        let addr = ensemble.zookeeper_addr(node);
        assert!(ZkClient::try_connect(&addr).is_none());
        assert_eq!(send_word(&addr, "ruok"), "imok");
        assert!(send_word(&addr, "srvr").contains("not currently serving"));
    }
    let reminder_count = || ensemble.log(0).matches("`zabkeeper upgrade --raise`").count();
    wait_until("the log names the remedy", || reminder_count() > 0);

    ensemble.json(&ensemble.endpoints(), &["upgrade", "--raise"]);
    ensemble.settled();
    for node in 0..3 {
        let mut client = ZkClient::connect(ensemble.zookeeper_addr(node));
        assert_eq!(client.get_and_watch("/old"), b"value");
        client.create(&format!("/old/{node}"), b"", CreateFlags::Ephemeral);
    }
    ensemble.stop_all();
}

#[test]
fn restore_keeps_the_nodes_but_expires_the_sessions() {
    let new_ensemble = |test| {
        let mut ensemble = Ensemble::new(BUILT, Addresses::private(test, 1));
        ensemble.enable_admin_ports();
        ensemble.enable_zookeeper_ports();
        ensemble
    };
    let mut original = new_ensemble(5);
    original.start_all();
    original.settled();
    let mut client = ZkClient::connect(original.zookeeper_addr(0));
    client.create("/saved", b"value", CreateFlags::Persistent);
    let dir = tempfile::tempdir().expect("a temporary directory");
    let file = dir.path().join("backup.zkb");
    original.backup(0, &file);
    client.create("/lock", b"", CreateFlags::Ephemeral);
    original.stop_all();

    let mut restored = new_ensemble(6);
    restored.restore(0, &file);
    restored.start_all();
    restored.settled();
    let addr = restored.zookeeper_addr(0);
    let resumed = client.resume_at(&addr).expect("the node is ahead of the client's zxid");
    assert_eq!(resumed.session.session_id, 0, "the client learns that its lock is gone");
    assert_eq!(ZkClient::connect(&addr).get_and_watch("/saved"), b"value");
    restored.stop_all();
}
