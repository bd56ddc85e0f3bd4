//! Tests `du`.

use super::fixtures::{
    RESTRICTED_USER, ensemble, json_lines, restored_ensemble, save_backup, secured_ensemble,
    zoo_cfg_node, zookeeper_client,
};
use crate::cli_support::{run, run_with_input, to_run_output, wrap_command};
use crate::security::{expect_failure, expect_success, path_str};
use crate::support::TestNode;
use crate::zookeeper::acls;
use serde_json::{Value, json};
use std::fs::{self, File};
use std::path::Path;
use zabkeeper_core::types::WallTime;
use zabkeeper_server::backup::write_imported_tree;
use zabkeeper_tree::api::Acl;
use zabkeeper_tree::store::{ImportedStat, TreeBuilder};
use zabkeeper_zookeeper::client::CreateFlags;

fn du(node: &TestNode, args: &[&str]) -> Vec<Value> {
    json_lines(
        &node.succeed(&[&["du", "-o", "json", "--config", &node.config_file], args].concat()),
    )
}

fn key_counts(rows: &[Value]) -> Value {
    rows.iter().map(|row| json!([row["key"], row["keys"]])).collect()
}

fn bytes(row: &Value) -> u64 {
    row["bytes"].as_u64().unwrap()
}

#[test]
fn subtrees_are_summed_although_a_sibling_sorts_between_them_as_text() {
    let ensemble = ensemble(1, json!({}));
    let node = &ensemble[0];
    for (key, size) in [("t/a/b/c", 8000), ("t/a/d", 2000), ("t/a-b", 4000), ("t/ab", 1), ("t-", 1)]
    {
        node.succeed(&["set", key, &"x".repeat(size)]);
    }
    assert_eq!(
        key_counts(&du(node, &["t"])),
        json!([["/t", 7], ["/t/a", 4], ["/t/a/b", 2], ["/t/a-b", 1], ["/t/a/d", 1], ["/t/ab", 1]])
    );
    let rows = du(node, &["t/", "--depth", "1", "--limit", "3"]);
    assert_eq!(key_counts(&rows), json!([["/t", 7], ["/t/a", 4], ["/t/a-b", 1]]));

    node.succeed(&["set", "u/\u{1b}[2J\n", &"x".repeat(50_000)]);
    let output = node.run(&["du", "--limit", "3", "--admin", &node.admin_addr]);
    assert!(output.stdout.contains("[2J") && !output.stdout.contains('\u{1b}'), "{output:#?}");
    assert!(output.stderr.contains("more subtrees not shown"), "{output:#?}");
}

#[test]
fn the_sizes_add_up_to_the_memory_that_the_node_reports() {
    let ensemble = ensemble(1, json!({}));
    let node = &ensemble[0];
    node.succeed(&["set", &format!("app/{}", "long".repeat(50)), &"x".repeat(5000)]);
    let restored = restored_ensemble(&save_backup(node, "backup"), json!({}));
    let rows = du(&restored[0], &[]);
    let totals = rows.iter().filter(|row| row["key"] == "/" || row["key"].is_null());
    assert_eq!(totals.map(bytes).sum::<u64>(), restored[0].metric("state_memory_bytes"));
    assert_eq!(rows[0]["keys"], restored[0].metric("state_keys") - 1, "without the root");
}

#[test]
#[ignore = "needs time"]
fn protected_ephemeral_and_large_keys_count_on_a_node_in_a_backup_and_after_a_restore() {
    let ensemble = ensemble(1, json!({}));
    let node = &ensemble[0];
    let mut client = zookeeper_client(node);
    acls::create(&mut client, "/vault", acls::unreadable(), CreateFlags::Persistent);
    client.create("/vault/large", &vec![7; 8 << 20], CreateFlags::Persistent);
    client.create("/vault/lock", b"", CreateFlags::Ephemeral);
    let backup = save_backup(node, "backup");
    let rows = du(node, &["vault"]);
    assert_eq!(key_counts(&rows), json!([["/vault", 3], ["/vault/large", 1], ["/vault/lock", 1]]));
    assert_eq!(rows[0]["ephemeral"], 1);
    assert_eq!(bytes(&rows[1]) >> 10, 8 << 10);
    assert_eq!(json_lines(&node.succeed(&["du", "vault", "--from", &backup, "-o", "json"])), rows);
    let text = node.succeed(&["du", "--from", &backup]);
    assert!(text.contains("8.0 MiB") && text.contains("(sessions, ACLs"), "{text}");
    let restored = restored_ensemble(&backup, json!({}));
    assert_eq!(du(&restored[0], &["vault/large"]), rows[1..2]);
}

#[test]
fn only_an_admin_may_use_du() {
    let ensemble = secured_ensemble(1, json!({}));
    let node = &ensemble[0];
    node.succeed(&["set", "app/key", "1"]);
    assert_eq!(du(node, &["app"])[0]["keys"], 2);
    let args = ["du", "app", "--admin", &node.admin_addr];
    let refused = node.run_as(ensemble.tls_dir(RESTRICTED_USER), &args);
    expect_failure(&refused, 3, "needs the permission admin");
    expect_failure(&run(&args), 3, "requires TLS");
}

#[test]
fn du_accepts_zoo_cfg_and_explains_bad_input() {
    let node = zoo_cfg_node();
    node.succeed(&["set", "app/key", "1"]);
    assert_eq!(du(&node, &["app"])[0]["keys"], 2);
    let backup = save_backup(&node, "backup");
    let du = |args: &[&str]| run(&[&["du", "--from", &backup], args].concat());
    expect_failure(&du(&["ap"]), 1, "/ap");
    expect_failure(&du(&["a//b"]), 2, "empty part");
    expect_failure(&du(&["--depth", "0"]), 2, "1..=16");
    expect_failure(&du(&["--depth", "17"]), 2, "1..=16");
    expect_failure(&du(&["--limit", "0"]), 2, "--limit");
    expect_failure(&du(&["--admin", &node.admin_addr]), 2, "cannot be used with");
    let content = fs::read(&backup).unwrap();
    fs::write(&backup, &content[..content.len() - 1]).unwrap();
    let truncated = du(&[]);
    expect_failure(&truncated, 2, "damaged or incomplete");
    assert_eq!(truncated.stdout, "");
}

fn write_backup_of_jobs(file: &Path, job_count: usize) {
    let mut tree = TreeBuilder::new(1, WallTime::from_millis(1)).unwrap();
    let stat = ImportedStat { czxid: 1, mzxid: 1, pzxid: 1, ..ImportedStat::default() };
    let parent_stat = ImportedStat { raw_cversion: job_count as i32, ..stat };
    tree.add_node("/", None, &Acl::OPEN, &ImportedStat::default()).unwrap();
    tree.add_node("/jobs", None, &Acl::OPEN, &parent_stat).unwrap();
    for number in 0..job_count {
        tree.add_node(&format!("/jobs/{number:07}"), Some(&[7; 64]), &Acl::OPEN, &stat).unwrap();
    }
    write_imported_tree(tree.finish().unwrap(), &mut File::create(file).unwrap()).unwrap();
}

#[test]
#[ignore = "needs minutes"]
fn du_counts_a_million_keys_within_64_mib() {
    let dir = tempfile::tempdir().unwrap();
    let backup = dir.path().join("backup");
    write_backup_of_jobs(&backup, 1_000_000);
    let ensemble = restored_ensemble(path_str(&backup), json!({}));
    let du = ensemble[0].command(&["du", "jobs", "-o", "json", "--admin", &ensemble[0].admin_addr]);
    let mut limited = wrap_command(&["sh", "-c", "ulimit -d 65536 && exec \"$0\" \"$@\""], &du);
    let rows = json_lines(&expect_success(to_run_output(&run_with_input(&mut limited, b""))));
    assert_eq!(key_counts(&rows[..2]), json!([["/jobs", 1_000_001], ["/jobs/0000000", 1]]));
    assert_eq!(bytes(&rows[0]) / 1_000_000, bytes(&rows[1]));
}
