//! Tests input in formats that users and their tools produce: text encodings, line ends, keys,
//! values and environment variables.

use crate::cli_support::{Dev, Ran, ran, run, run_with, terminal, zabkeeper};
use std::fs;
use std::io::{Read, Write};
use std::thread;

/// Returns `text` in several encodings and with different line ends. Each variant has a
/// description.
fn saved(text: &str) -> [(&'static str, Vec<u8>); 5] {
    let marked = format!("\u{feff}{}", text.replace('\n', "\r\n"));
    let utf16 = |unit: fn(u16) -> [u8; 2]| marked.encode_utf16().flat_map(unit).collect();
    [
        ("UTF-8", text.into()),
        ("Windows", marked.clone().into()),
        ("UTF-16, little endian", utf16(u16::to_le_bytes)),
        ("UTF-16, big endian", utf16(u16::to_be_bytes)),
        ("without a last line end", text.trim_end().into()),
    ]
}

#[test]
fn input_means_what_people_meant() {
    let dev = Dev::start(&["--nodes", "1"]);
    text_is_read_however_it_was_saved(&dev);
    lookalikes_are_named(&dev);
    an_empty_key_can_be_read_but_not_written(&dev);
    variables_may_be_empty_or_in_quotes(&dev);
    binary_values_go_out_and_in_again(&dev);
    a_line_end_that_makes_the_difference_is_named(&dev);
    a_renewal_keeps_the_time_to_live(&dev);
    many_changes_at_a_terminal_are_confirmed(&dev);
}

fn text_is_read_however_it_was_saved(dev: &Dev) {
    let steps = "if a absent\nthen set a 'zwei Wörter'\n";
    let json = "{\"if\": [[\"a\", \"absent\"]],\n\"then\": [[\"set\", \"a\", \"zwei Wörter\"]]}\n";
    let script = "Set a 'zwei Wörter'\n";
    for (command, text) in [("txn", steps), ("txn", json), ("client", script)] {
        for (form, bytes) in saved(text) {
            dev.run(&["delete", "a"]);
            let ran = dev.run_with(&[command], &bytes);
            assert_eq!(ran.code, 0, "{command}, {form}: {ran:#?}");
            assert_eq!(dev.run(&["get", "a"]).out, "zwei Wörter\n", "{command}, {form}");
        }
    }
}

fn lookalikes_are_named(dev: &Dev) {
    for (command, text, says) in [
        ("txn", "then\u{a0}set a 1\n", "\\u{a0}, a no-break space"),
        ("txn", "{\"then\":\u{a0}[]}", "\\u{a0}, a no-break space"),
        ("client", "Set\u{a0}a 1\n", "\\u{a0}, a no-break space"),
        ("client", "Set a “two words”\n", "\\u{201c}, a typographic quotation mark"),
        ("client", "S\0e\0t\0 \0a\0", "\\u{0}, a NUL character"),
    ] {
        let ran = dev.run_with(&[command], text.as_bytes());
        assert_eq!(ran.code, 2, "{text:?}: {ran:#?}");
        assert!(ran.err.contains(says), "{text:?}: {}", ran.err);
    }
    let latin = dev.run_with(&["txn"], b"then set a 1\nthen set b W\xf6rter\n");
    assert_eq!(latin.code, 2);
    assert!(latin.err.contains("line 2 is not UTF-8 (byte 0xf6)"), "{}", latin.err);
}

fn an_empty_key_can_be_read_but_not_written(dev: &Dev) {
    let root = dev.json(&["get", "/"]);
    for args in [
        &["set", "", "v"][..],
        &["add", "", "v"],
        &["add", "", "v", "--numbered"],
        &["cas", "", "v", "--value", ""],
        &["delete", "", "--recursive"],
        &["lock", "", "--", "true"],
    ] {
        let ran = dev.run(args);
        assert_eq!(ran.code, 2, "{args:?}: {ran:#?}");
        assert!(ran.err.contains("the root is /"), "{args:?}: {}", ran.err);
    }
    for (command, text) in [("txn", "then set '' v"), ("client", "Set '' v")] {
        assert_eq!(dev.run_with(&[command], text.as_bytes()).code, 2, "{text}");
    }
    assert_eq!(dev.json(&["get", ""])["version"], root["version"]);
    for command in ["list", "export"] {
        assert_eq!(dev.run(&[command, ""]).out, dev.run(&[command, "/"]).out);
    }
    assert_eq!(dev.run(&["watch", "", "--from", "0", "--count", "1"]).code, 0);
    for (command, text) in [("txn", "then get ''"), ("client", "Get ''"), ("client", "List ''")] {
        assert_eq!(dev.run_with(&[command], text.as_bytes()).code, 0, "{text}");
    }
}

fn variables_may_be_empty_or_in_quotes(dev: &Dev) {
    let get = |name: &str, value: &str, args: &[&str]| -> Ran {
        let mut command = zabkeeper(&[&["get", "a"], args].concat());
        command.env("ZABKEEPER_ENDPOINTS", dev.endpoints()).env(name, value);
        ran(&run_with(&mut command, b""))
    };
    let quoted = format!("\"{}\"\r", dev.endpoints());
    for (name, value) in [
        ("ZABKEEPER_TIMEOUT", ""),
        ("ZABKEEPER_TIMEOUT", "\"\""),
        ("ZABKEEPER_TIMEOUT", "'30s'"),
        ("ZABKEEPER_TIMEOUT", "30s\r"),
        ("ZABKEEPER_ENDPOINTS", quoted.as_str()),
    ] {
        let ran = get(name, value, &[]);
        assert_eq!(ran.code, 0, "{name}={value:?}: {ran:#?}");
    }
    for (name, value, typed) in [
        ("ZABKEEPER_TIMEOUT", "soon", &["--timeout", "30s"][..]),
        ("ZABKEEPER_ENDPOINTS", "", &["--endpoints", dev.endpoints()]),
    ] {
        let ran = get(name, value, &[]);
        assert_eq!(ran.code, 2, "{name}={value:?}: {ran:#?}");
        assert!(ran.err.contains(&format!("the variable {name}: ")), "{}", ran.err);
        // An option on the command line overrides the environment variable.
        assert_eq!(get(name, value, typed).code, 0, "{name}={value:?}");
    }
}

fn binary_values_go_out_and_in_again(dev: &Dev) {
    let bytes: Vec<u8> = (0..=255).collect();
    assert_eq!(dev.run_with(&["set", "binary", "-"], &bytes).code, 0);
    let encoded = dev.json(&["get", "binary"])["value_base64"].clone();
    let step = serde_json::json!(["set", "copy", {"value_base64": encoded}]);
    let json = serde_json::json!({"then": [step, ["set", "cold", -5]]}).to_string();
    assert_eq!(dev.run_with(&["txn"], json.as_bytes()).code, 0);
    assert_eq!(dev.json(&["get", "copy"])["value_base64"], encoded);
    assert_eq!(dev.run(&["get", "cold"]).out, "-5\n");
}

fn a_line_end_that_makes_the_difference_is_named(dev: &Dev) {
    assert_eq!(dev.run_with(&["set", "n", "-"], b"41\n").code, 0);
    let ran = dev.run(&["cas", "n", "42", "--value", "41"]);
    assert_eq!(ran.code, 1);
    assert!(ran.err.contains("Only the line end after the value differs"), "{}", ran.err);
    let other = dev.run(&["cas", "n", "42", "--value", "40"]);
    assert!(other.code == 1 && !other.err.contains("line end"), "{}", other.err);
}

fn a_renewal_keeps_the_time_to_live(dev: &Dev) {
    let owner = |key: &str| dev.json(&["get", key])["owner"]["time_to_live_ms"].as_u64();
    for (ttl, millis) in [("90m", 5_400_000), ("7d", 604_800_000), ("7d", 604_800_000)] {
        assert_eq!(dev.run(&["set", "services/web", "up", "--ttl", ttl]).code, 0);
        assert_eq!(owner("services/web"), Some(millis));
    }
    assert_eq!(dev.json(&["get", "services/web"])["version"], 1, "the last one was a renewal");
    assert_eq!(dev.run(&["add", "token", "x", "--ttl", "2w"]).code, 0);
    assert_eq!(owner("token"), Some(1_209_600_000));
    assert_eq!(dev.run(&["cas", "lock", "me", "--absent", "--ttl", "1h"]).code, 0);
    assert_eq!(owner("lock"), Some(3_600_000));
    assert_eq!(dev.run(&["add", "workers", "--container"]).code, 0, "it needs no value");
    let parent = dev.run(&["set", "services", "x", "--ttl", "1h"]);
    assert_eq!(parent.code, 1);
    assert!(parent.err.contains("leave out --ttl"), "{}", parent.err);
}

/// Types a text into an interactive client, and returns what the terminal shows.
fn type_into_client(dev: &Dev, typed: &str) -> String {
    let history = tempfile::tempdir().unwrap();
    let (mut person, program) = terminal();
    let mut command = zabkeeper(&["client", "--endpoints", dev.endpoints()]);
    command.env("TERM", "dumb").env("XDG_STATE_HOME", history.path());
    command.stdin(program.try_clone().unwrap()).stdout(program.try_clone().unwrap());
    let mut child = command.stderr(program).spawn().unwrap();
    // `command` still has the program's side of the terminal open. Close it, so that reading the
    // output ends when the program exits.
    drop(command);
    person.write_all(typed.as_bytes()).unwrap();
    let reader = thread::spawn(move || {
        let mut shown = Vec::new();
        // Reading ends with an error when the program has closed its side of the terminal.
        let _ = person.read_to_end(&mut shown);
        String::from_utf8_lossy(&shown).into_owned()
    });
    crate::cli_support::until("the client ends", || child.try_wait().unwrap().is_some());
    reader.join().unwrap()
}

fn many_changes_at_a_terminal_are_confirmed(dev: &Dev) {
    let typed = "Set ports 80 443\nn\nSet few x 2\nSet many x 5\nyes\nDelete many 4\nno\n\
                 cas few-1 y --value x-1\nget few-1\nquit\n";
    let shown = type_into_client(dev, typed);
    assert!(shown.contains("This sets 443 keys, ports-0 to ports-442:"), "{shown}");
    assert!(shown.contains("This deletes 4 keys, many-0 to many-3:"), "{shown}");
    // Subcommands of `zabkeeper` work in the interactive client, too.
    assert!(shown.contains("zabkeeper> y\r\n"), "{shown}");
    for (key, code) in [("ports-0", 1), ("few-1", 0), ("many-4", 0), ("many-0", 0)] {
        assert_eq!(dev.run(&["get", key]).code, code, "{key}: {shown}");
    }
}

#[test]
fn a_configuration_is_read_as_editors_save_it() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("node.json");
    let config = "{\"Host\": {\"ElectionAddr\": \"a:1\", \"MessageAddr\": \"a:2\",\n\
                  \"RequestAddr\": \"a:3\"}, \"Peer\": [], \"DataDir\": \"Daten für n1\"}\n";
    let check = |bytes: &[u8]| {
        fs::write(&file, bytes).unwrap();
        run(&["server", "--check", "--config", file.to_str().unwrap()])
    };
    for (form, bytes) in saved(config) {
        let ran = check(&bytes);
        match form.starts_with("UTF-16") {
            // UTF-16 is refused, because gometa and older releases cannot read such a configuration
            // file.
            true => assert!(ran.code == 2 && ran.err.contains("save it as UTF-8"), "{ran:#?}"),
            false => assert!(ran.code == 0 && ran.out.contains("Daten für n1"), "{ran:#?}"),
        }
    }
    let nbsp = check(config.replace("\"Peer\": ", "\"Peer\":\u{a0}").as_bytes());
    assert!(nbsp.code == 2 && nbsp.err.contains("a no-break space"), "{nbsp:#?}");
    let latin = check(
        &config
            .replace('ü', "?")
            .into_bytes()
            .iter()
            .map(|byte| match byte {
                b'?' => 0xfc,
                byte => *byte,
            })
            .collect::<Vec<_>>(),
    );
    assert!(latin.code == 2 && latin.err.contains("line 2 is not UTF-8"), "{latin:#?}");
    let endless = run(&["server", "--check", "--config", "/dev/zero"]);
    assert!(endless.code == 2 && endless.err.contains("more than"), "{endless:#?}");
}

#[test]
fn a_node_reads_its_variables_like_clients() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("node.json");
    let config = r#"{"Host": {"ElectionAddr": "a:1", "MessageAddr": "a:2", "RequestAddr": "a:3"},
                     "Peer": []}"#;
    fs::write(&file, config).unwrap();
    let check = |value: &str| {
        let mut command = zabkeeper(&["server", "--check", "--config", file.to_str().unwrap()]);
        let ran = ran(&run_with(command.env("RUST_LOG", value), b""));
        assert_eq!(ran.code, 0, "{value}: {ran:#?}");
        ran.err
    };
    for value in ["", "\"\"", "'warn'", "\"info,zabkeeper=debug\"\r"] {
        assert_eq!(check(value), "", "{value}");
    }
    assert!(check("\"=?/[\"").contains("the variable RUST_LOG: '=?/['"));
}
