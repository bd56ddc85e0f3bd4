//! Checks a history of concurrent HTTP requests while leaders are killed.

use super::failover::{NODE_COUNT, new_agent, start_ensemble};
use crate::cli_support::wait_until;
use crate::support::TestEnsemble;
use rand::RngExt;
use std::io::ErrorKind;
use std::mem::DropGuard;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::thread;
use std::time::{Duration, Instant};
use ureq::Agent;
use ureq::http::{Request, Response};
use zabkeeper_sim::check::linearizability::{KeyOp, KeyOpKind, Verdict, check_linearizable};

const CLIENT_COUNT: usize = 6;
const KEY_COUNT: usize = 3;
const KILL_COUNT: usize = 3;
/// Number of reads, and of writes, that must succeed before and after each kill.
const MIN_SUCCESSES_PER_PHASE: usize = 40;
const MAX_SEARCH_STATES: usize = 2_000_000;
/// Keeps the history short on a fast machine, because the search takes quadratic time.
const REQUEST_PAUSE: Duration = Duration::from_millis(2);

#[derive(Clone, Copy, Debug)]
struct RecordedOp {
    key: usize,
    op: KeyOp,
}

/// A value that a client has seen. Each value is written once, so the ETag stands for the value.
#[derive(Clone, Debug)]
struct TaggedValue {
    value: usize,
    etag: String,
}

struct Workload {
    addrs: [String; NODE_COUNT],
    started_at: Instant,
    next_value: AtomicUsize,
    history: Mutex<Vec<RecordedOp>>,
    is_stopped: AtomicBool,
}

impl Workload {
    fn now(&self) -> u64 {
        self.started_at.elapsed().as_nanos().try_into().unwrap()
    }

    fn run_client(&self) {
        let agent = new_agent();
        let mut rng = rand::rng();
        let mut last_seen: [Option<TaggedValue>; KEY_COUNT] = Default::default();
        while !self.is_stopped.load(Ordering::Relaxed) {
            let key = rng.random_range(0..KEY_COUNT);
            let url =
                format!("http://{}/v1/kv/k{key}", self.addrs[rng.random_range(0..NODE_COUNT)]);
            // Half of the requests that can be conditional follow a read at once, so that they can
            // succeed.
            if rng.random_bool(0.5) {
                self.call(&agent, &url, key, KeyOpKind::Get(None), &mut last_seen[key]);
            }
            let value = self.next_value.fetch_add(1, Ordering::Relaxed);
            let swap = |seen: &TaggedValue, new| KeyOpKind::Swap {
                expected: seen.value,
                new,
                succeeded: None,
            };
            let kind = match (rng.random_range(0..10), &last_seen[key]) {
                (0..3, Some(seen)) => swap(seen, Some(value)),
                (3, Some(seen)) => swap(seen, None),
                (4, _) => KeyOpKind::Delete(None),
                (5 | 6, _) => KeyOpKind::Add(value, None),
                _ => KeyOpKind::Set(value),
            };
            self.call(&agent, &url, key, kind, &mut last_seen[key]);
            thread::sleep(REQUEST_PAUSE);
        }
    }

    /// Sends a request, and records it unless it was certainly not executed.
    fn call(
        &self,
        agent: &Agent,
        url: &str,
        key: usize,
        kind: KeyOpKind,
        last_seen: &mut Option<TaggedValue>,
    ) {
        let started_at = self.now();
        let response = agent.run(to_request(url, kind, last_seen.as_ref())).and_then(|response| {
            let (head, mut body) = response.into_parts();
            Ok(Response::from_parts(head, body.read_to_string()?))
        });
        let ended_at = Some(self.now());
        let op = match response {
            Err(ureq::Error::Io(error)) if error.kind() == ErrorKind::ConnectionRefused => return,
            Ok(response) if response.status() == 503 => return,
            Ok(response) if response.status() != 504 => {
                let kind = with_result(kind, &response);
                if let Some(value) = resulting_value(kind) {
                    let etag = response.headers()["etag"].to_str().unwrap().to_owned();
                    *last_seen = Some(TaggedValue { value, etag });
                }
                KeyOp { started_at, ended_at, kind }
            }
            _ if matches!(kind, KeyOpKind::Get(_)) => return,
            _ => KeyOp { started_at, ended_at: None, kind },
        };
        self.history.lock().unwrap().push(RecordedOp { key, op });
    }

    /// Waits for enough successful requests that begin after this call.
    fn wait_for_successes(&self, phase: &str) {
        let since = self.now();
        wait_until(&format!("enough requests succeed {phase}"), || {
            let history = self.history.lock().unwrap();
            let ops = history.iter().map(|recorded| recorded.op);
            let ops = ops.filter(|op| op.started_at > since && op.ended_at.is_some());
            let (reads, writes): (Vec<_>, Vec<_>) = ops
                .filter(|op| resulting_value(op.kind).is_some())
                .partition(|op| matches!(op.kind, KeyOpKind::Get(_)));
            reads.len().min(writes.len()) >= MIN_SUCCESSES_PER_PHASE
        });
    }
}

fn to_request(url: &str, kind: KeyOpKind, last_seen: Option<&TaggedValue>) -> Request<String> {
    let (request, value) = match kind {
        KeyOpKind::Get(_) => (Request::get(url), None),
        KeyOpKind::Set(value) => (Request::put(url), Some(value)),
        KeyOpKind::Add(value, _) => (Request::put(url).header("If-None-Match", "*"), Some(value)),
        KeyOpKind::Delete(_) => (Request::delete(url), None),
        KeyOpKind::Swap { new, .. } => {
            let request = if new.is_some() { Request::put(url) } else { Request::delete(url) };
            (request.header("If-Match", &last_seen.unwrap().etag), new)
        }
    };
    request.body(value.map(|value| value.to_string()).unwrap_or_default()).unwrap()
}

/// 404 and 412 change nothing, but they reveal the state of the key, so the check includes them.
fn with_result(kind: KeyOpKind, response: &Response<String>) -> KeyOpKind {
    let status = response.status().as_u16();
    let succeeded = Some(response.status().is_success());
    match (kind, status) {
        (KeyOpKind::Get(_), 200) => KeyOpKind::Get(Some(response.body().parse().unwrap())),
        (KeyOpKind::Get(_), 404) => KeyOpKind::Get(None),
        (KeyOpKind::Set(value), 201) => KeyOpKind::Add(value, succeeded),
        (KeyOpKind::Set(_), 200) => kind,
        (KeyOpKind::Add(value, _), 201 | 412) => KeyOpKind::Add(value, succeeded),
        (KeyOpKind::Delete(_), 200 | 404) => KeyOpKind::Delete(succeeded),
        (KeyOpKind::Swap { expected, new, .. }, 200 | 404 | 412) => {
            KeyOpKind::Swap { expected, new, succeeded }
        }
        _ => panic!("unexpected response to {kind:?}: {response:?}"),
    }
}

/// The value that an answered request has read or written.
fn resulting_value(kind: KeyOpKind) -> Option<usize> {
    match kind {
        KeyOpKind::Set(value) | KeyOpKind::Add(value, Some(true)) => Some(value),
        KeyOpKind::Get(value) | KeyOpKind::Swap { new: value, succeeded: Some(true), .. } => value,
        _ => None,
    }
}

fn kill_leaders(ensemble: &mut TestEnsemble, workload: &Workload) {
    for kill in 1..=KILL_COUNT {
        ensemble.wait_until_serving();
        workload.wait_for_successes(&format!("before kill {kill}"));
        let leader = ensemble.leader();
        ensemble.kill(leader);
        workload.wait_for_successes(&format!("after kill {kill}"));
        ensemble.restart(leader);
    }
}

/// Lets a read return a value that was replaced before the read began, as a stale node would.
fn with_stale_read(ops: &[KeyOp]) -> Vec<KeyOp> {
    let is_read = |op: &KeyOp| matches!(op.kind, KeyOpKind::Get(_));
    let next_write = |after: u64| {
        let writes = ops.iter().filter(|op| !is_read(op) && op.started_at > after);
        let mut answered = writes.filter_map(|op| op.ended_at.zip(resulting_value(op.kind)));
        answered.next().expect("a successful write")
    };
    let (written_at, stale_value) = next_write(0);
    let (replaced_at, _) = next_write(written_at);
    let mut ops = ops.to_vec();
    let read = ops.iter_mut().find(|op| is_read(op) && op.started_at > replaced_at);
    read.expect("a later read").kind = KeyOpKind::Get(Some(stale_value));
    ops
}

#[test]
#[ignore = "needs time"]
fn requests_are_linearizable_while_leaders_are_killed() {
    let (mut ensemble, addrs) = start_ensemble();
    let workload = Workload {
        addrs,
        started_at: Instant::now(),
        next_value: AtomicUsize::new(0),
        history: Mutex::default(),
        is_stopped: AtomicBool::new(false),
    };
    thread::scope(|scope| {
        // The scope waits for its threads, so they must stop after a panic too.
        let _stop =
            DropGuard::new(&workload.is_stopped, |flag| flag.store(true, Ordering::Relaxed));
        for _ in 0..CLIENT_COUNT {
            scope.spawn(|| workload.run_client());
        }
        kill_leaders(&mut ensemble, &workload);
    });

    let history = workload.history.into_inner().unwrap();
    let unknown = history.iter().filter(|recorded| recorded.op.ended_at.is_none()).count();
    println!("{} requests, of which {unknown} have an unknown outcome", history.len());
    for result in [true, false] {
        let has_result = |recorded: &RecordedOp| match recorded.op.kind {
            KeyOpKind::Swap { succeeded, .. } => succeeded == Some(result),
            _ => false,
        };
        assert!(history.iter().any(has_result), "no If-Match had the result {result}");
    }
    for key in 0..KEY_COUNT {
        let ops: Vec<_> = history.iter().filter(|it| it.key == key).map(|it| it.op).collect();
        let verdict = check_linearizable(&ops, MAX_SEARCH_STATES);
        assert_eq!(verdict, Verdict::Linearizable, "k{key}: {ops:?}");
        let verdict = check_linearizable(&with_stale_read(&ops), MAX_SEARCH_STATES);
        assert_eq!(verdict, Verdict::Violated, "k{key}: a stale read must be detected");
    }
}
