//! Runs `zabkeeper bench` with real nodes, and checks its output.

use crate::cli_support::{
    DevEnsemble, LONG_NODE_TIMEOUTS, TestProcess, is_alive, run, run_with_input, to_run_output,
    wait_until, zabkeeper_command,
};
use crate::support::{Addresses, unused_addr};
use serde_json::Value;
use std::assert_matches;

/// Runs `bench`, and returns its exit code and its output, which must be one JSON object.
fn run_bench(args: &[&str]) -> (i32, Value) {
    let output = to_run_output(&run_with_input(
        zabkeeper_command(&["bench"]).args(args).args(["--output", "json"]),
        b"",
    ));
    let json = serde_json::from_str(&output.stdout);
    (output.exit_code, json.unwrap_or_else(|error| panic!("{error}: {output:#?}")))
}

fn to_u64(json: &Value) -> u64 {
    json.as_u64().unwrap_or_else(|| panic!("{json} is no number"))
}

/// The number of requests in a histogram.
fn histogram_count(latency: &Value) -> u64 {
    let buckets = latency["histogram"].as_array().expect("a histogram");
    buckets.iter().map(|bucket| to_u64(&bucket[1])).sum()
}

/// Checks that the fields of a measurement are consistent, and returns its number of requests.
fn check_measurement(json: &Value) -> u64 {
    let ops = to_u64(&json["ops"]);
    assert_eq!(ops, histogram_count(&json["latency"]["all"]), "{json}");
    let errors = json["errors"].as_object().expect("errors");
    assert!(errors.values().all(|count| to_u64(count) == 0), "{json}");
    let seconds = to_u64(&json["micros"]) as f64 / 1e6;
    let per_second = json["per_second"].as_f64().expect("a number");
    assert!((per_second - ops as f64 / seconds).abs() < 0.1, "{json}");
    let all = &json["latency"]["all"];
    let percentiles = ["p50", "p90", "p99", "p99_9", "max"].map(|name| to_u64(&all[name]));
    assert!(percentiles.is_sorted(), "{json}");
    ops
}

#[test]
fn a_closed_loop_counts_every_write_once() {
    let dev = DevEnsemble::start(&LONG_NODE_TIMEOUTS);
    let endpoints = dev.endpoints();
    let current_revision = || to_u64(&dev.run_json(&["get", "/"])["revision"]);
    let before = current_revision();
    let mut command = zabkeeper_command(&[
        "bench",
        "--endpoints",
        endpoints,
        "--keys",
        "50",
        "--warmup",
        "0",
        "--duration",
        "1h",
        "--connections",
        "4",
        "--outstanding",
        "3",
        "--target",
        "leader",
    ]);
    let mut process = TestProcess::start(command.args(["--output", "json"]));
    // A stalled disk could take up all of a fixed duration.
    wait_until("it has measured some writes", || current_revision() >= before + 200);
    process.signal("TERM");
    let json: Value = serde_json::from_str(&process.wait_for_line(|_| true)).expect("JSON");
    assert_eq!(process.wait_for_exit(), Some(0), "{json}");
    let ops = check_measurement(&json);
    let after = current_revision();
    // The revision also counts the writes that are not measured: 50 to create the keys, and those
    // that were still unanswered at the end.
    assert!(after - before >= ops + 50, "{before} {after} {json}");
    assert_eq!(dev.run(&["get", "bench/49", "--output", "json"]).exit_code, 0);
    assert_eq!(dev.run(&["get", "bench/50"]).exit_code, 1);
}

#[test]
fn open_loop_keeps_its_rate_and_reads_plus_writes_add_up() {
    let dev = DevEnsemble::start(&LONG_NODE_TIMEOUTS);
    let (code, json) = run_bench(&[
        "--endpoints",
        dev.endpoints(),
        "--keys",
        "50",
        "--warmup",
        "0",
        "--duration",
        "1s",
        "--load",
        "mixed",
        "--write-share",
        "0.5",
        "--rate",
        "400",
    ]);
    assert_eq!(code, 0, "{json}");
    let ops = check_measurement(&json);
    let count_of = |name: &str| histogram_count(&json["latency"][name]);
    assert_eq!(count_of("reads") + count_of("writes"), ops);
    // The number of requests that become due during the measurement, at 400 requests per second.
    // The schedule starts just before the measurement. The margin allows for 100 ms between them.
    let scheduled = 400 * to_u64(&json["micros"]) / 1_000_000;
    assert!((scheduled - 1..=scheduled + 42).contains(&(ops + to_u64(&json["backlog"]))), "{json}");
}

#[test]
fn local_ensemble_is_measured_and_stopped() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let ports = Addresses::reserve();
    let base_port = ports.base_port.to_string();
    let args = [
        "--local",
        "3",
        "--base-port",
        &base_port,
        "--data-dir",
        dir.path().to_str().expect("UTF-8"),
        "--keys",
        "50",
        "--warmup",
        "100ms",
        "--duration",
        "300ms",
        "--load",
        "local-read",
    ];
    let (code, json) = run_bench(&[&args[..], &LONG_NODE_TIMEOUTS].concat());
    assert_eq!(code, 0, "{json}");
    check_measurement(&json);
    let nodes = json["nodes"].as_array().expect("nodes");
    assert_eq!(nodes.len(), 3);
    assert!(nodes.iter().all(|node| to_u64(&node["rss"]) > 1 << 20), "{json}");
    assert!(json["nodes_cpu_per_op"].as_f64().expect("a number") > 0.0, "{json}");
    // `dev` can start with the same data directory and ports only if all processes of `bench` have
    // ended.
    let dev = DevEnsemble::start(&["--data-dir", dir.path().to_str().expect("UTF-8")]);
    assert_eq!(dev.run(&["get", "bench/49", "--output", "json"]).exit_code, 0);
}

#[test]
#[ignore = "needs time"]
fn zookeeper_ports_of_a_local_ensemble_are_measured() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let data_dir = dir.path().to_str().expect("UTF-8");
    let ports = Addresses::reserve();
    let base_port = ports.base_port.to_string();
    let local = ["--zookeeper", "--local", "3", "--data-dir", data_dir, "--base-port", &base_port];
    let short_run = ["--keys", "50", "--warmup", "50ms", "--duration", "500ms"];
    // The second run finds the keys of the first one, whose values have another size.
    for load in [
        ["--load", "mixed", "--value-size", "7", "--target", "spread"],
        ["--load", "local-read", "--value-size", "9", "--target", "leader"],
    ] {
        let (code, json) = run_bench(&[&local[..], &short_run, &load].concat());
        assert_eq!(code, 0, "{json}");
        assert!(check_measurement(&json) > 0, "{json}");
        assert_eq!(json["protocol"], "zookeeper");
        assert_eq!(json["nodes"].as_array().expect("nodes").len(), 3);
    }
    let dev = DevEnsemble::start(&["--data-dir", data_dir]);
    assert_eq!(dev.run(&["get", "bench/49", "--output", "json"]).exit_code, 0);
}

#[test]
fn wrong_zookeeper_hosts_are_explained() {
    let closed_port = unused_addr();
    let cases: [(&[&str], i32, &str); 4] = [
        (&["--zookeeper"], 2, "or --local 3"),
        (&["--zookeeper", &closed_port, "--local", "1"], 2, "omit the hosts"),
        (&["--zookeeper", &closed_port, "--endpoints", &closed_port], 2, "--endpoints"),
        (&["--zookeeper", &closed_port], 3, "needs ZooKeeperAddr"),
    ];
    for (args, exit_code, remedy) in cases {
        let output = run(&[&["bench"], args].concat());
        assert_eq!(output.exit_code, exit_code, "{output:#?}");
        assert!(output.stderr.contains(remedy), "{output:#?}");
    }
}

#[test]
fn a_closed_loop_is_measured_with_each_number_of_connections() {
    let dev = DevEnsemble::start(&["--nodes", "1"]);
    let args = "bench --load local-read --keys 5 --warmup 0 --duration 100ms -c 1,2 --output json";
    let output = dev.run(&args.split(' ').collect::<Vec<_>>());
    assert_eq!(output.exit_code, 0, "{output:#?}");
    let mut connections = Vec::new();
    for line in output.stdout.lines() {
        let measurement: Value = serde_json::from_str(line).expect("JSON");
        connections.push(to_u64(&measurement["connections"]));
    }
    assert_eq!(connections, [1, 2]);
}

#[test]
fn a_plot_has_a_point_for_each_measurement_and_percentile() {
    let dev = DevEnsemble::start(&LONG_NODE_TIMEOUTS);
    let dir = tempfile::tempdir().expect("a temporary directory");
    let file = dir.path().join("curve.svg");
    let plot = file.to_str().expect("UTF-8");
    // An open loop also measures late answers, so a stalled disk leaves no measurement empty.
    let short_run =
        ["--keys", "50", "--warmup", "50ms", "--duration", "200ms", "--rate", "200,400"];
    let output = dev.run(&[&["bench", "--plot", plot][..], &short_run].concat());
    assert_eq!(output.exit_code, 0, "{output:#?}");
    let svg = std::fs::read_to_string(&file).expect("a plot");
    assert_eq!(svg.matches("<circle").count(), 6, "{svg}");
    assert!(svg.starts_with("<svg ") && svg.ends_with("</svg>\n"), "{svg}");
    assert_eq!(dev.run(&["bench", "--plot", "/nowhere/curve.svg"]).exit_code, 2);
}

#[test]
fn a_signal_ends_the_bench_and_its_nodes() {
    let mut process =
        TestProcess::start(&mut zabkeeper_command(&["bench", "--local", "3", "--keys", "50"]));
    let mut children = Vec::new();
    let bench_pid = process.child.id();
    wait_until("the nodes run", || {
        let list = std::fs::read_to_string(format!("/proc/{bench_pid}/task/{bench_pid}/children"));
        children = list.unwrap_or_default().split(' ').filter_map(|p| p.parse().ok()).collect();
        children.len() == 3
    });
    process.signal("INT");
    // The exit code depends on when the signal arrives: 1 before the load starts, 3 before the
    // first request has a result, and 0 later.
    let code = process.wait_for_exit();
    assert_matches!(code, Some(0 | 1 | 3));
    assert!(children.iter().all(|&pid| !is_alive(pid)), "{children:?}");
}

#[test]
fn unanswered_requests_set_the_exit_code() {
    let dev = DevEnsemble::start(&[]);
    let pids = dev.pids();
    let args = [
        "bench",
        "--endpoints",
        dev.endpoints(),
        "--keys",
        "50",
        "--duration",
        "60s",
        "--output",
        "json",
    ];
    let mut process = TestProcess::start(&mut zabkeeper_command(&args));
    // The keys are created first, with version 0. A higher version shows that the load has started.
    wait_until("it measures", || {
        let output = dev.run(&["get", "bench/49", "--output", "json"]);
        output.exit_code == 0 && !output.stdout.contains("\"version\":0")
    });
    for pid in &pids[..2] {
        crate::cli_support::send_signal(*pid, "KILL");
    }
    // Without a majority, requests are refused or have an unknown result.
    wait_until("a write is refused", || {
        dev.run(&["add", "x", "1", "--timeout", "1s"]).exit_code == 3
    });
    process.signal("TERM");
    let line = process.wait_for_line(|_| true);
    let json: Value = serde_json::from_str(&line).expect("one JSON object");
    let errors = &json["errors"];
    let unknown = to_u64(&errors["unknown"]) + to_u64(&errors["lost"]);
    assert!(unknown + to_u64(&errors["refused"]) > 0, "{json}");
    assert_eq!(process.wait_for_exit(), Some(if unknown > 0 { 4 } else { 3 }), "{json}");
}

#[test]
#[ignore = "needs time"]
fn failover_bench_reports_the_write_gap_of_each_round() {
    for fault in ["kill", "pause"] {
        let (code, json) = run_bench(&["failover", "--times", "2", "--how", fault, "-c", "4"]);
        assert_eq!(code, 0, "{json}");
        let rounds = json["rounds"].as_array().expect("rounds");
        assert_eq!(rounds.len(), 2, "{json}");
        let gaps: Vec<_> = rounds.iter().map(|round| to_u64(&round["next_write"])).collect();
        assert_eq!(to_u64(&json["min"]), *gaps.iter().min().expect("rounds"), "{json}");
        assert_eq!(to_u64(&json["max"]), *gaps.iter().max().expect("rounds"), "{json}");
        assert!((1..60_000_000).contains(&gaps[0]), "{json}");
    }
}
