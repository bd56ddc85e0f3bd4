//! Tests unusual keys and values in scripts. They must be stored unchanged, and printed without
//! ambiguity.

use crate::cli_support::{
    DevEnsemble, RunOutput, TestProcess, open_pty, run_with_input, zabkeeper_command,
};
use std::fs::File;
use std::io::{BufRead, BufReader, Write};
use std::process::Stdio;
use std::sync::mpsc;
use std::thread;

/// Runs a script, and returns the resulting values of `keys`. `None` means that a key does not
/// exist.
fn run_script(dev: &DevEnsemble, script: &[u8], keys: &[&str]) -> (RunOutput, Vec<Option<String>>) {
    let output = dev.run_with_input(&["client"], script);
    let values = keys.iter().map(|key| {
        let read = dev.run(&["get", key, "--no-newline"]);
        (read.exit_code == 0).then_some(read.stdout)
    });
    let values = values.collect();
    (output, values)
}

fn existing_values(texts: &[&str]) -> Vec<Option<String>> {
    texts.iter().map(|text| Some((*text).to_owned())).collect()
}

#[test]
#[ignore = "needs time"]
fn typed_text_is_stored_and_printed_unchanged() {
    let dev = DevEnsemble::start(&["--nodes", "1"]);
    words_are_stored_as_typed(&dev);
    invalid_line_does_not_stop_the_script(&dev);
    non_utf8_line_is_refused(&dev);
    keys_and_values_are_shown_in_one_line_each(&dev);
    unwritable_output_exits_with_6(&dev);
    partial_repeated_command_reports_its_progress(&dev);
    edge_case_arguments_are_handled(&dev);
    subcommands_get_the_options_of_the_client(&dev);
    a_pasted_value_may_have_several_lines(&dev);
}

fn words_are_stored_as_typed(dev: &DevEnsemble) {
    let script = br#"Set color #ff8800
Set size 10
Set j {"a":1}
Set re \d+\.txt
Set win C:\temp\new
Set name O'Brien
put words "two words"
"#;
    let keys = ["color", "size", "j", "re", "win", "name", "words"];
    let (output, values) = run_script(dev, script, &keys);
    assert_eq!(output.exit_code, 0, "{output:#?}");
    let expected =
        ["#ff8800", "10", r#"{"a":1}"#, r"\d+\.txt", r"C:\temp\new", "O'Brien", "two words"];
    assert_eq!(values, existing_values(&expected));
}

fn invalid_line_does_not_stop_the_script(dev: &DevEnsemble) {
    for (bad_line, expected_error) in [
        (&b"Set empty"[..], "line 1: the value is missing"),
        (b"Set", "line 1: the key is missing"),
        (b"Get #1", "line 1: /#1: the key does not exist"),
        (b"Delete", "line 1: the key is missing"),
        (b"Set q 'open", "line 1: a quote is not closed"),
        (b"Set q a b", "line 1: 'b' is not a number"),
        (b"Set q a b c", "line 1: too many words"),
        (b"Set q v 0", "line 1: '0' is not a number"),
        (b"Frob\x1b[2J x", "line 1: there is no command 'Frob\\u{1b}[2J'"),
        (b"Set q caf\xe9", "line 1: the line is not UTF-8"),
    ] {
        dev.run(&["delete", "next"]);
        let (output, values) =
            run_script(dev, &[bad_line, b"\nSet next 1\n"].concat(), &["next", "q"]);
        let expected_code = if bad_line == b"Get #1" { 1 } else { 2 };
        assert_eq!(output.exit_code, expected_code, "{output:#?}");
        assert!(output.stderr.contains(expected_error), "{}", output.stderr);
        assert_eq!(values, [Some("1".to_owned()), None]);
    }
}

fn non_utf8_line_is_refused(dev: &DevEnsemble) {
    let script = b"\xef\xbb\xbfSet a 1\r\nSet cafe caf\xe9\nSet b 2";
    let (output, values) = run_script(dev, script, &["a", "cafe", "b"]);
    assert_eq!(output.exit_code, 2, "{output:#?}");
    assert!(output.stderr.contains("line 2: the line is not UTF-8"), "{}", output.stderr);
    assert_eq!(values, [Some("1".to_owned()), None, Some("2".to_owned())]);
    // A value that is not UTF-8 can be read from stdin.
    assert_eq!(dev.run_with_input(&["set", "cafe", "-"], b"caf\xe9").exit_code, 0);
    assert_eq!(dev.run_json(&["get", "cafe"])["value_base64"], "Y2Fm6Q==");
    let long = [b"Set long ", vec![b'x'; 2 << 20].as_slice(), b"\nSet b 3\n"].concat();
    let (output, values) = run_script(dev, &long, &["long", "b"]);
    assert_eq!(output.exit_code, 2, "{output:#?}");
    assert_eq!(values, [None, Some("3".to_owned())]);
}

fn keys_and_values_are_shown_in_one_line_each(dev: &DevEnsemble) {
    let keys =
        ["odd/one\n/two", "odd/tab\tvalue", "odd/\x1b[2J", "odd/a\\nb", "odd/a\nb", "odd/plain"];
    for key in keys {
        assert_eq!(dev.run(&["set", key, key]).exit_code, 0);
    }
    let listed = dev.run(&["list", "odd", "--recursive", "--values"]).stdout;
    let json = dev.run(&["list", "odd", "--recursive", "--output", "json"]).stdout;
    assert_eq!(listed.lines().count(), json.lines().count(), "{listed}");
    assert!(listed.lines().all(|line| line.matches('\t').count() == 1), "{listed}");
    assert!(!listed.contains('\x1b'), "{listed}");
    for line in [r"/odd/a\\nb", r"/odd/a\nb", r"/odd/tab\tvalue", r"/odd/\u{1b}[2J"] {
        assert!(listed.lines().any(|it| it.starts_with(&format!("{line}\t"))), "{line}: {listed}");
    }
    assert!(json.contains(r#""key":"/odd/a\nb""#), "{json}");
    let missing = dev.run(&["get", "no\x1b]0;title\x07"]);
    assert_eq!(missing.stderr, "zabkeeper: /no\\u{1b}]0;title\\u{7}: the key does not exist\n");
    // Output to a pipe must be the unchanged value.
    assert_eq!(dev.run(&["get", "odd/\x1b[2J"]).stdout, "odd/\x1b[2J\n");
}

fn unwritable_output_exits_with_6(dev: &DevEnsemble) {
    let run_to_dev_full = |args: &[&str]| {
        let full = File::options().write(true).open("/dev/full").unwrap();
        let mut command = zabkeeper_command(args);
        command.env("ZABKEEPER_ENDPOINTS", dev.endpoints()).stderr(Stdio::null());
        command.stdout(full).status().unwrap().code()
    };
    for args in [
        &["get", "a"][..],
        &["get", "a", "--no-newline"],
        &["list"],
        &["status"],
        &["add", "lock", "me", "--output", "json"],
    ] {
        assert_eq!(run_to_dev_full(args), Some(6), "{args:?}");
    }
    assert_eq!(dev.run(&["get", "lock"]).stdout, "me\n");

    let run_to_closed_pipe = |args: &[&str], input: &str| {
        let (reader, writer) = std::io::pipe().unwrap();
        drop(reader);
        let mut command = zabkeeper_command(args);
        command.env("ZABKEEPER_ENDPOINTS", dev.endpoints()).stderr(Stdio::null()).stdout(writer);
        let mut child = command.stdin(Stdio::piped()).spawn().unwrap();
        child.stdin.take().unwrap().write_all(input.as_bytes()).unwrap();
        child.wait().unwrap().code()
    };
    assert_eq!(
        run_to_closed_pipe(&["cas", "lock", "x", "--version", "99", "--output", "json"], ""),
        Some(1)
    );
    assert_eq!(run_to_closed_pipe(&["txn"], "if lock absent\nthen get a\nelse get lock"), Some(1));
    let script = "Get lock\nSet lock you\nGet lock\nSet lock nobody\n";
    run_to_closed_pipe(&["client"], script);
    assert_eq!(dev.run(&["get", "lock"]).stdout, "nobody\n", "all of the script is done");
    let repeated = "Set many value 3\nSet gone value 3\nDelete gone 3\n";
    assert_eq!(run_to_closed_pipe(&["client", "--output", "json"], repeated), Some(0));
    assert_eq!(dev.run(&["get", "many-2"]).stdout, "value-2\n", "all repetitions are done");
    assert_eq!(dev.run(&["get", "gone-2"]).exit_code, 1, "all repetitions are done");
}

fn partial_repeated_command_reports_its_progress(dev: &DevEnsemble) {
    // Repetition 10 appends `-10` to the value, which makes the value one byte too long.
    let value = "v".repeat((1 << 20) - 2);
    let (output, values) = run_script(dev, format!("Set big {value} 11").as_bytes(), &["big-10"]);
    assert_eq!((output.exit_code, values), (4, vec![None]), "{}", output.stderr);
    assert!(output.stderr.contains("line 1: /big-10: value too large"), "{}", output.stderr);
    assert!(output.stderr.contains("; 10 of 11 were done"), "{}", output.stderr);
    let (output, _) = run_script(dev, format!("Set big {value}v 2").as_bytes(), &[]);
    assert!(output.exit_code == 2 && !output.stderr.contains("were done"), "{output:#?}");
    let (output, _) = run_script(dev, b"Set part-1 x\nAdd part value 3", &[]);
    assert_eq!(output.exit_code, 1, "{output:#?}");
    let expected_error = "line 2: /part-1: the key exists already; 1 of 3 were done";
    assert!(output.stderr.contains(expected_error), "{}", output.stderr);
}

fn subcommands_get_the_options_of_the_client(dev: &DevEnsemble) {
    let script = b"cas shared 1 --absent\nmember list\ncas shared 2 --value 1 -o text\n";
    let output = dev.run_with_input(&["client", "--output", "json"], script);
    assert_eq!(output.exit_code, 0, "{output:#?}");
    let lines = output.stdout.lines().map(|line| serde_json::from_str(line).unwrap());
    let lines: Vec<serde_json::Value> = lines.collect();
    assert_eq!(lines.len(), 2, "{lines:#?}");
    assert!(lines[0]["key"] == "/shared" && lines[1]["leader"] == "n1", "{lines:#?}");
    let script = b"lock job printenv ZABKEEPER_TIMEOUT\n";
    assert_eq!(dev.run_with_input(&["client", "--timeout", "7s"], script).stdout, "7000ms\n");
}

fn a_pasted_value_may_have_several_lines(dev: &DevEnsemble) {
    // Terminals send `ESC [200~` before a pasted text, and `ESC [201~` after it.
    let paste = |text: &str| format!("\x1b[200~{text}\x1b[201~\r");
    let steps = "Set kept 1\nSet steps '1. stop\nDelete kept\n\n2. start'\nSet last 1\n";
    type_into_client(dev, &[&paste(steps), "Delete steps\r", "\x1b[A\x1b[A\x1b[A\r", "quit\r"]);
    // After an error, the remaining pasted lines are not executed.
    type_into_client(dev, &[&paste("Get missing\nDelete kept"), "quit\r"]);
    // The client has asked for a value, so it uses the whole pasted text as the value.
    let notes = paste("it's\nDelete kept\n");
    type_into_client(dev, &["Set\r", "notes\r", &notes, "\r", "quit\r"]);
    for (key, value) in [
        ("kept", "1"),
        ("steps", "1. stop\nDelete kept\n\n2. start"),
        ("last", "1"),
        ("notes", "it's\nDelete kept"),
    ] {
        assert_eq!(dev.run(&["get", key, "--no-newline"]).stdout, value, "{key}");
    }
}

/// Starts an interactive client, and types one of these texts at each prompt, in order.
fn type_into_client(dev: &DevEnsemble, texts: &[&str]) {
    let history = tempfile::tempdir().unwrap();
    let (mut pty_master, pty_slave) = open_pty();
    let mut command = zabkeeper_command(&["client", "--endpoints", dev.endpoints()]);
    command.env("TERM", "xterm").env("XDG_STATE_HOME", history.path());
    command.stdin(pty_slave.try_clone().unwrap()).stdout(pty_slave.try_clone().unwrap());
    let child = command.stderr(pty_slave).spawn().unwrap();
    let (sender, lines) = mpsc::channel();
    let mut client = TestProcess { child, lines };
    let screen = BufReader::new(pty_master.try_clone().unwrap());
    thread::spawn(move || {
        for part in screen.split(b'h').map_while(Result::ok) {
            let _ = sender.send(String::from_utf8_lossy_owned(part));
        }
    });
    for text in texts {
        // At each prompt, the client sends `ESC [?2004h`, so that the terminal marks pasted texts.
        // The `h` is missing here, because the output is split at this letter.
        client.wait_for_line(|part| part.ends_with("\x1b[?2004"));
        pty_master.write_all(text.as_bytes()).unwrap();
    }
    assert_eq!(client.wait_for_exit(), Some(0));
}

fn edge_case_arguments_are_handled(dev: &DevEnsemble) {
    // After `List`, tab completion appends a slash to a key with children, so `List` must accept
    // this slash.
    let listed = dev.run_with_input(&["client"], b"List odd/\n");
    assert!(listed.exit_code == 0 && listed.stdout.contains("/odd/plain\n"), "{listed:#?}");
    assert_eq!(dev.run(&["list", "missing", "--limit", "0"]).exit_code, 1);
    let empty_list = dev.run(&["ls", "--limit", "0"]);
    assert_eq!((empty_list.exit_code, empty_list.stdout.as_str()), (0, ""));
    assert_eq!(dev.run(&["set", "n", "-100"]).exit_code, 0);
    assert_eq!(dev.run(&["get", "n"]).stdout, "-100\n");
    assert_eq!(dev.run(&["rm", "n"]).exit_code, 0);
    // A client can also use the configuration file of a server.
    let file = dev.ready_event["nodes"][0]["config"].as_str().expect("its file");
    let mut command = zabkeeper_command(&["get", "a", "--config", file]);
    let output = crate::cli_support::to_run_output(&run_with_input(
        command.env("ZABKEEPER_ENDPOINTS", "127.0.0.1:1"),
        b"",
    ));
    assert_eq!((output.exit_code, output.stdout.as_str()), (0, "1\n"), "{output:#?}");
    let limits = [(1 << 20, 0), ((1 << 20) + 1, 2), (2 << 20, 2)];
    for (bytes, expected_code) in limits {
        let output = dev.run_with_input(&["set", "large", "-"], &vec![b'x'; bytes]);
        assert_eq!(output.exit_code, expected_code, "{output:#?}");
    }
}
