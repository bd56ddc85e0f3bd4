//! Large values that saturate the journal. These tests need 4 GiB of memory and of free disk space,
//! because a node with less keeps a shorter log.

use super::support::{files, history_dir, record, run_on, value_at, wait_until_recorded};
use crate::cli_support::{wait_until, wrap_command};
use crate::incidents::fixtures::ensemble;
use crate::support::{TestEnsemble, TestNode, key};
use serde_json::{Value, json};
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::thread;
use std::time::Duration;
use zabkeeper_client::{Client, Operations};
use zabkeeper_runtime_mio::recorder::History;

const VALUE_BYTES: usize = 900_000;
const KEY_COUNT: usize = 40;
const WRITER_COUNT: usize = 8;
const MAX_WRITE_COUNT: usize = 3_000;
/// The history waits for a quarter of this size.
const SMALL_HISTORY_BYTES: u64 = 1_001_000_000;
const RESERVE: &str = "spare-0000000000.zkj";
const WARNING: &str = "large values saturate the disk";

/// One node with `busy_journal.c`. `wrapper` runs it, if that is not empty.
fn node_with_busy_journal(settings: Value, wrapper: &[&str]) -> TestEnsemble {
    let mut ensemble = ensemble(1, settings);
    let node = &mut ensemble[0];
    node.write("busy_journal.c", include_str!("busy_journal.c"));
    let mut compiler = Command::new("cc");
    compiler.args(["-shared", "-fPIC", "-o", "busy_journal.so", "busy_journal.c"]);
    assert!(compiler.current_dir(node.path("")).status().unwrap().success());
    let server = node.server_command(&["--config", &node.config_file]);
    let mut server = wrap_command(&[&["env"], wrapper].concat(), &server);
    server.env("LD_PRELOAD", node.path("busy_journal.so")).env("DATA_DIR", node.data_dir());
    node.spawn_command(server);
    ensemble.wait_until_serving();
    ensemble
}

/// Writes until `is_done` returns true. It gets the number of bytes that were acknowledged.
fn flood_until(ensemble: &TestEnsemble, mut is_done: impl FnMut(usize) -> bool) {
    let (write_count, must_stop) = (AtomicUsize::new(0), AtomicBool::new(false));
    let write = |mut client: Client, first_key: usize| {
        for number in (first_key..).step_by(WRITER_COUNT) {
            if must_stop.load(Ordering::Relaxed) {
                break;
            }
            let name = key(&format!("large/{}", number % KEY_COUNT));
            if client.set(&name, vec![7; VALUE_BYTES].into()).is_ok() {
                write_count.fetch_add(1, Ordering::Relaxed);
            }
        }
    };
    let has_succeeded = thread::scope(|scope| {
        for first_key in 0..WRITER_COUNT {
            let client = ensemble.client();
            scope.spawn(move || write(client, first_key));
        }
        let (mut count, mut idle_time) = (0, Duration::ZERO);
        let has_succeeded = loop {
            let pause = Duration::from_millis(50);
            thread::sleep(pause);
            let previous_count = std::mem::replace(&mut count, write_count.load(Ordering::Relaxed));
            idle_time = if count == previous_count { idle_time + pause } else { Duration::ZERO };
            let is_done = is_done(count * VALUE_BYTES);
            if is_done || count > MAX_WRITE_COUNT || idle_time > Duration::from_secs(60) {
                break is_done;
            }
        };
        must_stop.store(true, Ordering::Relaxed);
        has_succeeded
    });
    assert!(has_succeeded, "after {write_count:?} writes");
}

/// The sizes in MiB of the segments whose names begin with `prefix`, oldest first.
fn segment_sizes(dir: &Path, prefix: &str) -> Vec<u64> {
    let has_prefix =
        |path: &PathBuf| path.file_name().unwrap().to_string_lossy().starts_with(prefix);
    let paths = files(dir, ".zkj").into_iter().filter(has_prefix);
    paths.filter_map(|path| Some(fs::metadata(path).ok()?.len() >> 20)).collect()
}

fn total_mebibytes(dir: &Path, prefix: &str) -> u64 {
    segment_sizes(dir, prefix).iter().sum()
}

fn range_count(node: &TestNode) -> usize {
    History::open(&history_dir(node)).unwrap().ranges().len()
}

fn check_history_after_burst(interrupt: fn(&mut TestNode)) {
    let mut ensemble = node_with_busy_journal(json!({"History": {}}), &[]);
    let dir = ensemble[0].data_dir();
    record(&ensemble[0], "app", "before");
    flood_until(&ensemble, |_| {
        total_mebibytes(&dir, "past-") > 64 && segment_sizes(&dir, "journal-").contains(&16)
    });
    let node = &mut ensemble[0];
    interrupt(node);
    assert!(!dir.join(RESERVE).exists());
    node.restart();
    node.wait_until_serving();
    wait_until_recorded(node);
    assert_eq!((range_count(node), node.metric("history_gaps_total")), (1, 0));
    wait_until("the journal frees what it has kept", || total_mebibytes(&dir, "past-") <= 48);
    wait_until("small writes go to a segment of zeros", || {
        record(node, "app", "after");
        segment_sizes(&dir, "journal-").last() == Some(&8)
    });
}

#[test]
#[ignore = "needs time"]
fn history_has_a_whole_burst_even_after_a_crash() {
    check_history_after_burst(TestNode::kill);
}

#[test]
#[ignore = "needs time"]
fn history_has_a_whole_burst_even_after_a_stop() {
    check_history_after_burst(TestNode::stop);
}

#[test]
#[ignore = "needs time"]
fn flood_leaves_a_visible_gap_and_the_earlier_history() {
    let ensemble = node_with_busy_journal(json!({"History": {"Bytes": SMALL_HISTORY_BYTES}}), &[]);
    let (node, dir) = (&ensemble[0], ensemble[0].data_dir());
    let before = record(node, "app", "before");
    node.succeed(&["delete", "app"]);
    flood_until(&ensemble, |_| {
        dir.join(RESERVE).exists() && total_mebibytes(&dir, "journal-") > 208
    });
    node.succeed(&["set", "lost", "1"]);
    let in_gap = node.status().revision.get().to_string();
    node.succeed(&["delete", "lost"]);
    assert!(run_on(node, &["history", "app"]).stderr.contains("this history ends at"));
    assert!(run_on(node, &["undelete", "app"]).stderr.contains("may miss a later deletion"));

    // No further write is needed.
    wait_until_recorded(node);
    assert!(total_mebibytes(&dir, "journal-") <= 192 && !dir.join(RESERVE).exists());
    assert_eq!((range_count(node), node.metric("history_gaps_total")), (2, 1));
    assert_eq!(node.log().matches(WARNING).count(), 1, "{}", node.log());
    assert_eq!(value_at(node, "app", &before), "before");
    for args in [&["history", "app"][..], &["get", "lost", "--at", &in_gap]] {
        assert!(run_on(node, args).stderr.contains("after a gap"), "{args:?}");
    }
    assert!(run_on(node, &["undelete", "lost"]).stderr.contains("may miss a later deletion"));
}

#[test]
#[ignore = "needs time"]
fn flood_does_not_extend_a_journal_whose_limit_is_set() {
    let settings =
        json!({"History": {"Bytes": SMALL_HISTORY_BYTES}, "Limits": {"JournalBytes": 16 << 20}});
    let ensemble = node_with_busy_journal(settings, &[]);
    let dir = ensemble[0].data_dir();
    let (mut kept_mebibytes, mut has_bulk_segment) = (0, false);
    flood_until(&ensemble, |bytes| {
        kept_mebibytes = kept_mebibytes.max(total_mebibytes(&dir, "past-"));
        has_bulk_segment |= segment_sizes(&dir, "journal-").contains(&16);
        bytes > 400_000_000
    });
    assert!(kept_mebibytes <= 32 && !has_bulk_segment, "{kept_mebibytes} MiB");
    assert!(!ensemble[0].log().contains(WARNING));
}

/// Returns the node's log.
fn check_recovery_from_invisible_quota() -> String {
    // strace overwrites the type, block size and three counts of blocks in each result of `statfs`.
    let fields = [0xef53_u64, 4096, 1 << 26, 1 << 26, 1 << 26];
    let bytes = fields.iter().flat_map(|field| field.to_ne_bytes());
    let ample: String = bytes.map(|byte| format!("{byte:02x}")).collect();
    let script = format!(
        "mount -t tmpfs -o size=2g,mode=0700 tmpfs \"$DATA_DIR\"; exec strace -DD -f --seccomp-bpf \
         -o /dev/null -e trace=statfs -e inject=statfs:poke_exit=@arg2={ample} \"$@\""
    );
    let settings =
        json!({"History": {"Bytes": SMALL_HISTORY_BYTES}, "Limits": {"FreeBytes": 128 << 20}});
    let ensemble =
        node_with_busy_journal(settings, &["unshare", "--mount", "sh", "-ec", &script, "sh"]);
    let (node, pid) = (&ensemble[0], ensemble[0].process().child.id().to_string());
    let dir = PathBuf::from(format!("/proc/{pid}/root{}", node.data_dir().display()));
    flood_until(&ensemble, |_| {
        total_mebibytes(&dir, RESERVE) > 0 && total_mebibytes(&dir, "journal-") > 208
    });
    let use_up_quota =
        "mount -o remount,size=$(($(df -k --output=used \"$0\" | tail -1) + 20000))k \"$0\"";
    let mut command = Command::new("nsenter");
    command.args(["--mount", "--target", &pid, "sh", "-ec", use_up_quota]).arg(node.data_dir());
    assert!(command.status().unwrap().success());

    flood_until(&ensemble, |bytes| bytes > 300_000_000);
    wait_until("writes are accepted", || node.run(&["set", "app", "1"]).exit_code == 0);
    node.log()
}

#[test]
#[ignore = "needs mounts"]
fn node_recovers_if_a_long_log_uses_up_an_invisible_quota() {
    // A node that has made room before its next check of the free space reports no shortage. That
    // depends on timing, so every attempt must recover, and one must report the shortage.
    let mut log = String::new();
    for _ in 0..4 {
        log = check_recovery_from_invisible_quota();
        if log.contains("check the disk quota") {
            return;
        }
    }
    panic!("{log}");
}
