//! The native commands beside the ACLs that ZooKeeper's clients have set.

use crate::cli_support::{DevEnsemble, RunOutput, run, wait_until};
use crate::support::Http;
use crate::zookeeper_client::{ZkClient, send_word};
use serde_json::{Value, json};
use zabkeeper_client::kv;
use zabkeeper_tree::api::Permissions;
use zabkeeper_zookeeper::client::{AclItem, Create, CreateFlags, Request, Response};

pub(crate) fn connect(dev: &DevEnsemble) -> ZkClient {
    let addr = dev.ready_event["zookeeper"].as_str().unwrap().split(',').next().unwrap();
    wait_until("the node serves", || send_word(addr, "isro") == "rw");
    ZkClient::connect(addr)
}

/// Nobody may read the key, but everybody may add children.
pub(crate) fn unreadable() -> AclItem {
    AclItem::new(Permissions::CREATE | Permissions::ADMIN, "world", "anyone")
}

pub(crate) fn create(client: &mut ZkClient, path: &str, entry: AclItem, flags: CreateFlags) {
    let create = Create::new(path, Some(b"data".to_vec()), flags);
    let response = client.call(&Request::Create(Create { acl: vec![entry], ..create }));
    assert_eq!(response, Response::Created(path.to_owned(), None));
}

/// Starts nodes with `/app/secret`, which only a user may access, and the read-only `/shared/value`.
fn ensemble_with_acls() -> (DevEnsemble, ZkClient) {
    let dev = DevEnsemble::start(&["--nodes", "1"]);
    let mut client = connect(&dev);
    for (path, entry) in [
        ("/app", AclItem::open()),
        ("/app/secret", AclItem::new(Permissions::ALL, "digest", "user:c2VjcmV0")),
        ("/shared", AclItem::open()),
        ("/shared/value", AclItem::new(Permissions::READ, "world", "anyone")),
    ] {
        create(&mut client, path, entry, CreateFlags::Persistent);
    }
    (dev, client)
}

/// Also has the unreadable `/app/vault`, with a child, and the open `/app/zone`.
fn ensemble_with_protected_subtree() -> (DevEnsemble, ZkClient) {
    let (dev, mut client) = ensemble_with_acls();
    create(&mut client, "/app/vault", unreadable(), CreateFlags::Persistent);
    client.create("/app/vault/hidden", b"data", CreateFlags::Ephemeral);
    client.create("/app/zone", b"data", CreateFlags::Persistent);
    (dev, client)
}

fn json_lines(output: &RunOutput) -> Vec<Value> {
    output.stdout.lines().map(|line| serde_json::from_str(line).unwrap()).collect()
}

fn assert_blames_acl(output: &RunOutput, key: &str) {
    let reason = format!("{key}: permission denied: the ZooKeeper ACL of this key, not a role");
    assert!(output.exit_code == 1 && output.stderr.contains(&reason), "{output:#?}");
    assert!(!output.stdout.contains("hidden"), "{output:#?}");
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
        &["watch", "app/secret", "--initial", "--count", "9"],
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
    assert!(text.ends_with(expected) && text.contains("\nlast write at 20"), "{text}");
    let json = run(&["inspect", &file, "--values", "--output", "json"]).stdout;
    assert!(json.contains(r#""acl":["digest:user:x:cdrwa"]"#), "{json}");
}

#[test]
fn listings_name_protected_keys_and_show_the_rest() {
    let (dev, _client) = ensemble_with_protected_subtree();
    let names = "/app/secret\n/app/vault\n/app/zone\n";
    let children = dev.run(&["list", "app"]);
    assert_eq!((children.exit_code, children.stdout.as_str()), (0, names));
    let recursive = dev.run(&["list", "app", "--recursive"]);
    assert_blames_acl(&recursive, "/app/vault");
    assert_eq!(recursive.stdout, names);
    let limited = dev.run(&["list", "app", "--recursive", "--limit", "2"]);
    assert_eq!(limited.stdout, "/app/secret\n/app/vault\n");
    let values = dev.run(&["list", "app", "--values", "--output", "json"]);
    assert_blames_acl(&values, "/app/secret");
    let summary = |line: &Value| json!([line["protected"], line["value"]]);
    let expected = json!([[true, null], [true, null], [null, "data"]]);
    assert_eq!(json_lines(&values).iter().map(summary).collect::<Value>(), expected);
    let export = dev.run(&["export", "app"]);
    assert_blames_acl(&export, "/app/vault");
    let exported: Value = json_lines(&export).iter().map(|line| line["key"].clone()).collect();
    assert_eq!(exported, json!(["/app", "/app/zone"]));
    for command in
        [&["get"][..], &["list"], &["list", "--count"], &["export"], &["watch", "--initial"]]
    {
        assert_blames_acl(&dev.run(&[command, &["app/vault"]].concat()), "/app/vault");
    }

    let http = Http::new(dev.admin_addr(0));
    let refusal = http.get("/v1/kv/app?list&recursive").expect_error(403, "permission_denied");
    assert!(refusal.contains("an ACL, not a role") && refusal.contains("/app/"), "{refusal}");
    let page = http.get("/v1/kv/app?list&recursive&values&partial").expect(200).json();
    assert_eq!(page["keys"].as_array().unwrap().iter().map(summary).collect::<Value>(), expected);

    let client = kv::Client::connect(dev.endpoints()).unwrap();
    assert_eq!(client.list_all("app").unwrap().next(), Some(Err(kv::Error::PermissionDenied)));
    let entries = client.list_all("app").unwrap().partial();
    let marks: Vec<bool> = entries.map(|entry| entry.unwrap().is_protected()).collect();
    assert_eq!(marks, [true, true, false]);
}

#[test]
fn the_current_state_of_a_watch_omits_and_names_protected_keys() {
    let (dev, _client) = ensemble_with_protected_subtree();
    let protected = json!(["/app/secret", "/app/vault"]);
    // A position of another ensemble causes the same recovery as a gap.
    for start in [&["--initial"][..], &["--from", "1@0000000000000001"]] {
        let output =
            dev.run(&[&["watch", "app", "--count", "1", "--output", "json"], start].concat());
        assert!(output.exit_code == 0 && output.stderr.contains("/app/vault: "), "{output:#?}");
        let lines = json_lines(&output);
        let keys: Value = lines.iter().filter_map(|line| line.get("key").cloned()).collect();
        assert_eq!(keys, json!(["/app", "/app/zone"]));
        assert_eq!(lines.last().unwrap()["protected"], protected);
    }

    let mut stream =
        Http::new(dev.admin_addr(0)).send("GET", "/v1/kv/app?watch&initial", b"").unwrap();
    assert_eq!(stream.read_head().unwrap().status, 200);
    let lines = std::iter::repeat_with(|| stream.read_line().unwrap());
    let mut events =
        lines.filter_map(|line| serde_json::from_str::<Value>(line.strip_prefix("data: ")?).ok());
    for key in ["/app", "/app/zone"] {
        assert_eq!(events.next().unwrap()["key"], key);
    }
    assert_eq!(events.next().unwrap()["protected"], protected);
}

#[test]
fn a_session_shows_its_keys_beside_a_protected_subtree_without_reading_the_tree() {
    let (dev, mut client) = ensemble_with_protected_subtree();
    client.create("/shared/lock", b"", CreateFlags::Ephemeral);
    let filler = |index| format!("{}\n", json!({"key": format!("aa/{index:0200}"), "value": ""}));
    let filler: String = (0..2_000).map(filler).collect();
    assert_eq!(dev.run_with_input(&["import", "-"], filler.as_bytes()).exit_code, 0);
    let http = Http::new(dev.admin_addr(0));
    let sent_bytes = || -> usize {
        let metrics = http.get("/metrics").expect(200).text();
        let mut lines = metrics.lines();
        lines
            .find_map(|it| it.strip_prefix("zabkeeper_client_sent_bytes_total "))
            .unwrap()
            .parse()
            .unwrap()
    };
    let sent_before = sent_bytes();
    let id = client.session.session_id.to_string();
    let shown = dev.run(&["session", "show", &id, "--output", "json"]);
    assert_eq!(json_lines(&shown)[0]["owned"], json!(["/shared/lock"]));
    assert!(shown.stderr.contains("1 key not shown"), "{shown:#?}");
    wait_until("the reply is counted", || sent_bytes() > sent_before);
    assert!(sent_bytes() - sent_before < filler.len() / 10);
    let page = http.get("/v1/sessions").expect(200).json();
    let session = page["sessions"].as_array().unwrap().iter().find(|it| it["id"] == id).unwrap();
    assert_eq!(session["owned"], json!(["/shared/lock"]));
}

#[test]
fn a_time_to_live_does_not_remove_an_acl() {
    let (dev, _client) = ensemble_with_acls();
    for args in [&["set", "shared/value", "x"][..], &["cas", "shared/value", "x", "--version", "0"]]
    {
        let output = dev.run(&[args, &["--ttl", "1h"]].concat());
        let is_explained = output.stderr.contains("/shared/value: the key has a ZooKeeper ACL");
        assert!(output.exit_code == 1 && is_explained, "{output:#?}");
    }
    Http::new(dev.admin_addr(0))
        .put("/v1/kv/shared/value?ttl=1h", "x")
        .expect_error(409, "has_acl");
    let line = json!({"key": "shared/value", "value": "x", "owner": {"time_to_live_ms": 60_000}});
    assert_eq!(dev.run_with_input(&["import", "-"], line.to_string().as_bytes()).exit_code, 1);
    let key = dev.run_json(&["get", "shared/value"]);
    assert_eq!((&key["value"], &key["has_acl"]), (&json!("data"), &json!(true)));
}

#[test]
fn import_drops_an_acl_only_if_told_to() {
    let (dev, mut client) = ensemble_with_acls();
    let no_delete = Permissions::READ | Permissions::CREATE;
    let parent = Create::new("/parent", None, CreateFlags::Persistent);
    let acl = vec![AclItem::new(no_delete, "world", "anyone")];
    client.call(&Request::Create(Create { acl, ..parent }));
    client.create("/parent/id-0000000007", b"", CreateFlags::Persistent);
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("backup").to_str().unwrap().to_owned();
    assert_eq!(run(&["backup", &file, "--admin", dev.admin_addr(0)]).exit_code, 0);
    let inspected = run(&["inspect", &file, "--values", "--output", "json"]).stdout;
    let target = DevEnsemble::start(&["--nodes", "1"]);
    for (lines, key) in [
        (inspected.clone(), "/app/secret"),
        (dev.run(&["export", "shared"]).stdout, "/shared/value"),
        (dev.run(&["export", "parent"]).stdout, "/parent"),
        (dev.run(&["list", "shared", "--values", "--output", "json"]).stdout, "/shared/value"),
    ] {
        let refused = target.run_with_input(&["import", "-"], lines.as_bytes());
        let is_explained = refused.stderr.contains(key) && refused.stderr.contains("--drop-acls");
        assert!(refused.exit_code == 2 && is_explained, "{refused:#?}");
        assert_eq!(target.run(&["get", key]).exit_code, 1);
    }
    let imported = target.run_with_input(&["import", "-", "--drop-acls"], inspected.as_bytes());
    for note in ["dropped the ACL of 3 keys", "sequence counters are not imported"] {
        assert!(imported.exit_code == 0 && imported.stderr.contains(note), "{imported:#?}");
    }
    assert_eq!(target.run(&["get", "app/secret"]).stdout, "data\n");
}
