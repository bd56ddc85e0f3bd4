//! Tests `import --replace` and `import --dry-run`.

use crate::cli_support::{
    DevEnsemble, RunOutput, run_with_input, to_run_output, wait_until, zabkeeper_command,
};
use crate::support::TestEnsemble;
use crate::zookeeper::acls;
use serde_json::{Value, json};
use std::io::{self, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::thread;
use zabkeeper_tree::api::Permissions;
use zabkeeper_zookeeper::client::{AclItem, CreateFlags};

const REPLACE: [&str; 4] = ["import", "--replace", "config", "-"];

/// Turns `a=1 b/c=2` into the lines of these keys below `/config`.
fn file(keys: &str) -> String {
    let line = |pair: &str| {
        let (name, value) = pair.split_once('=').unwrap();
        format!("{}\n", json!({"key": format!("/config/{name}"), "value": value}))
    };
    keys.split_whitespace().map(line).collect()
}

fn replace(dev: &DevEnsemble, file: &str, options: &[&str]) -> RunOutput {
    dev.run_with_input(&[&REPLACE[..], options].concat(), file.as_bytes())
}

fn replace_at(endpoints: &str, file: &str) -> RunOutput {
    let mut command = zabkeeper_command(&[&REPLACE[..], &["--endpoints", endpoints]].concat());
    to_run_output(&run_with_input(&mut command, file.as_bytes()))
}

fn ensemble_with(keys: &str) -> DevEnsemble {
    let dev = DevEnsemble::start(&["--nodes", "1"]);
    assert_eq!(replace(&dev, &file(keys), &[]).exit_code, 0);
    dev
}

fn export(dev: &DevEnsemble) -> String {
    dev.run(&["export", "config"]).stdout
}

fn revision(dev: &DevEnsemble) -> String {
    dev.run_json(&["get", "/"])["revision"].to_string()
}

#[test]
fn only_the_difference_and_the_top_key_are_written_at_one_revision() {
    let dev = ensemble_with("db=old db/host=1 gone/child=1 same=1");
    dev.run_json(&["set", "configuration", "outside"]);
    let (before, new) = (revision(&dev), file("db/host=2 new/child=1 same=1"));
    let expected = "added /config/new\nadded /config/new/child\nchanged /config/db\n\
                    changed /config/db/host\nremoved /config/gone\nremoved /config/gone/child\n";
    assert_eq!(replace(&dev, &new, &["--dry-run"]).stdout, expected);
    let preview = replace(&dev, &new, &["--dry-run", "--output", "json"]).stdout;
    let preview: Value = serde_json::from_str(&preview).unwrap();
    assert_eq!(
        (&preview["revision"], &preview["removed"][0]),
        (&Value::Null, &json!("/config/gone"))
    );
    assert_eq!(revision(&dev), before);

    assert_eq!(replace(&dev, &new, &[]).stdout, expected);
    assert_eq!(export(&dev), file("db= db/host=2 new= new/child=1 same=1"));
    let changes = dev.run(&["watch", "--from", &before, "--count", "1"]).stdout;
    assert_eq!(changes.lines().count(), 7, "{changes}");
    assert!(changes.contains("set /config\n") && !changes.contains("same"), "{changes}");

    let before = revision(&dev);
    assert_eq!(replace(&dev, &new, &[]).stderr, "zabkeeper: no difference\n");
    assert_eq!(revision(&dev), before);
}

#[test]
fn a_file_that_cannot_be_applied_changes_nothing() {
    let dev = ensemble_with("a=1");
    let many = |count: usize| file(&String::from_iter((0..count).map(|it| format!("k{it}=v "))));
    for (file, reason) in [
        (many(150) + "{oops\n", "line 151"),
        (many(150) + r#"{"key": "configuration", "value": ""}"#, "is outside /config"),
        (many(1) + r#"{"key": "config/a", "value": "", "has_acl": true}"#, "--drop-acls"),
        (many(20_000), "too large for one transaction"),
        (file(&format!("a={0} b={0}", "x".repeat(900_000))), "too large for one transaction"),
        (file(&format!("big={}", "x".repeat(2_000_000))), "/config/big: value too large"),
        (String::new(), "--allow-empty"),
        ("\u{feff}\r\n".to_owned(), "--allow-empty"),
    ] {
        for output in [replace(&dev, &file, &["--dry-run"]), replace(&dev, &file, &[])] {
            assert!(output.exit_code == 2 && output.stderr.contains(reason), "{output:#?}");
            assert!(output.stderr.contains("nothing was changed"), "{output:#?}");
        }
    }
    let unset_variable = ["import", "--replace", "", "--allow-empty", "-"];
    assert_eq!(dev.run(&unset_variable).exit_code, 2);
    assert_eq!(export(&dev), file("a=1"));
    assert_eq!(replace(&dev, "", &["--allow-empty"]).stdout, "removed /config/a\n");
    assert_eq!(replace(&dev, &many(16_000), &[]).exit_code, 0);
}

#[test]
fn acls_and_ephemeral_keys_stay_and_lifetimes_follow_the_file() {
    let dev = ensemble_with("a=1 locks/old=1");
    let mut client = acls::connect(&dev);
    let no_admin = AclItem::new(Permissions::READ | Permissions::WRITE, "world", "anyone");
    acls::create(&mut client, "/config/guarded", no_admin, CreateFlags::Persistent);
    acls::create(&mut client, "/config/locks/held", AclItem::open(), CreateFlags::Ephemeral);
    dev.run_json(&["set", "config/a", "1", "--ttl", "1h"]);
    let acl = dev.run(&["get", "config/guarded", "--acl"]).stdout;
    assert_eq!(replace(&dev, &export(&dev), &[]).stderr, "zabkeeper: no difference\n");

    let output = replace(&dev, &file("a=1 guarded=new"), &[]);
    assert_eq!(
        output.stdout,
        "changed /config/a\nchanged /config/guarded\nremoved /config/locks/old\n"
    );
    assert_eq!(dev.run(&["get", "config/guarded", "--acl"]).stdout, acl);
    assert_eq!(dev.run_json(&["get", "config/a"])["owner"], Value::Null);
    assert_eq!(dev.run(&["get", "config/locks/held"]).stdout, "data\n");

    let output = replace(&dev, &file("locks/held=1"), &[]);
    assert!(output.exit_code == 1 && output.stderr.contains("ephemeral"), "{output:#?}");
    acls::create(&mut client, "/config/secret", acls::unreadable(), CreateFlags::Persistent);
    let output = replace(&dev, &file("a=2"), &[]);
    assert!(output.exit_code == 1 && output.stderr.contains("/config/secret"), "{output:#?}");
}

#[test]
fn the_dry_run_of_a_plain_import_removes_nothing_and_writes_nothing() {
    let dev = ensemble_with("a=1 b=1 db=x other=1");
    let (before, lines) = (revision(&dev), file("a=1 b=2 db/new/c=3"));
    let output = dev.run_with_input(&["import", "--dry-run", "-"], lines.as_bytes());
    assert_eq!(output.stdout, "added /config/db/new\nadded /config/db/new/c\nchanged /config/b\n");
    assert_eq!(revision(&dev), before);
}

/// Replaces the subtree with a file that has the value `PAUSE`, and calls `meanwhile` when the
/// command has read the subtree, but its transaction has not reached the node.
fn replace_around(dev: &DevEnsemble, file: &str, meanwhile: impl FnOnce()) -> RunOutput {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let proxy_addr = listener.local_addr().unwrap().to_string();
    thread::scope(|scope| {
        let command = scope.spawn(|| replace_at(&proxy_addr, file));
        let (mut client, _) = listener.accept().unwrap();
        let mut node = TcpStream::connect(dev.endpoints()).unwrap();
        let (mut replies, mut receiver) = (node.try_clone().unwrap(), client.try_clone().unwrap());
        thread::spawn(move || io::copy(&mut replies, &mut receiver));
        let (mut meanwhile, mut buffer) = (Some(meanwhile), [0; 4096]);
        while let Ok(length @ 1..) = client.read(&mut buffer) {
            if buffer[..length].array_windows().any(|bytes| bytes == b"PAUSE") {
                meanwhile.take().unwrap()();
            }
            node.write_all(&buffer[..length]).unwrap();
        }
        assert!(meanwhile.is_none(), "the command has sent no transaction");
        command.join().unwrap()
    })
}

#[test]
fn another_replacement_or_a_write_to_an_affected_key_that_comes_first_wins() {
    let old = "changed=1 removed=1 same=1";
    let (dev, new) = (ensemble_with(old), file("added=1 changed=PAUSE same=1"));
    for key in ["config/added", "config/changed", "config/removed", "config/removed/child", ""] {
        let mut expected = String::new();
        let output = replace_around(&dev, &new, || {
            if key.is_empty() {
                assert_eq!(replace(&dev, &file("changed=1 removed=1 same=2"), &[]).exit_code, 0);
            } else {
                dev.run_json(&["set", key, "first"]);
            }
            expected = export(&dev);
        });
        assert!(output.exit_code == 1 && output.stderr.contains("meanwhile"), "{key}: {output:#?}");
        assert_eq!(export(&dev), expected);
        assert_eq!(replace(&dev, &file(old), &[]).exit_code, 0);
    }
    let mut client = acls::connect(&dev);
    let output = replace_around(&dev, &new, || {
        acls::create(&mut client, "/config/lock", AclItem::open(), CreateFlags::Ephemeral);
    });
    assert_eq!((output.exit_code, export(&dev)), (0, new));
}

#[test]
fn the_subtree_equals_one_whole_file_while_two_replacements_run_and_leaders_die() {
    let mut ensemble = TestEnsemble::start();
    // Each pair of files differs in other keys, so that only the top key reveals some conflicts.
    let files = [0, 1, 2, 3].map(|version| {
        let value = |index: usize| u8::from(index % 4 == version);
        let keys = String::from_iter((100..300).map(|it| format!("k{it}={} ", value(it))));
        file(&format!("{keys} only{version}=1"))
    });
    let endpoints = ensemble.endpoints();
    assert_eq!(replace_at(&endpoints, &files[0]).exit_code, 0);
    let (is_done, applied) = (AtomicBool::new(false), AtomicUsize::new(0));
    let push = |files: &[String]| {
        for file in files.iter().cycle().take(2000).take_while(|_| !is_done.load(Ordering::Relaxed))
        {
            let output = replace_at(&endpoints, file);
            assert!([0, 1, 3, 4].contains(&output.exit_code), "{output:#?}");
            applied.fetch_add(usize::from(output.exit_code == 0), Ordering::Relaxed);
        }
    };
    let check_some_replacements = |ensemble: &TestEnsemble| {
        let goal = applied.load(Ordering::Relaxed) + 10;
        wait_until("replacements succeed", || {
            let export = ensemble.run(&["export", "config"]);
            assert!(export.exit_code != 0 || files.contains(&export.stdout), "{export:#?}");
            export.exit_code == 0 && applied.load(Ordering::Relaxed) >= goal
        });
    };
    thread::scope(|scope| {
        scope.spawn(|| push(&files[..2]));
        scope.spawn(|| push(&files[2..]));
        for _ in 0..3 {
            check_some_replacements(&ensemble);
            let leader = ensemble.leader();
            ensemble.kill(leader);
            check_some_replacements(&ensemble);
            ensemble.restart(leader);
        }
        is_done.store(true, Ordering::Relaxed);
    });
    assert!(files.contains(&ensemble.succeed(&["export", "config"])));
}
