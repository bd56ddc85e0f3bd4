//! Tests the admin port of running nodes: metrics, health checks and the API.

use crate::cli_support::{DevEnsemble, run, send_signal, wait_until, zabkeeper_command};
use crate::security::certificates::Certificates;
use crate::support::{Addresses, Http, Port, TestNode, http_get};
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::fs;
use std::io;
use std::net::{Shutdown, TcpListener, TcpStream};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::thread;
use std::time::{Duration, Instant};
use zabkeeper_runtime_mio::metrics::Counter;

fn repository_root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("..")
}

/// Repeats the request while the node's event loop stalls.
fn get_json(address: &str, path: &str) -> Value {
    let (mut status, mut body) = (0, String::new());
    wait_until("the node answers", || {
        (status, body) = http_get(address, path);
        status != 503 || !body.contains("has not answered")
    });
    assert_eq!(status, 200, "{path}: {body}");
    serde_json::from_str(&body).unwrap()
}

/// Checks that a node is ready. If its event loop stalls for half a second, the port reports this
/// instead, and the check is repeated.
pub(crate) fn expect_ready(address: &str) {
    wait_until("the node answers", || {
        let (status, reasons) = http_get(address, "/readyz");
        assert!(status == 200 || reasons.contains("has not answered"), "{status}: {reasons}");
        status == 200
    });
}

/// Checks that a node is alive. The probe also passes for the first 30 seconds of a hang, so only
/// "ok" shows that the event loop still runs.
fn expect_alive(address: &str) {
    wait_until("the node answers", || {
        let (status, text) = http_get(address, "/livez");
        assert_eq!(status, 200, "{text}");
        assert!(text == "ok\n" || text.contains("has not answered"), "{text}");
        text == "ok\n"
    });
}

/// The metrics of a node with a certificate, because some exist only then.
fn all_metrics() -> String {
    let certs = Certificates::new();
    let node = certs.node("allow").with(json!({"History": {}})).start();
    let mut text = String::new();
    wait_until("the node has a history, and has sent a backup", || {
        certs.https(&node, Some("admin")).get("/v1/backup");
        text = http_get(&node.admin_addr, "/metrics").1;
        text.contains("zabkeeper_history_recording 1\n")
            && text.contains("\nzabkeeper_backup_finished_seconds ")
    });
    text
}

/// The names of all metrics that occur in a text, without the suffixes of histograms.
fn metric_names_in(text: &str) -> BTreeSet<String> {
    let words = text.split(|c: char| !c.is_ascii_alphanumeric() && c != '_');
    let names = words.filter(|word| word.starts_with("zabkeeper_"));
    let strip_suffix = |name: &str| {
        let base =
            ["_bucket", "_sum", "_count"].iter().find_map(|suffix| name.strip_suffix(suffix));
        base.filter(|base| base.ends_with("_seconds")).unwrap_or(name).to_owned()
    };
    names.map(strip_suffix).collect()
}

/// The headings of docs/reference/metrics.md, each with the words that follow `zabkeeper_` in its
/// metrics.
const METRIC_GROUPS: [(&str, &[&str]); 8] = [
    (
        "The ensemble",
        &[
            "ensemble", "role", "serving", "epoch", "members", "follower", "leader", "events",
            "server",
        ],
    ),
    ("The process", &["build", "up", "problem", "turn", "accept", "log"]),
    ("Data, disk and history", &["revision", "state", "session", "disk", "history", "backup"]),
    ("Clients", &["client", "request", "requests"]),
    ("The ZooKeeper port", &["zookeeper"]),
    ("TLS and access control", &["tls", "reload", "audit", "admin"]),
    ("Connections between nodes", &["peer"]),
    ("Votes", &["election"]),
];

fn metric_row(text: &str, name: &str, help: &str) -> String {
    let after = |prefix: String| text.lines().find_map(move |line| line.strip_prefix(&prefix));
    let kind = after(format!("# TYPE {name} ")).unwrap();
    // Without a follower, these have no sample that shows their label.
    let absent = if name.starts_with("zabkeeper_follower_") { "follower=\"\"" } else { "" };
    let sample = after(format!("{name}{{")).unwrap_or(absent);
    let labels = sample.split([',', '}']).filter_map(|label| Some(label.split_once("=\"")?.0));
    let labels = labels.collect::<Vec<_>>().join(",");
    let labels = if labels.is_empty() { labels } else { format!("{{{labels}}}") };
    format!("| `{name}{labels}` | {kind} | {help} |\n")
}

fn metric_tables(text: &str) -> String {
    let mut tables = METRIC_GROUPS.map(|(heading, _)| {
        format!("## {heading}\n\n| metric | type | meaning |\n| --- | --- | --- |\n")
    });
    for line in text.lines().filter_map(|line| line.strip_prefix("# HELP ")) {
        let (name, help) = line.split_once(' ').unwrap();
        let subject = name.split('_').nth(1).unwrap();
        let group = METRIC_GROUPS.iter().position(|(_, subjects)| subjects.contains(&subject));
        tables[group.unwrap_or_else(|| panic!("{name} has no group"))] +=
            &metric_row(text, name, help);
    }
    tables.map(|table| table + "\n").concat()
}

fn close_reason_table() -> String {
    let mut table = "| `reason` of `zabkeeper_zookeeper_closes_total` | meaning |\n".to_owned();
    table += "| --- | --- |\n";
    for info in Counter::ALL.iter().map(|counter| counter.info()) {
        if let Some(reason) = info.name.strip_prefix("zookeeper_close.") {
            table += &format!("| `{reason}` | {} |\n", info.help);
        }
    }
    table
}

#[test]
fn metrics_are_documented_and_alerts_and_charts_use_them() {
    let text = all_metrics();
    let tables = metric_tables(&text);
    let events = text.lines().filter(|line| line.starts_with("zabkeeper_events_total{"));
    let mut list = "The label `event` of `zabkeeper_events_total`:".to_owned();
    for event in events.filter_map(|line| line.split('"').nth(1)) {
        let line = list.rsplit('\n').next().unwrap().len();
        list += &format!("{}`{event}`", if line > 90 { "\n" } else { " " });
    }
    let file = repository_root().join("docs/reference/metrics.md");
    let current = fs::read_to_string(&file).unwrap();
    let (intro, _) = current.split_once("## ").unwrap();
    let expected =
        format!("{intro}{tables}## Values of labels\n\n{list}\n\n{}", close_reason_table());
    if std::env::var_os("UPDATE").is_some() {
        fs::write(&file, &expected).unwrap();
    } else {
        assert_eq!(current, expected, "run this test with UPDATE=1 to write the page again");
    }
    let existing = metric_names_in(&text);
    for name in
        ["contrib/prometheus-alerts.yml", "contrib/grafana-dashboard.json", "docs/monitoring.md"]
    {
        let used = metric_names_in(&fs::read_to_string(repository_root().join(name)).unwrap());
        let missing: Vec<_> = used.difference(&existing).collect();
        assert!(!used.is_empty() && missing.is_empty(), "{name} uses {missing:?}");
    }
}

#[test]
fn the_metrics_name_the_release_and_the_commit() {
    let dev = DevEnsemble::start(&["--nodes", "1"]);
    let (_, metrics) = http_get(dev.admin_addr(0), "/metrics");
    let printed = dev.run(&["--version"]).stdout;
    let words: Vec<_> = printed.trim_end_matches([')', '\n']).split(' ').collect();
    let version = words[1];
    let commit = words.get(3).unwrap_or(&"unknown");
    let line = metrics.lines().find(|line| line.starts_with("zabkeeper_build_info{")).unwrap();
    assert!(line.contains(&format!("version=\"{version}\",commit=\"{commit}\"")), "{line}");
}

#[test]
#[ignore = "needs promtool"]
fn promtool_accepts_the_metrics_and_the_alerts() {
    let metrics = all_metrics();
    let alerts = repository_root().join("contrib/prometheus-alerts.yml");
    let checked = Command::new("promtool").args(["check", "rules"]).arg(alerts).output();
    let checked = checked.expect("promtool is installed");
    assert!(checked.status.success(), "{checked:?}");
    let tests = repository_root().join("cli/tests/alerts.yml");
    let tested = Command::new("promtool").args(["test", "rules"]).arg(tests).output().unwrap();
    assert!(tested.status.success(), "{tested:?}");
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("metrics");
    fs::write(&file, metrics).unwrap();
    let mut check = Command::new("promtool");
    let checked = check.args(["check", "metrics"]).stdin(fs::File::open(file).unwrap()).output();
    let checked = checked.unwrap();
    assert!(checked.status.success() && checked.stderr.is_empty(), "{checked:?}");
}

#[test]
fn epoch_metric_is_absent_before_the_first_epoch() {
    // The second member never replies, so the ensemble does not form.
    let absent = Addresses::reserve();
    let mut node = TestNode::new().with_port(Port::Admin).with(json!({"Peer": [absent.peer()]}));
    node.restart();
    let mut text = String::new();
    wait_until("the node reports its state", || {
        text = http_get(&node.admin_addr, "/metrics").1;
        text.contains("\nzabkeeper_role{")
    });
    assert!(text.contains("\nzabkeeper_serving 0\n"), "{text}");
    assert!(!text.contains("\nzabkeeper_epoch "), "{text}");
}

/// Forwards each connection to the next of these nodes in turn, like a Kubernetes Service.
fn run_round_robin_proxy(listener: TcpListener, nodes: Vec<String>) {
    thread::spawn(move || {
        for (client, node) in listener.incoming().flatten().zip(nodes.iter().cycle()) {
            let Ok(node) = TcpStream::connect(node) else { continue };
            let reverse = (node.try_clone().unwrap(), client.try_clone().unwrap());
            for (mut from, mut to) in [(client, node), reverse] {
                thread::spawn(move || {
                    // An error means that one side has closed the connection.
                    let _ = io::copy(&mut from, &mut to);
                    let _ = to.shutdown(Shutdown::Write);
                });
            }
        }
    });
}

#[test]
fn the_leader_is_found_behind_an_address_that_all_nodes_share() {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let shared_addr = listener.local_addr().unwrap();
    let ips = ["127.0.0.2", "127.0.0.3", "127.0.0.4"];
    run_round_robin_proxy(listener, ips.map(|ip| format!("{ip}:{}", shared_addr.port())).to_vec());
    let mut nodes = ips.map(|ip| {
        let node = TestNode::at(Addresses::reserve().on(ip)).with_port(Port::Admin);
        node.with(json!({"Host": {"RequestAddr": shared_addr, "ListenIp": ip}}))
    });
    let peers = nodes.each_ref().map(|node| node.addresses.peer());
    for node in &mut nodes {
        node.configure(json!({"Peer": peers}));
        node.restart();
    }
    nodes.iter().for_each(TestNode::wait_until_serving);
    for address in nodes.iter().map(|node| &node.admin_addr) {
        assert!(get_json(address, "/v1/status")["leader"].is_string());
        // To answer `safe-to-stop`, a node needs the status of the leader.
        let response = get_json(address, "/v1/safe-to-stop?nodes=n9");
        assert_eq!(response["reason"], "n9 is not a member");
        let output = run(&["status", "--endpoints", &shared_addr.to_string()]);
        assert_eq!(output.exit_code, 0, "{output:#?}");
    }
}

#[test]
fn the_api_works_on_a_node_that_cannot_reach_its_configured_address() {
    // The node listens on another address than the configured one, as behind address translation.
    let mut node = TestNode::at(Addresses::reserve().on("127.0.0.2")).with_port(Port::Admin);
    node.configure(json!({"Host": {"ListenIp": "127.0.0.1"}}));
    let node = node.start();
    let address = node.admin_addr.clone();
    assert_eq!(get_json(&address, "/v1/tasks")["tasks"], json!([]));
    assert_eq!(get_json(&address, "/v1/topology")["confirmed"], true);
    let status = get_json(&address, "/v1/status");
    assert_eq!(status["leader"], "n1", "{status}");
    assert_eq!(status["nodes"].as_array().unwrap().len(), 1, "{status}");
    assert_eq!(status["nodes"][0]["address"], node.endpoint);
}

#[test]
fn a_scrape_includes_the_write_before_it() {
    let dev = DevEnsemble::start(&["--nodes", "1"]);
    let key_count = || {
        let mut count = None;
        wait_until("the node answers", || {
            let metrics = http_get(dev.admin_addr(0), "/metrics").1;
            let line = metrics.lines().find_map(|it| it.strip_prefix("zabkeeper_state_keys "));
            count = line.map(|it| it.parse::<u64>().unwrap());
            count.is_some()
        });
        count.unwrap()
    };
    for key in ["a", "b", "c"] {
        let before = key_count();
        assert_eq!(dev.run(&["set", key, "1"]).exit_code, 0);
        assert_eq!(key_count(), before + 1);
    }
}

#[test]
fn api_responses_match_the_openapi_spec() {
    let dev = DevEnsemble::start(&["--set", "Timeouts.SyncMs=5000"]);
    let address = dev.admin_addr(1).to_owned();
    let spec = get_json(&address, "/v1/openapi.json");
    let mut checked = 0;
    for (path, methods) in spec["paths"].as_object().unwrap() {
        if ["/v1/backup", "/v1/kv/{key}", "/v1/txn", "/v1/sessions"].contains(&path.as_str()) {
            continue;
        }
        let Some(schema) = methods.pointer("/get/responses/200/content/application~1json/schema")
        else {
            // Without a token file, the admin port refuses all changes.
            let method = if methods.get("post").is_some() { "POST" } else { "DELETE" };
            Http::new(&address).request(method, &path.replace("{id}", "1"), b"").expect(403);
            assert_eq!(http_get(&address, &path.replace("{id}", "1")).0, 405, "{path}");
            continue;
        };
        let query = if path.ends_with("safe-to-stop") { "?nodes=n1" } else { "" };
        let value = match path.as_str() {
            // Like a backup, this needs a token, and a local name in `Host`.
            "/v1/top" => {
                Http::new(&address).with_token(&dev.node_token(1)).get(path).expect(200).json()
            }
            _ => get_json(&address, &format!("{path}{query}")),
        };
        for field in schema["required"].as_array().unwrap() {
            assert!(value.get(field.as_str().unwrap()).is_some(), "{path} lacks {field}: {value}");
            checked += 1;
        }
    }
    assert!(checked > 15);
    let script = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/openapi_keys.py");
    let output =
        dev.run(&["lock", "held", "--session", "1m", "--", "python3", "-B", script, &address]);
    assert_eq!(output.stdout, "checked 6 operations\n", "{}", output.stderr);
    for (path, status) in [
        ("/nothing", 404),
        ("/v1/safe-to-stop", 400),
        ("/v1/safe-to-stop?nodes=x", 400),
        ("/v1/topology?wait=soon", 400),
    ] {
        let (actual_status, body) = http_get(&address, path);
        assert_eq!(actual_status, status, "{path}: {body}");
        assert!(serde_json::from_str::<Value>(&body).unwrap()["error"].is_string(), "{body}");
    }
}

#[test]
#[ignore = "needs time"]
fn idle_connection_is_closed_but_outlasts_a_heartbeat_of_ten_seconds() {
    let node = TestNode::new().with_port(Port::Admin).start();
    let mut connection = node.http().connect().unwrap();
    let started_at = Instant::now();
    connection.get("/livez");
    let error = connection.read_line().unwrap_err();
    assert_eq!(error.kind(), io::ErrorKind::UnexpectedEof);
    assert!(started_at.elapsed() > Duration::from_secs(12));
}

#[test]
fn long_poll_returns_at_its_timeout() {
    let dev = DevEnsemble::start(&["--nodes", "1"]);
    let address = dev.admin_addr(0).to_owned();
    let rev = get_json(&address, "/v1/topology")["rev"].as_str().unwrap().to_owned();
    let started_at = Instant::now();
    get_json(&address, "/v1/topology?rev=other&wait=30");
    assert!(
        started_at.elapsed() < Duration::from_secs(30),
        "a different revision must be returned at once"
    );
    let started_at = Instant::now();
    get_json(&address, &format!("/v1/topology?rev={rev}&wait=1"));
    assert!(started_at.elapsed() >= Duration::from_secs(1));
}

#[test]
fn backup_is_refused_for_a_foreign_host_header() {
    let dev = DevEnsemble::start(&["--nodes", "1"]);
    let http = Http::new(dev.admin_addr(0)).with_token(&dev.node_token(0));
    http.with("Host", "localhost:5004").get("/v1/backup").expect(200);
    http.with("Host", "evil.example").get("/v1/backup").expect(403);
}

#[test]
fn broken_and_slow_requests_do_not_disturb_others() {
    let dev = DevEnsemble::start(&["--nodes", "1"]);
    let address = dev.admin_addr(0).to_owned();
    let idle: Vec<_> = (0..40).map(|_| TcpStream::connect(&address).unwrap()).collect();
    let status = |text: &str| Http::new(&address).send_text(text).finish().unwrap().status;
    for text in ["\0\0\0\r\n\r\n", "GET\r\n\r\n", "GET / HTTP/9.9\r\n\r\n"] {
        assert_eq!(status(text), 400, "{text:?}");
    }
    let long = format!("GET /{} HTTP/1.1\r\n\r\n", "x".repeat(20_000));
    assert!((400..500).contains(&status(&long)));
    expect_alive(&address);
    drop(idle);
}

#[test]
fn health_checks_show_a_lost_leader_and_a_lost_majority() {
    let dev = DevEnsemble::start(&[]);
    let is_ready = |index: &usize| http_get(dev.admin_addr(*index), "/readyz").0 == 200;
    let mut status = Value::Null;
    wait_until("all nodes are ready, and one leads", || {
        status = get_json(dev.admin_addr(0), "/v1/status");
        status["leader"].is_string() && (0..3).all(|index| is_ready(&index))
    });
    let leader = (0..3).find(|index| status["leader"] == format!("n{}", index + 1)).unwrap();
    let others: Vec<usize> = (0..3).filter(|index| *index != leader).collect();
    let address = dev.admin_addr(others[0]).to_owned();
    assert_eq!(status["quorum"]["size"], 2, "{status}");
    wait_until("all nodes report their free disk space", || {
        let nodes = get_json(&address, "/v1/status")["nodes"].take();
        (0..3).all(|index| nodes[index]["storage"]["disk_free_bytes"].as_u64() > Some(0))
    });
    let metrics = http_get(&address, "/metrics").1;
    assert!(metrics.contains("\nzabkeeper_client_read_seconds_count 0\n"), "status is no read");
    send_signal(dev.pids()[leader], "KILL");
    wait_until("the others are ready with a new leader", || {
        let status = get_json(&address, "/v1/status");
        let is_replaced = status["leader"] != format!("n{}", leader + 1);
        is_replaced && others.iter().all(is_ready)
    });
    let absent_metric = format!("\nzabkeeper_follower_ready{{follower=\"n{}\"}} 0\n", leader + 1);
    wait_until("the new leader reports the absent member", || {
        others
            .iter()
            .any(|index| http_get(dev.admin_addr(*index), "/metrics").1.contains(&absent_metric))
    });
    send_signal(dev.pids()[others[1]], "KILL");
    // The node may first give another reason, such as catching up with the killed leader.
    wait_until("the last node reports the lost majority", || {
        let (status, reasons) = http_get(&address, "/readyz");
        status == 503 && reasons.contains("no leader: waits for")
    });
    expect_alive(&address);
}

#[test]
#[ignore = "needs time"]
fn a_supervisor_drives_an_ensemble_through_the_api_alone() {
    let script = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/supervisor.py");
    let program = zabkeeper_command(&[]).get_program().to_owned();
    let output = Command::new("python3").arg(script).arg(program).output();
    let output = output.expect("python3 is installed");
    let out = String::from_utf8_lossy(&output.stdout);
    let err = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{out}\n{err}");
    assert!(out.ends_with("cancelled a change\nstopped all nodes\n"), "{out}");
}
