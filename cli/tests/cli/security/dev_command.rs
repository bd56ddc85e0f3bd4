//! `zabkeeper dev --tls`.

use super::{SecureEnsemble, expect_failure, expect_success, path_str};
use crate::cli_support::{DevEnsemble, TestProcess, run, zabkeeper_command};
use crate::support::Addresses;

#[test]
fn a_data_directory_remembers_tls() {
    let temp = tempfile::tempdir().unwrap();
    let dir = temp.path().join("with space");
    let ports = Addresses::reserve();
    let base_port = ports.base_port.to_string();
    let args = ["--nodes", "1", "--data-dir", path_str(&dir), "--base-port", &base_port];
    let ensemble = SecureEnsemble::start(&args);
    assert!(ensemble.ready_event["zookeeper"].is_null());
    ensemble.succeed(&["set", "answer", "42"]);
    ensemble.succeed(&["access", "on"]);
    let endpoints = ensemble.endpoints().to_owned();
    drop(ensemble);

    let mut dev = TestProcess::start(zabkeeper_command(&["dev"]).args(args));
    let line = dev.wait_for_line(|line| line.contains("export ZABKEEPER_TLS="));
    let words = shlex::split(&line).unwrap();
    let (name, value) = words[1].split_once('=').unwrap();
    let mut get = zabkeeper_command(&["get", "answer", "--endpoints", &endpoints]);
    assert_eq!(get.env(name, value).output().unwrap().stdout, b"42\n");
    let line = dev.wait_for_line(|line| line.contains("certs client alice"));
    let words = shlex::split(&line).unwrap();
    expect_success(run(&words[1..].iter().map(String::as_str).collect::<Vec<_>>()));
    assert!(dir.join("certs/alice/client.key").exists());
    dev.signal("TERM");
    assert_eq!(dev.wait_for_exit(), Some(0));
}

#[test]
fn an_ensemble_without_tls_says_so() {
    let dir = tempfile::tempdir().unwrap();
    let dir = path_str(dir.path());
    let dev = DevEnsemble::start(&["--nodes", "1", "--data-dir", dir]);
    assert!(dev.ready_event.get("tls").is_none());
    let access = expect_success(dev.run(&["access"]));
    assert!(access.contains("access is off") && access.contains("anonymous"), "{access}");
    expect_failure(&dev.run(&["user", "add", "billing"]), 1, "this needs admin");
    expect_success(run(&["certs", "init", "--dir", dir]));
    expect_success(run(&["certs", "client", "admin", "--dir", dir]));
    let admin = format!("{dir}/certs/admin");
    for command in [&["get", "key"][..], &["member", "list"]] {
        let output = dev.run(&[command, &["--tls", &admin]].concat());
        expect_failure(&output, 5, "connect without");
    }
    drop(dev);
    expect_failure(&run(&["dev", "--tls", "--data-dir", dir]), 2, "an ensemble without TLS");
}
