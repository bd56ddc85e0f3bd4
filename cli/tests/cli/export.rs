//! Tests which keys `export` and `import` transfer, and what a failed `import` reports.

use crate::cli_support::Dev;
use serde_json::json;
use zabkeeper_core::store::MAX_VALUE_BYTES;

#[test]
fn exported_keys_are_imported_as_they_were() {
    let dev = Dev::start(&["--nodes", "1"]);
    the_root_has_a_line_if_it_has_a_value(&dev);
    containers_remain_containers(&dev);
    an_import_that_stops_halfway_does_not_claim_that_nothing_was_done(&dev);
    a_subtree_includes_its_top(&dev);
    other_formats_are_explained(&dev);
    only_the_longest_possible_line_is_read(&dev);
}

fn a_subtree_includes_its_top(dev: &Dev) {
    let line = |key: &str, value: &str| format!("{}\n", json!({"key": key, "value": value}));
    assert_eq!(dev.run(&["set", "db/port", ""]).code, 0);
    let port = line("/db/port", "");
    assert_eq!(dev.run(&["export", "db/port"]).out, port);
    assert_eq!(dev.run(&["export", "db"]).out, port, "an empty parent needs no line");
    assert_eq!(dev.run(&["set", "db", "primary"]).code, 0);
    assert_eq!(dev.run(&["export", "db"]).out, line("/db", "primary") + &port);
}

fn other_formats_are_explained(dev: &Dev) {
    let long_key = json!({"key": "k".repeat(100_000), "value": ""}).to_string();
    for (input, advice) in [
        (&b"{\n  \"key\": \"a\",\n  \"value\": \"\"\n}\n"[..], "per line, as `jq -c .` does"),
        (b"[{\"key\": \"a\", \"value\": \"\"}]", "per line, as `jq -c '.[]'` does"),
        (b"{\"key\": \"a\", \"value\": 4}", "expected a string at column"),
        (b"zabkeeper backup 1\n\x01\xff", "this is a backup: use `zabkeeper restore`"),
        (b"{\"key\": \"\xe9\"}", "not UTF-8"),
        (long_key.as_bytes(), "kkk...kkk"),
    ] {
        let refused = dev.run_with(&["import", "-"], input);
        assert!(refused.code == 2 && refused.err.contains(advice), "{refused:#?}");
        assert!(refused.err.contains("line 1: ") && refused.err.len() < 500, "{refused:#?}");
    }
}

fn only_the_longest_possible_line_is_read(dev: &Dev) {
    let longest = json!({"key": "zeros", "value": "\0".repeat(MAX_VALUE_BYTES)}).to_string();
    let imported = dev.run_with(&["import", "-"], longest.as_bytes());
    assert_eq!((imported.code, imported.err.as_str()), (0, "zabkeeper: imported 1 key\n"));
    let refused = dev.run_with(&["import", "-"], &vec![b'x'; 7 * MAX_VALUE_BYTES]);
    assert!(
        refused.code == 2 && refused.err.contains("line 1: the line is longer"),
        "{refused:#?}"
    );
}

fn the_root_has_a_line_if_it_has_a_value(dev: &Dev) {
    assert_eq!(dev.run(&["export"]).out, "");
    assert_eq!(dev.run(&["set", "/", "old"]).code, 0);
    let exported = dev.run(&["export"]).out;
    assert_eq!(exported, "{\"key\":\"/\",\"value\":\"old\"}\n");
    assert_eq!(dev.run(&["set", "/", "new"]).code, 0);
    let imported = dev.run_with(&["import", "-"], exported.as_bytes());
    assert_eq!(imported.code, 0, "{imported:#?}");
    let refused = dev.run_with(&["import", "-"], b"{\"key\":\"\",\"value\":\"new\"}\n");
    assert!(refused.code == 2 && refused.err.contains("the root is /"), "{refused:#?}");
    assert_eq!(dev.run(&["get", "/"]).out, "old\n");
}

fn containers_remain_containers(dev: &Dev) {
    assert_eq!(dev.run(&["add", "app/workers", "--container"]).code, 0);
    assert_eq!(dev.run(&["set", "app/workers/1", "busy"]).code, 0);
    let exported = dev.run(&["export", "app"]).out;
    assert!(exported.contains("\"owner\":{\"container\":true}"), "{exported}");
    assert_eq!(dev.run(&["delete", "app", "--recursive"]).code, 0);
    // At the second import, the container already exists. The import must still set the container's
    // value.
    let again = exported.replace("\"value\":\"\"", "\"value\":\"again\"");
    for lines in [&exported, &again] {
        let imported = dev.run_with(&["import", "-"], lines.as_bytes());
        assert_eq!(imported.code, 0, "{imported:#?}");
        assert_eq!(&dev.run(&["export", "app"]).out, lines);
    }
    // The files of earlier releases do not say which keys are containers. Importing such a file
    // must not turn an existing container into an ordinary key.
    let line = b"{\"key\":\"/app/workers\",\"value\":\"earlier\"}";
    assert_eq!(dev.run_with(&["import", "-"], line).code, 0);
    let workers = dev.json(&["get", "app/workers"]);
    assert_eq!(workers["value"], "earlier");
    assert_eq!(workers["owner"], json!({"container": true}));
}

fn an_import_that_stops_halfway_does_not_claim_that_nothing_was_done(dev: &Dev) {
    // `import` writes a container before it reads the next line. So if the first line is a
    // container, one key is imported before the error in the second line.
    let container = "{\"key\":\"c\",\"value\":\"\",\"owner\":{\"container\":true}}\n";
    for (first, code, count) in [("", 2, "0 keys were"), (container, 4, "1 key was")] {
        let stopped = dev.run_with(&["import", "-"], format!("{first}nonsense\n").as_bytes());
        assert_eq!(stopped.code, code, "{stopped:#?}");
        let says = format!("; {count} imported");
        assert!(stopped.err.contains(&says), "{stopped:#?}");
    }
}
