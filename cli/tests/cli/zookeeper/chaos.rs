//! `dev --chaos`, with real processes. The conformance tests try it with real client libraries.

use crate::cli_support::{DevEnsemble, LONG_NODE_TIMEOUTS, is_alive, run, wait_until};
use crate::support::{Http, HttpReply};
use crate::zookeeper_client::{ZkClient, create_request, send_word, set_request};
use serde_json::{Value, json};
use std::assert_matches;
use std::io::Write;
use zabkeeper_tree::api::ZkEventKind;
use zabkeeper_zookeeper::client::{ConnectRequest, CreateFlags, Request, Response};

/// Longer than any wait of a test.
const LONG_MILLIS: u64 = 120_000;

struct ChaosEnsemble {
    dev: DevEnsemble,
    control: Http,
}

impl ChaosEnsemble {
    fn manual() -> Self {
        let chaos = Self::start(&["--chaos=manual", "--set", "Limits.ValueBytes=4194304"]);
        // This waits for the last node.
        chaos.reset();
        chaos
    }

    fn start(args: &[&str]) -> Self {
        let dev = DevEnsemble::start(&[args, &LONG_NODE_TIMEOUTS].concat());
        let url = dev.ready_event["chaos"]["control"].as_str().unwrap();
        let addr = url.strip_circumfix("http://", "/faults").unwrap();
        Self { control: Http::new(addr), dev }
    }

    fn addr(&self) -> &str {
        self.dev.ready_event["nodes"][1]["zookeeper"].as_str().unwrap()
    }

    /// A client that owns the ephemeral node `/a`.
    fn client(&self) -> ZkClient {
        let mut client = ZkClient::connect(self.addr());
        client.create("/a", b"0", CreateFlags::Ephemeral);
        client
    }

    fn reconnect_after_close(&self, client: &mut ZkClient) {
        client.expect_close();
        wait_until("the handshake is answered", || {
            client.resume_at(self.addr()).map(|resumed| *client = resumed).is_some()
        });
    }

    fn post(&self, fault: Value) -> HttpReply {
        self.control.request("POST", "/faults", fault.to_string().as_bytes())
    }

    fn inject(&self, fault: Value) {
        self.post(fault).expect(200);
    }

    fn faults(&self) -> Value {
        self.control.get("/faults").expect(200).json()
    }

    fn reset(&self) {
        self.control.delete("/faults").expect(200);
    }

    fn next_event(&self) -> Value {
        serde_json::from_str(&self.dev.process.wait_for_line(|_| true)).unwrap()
    }
}

fn is_paused(pid: u32) -> bool {
    std::fs::read_to_string(format!("/proc/{pid}/stat")).unwrap().contains(") T ")
}

#[test]
fn words_and_large_values_pass_and_a_malformed_packet_closes_only_its_connection() {
    let chaos = ChaosEnsemble::manual();
    assert_eq!(send_word(chaos.addr(), "ruok\n"), "imok");
    let mut client = chaos.client();
    for packet in [&[0xff; 4][..], &[0, 0, 0, 1, 0]] {
        let mut other = ZkClient::connect(chaos.addr());
        other.stream.write_all(packet).unwrap();
        other.expect_close();
    }
    let value = vec![7; 2 << 20];
    client.call(&set_request("/a", &value));
    assert!(client.get_and_watch("/a") == value);
    assert_eq!(client.get_and_watch("/zookeeper/config"), b"", "Curator would bypass the proxies");
}

#[test]
fn nothing_passes_after_a_lost_request_or_reply() {
    let chaos = ChaosEnsemble::manual();
    let mut client = chaos.client();
    let writes = [b"1", b"2", b"3"].map(|value| set_request("/a", value));
    chaos.inject(json!({"fault": "lose-reply", "op": "set", "skip": 1}));
    client.send(&writes);
    assert_matches!(client.receive(&writes[0]), Response::Stat(_));
    chaos.reconnect_after_close(&mut client);
    assert_eq!(client.get_and_watch("/a"), b"2");
    let event = chaos.next_event();
    let expected = json!({
        "event": "fault", "id": 1, "fault": "lose-reply", "fired_at_ms": event["fired_at_ms"],
        "session": format!("{:#x}", client.session.session_id), "request": 3,
        "op": "set", "path": "/a", "result": "succeeded",
    });
    assert_eq!(event, expected);

    chaos.inject(json!({"fault": "lose-request"}));
    client.send(&writes);
    chaos.reconnect_after_close(&mut client);
    assert_eq!(client.get_and_watch("/a"), b"2");

    chaos.inject(json!({"fault": "lose-reply"}));
    let duplicate = create_request("/a", b"", CreateFlags::Persistent);
    assert_eq!(client.try_call(&Request::Multi(vec![writes[0].clone(), duplicate])), None);
    assert_eq!(chaos.faults()["fired"][2]["result"], "failed");
}

#[test]
fn a_delay_holds_later_requests_until_its_end_or_a_delete() {
    let chaos = ChaosEnsemble::manual();
    let mut client = chaos.client();
    chaos.inject(json!({"fault": "delay", "ms": 20}));
    chaos.inject(json!({"fault": "delay", "ms": LONG_MILLIS}));
    let writes = [b"1", b"2", b"3"].map(|value| set_request("/a", value));
    client.send(&writes);
    client.receive(&writes[0]);
    wait_until("both rules have fired", || chaos.faults()["pending"] == json!([]));
    assert_eq!(ZkClient::connect(chaos.addr()).get_and_watch("/a"), b"1");
    chaos.reset();
    client.receive(&writes[1]);
    client.receive(&writes[2]);
    assert_eq!(client.get_and_watch("/a"), b"3");
}

#[test]
fn a_session_survives_a_disconnect_and_a_cancelled_expiry() {
    let chaos = ChaosEnsemble::manual();
    let (mut client, mut other) = (chaos.client(), ZkClient::connect(chaos.addr()));
    chaos.inject(json!({"fault": "disconnect", "session": client.session.session_id}));
    chaos.reconnect_after_close(&mut client);
    assert_eq!(other.get_and_watch("/a"), b"0");

    chaos.inject(json!({"fault": "expire"}));
    client.send(&[set_request("/a", b"1")]);
    assert!(client.resume_at(chaos.addr()).is_none());
    chaos.reset();
    chaos.reconnect_after_close(&mut client);
    assert_eq!(client.get_and_watch("/a"), b"0");
}

#[test]
#[ignore = "needs time"]
fn expire_silences_a_session_until_the_ensemble_has_ended_it() {
    let chaos = ChaosEnsemble::manual();
    let mut watcher = ZkClient::connect(chaos.addr());
    let mut holder = ZkClient::handshake(chaos.addr(), &ConnectRequest::new(8000)).unwrap();
    holder.create("/lock", b"", CreateFlags::Ephemeral);
    watcher.get_and_watch("/lock");
    chaos.inject(json!({"fault": "expire", "session": holder.session.session_id}));
    holder.send(&[Request::Ping]);
    chaos.reconnect_after_close(&mut holder);
    assert_eq!(holder.session.session_id, 0);
    watcher.expect_event(ZkEventKind::Deleted, "/lock");
}

#[test]
fn a_killed_leader_is_restarted_behind_its_proxy() {
    let chaos = ChaosEnsemble::manual();
    let mut client = chaos.client();
    let leader = chaos.dev.run_json(&["status"])["leader"].clone();
    chaos.inject(json!({"fault": "kill-leader"}));
    assert_eq!(chaos.dev.pids().into_iter().filter(|pid| is_alive(*pid)).count(), 2);
    assert_eq!(chaos.next_event()["node"], leader);
    assert_eq!(chaos.next_event()["event"], "restarted");
    client.expect_close();
    chaos.reset();
    for addr in chaos.dev.ready_event["zookeeper"].as_str().unwrap().split(',') {
        assert_eq!(client.resume_at(addr).unwrap().get_and_watch("/a"), b"0");
    }
    assert_eq!(chaos.faults()["requests"], 6);
}

#[test]
fn a_pause_ends_by_itself_with_a_delete_or_with_dev() {
    let mut chaos = ChaosEnsemble::manual();
    let pids = chaos.dev.pids();
    let count_paused = || pids.iter().filter(|pid| is_paused(**pid)).count();
    chaos.inject(json!({"fault": "pause", "ms": 50}));
    wait_until("the nodes run again", || count_paused() == 0);

    chaos.inject(json!({"fault": "pause", "ms": LONG_MILLIS}));
    assert_eq!(count_paused(), 3);
    chaos.post(json!({"fault": "kill-leader"})).expect_error(409, "refused");
    chaos.reset();
    assert_eq!(count_paused(), 0);

    chaos.inject(json!({"fault": "pause", "ms": LONG_MILLIS}));
    chaos.dev.process.signal("TERM");
    chaos.dev.process.wait_for_line(|line| line.contains("exit code 0"));
    assert_eq!(chaos.dev.process.wait_for_exit(), Some(0));
    assert!(!pids.into_iter().any(is_alive));
}

#[test]
fn paused_nodes_end_after_dev_is_killed() {
    let chaos = ChaosEnsemble::manual();
    chaos.inject(json!({"fault": "pause", "ms": LONG_MILLIS}));
    chaos.dev.process.signal("KILL");
    wait_until("all nodes are gone", || !chaos.dev.pids().into_iter().any(is_alive));
    std::fs::remove_dir_all(chaos.dev.ready_event["data_dir"].as_str().unwrap()).unwrap();
}

#[test]
fn random_mode_lasts_until_a_delete() {
    let chaos = ChaosEnsemble::start(&["--chaos", "--seed", "7"]);
    assert_eq!(chaos.dev.ready_event["chaos"]["seed"], 7);
    let read = Request::Exists { path: "/".into(), watch: false };
    wait_until("a request gets a fault", || {
        if let Some(mut client) = ZkClient::try_connect(chaos.addr()) {
            (0..100).try_for_each(|_| client.try_call(&read).map(drop));
        }
        chaos.faults()["fired"].as_array().unwrap().iter().any(|fired| fired["op"] == "exists")
    });
    let reply = chaos.post(json!({"fault": "random", "seed": 8, "rate": 1}));
    assert_eq!(reply.json(), json!({"id": 2, "seed": 8}));
    chaos.reset();
    ZkClient::connect(chaos.addr()).call(&read);
    assert_eq!(chaos.faults(), json!({"requests": 1, "pending": [], "fired": []}));
}

#[test]
fn the_control_port_refuses_bad_requests() {
    let chaos = ChaosEnsemble::manual();
    let control = &chaos.control;
    let message = chaos.post(json!({"fault": "fire"})).expect_error(400, "invalid");
    assert!(message.contains("kill-leader"), "{message}");
    for fault in ["lose-reply", "disconnect", "expire"] {
        chaos.post(json!({"fault": fault, "session": "0xfff"})).expect_error(404, "not_found");
    }
    control.get("/").expect_error(404, "not_found");
    control.delete("/faults?id=1").expect_error(400, "invalid");
    control.put("/faults", "").expect_error(405, "wrong_method");
    control.request("POST", "/faults", &vec![b' '; (64 << 10) + 1]).expect_error(413, "invalid");
    control.with("Origin", "null").delete("/faults").expect_error(403, "forbidden");
    control.with("Host", "127.0.0.1.example").get("/faults").expect_error(403, "forbidden");
    let faults = control.with("Host", "localhost:1").get("/faults").json();
    assert_eq!(faults, json!({"requests": 0, "pending": [], "fired": []}));
}

#[test]
fn conflicting_options_exit_with_2() {
    for (line, expected) in [
        ("server --chaos", "--chaos"),
        ("dev --chaos --data-dir /dev/null", "--data-dir"),
        ("dev --chaos --tls", "--tls"),
        ("dev --chaos --nodes 5", "three nodes"),
        ("dev --chaos --set ZooKeeper.MetricsAddr=7000", "all addresses"),
        ("dev --chaos=often", "random, manual"),
        ("dev --chaos=manual --seed 1", "leave out --seed"),
        ("dev --seed 1", "--chaos"),
    ] {
        let output = run(&line.split(' ').collect::<Vec<_>>());
        assert!(output.exit_code == 2 && output.stderr.contains(expected), "{line}: {output:#?}");
    }
}
