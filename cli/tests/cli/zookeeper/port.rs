//! The ZooKeeper port of real processes, which are killed and restarted.

use crate::cli_support::{run, wait_until};
use crate::support::{Port, TestEnsemble};
use crate::zookeeper_client::{ZkClient, send_word, set_request};
use zabkeeper_tree::api::ZkEventKind;
use zabkeeper_zookeeper::client::{CreateFlags, Response};

#[test]
fn connections_survive_a_killed_leader_but_not_the_loss_of_the_quorum() {
    let builder = TestEnsemble::builder().default_timeouts().port(Port::ZooKeeper);
    let mut ensemble = builder.config(serde_json::json!({"ZooKeeper": {"Words": ["*"]}})).start();
    let addrs = [0, 1, 2].map(|node| ensemble[node].addr(Port::ZooKeeper));
    wait_until("all nodes serve", || addrs.iter().all(|addr| send_word(addr, "isro") == "rw"));
    let is_leader = |addr| send_word(addr, "stat").contains("\nMode: leader\n");
    wait_until("a node says that it leads", || addrs.iter().any(is_leader));
    let leader = ensemble.leader();
    let (first, second) = ((leader + 1) % 3, (leader + 2) % 3);
    let mut writer = ZkClient::connect(&addrs[first]);
    let mut watcher = ZkClient::connect(&addrs[second]);
    writer.create("/lock", b"before", CreateFlags::Ephemeral);
    assert_eq!(watcher.get_and_watch("/lock"), b"before");

    ensemble.kill(leader);
    let Response::Stat(stat) = writer.call(&set_request("/lock", b"after")) else { panic!() };
    assert_eq!(stat.version, 1, "the write is executed once");
    watcher.expect_event(ZkEventKind::DataChanged, "/lock");

    ensemble.kill(second);
    writer.expect_close();
    assert!(ZkClient::try_connect(&addrs[first]).is_none());
    assert_eq!(send_word(&addrs[first], "isro"), "null");
    assert!(send_word(&addrs[first], "mntr").contains("not currently serving"));

    let ready = ensemble[second].restart();
    assert!(ready.ends_with(&format!(" zookeeper={}", addrs[second])), "{ready}");
    let mut resumed = None;
    wait_until("the session is resumed", || {
        resumed = writer.resume_at(&addrs[second]);
        resumed.is_some()
    });
    assert_eq!(resumed.unwrap().get_and_watch("/lock"), b"after");
}

#[test]
fn check_describes_the_port_without_showing_the_super_digest() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("node.json");
    let config = serde_json::json!({
        "Host": {"ElectionAddr": "a:1", "MessageAddr": "a:2", "RequestAddr": "a:3"},
        "Peer": [],
        "ZooKeeperAddr": "a:2181",
        "ZooKeeper": {"Words": ["ruok"], "SuperDigestFile": "super"},
    });
    std::fs::write(&file, config.to_string()).unwrap();
    std::fs::write(dir.path().join("super"), "root:hunter2").unwrap();
    let check = ["server", "--check", "--config", file.to_str().unwrap()];
    let refusal = run(&check);
    assert!(refusal.exit_code == 2 && refusal.stderr.contains("NAME:HASH"), "{refusal:#?}");
    assert!(!format!("{refusal:?}").contains("hunter2"), "{refusal:#?}");
    let digest = zabkeeper_zookeeper::digest_id(b"root:hunter2");
    std::fs::write(dir.path().join("super"), &digest).unwrap();
    let report = run(&check).stdout;
    assert!(
        report.contains("ZooKeeper port a:2181 (") && report.contains("words: ruok)"),
        "{report}"
    );
    assert!(!report.contains(&digest), "{report}");
    let conflict = run(&[&check[..], &["--zookeeper-addr", "a:3"]].concat());
    assert_eq!(conflict.exit_code, 2);
    assert!(conflict.stderr.contains("RequestAddr uses the port"), "{conflict:#?}");
}
