//! Watches as server-sent events.

use super::event_reader::{Event, EventReader};
use super::failover::{NODE_COUNT, new_agent, start_ensemble};
use crate::admin_port::expect_ready;
use crate::cli_support::{DevEnsemble, TestProcess, wait_until};
use crate::security::SecureEnsemble;
use crate::support::{Port, TestNode, http_get};
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::fs;
use std::mem::DropGuard;
use std::net::TcpStream;
use std::process::{Command, Stdio};
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

const MAX_STREAMS: usize = 256;
/// More connections than the port serves at a time.
const FLOOD_CONNECTIONS: usize = 350;
/// Less than any timeout after which the port would close a connection by itself.
const PROMPT_RESPONSE_TIMEOUT: Duration = Duration::from_secs(8);

fn put(addr: &str, key: &str, value: impl AsRef<[u8]>) {
    let response = new_agent().put(format!("http://{addr}/v1/kv/{key}")).send(value.as_ref());
    assert!(response.unwrap().status().is_success(), "{key}");
}

/// Sets several keys in one transaction. Returns its revision if it was acknowledged.
fn set_all(addr: &str, keys: &[&str], value: &str) -> Option<u64> {
    let steps: Vec<_> = keys.iter().map(|key| json!(["set", key, value])).collect();
    let request = new_agent().post(format!("http://{addr}/v1/txn"));
    let request = request.header("Content-Type", "application/json");
    let response = request.send(json!({"then": steps}).to_string()).ok()?;
    let result: Value = serde_json::from_reader(response.into_body().into_reader()).ok()?;
    result["revision"].as_u64()
}

/// `None` if the event loop has not answered in time.
fn watch_count(addr: &str) -> Option<usize> {
    let metrics = http_get(addr, "/metrics").1;
    let count = metrics.lines().find_map(|line| line.strip_prefix("zabkeeper_client_watches "));
    count.map(|count| count.parse().unwrap())
}

#[test]
fn streams_report_and_resume_changes() {
    let mut dev = DevEnsemble::start(&["--nodes", "1"]);
    let addr = dev.admin_addr(0).to_owned();
    report_changes_like_the_command_line(&dev, &addr);
    resume_after_every_event(&addr);
    send_the_current_state(&addr);
    refuse_invalid_requests(&addr);

    let mut stream = EventReader::open(&addr, "quiet?watch", None);
    stream.wait_for_comment();
    put(&addr, "other", "1");
    let revision = set_all(&addr, &["other"], "2").unwrap();
    while stream.next_event().unwrap().data["revision"] != revision {}
    assert!(stream.last_id.as_ref().unwrap().starts_with(&format!("{revision}@")));

    dev.process.signal("TERM");
    assert_eq!(dev.process.wait_for_exit(), Some(0), "an open stream must not prevent the stop");
}

fn report_changes_like_the_command_line(dev: &DevEnsemble, addr: &str) {
    let mut stream = EventReader::open(addr, "app?watch", None);
    assert_eq!(stream.headers["content-type"], "text/event-stream");
    assert_eq!(stream.headers["x-accel-buffering"], "no");
    let mut only = EventReader::open(addr, "app?watch&only", None);
    let start = stream.next_event().unwrap();
    assert_eq!(start.name, "upto");

    put(addr, "app/a", "1\n\nevent: forged\r");
    put(addr, "apple", "unwatched");
    put(addr, "app/a", [0xff, 0]);
    assert_eq!(dev.run(&["delete", "app", "--recursive"]).exit_code, 0);
    let created = "created /app/a 1\n\nevent: forged";
    let events =
        stream.expect(&["created /app", created, "set /app/a", "deleted /app/a", "deleted /app"]);
    assert_eq!(events[2].data["value_base64"], "/wA=");
    only.expect(&["created /app", "deleted /app"]);

    let from = start.id.unwrap();
    let printed = dev.run(&["watch", "app", "--from", &from, "--count", "5", "--output", "json"]);
    let printed = printed.stdout.lines().map(|line| serde_json::from_str::<Value>(line).unwrap());
    assert_eq!(
        printed.collect::<Vec<_>>(),
        events.into_iter().map(|it| it.data).collect::<Vec<_>>()
    );
}

fn resume_after_every_event(addr: &str) {
    let mut stream = EventReader::open(addr, "txn?watch", None);
    for value in ["1", "2"] {
        set_all(addr, &["txn/b", "unwatched", "txn/a", "txn/c"], value).unwrap();
    }
    put(addr, "txn/last", "");
    let events = stream.take(8);
    assert_eq!(events[7].summary(), "created /txn/last");
    for cut in 1..events.len() {
        let id = events[cut - 1].id.as_deref().unwrap();
        let missed = &events[cut..];
        // A browser repeats its first URL.
        for target in ["txn?watch&initial", "txn?watch&from=0"] {
            assert_eq!(EventReader::open(addr, target, Some(id)).take(missed.len()), missed);
        }
        let target = format!("txn?watch&from={id}");
        assert_eq!(EventReader::open(addr, &target, None).take(missed.len()), missed);
    }
}

fn send_the_current_state(addr: &str) {
    put(addr, "conf/a", "1");
    let mut stream = EventReader::open(addr, "conf?watch&initial", None);
    let state = stream.expect(&["present /conf", "present /conf/a 1", "whole"]);
    put(addr, "conf/a", "2");
    stream.expect(&["set /conf/a 2"]);
    EventReader::open(addr, "conf?watch", state[2].id.as_deref()).expect(&["set /conf/a 2"]);
    EventReader::open(addr, "absent?watch&initial", None).expect(&["whole"]);

    let incomplete_state = state[1].id.as_deref().unwrap();
    for id in [incomplete_state, "1@00c0ffee00c0ffee", "999999@00c0ffee00c0ffee.1"] {
        let mut stream = EventReader::open(addr, "conf?watch", Some(id));
        stream.expect(&["lost", "present /conf", "present /conf/a 2", "whole"]);
    }
}

fn refuse_invalid_requests(addr: &str) {
    for (target, id) in [
        ("a?watch", Some("yesterday")),
        ("a?watch&from=1.x", None),
        ("a?watch&from=999999", None),
        ("a?watch&from=1&initial", None),
        ("a?watch&recursive", None),
    ] {
        let refusal = EventReader::try_open(addr, target, id).err();
        assert_eq!(refusal, Some((400, "invalid".to_owned())), "{target}");
    }
}

#[test]
#[ignore = "needs time"]
fn streams_are_limited_and_do_not_disturb_other_requests() {
    let dev = DevEnsemble::start(&["--nodes", "1"]);
    let addr = dev.admin_addr(0);
    let mut stalled: Vec<_> =
        (0..2).map(|_| EventReader::open(addr, "large?watch", None)).collect();
    let old_id = stalled[0].next_event().unwrap().id;
    let mut idle: Vec<_> =
        (stalled.len()..MAX_STREAMS).map(|_| EventReader::open(addr, "idle?watch", None)).collect();
    let refusal = EventReader::try_open(addr, "idle?watch", None).err();
    assert_eq!(refusal, Some((503, "too_many_streams".to_owned())));

    // This is more than the buffers of a socket, and more than the history of the node.
    for _ in 0..6 {
        put(addr, "large", vec![b'x'; 1 << 20]);
    }
    let flood: Vec<_> = (0..FLOOD_CONNECTIONS).map(|_| TcpStream::connect(addr).unwrap()).collect();
    let started_at = Instant::now();
    assert_eq!(http_get(addr, "/livez").0, 200);
    assert!(started_at.elapsed() < PROMPT_RESPONSE_TIMEOUT, "/livez");
    let started_at = Instant::now();
    expect_ready(addr);
    assert!(started_at.elapsed() < PROMPT_RESPONSE_TIMEOUT, "/readyz");
    drop(flood);
    put(addr, "idle", "1");
    for stream in &mut idle {
        stream.expect(&["created /idle 1"]);
    }

    drop((idle, stalled));
    wait_until("the watches of closed streams are removed", || watch_count(addr) == Some(0));
    put(addr, "large", "small");
    let mut stream = EventReader::open(addr, "large?watch", old_id.as_deref());
    stream.expect(&["lost", "present /large small", "whole"]);
}

const LOG_KEYS: [&str; 3] = ["log/a", "log/b", "log/c"];

/// Writes through all nodes in turn, and records the acknowledged revisions.
fn write_until_stopped(addrs: &[String], acknowledged: &Mutex<Vec<u64>>, is_stopped: &AtomicBool) {
    for addr in addrs.iter().cycle().take_while(|_| !is_stopped.load(Ordering::Relaxed)) {
        if let Some(revision) = set_all(addr, &LOG_KEYS, "x") {
            acknowledged.lock().unwrap().push(revision);
        }
    }
}

#[test]
#[ignore = "needs time"]
fn stream_resumes_across_leader_kills_without_gap_or_repeat() {
    let (mut ensemble, addrs) = start_ensemble();
    let mut leader = ensemble.leader();
    set_all(&addrs[leader], &LOG_KEYS, "x").unwrap();
    let mut stream = EventReader::open(&addrs[leader], "log?watch", None);
    let mut events = Vec::new();
    let acknowledged = Mutex::default();
    let is_stopped = AtomicBool::new(false);
    let wait_for_writes = || {
        let count = || Vec::len(&acknowledged.lock().unwrap());
        let before = count();
        wait_until("more writes succeed", || count() > before + 10);
    };
    thread::scope(|scope| {
        // The scope waits for its threads, so they must stop after a panic too.
        let _stop = DropGuard::new(&is_stopped, |flag| flag.store(true, Ordering::Relaxed));
        scope.spawn(|| write_until_stopped(&addrs, &acknowledged, &is_stopped));
        events.extend(stream.take(10 * LOG_KEYS.len()));
        ensemble.kill(leader);
        events.extend(std::iter::from_fn(|| stream.next_event()));
        wait_for_writes();
        ensemble.restart(leader);

        ensemble.wait_until_serving();
        leader = ensemble.leader();
        stream = EventReader::open(&addrs[leader], "log?watch", stream.last_id.as_deref());
        events.extend(stream.take(10 * LOG_KEYS.len()));
        events.retain(|event| event.name != "upto");
        // This time, the client loses the stream in the middle of a transaction.
        while !stream.last_id.as_ref().unwrap().contains('.') {
            events.extend(stream.take(1));
        }
        ensemble.kill(leader);
        wait_for_writes();
    });
    let [survivor, other] = [1, 2].map(|offset| (leader + offset) % NODE_COUNT);
    let mut stream = EventReader::open(&addrs[survivor], "log?watch", stream.last_id.as_deref());
    put(&addrs[survivor], "log/end", "");
    while events.last().unwrap().data["key"] != "/log/end" {
        events.extend(stream.take(1));
    }
    events.pop();
    assert_complete(&events, &acknowledged.into_inner().unwrap());

    ensemble.kill(other);
    wait_until("the last node has no leader", || http_get(&addrs[survivor], "/readyz").0 == 503);
    let refusal = EventReader::try_open(&addrs[survivor], "log?watch", stream.last_id.as_deref());
    assert_eq!(refusal.err().map(|(status, _)| status), Some(503));
    assert_eq!(stream.expect(&["end"])[0].data["code"], "unavailable");
    assert_eq!(stream.next_event(), None);
}

/// The versions also account for the writes whose outcome the writer does not know.
fn assert_complete(events: &[Event], acknowledged: &[u64]) {
    let mut revisions = BTreeSet::new();
    for (version, transaction) in (1..).zip(events.chunks(LOG_KEYS.len())) {
        let summaries: Vec<_> = transaction.iter().map(Event::summary).collect();
        assert_eq!(summaries, LOG_KEYS.map(|key| format!("set /{key} x")));
        let revision = transaction[0].data["revision"].as_u64().unwrap();
        assert!(revisions.last() < Some(&revision), "{transaction:?}");
        revisions.insert(revision);
        for event in transaction {
            assert!(event.data["version"] == version && event.data["revision"] == revision);
        }
    }
    let missing: Vec<_> = acknowledged.iter().filter(|it| !revisions.contains(it)).collect();
    assert!(missing.is_empty(), "revisions without events: {missing:?}");
}

/// The client service knows nothing of this token, so only the stream itself can check it.
#[test]
fn stream_ends_when_the_token_in_the_file_is_replaced() {
    let settings = json!({"AdminKeyApi": true, "AdminTokenFile": "token"});
    let node = TestNode::new().with_port(Port::Admin).with(settings);
    node.write("token", "old");
    let node = node.start();

    let request = new_agent().get(format!("http://{}/v1/kv/app?watch", node.admin_addr));
    let mut response = request.header("Authorization", "Bearer old").call().unwrap();
    assert_eq!(response.status(), 200);
    node.write("token", "new");
    let text = response.body_mut().read_to_string().unwrap();
    assert!(text.contains("event: end\ndata: {\"code\":\"forbidden\""), "{text}");
}

/// Watches `app` over HTTPS with the token of a user. curl prints the status at the end.
fn watch_with_curl(ensemble: &SecureEnsemble, user: &str) -> TestProcess {
    let token = fs::read_to_string(ensemble.tls_dir(user).join("token")).unwrap();
    let mut curl = Command::new("curl");
    curl.args(["--disable", "--silent", "--no-buffer", "--noproxy", "*", "--cacert"]);
    curl.arg(ensemble.tls_dir("ca.crt")).args(["--write-out", "status %{http_code}\n"]);
    curl.args(["--oauth2-bearer", token.trim()]);
    curl.arg(format!("https://{}/v1/kv/app?watch", ensemble.admin_addr(0)));
    TestProcess::start(curl.stderr(Stdio::piped()))
}

#[test]
#[ignore = "needs curl"]
fn stream_ends_when_its_permission_is_revoked() {
    let ensemble = SecureEnsemble::start(&["--nodes", "1"]);
    ensemble.succeed(&["access", "on"]);
    for (user, revocation, status) in [
        ("alice", &["role", "revoke", "alice", "watch:/app"][..], "status 403"),
        ("bob", &["user", "delete", "bob"], "status 401"),
    ] {
        ensemble.add_user(user, &["read,watch:/app"]);
        let mut curl = watch_with_curl(&ensemble, user);
        curl.wait_for_line(|line| line == "event: upto");
        ensemble.succeed(&["set", "app", "visible"]);
        curl.wait_for_line(|line| line.contains("visible"));
        ensemble.succeed(revocation);
        ensemble.succeed(&["set", "app", "secret"]);
        assert_eq!(curl.wait_for_exit(), Some(0));
        let rest = curl.lines.iter().collect::<Vec<_>>().join("\n");
        assert!(rest.contains(r#""code":"forbidden""#) && !rest.contains("secret"), "{rest}");
        watch_with_curl(&ensemble, user).wait_for_line(|line| line == status);
    }
}
