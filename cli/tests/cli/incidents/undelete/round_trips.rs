//! From the mistake to the repaired tree, and on to ZooKeeper.

use super::fixtures::{
    LOGIN, NEXT_JOB, add_job, app_content, assert_app_is_as_in, back_up_and_delete_app, create_app,
    log_in, undelete,
};
use crate::cli_support::{TestProcess, wait_until};
use crate::http::event_reader::EventReader;
use crate::incidents::fixtures::{
    ensemble, restored_ensemble, save_backup, zoo_cfg_node, zookeeper_client,
};
use crate::security::expect_success;
use crate::support::{Port, TestNode};
use crate::zookeeper_client::ZkClient;
use serde_json::json;
use std::fs::File;
use std::io::{self, Write};
use std::iter;
use std::net::TcpStream;
use std::process::Command;
use std::time::Duration;
use zabkeeper_tree::api::{ZkError, ZkEventKind};
use zabkeeper_zookeeper::client::{Request, Response};

const ZOOKEEPER_JARS: &str = "/usr/share/java/zookeeper.jar:/usr/share/java/slf4j-nop.jar";

/// `delete` returns words that the history must show for each deletion.
fn delete_and_undelete(further_keys: usize, delete: fn(&TestNode) -> Vec<String>) {
    let ensemble = ensemble(1, json!({"History": {"Hours": 1}}));
    let node = &ensemble[0];
    let history =
        |args: &[&str]| node.run(&[&["history", "--config", &node.config_file], args].concat());
    wait_until("the node records", || history(&["/"]).exit_code == 0);
    create_app(node, further_keys);
    let backup = save_backup(node, "before.zkb");
    let key_count = app_content(&backup).len();
    let before = node.status().revision.get().to_string();

    let author = delete(node);
    let mut deletions = Vec::new();
    wait_until("the history has the last deletion", || {
        let changes = history(&["app", "--since", &before]).stdout;
        deletions =
            changes.lines().filter(|it| it.contains(" delete ")).map(String::from).collect();
        deletions.last().is_some_and(|line| line.contains(" /app "))
    });
    assert_eq!(deletions.len(), key_count);
    for line in &deletions {
        assert!(author.iter().all(|word| line.contains(word)), "{author:?}: {line}");
    }

    let deleted = node.status().revision.get().to_string();
    let watch = TestProcess::start(&mut node.command(&["watch", "app/queue", "--from", &deleted]));
    let mut client = zookeeper_client(node);
    client.call(&Request::Exists { path: "/app".into(), watch: true });
    let mut command = node.command(&["undelete", "app", "--at", &before, "--yes"]);
    let mut undelete = TestProcess::start(command.args(["--config", &node.config_file]));
    wait_until("the watch fires", || {
        client.call(&Request::Ping);
        !client.events.is_empty()
    });
    client.expect_event(ZkEventKind::Created, "/app");
    watch.wait_for_line(|line| line.contains("job-0000000003"));
    undelete.wait_for_line(|line| line.starts_with(&format!("Created {key_count} keys")));
    assert_eq!(undelete.wait_for_exit(), Some(0));
    assert_app_is_as_in(node, &backup);
    assert_app_works(zookeeper_client(node));
}

fn assert_app_works(mut client: ZkClient) {
    assert!(add_job(&mut client).as_str() >= NEXT_JOB);
    let read = Request::GetData { path: "/app/secret".into(), watch: false };
    assert_eq!(client.call(&read), Response::Error(ZkError::NoAuth.code()));
    log_in(&mut client);
    let Response::Data(data, stat) = client.call(&read) else { panic!("the login is refused") };
    assert_eq!((data, stat.version, stat.aversion), (Some(b"password".into()), 1, 1));
}

fn delete_natively(node: &TestNode) -> Vec<String> {
    node.succeed(&["delete", "app", "--recursive"]);
    Vec::new()
}

fn delete_with_zkcli(node: &TestNode) -> Vec<String> {
    let mut zkcli = Command::new("/usr/share/zookeeper/bin/zkCli.sh");
    zkcli.args(["-server", &node.addr(Port::ZooKeeper)]);
    let script = format!("addauth digest {LOGIN}\ncreate -e /me\nstat /me\ndeleteall /app\nquit\n");
    node.write("script", &script);
    // zkCli lists the keys one by one, which can exceed the usual time limit of a command.
    let output = zkcli.stdin(File::open(node.path("script")).unwrap()).output().unwrap();
    let text = String::from_utf8_lossy(&output.stdout);
    let session = text.lines().find_map(|line| line.strip_prefix("ephemeralOwner = "));
    let session = session.unwrap_or_else(|| panic!("{output:?}"));
    vec![format!("session {session},"), "127.0.0.1".into(), "digest:ann".into()]
}

#[test]
fn deleted_subtree_is_in_the_history_and_returns() {
    delete_and_undelete(1_500, delete_natively);
}

#[test]
#[ignore = "needs minutes"]
fn large_subtree_returns_after_a_native_delete() {
    delete_and_undelete(150_000, delete_natively);
}

#[test]
#[ignore = "needs ZooKeeper"]
fn large_subtree_returns_after_deleteall_in_zkcli() {
    delete_and_undelete(150_000, delete_with_zkcli);
}

#[test]
fn restored_ensemble_takes_keys_from_an_older_backup_and_streams_only_the_public_ones() {
    let original = ensemble(1, json!({}));
    create_app(&original[0], 0);
    let backup = back_up_and_delete_app(&original[0]);
    let restored = restored_ensemble(&save_backup(&original[0], "deleted.zkb"), json!({}));
    let node = &restored[0];
    assert!(expect_success(undelete(node, &backup, &[])).contains("from another ensemble"));
    let mut events = EventReader::open(&node.admin_addr, "app?watch", None);
    expect_success(undelete(node, &backup, &["--yes"]));
    assert_app_is_as_in(node, &backup);
    node.succeed(&["set", "app/end", ""]);
    let keys = iter::from_fn(|| events.next_event()).map(|event| event.data["key"].clone());
    let keys: Vec<_> =
        keys.filter(|key| key.is_string()).take_while(|key| key != "/app/end").collect();
    assert!(keys.len() == 5 && !keys.contains(&json!("/app/secret")), "{keys:?}");
    assert_app_works(zookeeper_client(node));
}

fn read_queue(node: &TestNode) -> Response {
    zookeeper_client(node).call(&Request::Exists { path: "/app/queue".into(), watch: false })
}

/// Returns a node that has reverted after an undelete, and its last stat of the queue.
fn undelete_and_revert() -> (TestNode, Response) {
    let mut node = zoo_cfg_node();
    create_app(&node, 0);
    let backup = back_up_and_delete_app(&node);
    expect_success(undelete(&node, &backup, &["--yes"]));
    let queue = read_queue(&node);
    node.stop();
    node.succeed(&["zookeeper", "revert", &node.config_file]);
    (node, queue)
}

#[test]
fn undeleted_keys_survive_a_revert_and_a_second_takeover() {
    let (mut node, queue) = undelete_and_revert();
    node.spawn_command(node.server_command(&["--config", &node.config_file]));
    node.wait_until_ready();
    node.wait_until_serving();
    assert_eq!(read_queue(&node), queue);
    assert_app_works(zookeeper_client(&node));
}

/// While ZooKeeper starts, it can leave the connection open.
fn ask_for_mode(addr: &str) -> io::Result<String> {
    let mut stream = TcpStream::connect(addr)?;
    stream.set_read_timeout(Some(Duration::from_secs(3)))?;
    stream.write_all(b"srvr")?;
    io::read_to_string(stream)
}

#[test]
#[ignore = "needs ZooKeeper"]
fn zookeeper_continues_an_undeleted_queue_after_a_revert() {
    let (node, queue) = undelete_and_revert();
    let main = "org.apache.zookeeper.server.quorum.QuorumPeerMain";
    let mut java = Command::new("java");
    let _zookeeper =
        TestProcess::start(java.args(["-cp", ZOOKEEPER_JARS, main, &node.config_file]));
    let addr = node.addr(Port::ZooKeeper);
    wait_until("ZooKeeper serves", || {
        ask_for_mode(&addr).is_ok_and(|reply| reply.contains("Mode: "))
    });
    assert_eq!(read_queue(&node), queue);
    assert_app_works(zookeeper_client(&node));
}
