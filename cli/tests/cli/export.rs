//! Tests which keys `export` and `import` transfer, and what a failed `import` reports.

use crate::cli_support::{DevEnsemble, run};
use crate::support::Http;
use serde_json::json;
use zabkeeper_tree::store::MAX_VALUE_BYTES;

#[test]
fn export_and_import_round_trip() {
    let dev = DevEnsemble::start(&["--nodes", "1"]);
    root_is_exported_only_if_it_has_a_value(&dev);
    import_preserves_container_keys(&dev);
    partial_import_reports_the_imported_count(&dev);
    subtree_export_includes_its_root(&dev);
    import_rejects_other_formats_with_a_hint(&dev);
    import_limits_the_line_length(&dev);
    json_has_no_control_characters(&dev);
}

#[test]
fn the_base64_of_consul_and_etcd_is_refused_with_the_command_that_converts_it() {
    let dev = DevEnsemble::start(&["--nodes", "1"]);
    let (consul, etcd) = ("value_base64: .value}'`", "`jq -c '.kvs[] | {key: (.key | @base64d)");
    for (line, remedy) in [
        (r#"[{"key": "a", "value": "NA=="}]"#, consul),
        (r#"{"key": "a", "flags": 0, "value": "NA=="}"#, consul),
        (r#"{"key": "YQ==", "create_revision": 2, "value": "NA=="}"#, etcd),
        (r#"{"key": "YQ==", "mod_revision": 2}"#, etcd),
        (r#"{"header": {}, "kvs": [{"key": "YQ==", "value": "NA=="}], "count": 1}"#, etcd),
        (r#"{"value": "4"}"#, r#""key" is missing"#),
    ] {
        let refused = dev.run_with_input(&["import", "-"], line.as_bytes());
        assert!(refused.exit_code == 2 && refused.stderr.contains(remedy), "{refused:#?}");
    }
    assert_eq!(dev.run(&["export"]).stdout, "");
}

#[test]
fn an_unknown_field_is_named_once_and_no_value_is_guessed_to_be_base64() {
    let dev = DevEnsemble::start(&["--nodes", "1"]);
    let lines = r#"{"key": "a", "value": "NA==", "later": {"x": 1}}
                   {"key": "b", "value_base64": "NA==", "later": 2, "flags": 0}"#;
    let imported = dev.run_with_input(&["import", "-"], lines.as_bytes());
    let expected =
        ["ignoring the field \"later\"", "ignoring the field \"flags\"", "imported 2 keys"];
    assert_eq!(imported.stderr, expected.map(|line| format!("zabkeeper: {line}\n")).concat());
    assert_eq!(dev.run(&["list", "--values"]).stdout, "/a\tNA==\n/b\t4\n");

    for args in [
        &["get", "a", "--local"][..],
        &["list", "--values"],
        &["watch", "--initial", "--count", "0"],
    ] {
        let own = dev.run(&[args, &["--output", "json"]].concat()).stdout;
        let imported = dev.run_with_input(&["import", "-"], own.lines().next().unwrap().as_bytes());
        assert_eq!(imported.stderr, "zabkeeper: imported 1 key\n", "{own}");
    }
}

fn json_has_no_control_characters(dev: &DevEnsemble) {
    const TEXT: &str = "a\u{7f}\u{9b}31m";
    let key = format!("controls/{TEXT}");
    let http = Http::new(dev.admin_addr(0));
    let json = |args: &[&str]| dev.run(&[args, &["--output", "json"]].concat()).stdout;
    for output in [
        json(&["set", &key, TEXT]),
        json(&["get", &key]),
        json(&["cas", &key, "x", "--absent"]),
        json(&["list", "controls", "--values"]),
        json(&["watch", "controls", "--initial", "--count", "0"]),
        dev.run(&["export", "controls"]).stdout,
        http.get("/v1/kv/controls?list&values").expect(200).text(),
        http.get("/v1/kv/a%7F%C2%9B31m").expect(404).text(),
    ] {
        assert!(output.contains(r"a\u007f\u009b31m") && output.is_ascii(), "{output:?}");
    }
}

fn subtree_export_includes_its_root(dev: &DevEnsemble) {
    let line = |key: &str, value: &str| format!("{}\n", json!({"key": key, "value": value}));
    assert_eq!(dev.run(&["set", "db/port", ""]).exit_code, 0);
    let port = line("/db/port", "");
    assert_eq!(dev.run(&["export", "db/port"]).stdout, port);
    assert_eq!(dev.run(&["export", "db"]).stdout, port, "an empty parent needs no line");
    assert_eq!(dev.run(&["set", "db", "primary"]).exit_code, 0);
    assert_eq!(dev.run(&["export", "db"]).stdout, line("/db", "primary") + &port);
}

fn import_rejects_other_formats_with_a_hint(dev: &DevEnsemble) {
    let long_key = json!({"key": "k".repeat(100_000), "value": ""}).to_string();
    for (input, advice) in [
        (&b"{\n  \"key\": \"a\",\n  \"value\": \"\"\n}\n"[..], "per line, as `jq -c .` does"),
        (b"[{\"key\": \"a\", \"value\": \"\"}]", "per line, as `jq -c '.[]'` does"),
        (b"{\"key\": \"a\", \"value\": 4}", "expected a string at column"),
        (b"zabkeeper backup 1\n\x01\xff", "this is a backup: use `zabkeeper restore`"),
        (b"{\"key\": \"\xe9\"}", "not UTF-8"),
        (long_key.as_bytes(), "kkk...kkk"),
    ] {
        let refused = dev.run_with_input(&["import", "-"], input);
        assert!(refused.exit_code == 2 && refused.stderr.contains(advice), "{refused:#?}");
        assert!(refused.stderr.contains("line 1: ") && refused.stderr.len() < 500, "{refused:#?}");
    }
}

fn import_limits_the_line_length(dev: &DevEnsemble) {
    let longest = json!({"key": "zeros", "value": "\0".repeat(MAX_VALUE_BYTES)}).to_string();
    let imported = dev.run_with_input(&["import", "-"], longest.as_bytes());
    assert_eq!((imported.exit_code, imported.stderr.as_str()), (0, "zabkeeper: imported 1 key\n"));
    let refused = dev.run_with_input(&["import", "-"], &vec![b'x'; 7 * MAX_VALUE_BYTES]);
    assert!(
        refused.exit_code == 2 && refused.stderr.contains("line 1: the line is longer"),
        "{refused:#?}"
    );
}

fn root_is_exported_only_if_it_has_a_value(dev: &DevEnsemble) {
    assert_eq!(dev.run(&["export"]).stdout, "");
    assert_eq!(dev.run(&["set", "/", "old"]).exit_code, 0);
    let exported = dev.run(&["export"]).stdout;
    assert_eq!(exported, "{\"key\":\"/\",\"value\":\"old\"}\n");
    assert_eq!(dev.run(&["set", "/", "new"]).exit_code, 0);
    let imported = dev.run_with_input(&["import", "-"], exported.as_bytes());
    assert_eq!(imported.exit_code, 0, "{imported:#?}");
    let refused = dev.run_with_input(&["import", "-"], b"{\"key\":\"\",\"value\":\"new\"}\n");
    assert!(refused.exit_code == 2 && refused.stderr.contains("the root is /"), "{refused:#?}");
    assert_eq!(dev.run(&["get", "/"]).stdout, "old\n");
}

fn import_preserves_container_keys(dev: &DevEnsemble) {
    assert_eq!(dev.run(&["add", "app/workers", "--container"]).exit_code, 0);
    assert_eq!(dev.run(&["set", "app/workers/1", "busy"]).exit_code, 0);
    let exported = dev.run(&["export", "app"]).stdout;
    assert!(exported.contains("\"owner\":{\"container\":true}"), "{exported}");
    assert_eq!(dev.run(&["delete", "app", "--recursive"]).exit_code, 0);
    // At the second import, the container already exists. The import must still set the container's
    // value.
    let changed = exported.replace("\"value\":\"\"", "\"value\":\"again\"");
    for lines in [&exported, &changed] {
        let imported = dev.run_with_input(&["import", "-"], lines.as_bytes());
        assert_eq!(imported.exit_code, 0, "{imported:#?}");
        assert_eq!(&dev.run(&["export", "app"]).stdout, lines);
    }
    // The files of earlier releases do not say which keys are containers. Importing such a file
    // must not turn an existing container into an ordinary key.
    let line = b"{\"key\":\"/app/workers\",\"value\":\"earlier\"}";
    assert_eq!(dev.run_with_input(&["import", "-"], line).exit_code, 0);
    let workers = dev.run_json(&["get", "app/workers"]);
    assert_eq!(workers["value"], "earlier");
    assert_eq!(workers["owner"], json!({"container": true}));
}

fn partial_import_reports_the_imported_count(dev: &DevEnsemble) {
    // `import` writes a container before it reads the next line. So if the first line is a
    // container, one key is imported before the error in the second line.
    let container = "{\"key\":\"c\",\"value\":\"\",\"owner\":{\"container\":true}}\n";
    for (first, code, count) in [("", 2, "0 keys were"), (container, 4, "1 key was")] {
        let stopped = dev.run_with_input(&["import", "-"], format!("{first}nonsense\n").as_bytes());
        assert_eq!(stopped.exit_code, code, "{stopped:#?}");
        let expected_error = format!("; {count} imported");
        assert!(stopped.stderr.contains(&expected_error), "{stopped:#?}");
    }
}

#[test]
fn listed_keys_can_be_imported_elsewhere() {
    let source = DevEnsemble::start(&["--nodes", "1"]);
    let target = DevEnsemble::start(&["--nodes", "1"]);
    for (key, value) in [("a/b", "text\nwith lines"), ("a/c", ""), ("ä", "ö")] {
        assert_eq!(
            source.run_with_input(&["set", key, "-"], value.as_bytes()).exit_code,
            0,
            "{key}"
        );
    }
    let exported = source.run(&["export"]).stdout;
    assert!(
        exported.contains("{\"key\":\"/a/b\",\"value\":\"text\\nwith lines\"}\n"),
        "{exported}"
    );
    let imported = target.run_with_input(&["import", "-"], exported.as_bytes());
    assert_eq!((imported.exit_code, imported.stderr.as_str()), (0, "zabkeeper: imported 4 keys\n"));
    assert_eq!(target.run(&["export"]).stdout, exported);
    import_keeps_ttl_and_skips_ephemeral_keys(&target);
    // The output of `list` can be imported, too.
    let listed = source.run(&["list", "--recursive", "--values", "--output", "json"]).stdout;
    assert_eq!(target.run_with_input(&["import", "-"], listed.as_bytes()).exit_code, 0);
    assert_eq!(target.run(&["export"]).stdout, exported);
    import_errors_name_the_line(&target);
    large_values_are_split_and_refusals_name_the_key(&target);
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("keys.json");
    std::fs::write(&file, exported).unwrap();
    let file = file.to_str().unwrap();
    let failed = run(&["import", file, "--endpoints", "127.0.0.1:1", "--timeout", "1s"]);
    assert!(
        failed.exit_code == 3 && failed.stderr.contains("; 0 keys were imported"),
        "{failed:?}"
    );
}

fn import_keeps_ttl_and_skips_ephemeral_keys(target: &DevEnsemble) {
    // An imported key keeps its time to live. Ephemeral keys are not imported: their sessions do
    // not exist in this ensemble, so the keys would never be deleted.
    let owned_keys = "{\"key\":\"o/1\",\"value\":\"\",\"owner\":{\"time_to_live_ms\":60000}}\n\
                 {\"key\":\"o/2\",\"value\":\"\",\"owner\":{\"session\":7}}\n";
    let imported = target.run_with_input(&["import", "-"], owned_keys.as_bytes());
    assert!(imported.stderr.contains("left out 1 ephemeral key\n"), "{imported:?}");
    let exported_again = target.run(&["export", "o"]).stdout;
    assert!(exported_again.contains("\"time_to_live_ms\":60000"), "{exported_again}");
    assert_eq!(target.run(&["delete", "o", "--recursive"]).exit_code, 0);
}

fn import_errors_name_the_line(target: &DevEnsemble) {
    for (line, expected_error) in [
        ("{\"key\": \"a\"}", "line 2: \"value\" is missing"),
        ("nonsense", "line 2: expected"),
        ("{\"key\": \"a//b\", \"value\": \"\"}", "line 2: the key 'a//b'"),
    ] {
        let refused = target.run_with_input(&["import", "-"], format!("\n{line}\n").as_bytes());
        assert!(refused.exit_code == 2 && refused.stderr.contains(expected_error), "{refused:?}");
    }
}

fn large_values_are_split_and_refusals_name_the_key(target: &DevEnsemble) {
    // `import` writes large values in separate transactions.
    let value = "v".repeat(1_000_000);
    let line = |key: &str| format!("{{\"key\": \"{key}\", \"value\": \"{value}\"}}\n");
    let large = target.run_with_input(&["import", "-"], (line("l/1") + &line("l/2")).as_bytes());
    assert_eq!((large.exit_code, large.stderr.as_str()), (0, "zabkeeper: imported 2 keys\n"));
    let line = |key: &str| format!("{{\"key\": \"{key}\", \"value\": \"\"}}\n");
    // The ensemble refuses to create a key that has too many missing parents. The error names the
    // key.
    let deep = vec!["deep"; 40].join("/");
    let refused = target.run_with_input(&["import", "-"], (line("x") + &line(&deep)).as_bytes());
    assert!(
        refused.exit_code == 1 && refused.stderr.contains(&format!("/{deep}: ")),
        "{refused:?}"
    );
    assert!(refused.stderr.contains("; 0 keys were imported"), "{refused:?}");
    assert_eq!(target.run(&["get", "x"]).exit_code, 1);
}
