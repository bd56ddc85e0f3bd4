//! The native commands beside the ACLs that ZooKeeper's clients have set.

use crate::cli_support::{DevEnsemble, run, wait_until};
use crate::zookeeper_client::{ZkClient, send_word};
use zabkeeper_core::api::Permissions;
use zabkeeper_zookeeper::client::{AclItem, Create, CreateFlags, Request, Response};

/// Starts nodes with `/app/secret`, which only a user may access, and the read-only `/shared/value`.
fn ensemble_with_acls() -> (DevEnsemble, ZkClient) {
    let dev = DevEnsemble::start(&[]);
    let addr = dev.ready_event["zookeeper"].as_str().unwrap().split(',').next().unwrap();
    wait_until("the node serves", || send_word(addr, "isro") == "rw");
    let mut client = ZkClient::connect(addr);
    for (path, entry) in [
        ("/app", AclItem::open()),
        ("/app/secret", AclItem::new(Permissions::ALL, "digest", "user:c2VjcmV0")),
        ("/shared", AclItem::open()),
        ("/shared/value", AclItem::new(Permissions::READ, "world", "anyone")),
    ] {
        let create = Create::new(path, Some(b"data".to_vec()), CreateFlags::Persistent);
        let response = client.call(&Request::Create(Create { acl: vec![entry], ..create }));
        assert_eq!(response, Response::Created(path.to_owned(), None));
    }
    (dev, client)
}

#[test]
fn commands_fail_with_the_reason_if_an_acl_forbids_them() {
    let (dev, client) = ensemble_with_acls();
    for args in [
        &["get", "app/secret"][..],
        &["list", "app", "--values"],
        &["export", "app"],
        &["set", "shared/value", "x"],
        &["add", "shared/value/child", "x"],
        &["cas", "app/secret", "x", "--version", "0"],
        // A position of another ensemble makes the watch read the current state.
        &["watch", "app", "--from", "1@0000000000000001", "--count", "9"],
    ] {
        let output = dev.run(args);
        assert_eq!(output.exit_code, 1, "{args:?}: {output:#?}");
        assert!(output.stderr.contains("permission denied"), "{args:?}: {output:#?}");
    }
    assert_eq!(dev.run(&["get", "shared/value"]).stdout.trim_end(), "data");
    let export = dev.run(&["export", "shared"]);
    assert!(export.stderr.contains("left out the ACL of 1 key"), "{export:#?}");

    let session = format!("{:#x}", client.session.session_id);
    assert_eq!(dev.run(&["session", "show", &session]).exit_code, 0);
    assert_eq!(dev.run(&["session", "kill", &session]).exit_code, 0);
    assert_eq!(dev.run(&["session", "show", &session]).exit_code, 1);
}

#[test]
fn inspect_shows_protected_keys_with_masked_acls() {
    let (dev, _client) = ensemble_with_acls();
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("backup").to_str().unwrap().to_owned();
    assert_eq!(run(&["backup", &file, "--admin", dev.admin_addr(0)]).exit_code, 0);
    let text = run(&["inspect", &file, "--values"]).stdout;
    let expected = "/app\tdata\n/app/secret\tdata\tdigest:user:x:cdrwa\n\
                    /shared\tdata\n/shared/value\tdata\tworld:anyone:r\n";
    assert!(text.ends_with(expected), "{text}");
    let json = run(&["inspect", &file, "--values", "--output", "json"]).stdout;
    assert!(json.contains(r#""acl":["digest:user:x:cdrwa"]"#), "{json}");
}
