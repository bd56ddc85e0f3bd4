//! Tests the admin port of running nodes: metrics, health checks, the API and the status page.

use crate::cli_support::{Dev, LONG, Process, eventually, free_port, run, signal, zabkeeper};
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::fs;
use std::io::{self, Read, Write};
use std::net::{Shutdown, TcpListener, TcpStream, UdpSocket};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::thread;
use std::time::{Duration, Instant};

fn repository() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("..")
}

/// Sends a request. Returns the status code, the head and the body of the response.
pub(crate) fn request(address: &str, text: &str) -> (u16, String, String) {
    let mut stream = TcpStream::connect(address).unwrap();
    stream.set_read_timeout(Some(LONG)).unwrap();
    stream.write_all(text.as_bytes()).unwrap();
    let mut answer = String::new();
    stream.read_to_string(&mut answer).unwrap();
    let (head, body) = answer.split_once("\r\n\r\n").unwrap_or((&answer, ""));
    let status = head.split(' ').nth(1).and_then(|code| code.parse().ok()).unwrap_or(0);
    (status, head.to_owned(), body.to_owned())
}

fn call(address: &str, method: &str, path: &str) -> (u16, String) {
    let head = format!("{method} {path} HTTP/1.1\r\nHost: node\r\nConnection: close\r\n\r\n");
    let (status, _, body) = request(address, &head);
    (status, body)
}

pub(crate) fn get(address: &str, path: &str) -> (u16, String) {
    call(address, "GET", path)
}

fn json(address: &str, path: &str) -> Value {
    let (status, body) = get(address, path);
    assert_eq!(status, 200, "{path}: {body}");
    serde_json::from_str(&body).unwrap()
}

/// The address of a node's admin port.
pub(crate) fn admin(dev: &Dev, index: usize) -> String {
    let url = dev.ready["nodes"][index]["admin"].as_str().unwrap();
    url.trim_start_matches("http://").trim_end_matches('/').to_owned()
}

/// Starts a node with this configuration. Returns the node and the address of its admin port.
fn start(dir: &Path, host: &Value, peers: &Value) -> (Process, String) {
    let address = format!("127.0.0.1:{}", free_port());
    let config = json!({"Host": host, "Peer": peers, "DataDir": "data", "AdminAddr": address});
    fs::create_dir(dir).unwrap();
    let file = dir.join("zabkeeper.json");
    fs::write(&file, config.to_string()).unwrap();
    let node = Process::start(zabkeeper(&["server", "--config"]).arg(file));
    node.line(|line| line.starts_with("ready "));
    (node, address)
}

/// The names of all metrics that occur in a text, without the suffixes of histograms.
fn metrics_in(text: &str) -> BTreeSet<String> {
    let words = text.split(|c: char| !c.is_ascii_alphanumeric() && c != '_');
    let names = words.filter(|word| word.starts_with("zabkeeper_"));
    let plain = |name: &str| {
        let base = ["_bucket", "_sum", "_count"].iter().find_map(|end| name.strip_suffix(end));
        base.filter(|base| base.ends_with("_seconds")).unwrap_or(name).to_owned()
    };
    names.map(plain).collect()
}

#[test]
fn metrics_are_documented_and_alerts_and_charts_use_them() {
    let dev = Dev::start(&["--nodes", "1"]);
    let (_, text) = get(&admin(&dev, 0), "/metrics");
    let mut rows = String::new();
    for line in text.lines().filter_map(|line| line.strip_prefix("# HELP ")) {
        let (name, help) = line.split_once(' ').unwrap();
        rows += &format!("| `{name}` | {help} |\n");
    }
    let events = text.lines().filter(|line| line.starts_with("zabkeeper_events_total{"));
    let mut list = "Events:".to_owned();
    for event in events.filter_map(|line| line.split('"').nth(1)) {
        let line = list.rsplit('\n').next().unwrap().len();
        list += &format!("{}`{event}`", if line > 90 { "\n" } else { " " });
    }
    let file = repository().join("docs/metrics.md");
    let present = fs::read_to_string(&file).unwrap();
    let (intro, _) = present.split_once("| metric |").unwrap();
    let wanted = format!("{intro}| metric | meaning |\n| --- | --- |\n{rows}\n{list}\n");
    if std::env::var_os("UPDATE").is_some() {
        fs::write(&file, &wanted).unwrap();
    } else {
        assert_eq!(present, wanted, "run this test with UPDATE=1 to write docs/metrics.md again");
    }
    let existing = metrics_in(&text);
    for name in
        ["contrib/prometheus-alerts.yml", "contrib/grafana-dashboard.json", "docs/monitoring.md"]
    {
        let used = metrics_in(&fs::read_to_string(repository().join(name)).unwrap());
        let missing: Vec<_> = used.difference(&existing).collect();
        assert!(!used.is_empty() && missing.is_empty(), "{name} uses {missing:?}");
    }
}

#[test]
fn the_metrics_name_the_release_and_the_commit() {
    let dev = Dev::start(&["--nodes", "1"]);
    let (_, metrics) = get(&admin(&dev, 0), "/metrics");
    let printed = dev.run(&["--version"]).out;
    let words: Vec<_> = printed.trim_end_matches([')', '\n']).split(' ').collect();
    let (version, commit) = (words[1], words.get(3).unwrap_or(&"unknown"));
    let line = metrics.lines().find(|line| line.starts_with("zabkeeper_build_info{")).unwrap();
    assert!(line.contains(&format!("version=\"{version}\",commit=\"{commit}\"")), "{line}");
}

#[test]
#[ignore = "needs promtool"]
fn promtool_accepts_the_metrics_and_the_alerts() {
    let dev = Dev::start(&["--nodes", "1"]);
    let (_, metrics) = get(&admin(&dev, 0), "/metrics");
    let alerts = repository().join("contrib/prometheus-alerts.yml");
    let checked = Command::new("promtool").args(["check", "rules"]).arg(alerts).output();
    let checked = checked.expect("promtool is installed");
    assert!(checked.status.success(), "{checked:?}");
    let tests = repository().join("cli/tests/alerts.yml");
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
fn a_node_without_an_epoch_reports_none() {
    let dir = tempfile::tempdir().unwrap();
    // The second member never replies, so the ensemble does not form.
    let votes = UdpSocket::bind("127.0.0.1:0").unwrap();
    let messages = TcpListener::bind("127.0.0.1:0").unwrap();
    let silent = json!([{
        "ElectionAddr": votes.local_addr().unwrap(),
        "MessageAddr": messages.local_addr().unwrap(),
    }]);
    let [election, message, request] = [(); 3].map(|()| format!("127.0.0.1:{}", free_port()));
    let host = json!({"ElectionAddr": election, "MessageAddr": message, "RequestAddr": request});
    let (_node, address) = start(&dir.path().join("1"), &host, &silent);
    let mut text = String::new();
    eventually("the node reports its state", || {
        text = get(&address, "/metrics").1;
        text.contains("\nzabkeeper_role{")
    });
    assert!(text.contains("\nzabkeeper_serving 0\n"), "{text}");
    assert!(!text.contains("\nzabkeeper_epoch "), "{text}");
}

/// Forwards each connection to the next of these nodes in turn, like a Kubernetes Service.
fn share(listener: TcpListener, nodes: Vec<String>) {
    thread::spawn(move || {
        for (client, node) in listener.incoming().flatten().zip(nodes.iter().cycle()) {
            let Ok(node) = TcpStream::connect(node) else { continue };
            let back = (node.try_clone().unwrap(), client.try_clone().unwrap());
            for (mut from, mut to) in [(client, node), back] {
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
    let dir = tempfile::tempdir().unwrap();
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let shared = listener.local_addr().unwrap();
    let ips = ["127.0.0.2", "127.0.0.3", "127.0.0.4"];
    share(listener, ips.map(|ip| format!("{ip}:{}", shared.port())).to_vec());
    let peers = ips.map(|ip| {
        let [election, message] = [(); 2].map(|()| format!("{ip}:{}", free_port()));
        json!({"ElectionAddr": election, "MessageAddr": message})
    });
    let all = json!(peers);
    let start = |(ip, mut host): (&str, Value)| {
        host["RequestAddr"] = json!(shared);
        host["ListenIp"] = json!(ip);
        start(&dir.path().join(ip), &host, &all)
    };
    let nodes: Vec<_> = ips.into_iter().zip(peers).map(start).collect();
    eventually("all nodes are ready", || {
        nodes.iter().all(|(_, address)| get(address, "/readyz").0 == 200)
    });
    for (_, address) in &nodes {
        assert!(json(address, "/v1/status")["leader"].is_string());
        // To answer `safe-to-stop`, a node needs the status of the leader.
        let answer = json(address, "/v1/safe-to-stop?nodes=n9");
        assert_eq!(answer["reason"], "n9 is not a member");
        let ran = run(&["status", "--endpoints", &shared.to_string()]);
        assert_eq!(ran.code, 0, "{ran:#?}");
    }
}

#[test]
fn the_api_works_on_a_node_that_cannot_reach_its_configured_address() {
    let dir = tempfile::tempdir().unwrap();
    // The node listens on another address than the configured one, as behind address translation.
    let addr = || format!("127.0.0.2:{}", free_port());
    let host = json!({
        "ElectionAddr": addr(), "MessageAddr": addr(), "RequestAddr": addr(),
        "ListenIp": "127.0.0.1",
    });
    let (_node, admin) = start(&dir.path().join("n1"), &host, &json!([]));
    assert_eq!(json(&admin, "/v1/tasks")["tasks"], json!([]));
    assert_eq!(json(&admin, "/v1/topology")["confirmed"], true);
    let status = json(&admin, "/v1/status");
    assert_eq!(status["leader"], "n1", "{status}");
    assert_eq!(status["nodes"].as_array().unwrap().len(), 1, "{status}");
    assert_eq!(status["nodes"][0]["address"], host["RequestAddr"]);
}

#[test]
fn api_answers_match_the_description() {
    let dev = Dev::start(&[]);
    let address = admin(&dev, 1);
    let described = json(&address, "/v1/openapi.json");
    let mut checked = 0;
    for (path, methods) in described["paths"].as_object().unwrap() {
        if path == "/v1/backup" {
            continue;
        }
        let Some(answer) = methods.pointer("/get/responses/200/content/application~1json/schema")
        else {
            // Without a token file, the admin port refuses all changes.
            let method = if methods.get("post").is_some() { "POST" } else { "DELETE" };
            assert_eq!(call(&address, method, &path.replace("{id}", "1")).0, 403, "{path}");
            assert_eq!(get(&address, &path.replace("{id}", "1")).0, 405, "{path}");
            continue;
        };
        let query = if path.ends_with("safe-to-stop") { "?nodes=n1" } else { "" };
        let value = json(&address, &format!("{path}{query}"));
        for field in answer["required"].as_array().unwrap() {
            assert!(value.get(field.as_str().unwrap()).is_some(), "{path} lacks {field}: {value}");
            checked += 1;
        }
    }
    assert!(checked > 15);
    for (path, status) in [
        ("/nothing", 404),
        ("/v1/safe-to-stop", 400),
        ("/v1/safe-to-stop?nodes=x", 400),
        ("/v1/topology?wait=soon", 400),
    ] {
        let (found, body) = get(&address, path);
        assert_eq!(found, status, "{path}: {body}");
        assert!(serde_json::from_str::<Value>(&body).unwrap()["error"].is_string(), "{body}");
    }
}

#[test]
fn a_waiting_request_returns_when_the_time_is_up() {
    let dev = Dev::start(&["--nodes", "1"]);
    let address = admin(&dev, 0);
    let rev = json(&address, "/v1/topology")["rev"].as_str().unwrap().to_owned();
    let begun = Instant::now();
    json(&address, "/v1/topology?rev=other&wait=30");
    assert!(begun.elapsed() < Duration::from_secs(15), "a different revision is news");
    let begun = Instant::now();
    json(&address, &format!("/v1/topology?rev={rev}&wait=1"));
    assert!(begun.elapsed() >= Duration::from_secs(1));
}

#[test]
fn a_foreign_web_page_gets_no_backup() {
    let dev = Dev::start(&["--nodes", "1"]);
    let address = admin(&dev, 0);
    let ask = |host: &str| {
        let head = format!("GET /v1/backup HTTP/1.1\r\nHost: {host}\r\nConnection: close\r\n\r\n");
        let mut stream = TcpStream::connect(&address).unwrap();
        stream.write_all(head.as_bytes()).unwrap();
        let mut answer = Vec::new();
        stream.read_to_end(&mut answer).unwrap();
        String::from_utf8_lossy(&answer[..12]).into_owned()
    };
    assert_eq!(ask("localhost:5004"), "HTTP/1.1 200");
    assert_eq!(ask("evil.example"), "HTTP/1.1 403");
}

#[test]
fn broken_and_slow_requests_do_not_disturb_others() {
    let dev = Dev::start(&["--nodes", "1"]);
    let address = admin(&dev, 0);
    let idle: Vec<_> = (0..40).map(|_| TcpStream::connect(&address).unwrap()).collect();
    for text in ["\0\0\0\r\n\r\n", "GET\r\n\r\n", "GET / HTTP/9.9\r\n\r\n"] {
        assert_eq!(request(&address, text).0, 400, "{text:?}");
    }
    let long = format!("GET /{} HTTP/1.1\r\n\r\n", "x".repeat(20_000));
    assert!((400..500).contains(&request(&address, &long).0));
    assert_eq!(get(&address, "/livez"), (200, "ok\n".to_owned()));
    drop(idle);
}

/// Returns the status page as a browser renders it.
fn page(address: &str) -> String {
    let dir = tempfile::tempdir().unwrap();
    let shown = Command::new("chromium")
        .args(["--headless", "--no-sandbox", "--disable-gpu", "--virtual-time-budget=5000"])
        .arg(format!("--user-data-dir={}", dir.path().display()))
        .args(["--dump-dom", &format!("http://{address}/")])
        .output();
    String::from_utf8_lossy(&shown.expect("chromium is installed").stdout).into_owned()
}

#[test]
fn health_checks_show_a_lost_leader_and_a_lost_majority() {
    lose_leader_and_majority(|_| None);
}

#[test]
#[ignore = "needs chromium"]
fn the_page_shows_a_lost_leader() {
    lose_leader_and_majority(|address| Some(page(address)));
}

/// `page` returns the rendered status page, if the test checks it.
fn lose_leader_and_majority(page: impl Fn(&str) -> Option<String>) {
    let dev = Dev::start(&[]);
    let is_ready = |index: &usize| get(&admin(&dev, *index), "/readyz").0 == 200;
    eventually("all nodes are ready", || (0..3).all(|index| is_ready(&index)));
    let status = json(&admin(&dev, 0), "/v1/status");
    let leader = (0..3).find(|index| status["leader"] == format!("n{}", index + 1)).unwrap();
    let others: Vec<usize> = (0..3).filter(|index| *index != leader).collect();
    let address = admin(&dev, others[0]);
    if let Some(shown) = page(&address) {
        let summary = format!("n{} leads. All 3 nodes serve clients.", leader + 1);
        assert!(shown.contains(&summary), "{shown}");
    }
    signal(dev.pids()[leader], "KILL");
    eventually("the others are ready with a new leader", || {
        let status = json(&address, "/v1/status");
        let is_replaced = status["leader"] != format!("n{}", leader + 1);
        is_replaced && others.iter().all(is_ready)
    });
    let absent = format!("\nzabkeeper_follower_ready{{follower=\"n{}\"}} 0\n", leader + 1);
    eventually("the new leader reports the absent member", || {
        others.iter().any(|index| get(&admin(&dev, *index), "/metrics").1.contains(&absent))
    });
    if let Some(shown) = page(&address) {
        assert!(shown.contains("leads. 2 of 3 nodes serve clients."), "{shown}");
        assert!(shown.contains("no answer"), "{shown}");
    }
    signal(dev.pids()[others[1]], "KILL");
    eventually("the last node is not ready", || get(&address, "/readyz").0 == 503);
    let (_, reasons) = get(&address, "/readyz");
    assert!(reasons.contains("no leader: waits for"), "{reasons}");
    assert_eq!(get(&address, "/livez"), (200, "ok\n".to_owned()));
}

#[test]
fn a_supervisor_drives_an_ensemble_through_the_api_alone() {
    let script = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/supervisor.py");
    let program = zabkeeper(&[]).get_program().to_owned();
    let ran = Command::new("python3").arg(script).arg(program).output();
    let ran = ran.expect("python3 is installed");
    let (out, err) = (String::from_utf8_lossy(&ran.stdout), String::from_utf8_lossy(&ran.stderr));
    assert!(ran.status.success(), "{out}\n{err}");
    assert!(out.ends_with("cancelled a change\nstopped all nodes\n"), "{out}");
}
