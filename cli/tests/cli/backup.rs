//! Tests `backup`, `restore` and `inspect` with running nodes.

use crate::cli_support::{
    DevEnsemble, TestProcess, closed_pipe, open_pty, run, run_with_input, to_run_output,
    wait_until, zabkeeper_command,
};
use crate::support::{Addresses, Port, TestNode};
use rand::{RngExt, SeedableRng, rngs::SmallRng};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::os::unix::fs::{FileTypeExt, symlink};
use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use zabkeeper_client::{Client, ClientOptions, Operations, kv};
use zabkeeper_core::types::Digest;
use zabkeeper_server::backup::FILE_MAGIC;

pub(crate) fn make_fifo(file: &Path) {
    assert!(Command::new("mkfifo").arg(file).status().unwrap().success());
}

fn status_json(endpoint: &str) -> Value {
    let output = run(&["status", "--output", "json", "--endpoints", endpoint]);
    serde_json::from_str(&output.stdout).unwrap()
}

#[test]
#[ignore = "needs time"]
fn a_backup_under_load_is_restored_in_a_new_ensemble() {
    let dev = DevEnsemble::start(&[]);
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("backup").to_str().unwrap().to_owned();
    let client = kv::Client::connect(dev.endpoints()).unwrap();
    for number in 0..200 {
        client.set(&format!("app/{number}"), format!("value {number}")).unwrap();
        if number % 50 == 0 {
            assert_eq!(dev.run(&["set", "unicode/ä", "ö"]).exit_code, 0);
        }
    }
    // Each transaction writes the same value to both keys, so the values are equal in every
    // consistent state.
    let stop = AtomicBool::new(false);
    let endpoints = dev.endpoints();
    let saved = thread::scope(|scope| {
        let stop = &stop;
        scope.spawn(move || {
            for number in 0.. {
                let step = format!("then set pair/a {number}\nthen set pair/b {number}\n");
                let mut write = zabkeeper_command(&["txn", "--endpoints", endpoints]);
                assert_eq!(
                    to_run_output(&run_with_input(&mut write, step.as_bytes())).exit_code,
                    0
                );
                if stop.load(Ordering::Relaxed) {
                    return;
                }
            }
        });
        wait_until("there is a pair", || dev.run(&["get", "pair/b"]).exit_code == 0);
        let saved = run(&["backup", &file, "--admin", dev.admin_addr(2)]);
        stop.store(true, Ordering::Relaxed);
        saved
    });
    assert_eq!(saved.exit_code, 0, "{saved:?}");
    assert!(saved.stderr.contains("zabkeeper: saved revision "), "{saved:?}");

    let inspected = run(&["inspect", &file, "--values"]);
    assert!(inspected.stdout.contains("\n/app/7\tvalue 7\n"), "{inspected:?}");
    let listed = run(&["inspect", &file, "--values", "--output", "json"]);
    let inspected_json = run(&["inspect", &file, "--output", "json"]);
    let inspected_json: Value = serde_json::from_str(&inspected_json.stdout).unwrap();

    let mut node = TestNode::new();
    let request = node.endpoint.clone();
    node.restore(&file);
    let again = run(&["restore", &file, "--config", &node.config_file]);
    assert!(
        again.exit_code == 2 && again.stderr.contains("contains the data of a node"),
        "{again:?}"
    );

    node.restart();
    let list = ["list", "--recursive", "--values", "--output", "json"];
    let restored_keys = node.run(&list);
    assert_eq!(restored_keys.stdout, listed.stdout);
    let pair = ["pair/a", "pair/b"].map(|key| node.run(&["get", key]).stdout);
    assert!(pair[0] == pair[1] && !pair[0].is_empty(), "{pair:?}");
    let new_status = status_json(&request);
    let old = &inspected_json["head"];
    let new = &new_status["nodes"][0];
    assert_ne!(old["cluster"], new["cluster"]);
    assert!(new["revision"].as_u64() > old["revision"].as_u64().map(|it| it + 1_000_000));
    node.succeed(&["set", "app/new", "1"]);

    // Another node joins the new ensemble, and receives the restored state.
    let mut second = TestNode::new().with(json!({"Join": [request]}));
    second.spawn();
    node.succeed(&["member", "add", &second.endpoint]);
    second.wait_until_ready();
    assert_eq!(second.succeed(&["get", "app/7"]), "value 7\n");
    wait_until("both nodes have the same state", || {
        status_json(&request)["nodes"].as_array().unwrap().iter().all(|node| node["same"] == true)
    });
}

/// Repeatedly asks a node for its status until `stop` is set. Returns the digest of the state at
/// each revision that was seen.
fn poll_digests(endpoint: &str, stop: &AtomicBool) -> BTreeMap<u64, Digest> {
    let mut client = Client::connect(ClientOptions::new(vec![endpoint.to_owned()])).unwrap();
    let mut digests = BTreeMap::new();
    while !stop.load(Ordering::Relaxed) {
        let status = client.status().unwrap();
        digests.insert(status.revision.get(), status.digest);
    }
    digests
}

#[test]
#[ignore = "needs time"]
fn a_backup_under_load_has_the_digest_of_the_other_nodes() {
    let dev = DevEnsemble::start(&[]);
    let dir = tempfile::tempdir().unwrap();
    let endpoints: Vec<&str> = dev.endpoints().split(',').collect();
    let load = ["bench", "--endpoints", dev.endpoints(), "--duration", "3s"];
    let stop = AtomicBool::new(false);
    let (others, saved) = thread::scope(|scope| {
        let others =
            [endpoints[1], endpoints[2]].map(|node| scope.spawn(|| poll_digests(node, &stop)));
        let mut load = TestProcess::start(&mut zabkeeper_command(&load));
        let mut saved = Vec::new();
        while load.child.try_wait().unwrap().is_none() {
            let file = dir.path().join(saved.len().to_string());
            let file = file.to_str().unwrap().to_owned();
            assert_eq!(run(&["backup", &file, "--admin", dev.admin_addr(0)]).exit_code, 0);
            saved.push(file);
        }
        stop.store(true, Ordering::Relaxed);
        (others.map(|other| other.join().unwrap()), saved)
    });
    let mut compared = None;
    for file in saved {
        // `inspect` fails if the contents of the backup do not match the digest that it prints.
        let inspected_json = run(&["inspect", &file, "--output", "json"]);
        let inspected_json: Value = serde_json::from_str(&inspected_json.stdout).unwrap();
        let revision = inspected_json["head"]["revision"].as_u64().unwrap();
        for digest in others.iter().filter_map(|other| other.get(&revision)) {
            assert_eq!(inspected_json["head"]["digest"], digest.get());
            compared = Some((file.clone(), digest.to_string()));
        }
    }
    let (file, digest) = compared.expect("another node had the same revision");
    let mut node = TestNode::new();
    let request = node.endpoint.clone();
    node.restore(&file);
    node.restart();
    assert_eq!(status_json(&request)["nodes"][0]["digest"], digest);
}

#[test]
#[ignore = "needs time"]
fn flipped_bits_and_truncations_of_a_backup_are_located() {
    let dev = DevEnsemble::start(&["--nodes", "1"]);
    let dir = tempfile::tempdir().unwrap();
    for key in 0..20 {
        assert_eq!(dev.run(&["set", &format!("key/{key}"), &"x".repeat(key * 50)]).exit_code, 0);
    }
    let file = dir.path().join("backup");
    let name = file.to_str().unwrap();
    assert_eq!(run(&["backup", name, "--admin", dev.admin_addr(0)]).exit_code, 0);
    let intact = fs::read(&file).unwrap();
    let mut rng = SmallRng::seed_from_u64(1);
    for attempt in 0..200 {
        let mut damaged = intact.clone();
        // Do not damage the format number in the first line: `inspect` would report an unknown
        // format instead of damage.
        let offset = rng.random_range(FILE_MAGIC.len()..intact.len());
        match attempt % 2 {
            0 => damaged.truncate(offset),
            _ => damaged[offset] ^= 1 << rng.random_range(0..8),
        }
        fs::write(&file, &damaged).unwrap();
        let refused = run(&["inspect", name]);
        let has_message = refused.stderr.contains(name) && refused.stderr.contains(" at byte ");
        assert!(refused.exit_code != 0 && has_message, "{offset}: {refused:?}");
    }
}

#[test]
fn a_damaged_backup_is_refused_and_creates_nothing() {
    let dev = DevEnsemble::start(&["--nodes", "1"]);
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("backup");
    let name = file.to_str().unwrap();
    assert_eq!(dev.run(&["set", "a", "1"]).exit_code, 0);
    assert_eq!(run(&["backup", name, "--admin", dev.admin_addr(0)]).exit_code, 0);
    let intact = fs::read(&file).unwrap();
    let node = TestNode::new();
    for length in [0, 10, intact.len() / 2, intact.len() - 1] {
        fs::write(&file, &intact[..length]).unwrap();
        let refused = run(&["restore", name, "--config", &node.config_file]);
        let has_message = refused.stderr.contains(name) && refused.stderr.contains("at byte");
        assert!(refused.exit_code != 0 && has_message, "{refused:?}");
    }
    assert!(!node.data_dir().exists());
    // A failed backup must not replace an older one.
    fs::write(&file, "old").unwrap();
    let failed = run(&["backup", name, "--admin", "127.0.0.1:1"]);
    assert!(failed.exit_code == 3 && failed.stderr.contains("AdminAddr"), "{failed:?}");
    assert_eq!(fs::read(&file).unwrap(), b"old");
}

#[test]
fn a_backup_is_written_through_links_and_into_named_pipes() {
    let dev = DevEnsemble::start(&["--nodes", "1"]);
    let dir = tempfile::tempdir().unwrap();
    assert_eq!(dev.run(&["set", "a", "1"]).exit_code, 0);
    let backup =
        |file: &Path| run(&["backup", file.to_str().unwrap(), "--admin", dev.admin_addr(0)]);
    let link = dir.path().join("latest");
    let file = dir.path().join("big/file");
    fs::create_dir(dir.path().join("big")).unwrap();
    symlink("big/file", &link).unwrap();
    // The first backup creates the file to which the symbolic link points. The second backup
    // replaces this file.
    for _ in 0..2 {
        assert_eq!(backup(&link).exit_code, 0);
        assert!(link.is_symlink());
        assert_eq!(run(&["inspect", file.to_str().unwrap()]).exit_code, 0);
        fs::write(&file, "old").unwrap();
    }

    let pipe = dir.path().join("pipe");
    make_fifo(&pipe);
    // Open the pipe for reading and writing: opening it only for reading would block until `backup`
    // opens it, too. The pipe has room for the whole backup.
    let mut reader = File::options().read(true).write(true).open(&pipe).unwrap();
    assert_eq!(backup(&pipe).exit_code, 0);
    assert!(fs::metadata(&pipe).unwrap().file_type().is_fifo());
    let mut received = vec![0; 1 << 16];
    let count = reader.read(&mut received).unwrap();
    fs::write(&file, &received[..count]).unwrap();
    assert_eq!(run(&["inspect", file.to_str().unwrap()]).exit_code, 0);
}

#[test]
fn local_write_failure_is_not_reported_as_a_node_error() {
    let dev = DevEnsemble::start(&["--nodes", "1"]);
    let dir = tempfile::tempdir().unwrap();
    assert_eq!(dev.run(&["set", "a", "1"]).exit_code, 0);
    let full = dir.path().join("full");
    let directory = dir.path().join("directory");
    symlink("/dev/full", &full).unwrap();
    fs::create_dir(&directory).unwrap();
    for file in [&full, &directory] {
        let name = file.to_str().unwrap();
        let failed = run(&["backup", name, "--admin", dev.admin_addr(0)]);
        let has_message = failed.stderr.contains(&format!("cannot write {name}: "));
        assert!(
            failed.exit_code == 1 && has_message && !failed.stderr.contains("saved"),
            "{failed:?}"
        );
    }
    let full = Stdio::from(File::options().write(true).open("/dev/full").unwrap());
    for out in [full, closed_pipe()] {
        let mut command = zabkeeper_command(&["backup", "-", "--admin", dev.admin_addr(0)]);
        let failed = to_run_output(&command.stdout(out).output().unwrap());
        let has_message = failed.stderr.contains("cannot write the result: ");
        assert!(
            failed.exit_code == 6 && has_message && !failed.stderr.contains("saved"),
            "{failed:?}"
        );
    }
}

/// Starts a backup to `file` from a simulated admin port. Returns the process, whose lines are
/// those of stderr, and the connection after the request.
fn backup_from_mock(file: &Path, options: &[&str]) -> (TestProcess, TcpStream) {
    let node = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = node.local_addr().unwrap().to_string();
    let mut command = zabkeeper_command(&["backup", file.to_str().unwrap(), "--admin", &address]);
    let process = TestProcess::start_reading_stderr(command.args(options));
    let mut stream = BufReader::new(node.accept().unwrap().0);
    // Read the whole request, because closing a socket with unread data resets the connection.
    let blank_line = stream.by_ref().lines().find(|line| line.as_ref().is_ok_and(String::is_empty));
    assert!(blank_line.is_some());
    (process, stream.into_inner())
}

#[test]
fn truncated_backup_download_is_retryable() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("backup");
    for head in
        ["HTTP/1.0 200 OK\r\n\r\n", "HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\nff\r\n"]
    {
        let (mut backup, mut stream) = backup_from_mock(&file, &[]);
        stream.write_all(&[head.as_bytes(), FILE_MAGIC].concat()).unwrap();
        drop(stream);
        backup.wait_for_line(|line| line.contains("the node ended the transfer early; try again"));
        assert_eq!(backup.wait_for_exit(), Some(3));
        assert!(!file.exists());
    }
}

#[test]
fn backup_fails_on_a_missing_or_endless_response() {
    let dir = tempfile::tempdir().unwrap();
    let endless_header = format!("HTTP/1.1 200 OK\r\nName: {}", "x".repeat(20_000));
    for (response, timeout, reason) in [
        ("", "1s", "no answer in time"),
        ("HTTP/1.1 200 OK\r\n\r\nzab", "1s", "the backup was interrupted"),
        (&endless_header, "1h", "the answer is not HTTP"),
    ] {
        let (mut backup, mut stream) =
            backup_from_mock(&dir.path().join("backup"), &["--timeout", timeout]);
        stream.write_all(response.as_bytes()).unwrap();
        backup.wait_for_line(|line| line.contains(reason));
        assert_eq!(backup.wait_for_exit(), Some(3));
    }
}

#[test]
fn a_killed_backup_leaves_no_file() {
    let dir = tempfile::tempdir().unwrap();
    let (mut backup, mut stream) = backup_from_mock(&dir.path().join("backup"), &[]);
    // A block of 64 MiB begins. It exceeds the buffers of the sockets, so `write_all` returns only
    // after `backup` has saved a part of it.
    let head = [b"HTTP/1.0 200 OK\r\n\r\n", &FILE_MAGIC[..], b"\x01\0\0\0\x04\0\0\0\0"].concat();
    stream.write_all(&head).unwrap();
    stream.write_all(&vec![0; 48 << 20]).unwrap();
    backup.signal("KILL");
    assert_eq!(backup.wait_for_exit(), Some(128 + 9));
    assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 0);
}

#[test]
fn a_backup_is_not_written_to_a_terminal() {
    let (_pty_master, pty_slave) = open_pty();
    for file in ["-", "/dev/stdout"] {
        let mut command = zabkeeper_command(&["backup", file, "--admin", "127.0.0.1:1"]);
        let refused =
            to_run_output(&command.stdout(pty_slave.try_clone().unwrap()).output().unwrap());
        assert!(refused.exit_code == 2 && refused.stderr.contains("is a terminal"), "{refused:?}");
    }
}

#[test]
fn the_admin_port_is_found_by_url_port_list_or_configuration() {
    let addresses = Addresses::reserve().on("127.0.0.1");
    let port = addresses.port(Port::Admin).to_string();
    let node = TestNode::at(addresses).with(json!({"AdminAddr": port, "AdminTokenFile": "token"}));
    let [token, file] = ["token", "backup"].map(|name| node.path(name).display().to_string());
    node.write("token", "0123456789abcdef0123456789abcdef\n");
    let node = node.start();
    let request = &node.endpoint;
    node.succeed(&["set", "a", "1"]);
    let url = format!("http://127.0.0.1:{port}/");
    let list = format!("{request},{port}");
    for options in [
        &["--config", &node.config_file][..],
        &["--token-file", &token, "--admin", &port],
        &["--token-file", &token, "--admin", &url],
        &["--token-file", &token, "--admin", &list],
    ] {
        let mut command = zabkeeper_command(&["backup", &file]);
        command.args(options).env("http_proxy", format!("http://{request}")).env_remove("no_proxy");
        let saved = to_run_output(&run_with_input(command.env_remove("NO_PROXY"), b""));
        assert!(
            saved.exit_code == 0 && saved.stderr.contains(": 1 key, "),
            "{options:?}: {saved:?}"
        );
    }
    let refused = run(&["backup", &file, "--admin", &port]);
    assert!(refused.exit_code == 3 && refused.stderr.contains("--token-file"), "{refused:?}");
    let refused = run(&["backup", &file, "--admin", request]);
    assert!(refused.exit_code == 3 && refused.stderr.contains("the admin port"), "{refused:?}");
}

#[test]
fn a_restore_names_the_chosen_directory_and_refuses_a_pipe() {
    let dev = DevEnsemble::start(&["--nodes", "1"]);
    let dir = tempfile::tempdir().unwrap();
    assert_eq!(dev.run(&["set", "a", "1"]).exit_code, 0);
    let [file, pipe, data] = ["backup", "pipe", "chosen"].map(|name| dir.path().join(name));
    let node = TestNode::new();
    let restore = |file: &Path| {
        let data = data.to_str().unwrap();
        run(&["restore", file.to_str().unwrap(), "--config", &node.config_file, "--data-dir", data])
    };
    make_fifo(&pipe);
    let refused = restore(&pipe);
    assert!(refused.exit_code == 2 && refused.stderr.contains("not a regular file"), "{refused:?}");
    assert!(!data.exists());

    assert_eq!(run(&["backup", file.to_str().unwrap(), "--admin", dev.admin_addr(0)]).exit_code, 0);
    let restored = restore(&file);
    let start =
        format!("`zabkeeper server --config {} --data-dir {}`", node.config_file, data.display());
    assert!(restored.exit_code == 0 && restored.stderr.contains(&start), "{restored:?}");
}

#[test]
fn all_commands_count_the_same_keys() {
    let dev = DevEnsemble::start(&["--nodes", "1"]);
    let dir = tempfile::tempdir().unwrap();
    assert_eq!(dev.run(&["set", "a/b", "1"]).exit_code, 0);
    let file = dir.path().join("backup").to_str().unwrap().to_owned();
    // The backup is made while the lock is held, so it also contains the lock's session.
    let program = env!("CARGO_BIN_EXE_zabkeeper");
    let backup = ["--", program, "backup", &file, "--admin", dev.admin_addr(0)];
    let saved = dev.run(&[&["lock", "c"][..], &backup].concat());
    assert!(saved.exit_code == 0 && saved.stderr.contains(": 3 keys, "), "{saved:?}");
    let inspected = run(&["inspect", &file]);
    assert!(inspected.stdout.contains(", 3 keys\n"), "{inspected:?}");
    let node = TestNode::new();
    let restored = run(&["restore", &file, "--config", &node.config_file]);
    assert!(restored.exit_code == 0 && restored.stderr.contains(" has 3 keys, "), "{restored:?}");
}
