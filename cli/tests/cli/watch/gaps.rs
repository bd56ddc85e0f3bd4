//! What the command of `watch --exec` learns about the keys that were deleted during a gap.

use crate::cli_support::{DevEnsemble, TestProcess, wait_until};
use crate::support::Addresses;
use crate::zookeeper::acls;
use std::fs;
use zabkeeper_zookeeper::client::{AclItem, Request};

const PRINT_EVENT: &str = "echo $ZABKEEPER_EVENT $ZABKEEPER_KEY";

fn ensemble_with(keys: &[&str]) -> DevEnsemble {
    let dev = DevEnsemble::start(&["--nodes", "1"]);
    let steps: Vec<String> = keys.iter().map(|key| format!("then set {key} 1\n")).collect();
    let output = dev.run_with_input(&["txn"], steps.concat().as_bytes());
    assert_eq!(output.exit_code, 0, "{output:#?}");
    dev
}

fn change(dev: &DevEnsemble, args: &[&str]) {
    let output = dev.run(args);
    assert_eq!(output.exit_code, 0, "{output:#?}");
}

fn set_acl(dev: &DevEnsemble, keys: &[&str], entry: AclItem) {
    let mut client = acls::connect(dev);
    for &key in keys {
        client.call(&Request::SetAcl {
            path: key.to_owned(),
            acl: vec![entry.clone()],
            version: -1,
        });
    }
}

/// Watches `/app`, and waits until the initial state has arrived up to `last_key`.
fn start_watch(dev: &DevEnsemble, args: &[&str], last_key: &str) -> TestProcess {
    let args = [&["watch", "app", "--initial"], args].concat();
    let watch = TestProcess::start(&mut dev.command(&args));
    watch.wait_for_line(|line| line.split(' ').any(|word| word == last_key));
    watch
}

/// Watches `/app` without `--initial`, and waits until the watch has begun.
fn start_command(dev: &DevEnsemble, args: &[&str]) -> TestProcess {
    let log = tempfile::NamedTempFile::new().unwrap();
    let mut command = dev.command(&[&["watch", "app", "--exec", PRINT_EVENT], args].concat());
    let watch = TestProcess::start(command.stderr(log.reopen().unwrap()));
    wait_until("the watch has begun", || fs::read_to_string(&log).unwrap().contains("watching"));
    watch
}

/// The node ends a watch whose key becomes unreadable, and replays nothing from before that change.
fn during_gap(dev: &DevEnsemble, watch: &TestProcess, changes: impl FnOnce()) {
    watch.signal("STOP");
    set_acl(dev, &["/app"], acls::unreadable());
    set_acl(dev, &["/app"], AclItem::open());
    changes();
    watch.signal("CONT");
}

fn expect_lines(watch: &TestProcess, lines: &[&str]) {
    for line in lines {
        assert_eq!(watch.wait_for_line(|_| true), *line);
    }
}

#[test]
fn keys_that_were_deleted_during_a_gap_are_reported_once_and_children_first() {
    let dev = ensemble_with(&["app/again", "app/gone/child", "app/old"]);
    let watch = start_watch(&dev, &["--exec", PRINT_EVENT], "/app/old");
    change(&dev, &["delete", "app/old"]);
    change(&dev, &["set", "app/new", "1"]);
    expect_lines(&watch, &["deleted /app/old", "created /app/new"]);
    during_gap(&dev, &watch, || {
        for key in ["app/again", "app/gone", "app/new"] {
            change(&dev, &["delete", key, "--recursive"]);
        }
        change(&dev, &["set", "app/again", "2"]);
    });
    expect_lines(&watch, &["present /app", "present /app/again"]);
    expect_lines(&watch, &["deleted /app/new", "deleted /app/gone/child", "deleted /app/gone"]);

    during_gap(&dev, &watch, || change(&dev, &["delete", "app/again"]));
    expect_lines(&watch, &["present /app", "deleted /app/again"]);
}

#[test]
fn the_deletion_of_a_key_that_the_command_never_got_is_reported_after_a_gap() {
    let dev = ensemble_with(&["app/gone/child", "app/hidden", "app/secret", "app/stays"]);
    set_acl(&dev, &["/app/secret"], acls::unreadable());
    let watch = start_command(&dev, &[]);
    during_gap(&dev, &watch, || {
        set_acl(&dev, &["/app/hidden"], acls::unreadable());
        change(&dev, &["delete", "app/secret"]);
        change(&dev, &["delete", "app/gone", "--recursive"]);
    });
    expect_lines(&watch, &["present /app", "present /app/stays"]);
    expect_lines(&watch, &["deleted /app/gone/child", "deleted /app/gone"]);
    change(&dev, &["set", "app/stays", "2"]);
    expect_lines(&watch, &["set /app/stays"]);
}

#[test]
fn a_continued_watch_knows_the_existing_keys_and_counts_only_changes() {
    let dev = ensemble_with(&["app/a", "app/b", "app/c"]);
    let from = dev.run_json(&["get", "app"])["revision"].to_string();
    change(&dev, &["delete", "app/a"]);
    let mut watch = start_command(&dev, &["--children", "--from", &from, "--count", "2"]);
    expect_lines(&watch, &["deleted /app/a"]);
    during_gap(&dev, &watch, || change(&dev, &["delete", "app/b"]));
    expect_lines(&watch, &["present /app/c", "deleted /app/b"]);
    assert_eq!(watch.wait_for_exit(), Some(0));
}

#[test]
fn the_keys_that_were_listed_in_another_ensemble_are_not_reported_as_deleted() {
    let ports = Addresses::reserve();
    let start =
        || DevEnsemble::start(&["--nodes", "1", "--base-port", &ports.base_port.to_string()]);
    let first = start();
    change(&first, &["set", "app/old", "1"]);
    let watch = start_command(&first, &["--children"]);
    watch.signal("STOP");
    drop(first);
    let second = start();
    change(&second, &["set", "app/new", "1"]);
    watch.signal("CONT");
    expect_lines(&watch, &["present /app/new"]);
    change(&second, &["set", "app/new", "2"]);
    expect_lines(&watch, &["set /app/new"]);
}

#[test]
fn keys_that_another_ensemble_lacks_are_not_reported_as_deleted() {
    let ports = Addresses::reserve();
    let start_with = |key| {
        let base_port = ports.base_port.to_string();
        let dev = DevEnsemble::start(&["--nodes", "1", "--base-port", &base_port]);
        change(&dev, &["set", key, "1"]);
        dev
    };
    let first = start_with("app/old");
    let log = tempfile::NamedTempFile::new().unwrap();
    let warnings = || fs::read_to_string(&log).unwrap().matches("another ensemble answers").count();
    let mut command = first.command(&["watch", "app", "--initial", "--exec", PRINT_EVENT]);
    let watch = TestProcess::start(command.stderr(log.reopen().unwrap()));
    expect_lines(&watch, &["present /app", "present /app/old"]);
    assert_eq!(warnings(), 0);

    watch.signal("STOP");
    drop(first);
    let second = start_with("app/new");
    watch.signal("CONT");
    expect_lines(&watch, &["present /app", "present /app/new"]);
    assert_eq!(warnings(), 1);

    during_gap(&second, &watch, || change(&second, &["delete", "app/new"]));
    expect_lines(&watch, &["present /app", "deleted /app/new"]);
    assert_eq!(warnings(), 1);

    let resumed = second.command(&["watch", "app", "--from", "1@1", "--count", "1"]).output();
    let stderr = String::from_utf8(resumed.unwrap().stderr).unwrap();
    assert!(stderr.contains("another ensemble answers"), "{stderr}");
}

#[test]
fn a_single_watched_key_is_reported_as_deleted_after_a_gap() {
    let dev = ensemble_with(&["app/child"]);
    let mut watch = start_watch(&dev, &["--only", "--count", "2", "--exec", PRINT_EVENT], "/app");
    during_gap(&dev, &watch, || change(&dev, &["delete", "app", "--recursive"]));
    expect_lines(&watch, &["deleted /app"]);
    assert_eq!(watch.wait_for_exit(), Some(0));
}

#[test]
fn all_deletions_of_a_gap_run_despite_failures_and_only_the_last_gets_the_position() {
    let dev = ensemble_with(&["app/a/below", "app/b"]);
    let command = format!("{PRINT_EVENT} $((ZABKEEPER_REVISION > 0)); false");
    let mut watch =
        start_watch(&dev, &["--children", "--count", "3", "--exec", &command], "/app/b");
    during_gap(&dev, &watch, || change(&dev, &["delete", "app", "--recursive"]));
    expect_lines(&watch, &["deleted /app/b 0", "deleted /app/a 1"]);
    assert_eq!(watch.wait_for_exit(), Some(1));
}

#[test]
fn printed_output_has_no_deletions_for_a_gap() {
    let dev = ensemble_with(&["app/a", "app/b"]);
    let watch = start_watch(&dev, &["--children"], "/app/b");
    during_gap(&dev, &watch, || change(&dev, &["delete", "app/b"]));
    assert!(watch.wait_for_line(|_| true).ends_with("present /app/a 1"));
    change(&dev, &["set", "app/a", "2"]);
    assert!(watch.wait_for_line(|_| true).ends_with("set /app/a 2"));
}

#[test]
fn a_hidden_key_is_reported_as_deleted_only_once_it_is_gone() {
    let dev = ensemble_with(&["app/a", "app/team/secret"]);
    let watch = start_watch(&dev, &["--exec", PRINT_EVENT], "/app/team/secret");
    during_gap(&dev, &watch, || {
        set_acl(&dev, &["/app/team/secret"], acls::unreadable());
        change(&dev, &["delete", "app/a"]);
    });
    expect_lines(&watch, &["present /app", "present /app/team", "deleted /app/a"]);
    change(&dev, &["delete", "app/team", "--recursive"]);
    expect_lines(&watch, &["deleted /app/team/secret", "deleted /app/team"]);
}

#[test]
#[ignore = "needs time"]
fn deleted_keys_are_found_among_more_hidden_keys_than_a_watch_names() {
    let hidden: Vec<String> = (0..=100).map(|number| format!("/app/h{number:03}")).collect();
    let hidden: Vec<&str> = hidden.iter().map(String::as_str).collect();
    let dev = ensemble_with(&[hidden.as_slice(), &["app/a", "app/h100/open", "app/z"]].concat());
    let watch = start_watch(&dev, &["--exec", PRINT_EVENT], "/app/z");
    during_gap(&dev, &watch, || {
        set_acl(&dev, &hidden, acls::unreadable());
        change(&dev, &["delete", "app/a"]);
        change(&dev, &["delete", "app/z"]);
    });
    expect_lines(&watch, &["present /app", "deleted /app/z", "deleted /app/a"]);
}

#[test]
fn a_batch_has_the_whole_listing_after_a_gap_with_its_deletions() {
    let dev = ensemble_with(&["app/gone", "app/stays"]);
    let print_batch =
        r#"echo $ZABKEEPER_EVENT: $(grep -o '"event":"[a-z]*"\|/app[a-z/]*' | tr -d '"')"#;
    let watch = start_watch(&dev, &["--batch", "--exec", print_batch], "/app/stays");
    during_gap(&dev, &watch, || change(&dev, &["delete", "app/gone"]));
    let listing = "event:present /app event:present /app/stays event:deleted /app/gone";
    expect_lines(&watch, &[&format!("present: {listing}")]);
    change(&dev, &["set", "app/stays", "2"]);
    expect_lines(&watch, &["changed: event:set /app/stays"]);
}
