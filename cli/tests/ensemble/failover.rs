//! Tests the guarantees of an ensemble of three real processes when nodes are killed or paused.

use crate::cli_support::wrap_command;
use crate::support::{TestEnsemble, filler, key, timed};
use serde_json::json;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, mpsc};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};
use zabkeeper_client::{Client, ClientError, Operations};
use zabkeeper_core::types::{ReadLevel, RefuseReason, Revision};

/// A thread whose client adds new keys until it is stopped.
struct BackgroundWriter {
    stop: Arc<AtomicBool>,
    acked: mpsc::Receiver<(u32, Instant)>,
    thread: JoinHandle<()>,
}

impl BackgroundWriter {
    fn start(mut client: Client) -> Self {
        let stop = Arc::new(AtomicBool::new(false));
        let stopped = stop.clone();
        let (ack_sender, acked) = mpsc::channel();
        let thread = thread::spawn(move || {
            for number in 0.. {
                if stopped.load(Ordering::Relaxed) {
                    return;
                }
                match client.add(&key(&format!("w/{number}")), number.to_string().as_bytes().into())
                {
                    Ok(_) => {
                        let _ = ack_sender.send((number, Instant::now()));
                    }
                    // The write may have been executed, because it was sent before the node failed.
                    Err(ClientError::Unknown) => {}
                    // The write was not executed, because no node accepted it.
                    Err(
                        ClientError::Unreachable(_)
                        | ClientError::Timeout(..)
                        | ClientError::Refused(_),
                    ) => {}
                    Err(unexpected) => panic!("the client got the error {unexpected:?}"),
                }
            }
        });
        Self { stop, acked, thread }
    }

    /// Waits until `count` more keys have been acknowledged, and returns the numbers of these keys.
    fn wait_for_acks(&self, count: usize) -> Vec<u32> {
        let wait = || {
            self.acked.recv_timeout(crate::cli_support::TEST_TIMEOUT).expect("writes continue").0
        };
        (0..count).map(|_| wait()).collect()
    }

    /// Returns the number of the first key that was acknowledged after `instant`, and the time from
    /// `instant` to this acknowledgement.
    fn first_ack_after(&self, instant: Instant) -> (u32, Duration) {
        loop {
            let (number, at) =
                self.acked.recv_timeout(crate::cli_support::TEST_TIMEOUT).expect("writes continue");
            if at > instant {
                return (number, at - instant);
            }
        }
    }

    /// Stops the thread, and returns the numbers of the acknowledged keys that earlier calls have
    /// not returned.
    fn stop_and_collect_acks(self) -> Vec<u32> {
        self.stop.store(true, Ordering::Relaxed);
        self.thread.join().expect("the client got no unexpected error");
        self.acked.into_iter().map(|(number, _)| number).collect()
    }
}

fn assert_keys_exist(client: &mut Client, acked: &[u32]) {
    for number in acked {
        let entry = client.get(&key(&format!("w/{number}")), ReadLevel::Linearizable);
        let entry = entry.expect("a read works").answer;
        let entry = entry.unwrap_or_else(|| panic!("acknowledged write {number} is lost"));
        let value = entry.value.expect("a value");
        assert_eq!(value.as_slice(), number.to_string().as_bytes());
    }
}

#[test]
fn writes_through_every_node_are_read_through_every_other() {
    let ensemble = TestEnsemble::start();
    for writer in 0..3 {
        let name = key(&format!("from/{writer}"));
        let value = format!("value {writer}");
        let mut client = ensemble.client_of(&[writer]);
        client.set(&name, value.as_bytes().into()).expect("a write works");
        for reader in 0..3 {
            let read = ensemble.client_of(&[reader]).get(&name, ReadLevel::Linearizable);
            let entry = read.expect("a read works").answer.expect("the key is there");
            assert_eq!(entry.value.expect("a value").as_slice(), value.as_bytes());
        }
    }
    ensemble.wait_until_converged();
}

#[test]
fn a_client_gets_correct_results_when_the_leader_is_killed() {
    // This is longer than the test waits, so the others must notice the closed connections.
    let timeouts = json!({"Timeouts": {"SyncMs": 600_000}});
    kill_leader_under_load(TestEnsemble::builder().config(timeouts).start());
}

#[test]
#[ignore = "needs an idle machine"]
fn a_killed_leader_is_replaced_within_two_seconds() {
    let gap = kill_leader_under_load(TestEnsemble::builder().default_timeouts().start());
    assert!(gap < Duration::from_secs(2), "{gap:?} from the kill to the next write");
}

/// Returns the time from the kill to the next acknowledged write.
fn kill_leader_under_load(mut ensemble: TestEnsemble) -> Duration {
    let leader = ensemble.leader();
    let others = ensemble.others(leader);
    // The client prefers the leader, so killing the leader also breaks the client's connection.
    let writer = BackgroundWriter::start(ensemble.client_of(&[leader, others[0], others[1]]));
    let mut acked = writer.wait_for_acks(50);
    ensemble.kill(leader);
    let killed_at = Instant::now();
    let (number, gap) = writer.first_ack_after(killed_at);
    acked.push(number);
    acked.extend(writer.wait_for_acks(50));
    ensemble.restart(leader);
    acked.extend(writer.wait_for_acks(50));
    acked.extend(writer.stop_and_collect_acks());
    for node in 0..3 {
        assert_keys_exist(&mut ensemble.client_of(&[node]), &acked);
    }
    ensemble.wait_until_converged();
    gap
}

#[test]
#[ignore = "needs time"]
fn killing_all_nodes_loses_no_acknowledged_write() {
    let mut ensemble = TestEnsemble::start();
    for round in 0..3 {
        let writer = BackgroundWriter::start(
            ensemble.client_with_timeout(&[0, 1, 2], Duration::from_millis(500)),
        );
        let mut acked = writer.wait_for_acks(60 + 20 * round);
        ensemble.kill_all();
        acked.extend(writer.stop_and_collect_acks());
        ensemble.start_all();
        assert_keys_exist(&mut ensemble.client(), &acked);
        ensemble.wait_until_converged();
        // The next round uses the same keys.
        ensemble.client_of(&[0]).delete(&key("w"), true).expect("the keys are deleted");
    }
}

#[test]
fn a_paused_leader_is_replaced_and_serves_no_stale_read() {
    pause_leader();
}

#[test]
#[ignore = "needs an idle machine"]
fn a_paused_leader_is_replaced_within_five_seconds() {
    let elapsed = pause_leader();
    assert!(elapsed < Duration::from_secs(5), "{elapsed:?} until the others went on");
}

/// Returns the time from the pause to the next acknowledged write.
fn pause_leader() -> Duration {
    let ensemble = TestEnsemble::builder().default_timeouts().start();
    let leader = ensemble.leader();
    let others = ensemble.others(leader);
    let name = key("k");
    ensemble.client_of(&[leader]).set(&name, b"old".as_slice().into()).expect("a write works");
    ensemble[leader].pause();
    let (written, elapsed) = timed(|| {
        ensemble
            .client_of(&others)
            .set(&name, b"new".as_slice().into())
            .expect("the other nodes accept writes")
    });
    // The paused leader receives the read only after it has resumed.
    let mut client = ensemble.client_of(&[leader]);
    let reader = thread::spawn(move || client.get(&key("k"), ReadLevel::Linearizable));
    thread::sleep(Duration::from_millis(100));
    ensemble[leader].resume();
    let read = reader.join().expect("no panic").expect("the woken node answers");
    assert!(read.revision >= written.revision);
    assert_eq!(read.answer.and_then(|entry| entry.value).expect("a value").as_slice(), b"new");
    ensemble.wait_until_converged();
    elapsed
}

#[test]
#[ignore = "needs time"]
fn an_isolated_node_refuses_writes_with_a_clear_error() {
    let mut ensemble = TestEnsemble::builder().default_timeouts().start();
    let name = key("k");
    ensemble.client_of(&[0]).set(&name, b"v".as_slice().into()).expect("a write works");
    ensemble.wait_until_converged();
    ensemble.kill(1);
    ensemble.kill(2);
    let mut client = ensemble.client_with_timeout(&[0], Duration::from_secs(3));
    let write = client.set(&name, b"w".as_slice().into());
    let read = client.get(&name, ReadLevel::Linearizable);
    // The result of the write may be unknown, because the node may have accepted it before it
    // noticed that it had lost the majority.
    let is_clear_error = |error: &ClientError| {
        matches!(error, ClientError::Refused(RefuseReason::NoLeader) | ClientError::Timeout(..))
    };
    let write = write.expect_err("no quorum");
    assert!(is_clear_error(&write) || write == ClientError::Unknown, "{write:?}");
    let read = read.expect_err("no quorum");
    assert!(is_clear_error(&read), "{read:?}");
    assert!(read.to_string().contains("certainly not done"), "{read}");
    // By this time, the node has noticed that it has lost the majority, and refuses the write.
    let late = client.set(&name, b"x".as_slice().into()).expect_err("no quorum");
    assert!(is_clear_error(&late), "{late:?}");
    let local = client.get(&name, ReadLevel::Local(Revision::ZERO)).expect("a local read works");
    assert_eq!(local.answer.and_then(|entry| entry.value).expect("a value").as_slice(), b"v");
}

#[test]
#[ignore = "needs time"]
fn far_behind_follower_gets_a_snapshot() {
    let limits = json!({"RetainBytes": 65536, "CheckpointBytes": 1_048_576, "JournalBytes": 0});
    let mut ensemble = TestEnsemble::builder().config(json!({"Limits": limits})).start();
    let leader = ensemble.leader();
    let follower = (leader + 1) % 3;
    let mut client = ensemble.client_of(&[leader]);
    client.set(&key("gone"), b"x".as_slice().into()).expect("a write works");
    ensemble.wait_until_converged();
    let last_before_kill = ensemble[follower].status().last;
    ensemble.kill(follower);
    client.delete(&key("gone"), false).expect("a write works");
    // The writes fill three segments of the journal, so that the first segment is deleted.
    for number in 0..250 {
        let value = filler(0, 100_000).into_bytes();
        client.set(&key(&format!("big/{}", number % 10)), value.into()).expect("a write works");
    }
    ensemble.restart(follower);
    ensemble.wait_until_converged();
    let status = ensemble[follower].status();
    assert!(status.base > last_before_kill, "its log is complete, so it got no snapshot");
    let log = ensemble[leader].log();
    assert!(log.contains("it needs a snapshot"), "{log}");
    let deleted_key_read =
        ensemble.client_of(&[follower]).get(&key("gone"), ReadLevel::Local(Revision::ZERO));
    assert_eq!(deleted_key_read.expect("a read works").answer, None);
    // The installed snapshot must survive a restart.
    ensemble.kill(follower);
    ensemble.restart(follower);
    ensemble.wait_until_converged();
}

/// `/proc/PID/stat` would be wrong by up to 20 ms, because it counts in clock ticks.
#[allow(unsafe_code)]
fn cpu_time(ensemble: &TestEnsemble, node: usize) -> Duration {
    let pid = ensemble[node].process().child.id().try_into().unwrap();
    let mut clock = 0;
    let mut time = libc::timespec { tv_sec: 0, tv_nsec: 0 };
    // SAFETY: Both functions only write to the variable that they are given.
    unsafe {
        assert_eq!(libc::clock_getcpuclockid(pid, &mut clock), 0);
        assert_eq!(libc::clock_gettime(clock, &mut time), 0);
    }
    Duration::new(time.tv_sec.try_into().unwrap(), time.tv_nsec.try_into().unwrap())
}

/// How often the node's threads have gone to sleep.
fn wakeup_count(ensemble: &TestEnsemble, node: usize) -> u64 {
    let pid = ensemble[node].process().child.id();
    let threads = std::fs::read_dir(format!("/proc/{pid}/task")).unwrap();
    let count = |thread: std::fs::DirEntry| {
        let status = std::fs::read_to_string(thread.path().join("status")).ok()?;
        let line = status.lines().find_map(|line| line.strip_prefix("voluntary_ctxt_switches:"));
        Some(line.unwrap().trim().parse::<u64>().unwrap())
    };
    threads.flatten().filter_map(count).sum()
}

/// The CPU time of a wakeup varies widely between virtual machines. So the count of wakeups
/// reveals a thread that polls, and the CPU time reveals one that spins or works without need.
#[test]
#[ignore = "needs an idle machine"]
fn an_idle_ensemble_uses_next_to_no_cpu() {
    const IDLE_DURATION: Duration = Duration::from_secs(4);
    const MAX_WAKEUPS_PER_SECOND: u64 = 100;
    let ensemble = TestEnsemble::builder().default_timeouts().start();
    ensemble.wait_until_converged();
    let usage = || [0, 1, 2].map(|node| (cpu_time(&ensemble, node), wakeup_count(&ensemble, node)));
    let before = usage();
    thread::sleep(IDLE_DURATION);
    for (node, (before, after)) in before.into_iter().zip(usage()).enumerate() {
        let (used, wakeups) = (after.0 - before.0, after.1.saturating_sub(before.1));
        let report = format!("n{} used {used:?} of CPU in {wakeups} wakeups", node + 1);
        println!("{report}");
        assert!(wakeups < MAX_WAKEUPS_PER_SECOND * IDLE_DURATION.as_secs(), "{report}");
        assert!(used < IDLE_DURATION / 20, "{report}");
    }
}

/// The end times of all successful flushes in a trace by `strace`, in seconds since 1970.
fn flush_times(trace: &std::path::Path) -> Vec<f64> {
    let text = std::fs::read_to_string(trace).expect("the trace can be read");
    let finished = |line: &&str| line.contains("sync") && line.contains(" = 0");
    let end_time = |line: &str| {
        let at: f64 = line.split_whitespace().nth(1)?.parse().ok()?;
        if line.contains("resumed>") {
            return Some(at);
        }
        let elapsed = line.rsplit_once('<')?.1.strip_suffix('>')?;
        Some(at + elapsed.parse::<f64>().ok()?)
    };
    text.lines().filter(finished).filter_map(end_time).collect()
}

fn unix_seconds() -> f64 {
    SystemTime::now().duration_since(UNIX_EPOCH).expect("after 1970").as_secs_f64()
}

#[test]
#[ignore = "needs strace"]
fn writes_are_flushed_on_a_quorum_before_the_response() {
    let mut ensemble = TestEnsemble::builder().build();
    for node in ensemble.nodes_mut() {
        let output = format!("--output={}", node.path("trace").display());
        let strace = ["strace", "-fTttt", "--trace=fdatasync,fsync,sync_file_range", &output];
        let server = node.server_command(&["--config", &node.config_file]);
        node.spawn_command(wrap_command(&strace, &server));
    }
    ensemble.wait_until_serving();
    ensemble.wait_until_converged();
    let mut client = ensemble.client();
    let mut write_spans = Vec::new();
    for number in 0..20 {
        let start = unix_seconds();
        client.set(&key(&format!("f/{number}")), b"v".as_slice().into()).expect("a write works");
        write_spans.push((start, unix_seconds()));
    }
    ensemble.wait_until_converged();
    let burst_ended = unix_seconds();
    thread::sleep(Duration::from_secs(3));
    let idle_to = unix_seconds();
    ensemble.stop_all();
    let flushes_by_node: Vec<Vec<f64>> =
        (0..3).map(|node| flush_times(&ensemble[node].path("trace"))).collect();
    for (start, end) in write_spans {
        let has_flush_in_span =
            |times: &&Vec<f64>| times.iter().any(|at| *at >= start && *at <= end);
        let nodes = flushes_by_node.iter().filter(has_flush_in_span).count();
        assert!(nodes >= 2, "a write was acknowledged with a flush on {nodes} nodes only");
    }
    for (node, times) in flushes_by_node.iter().enumerate() {
        // After a burst of writes, a node stores only two more things: its commit index, and a mark
        // that the last record was flushed.
        let idle_from = burst_ended + 1.0;
        let marks = times.iter().filter(|at| **at >= burst_ended && **at < idle_from).count();
        assert!(marks <= 3, "n{} flushed {marks} times at the end of a burst", node + 1);
        let idle = times.iter().filter(|at| **at >= idle_from && **at <= idle_to).count();
        assert_eq!(idle, 0, "n{} flushed while nothing happened", node + 1);
    }
}

#[test]
fn a_damaged_journal_stops_only_its_own_node() {
    let mut ensemble = TestEnsemble::start();
    let mut client = ensemble.client_of(&[0]);
    for number in 0..50 {
        client.set(&key(&format!("k/{number}")), vec![b'v'; 100].into()).expect("a write works");
    }
    ensemble.wait_until_converged();
    ensemble.kill(2);
    let file = ensemble[2].newest_segment();
    let mut bytes = std::fs::read(&file).expect("the journal can be read");
    bytes[3000] ^= 0x10;
    std::fs::write(&file, &bytes).expect("the journal can be written");
    let output = ensemble[2].run_until_exit();
    assert!(output.exit_code == 3 && output.stderr.contains("journal-"), "{output:#?}");
    let damaged = std::fs::read(&file).expect("the journal can be read");
    assert_eq!(damaged, bytes, "a damaged store is left as it is");
    client.set(&key("after"), b"v".as_slice().into()).expect("the other nodes accept writes");
}
