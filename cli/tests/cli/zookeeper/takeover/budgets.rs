//! The budgets for clients follow the machine, and fit into it together.

use super::machine::{Machine, machines};
use crate::cli_support::{wait_until, wrap_command};
use crate::support::Port;
use crate::zookeeper_client::{ZkClient, create_request};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use serde_json::json;
use std::assert_matches;
use std::{fs, iter};
use zabkeeper_zookeeper::client::{CreateFlags, Request, Response, SetWatches};

const MIB: u64 = 1 << 20;

/// The kernel refuses allocations beyond this memory, which ends the node.
fn start_within(machine: &mut Machine, memory_mib: u64, descriptors: u64) {
    let script =
        format!("ulimit -d {} && ulimit -n {descriptors} && exec \"$@\"", memory_mib << 10);
    let server = machine.node.server_command(&["--config", &machine.node.config_file]);
    machine.node.spawn_command(wrap_command(&["sh", "-c", &script, "sh"], &server));
    machine.node.wait_until_ready();
    wait_until("the node serves", || machine.word("isro") == "rw");
}

/// Sets watches on paths of 100 bytes.
fn watch_request(count: usize) -> Request {
    let exists = (0..count).map(|index| format!("/{index:099}")).collect();
    Request::SetWatches(SetWatches { exists, ..SetWatches::default() })
}

#[test]
#[ignore = "needs time"]
fn budgets_follow_the_machine_unless_they_are_set() {
    let small_budgets =
        json!({"Limits": {"ClientsBytes": 64 * MIB}, "ZooKeeper": {"WatchBytes": 256 * MIB}});
    for (memory_mib, descriptors, line, mut settings, (buffer_mib, watch_mib, connections)) in [
        (256, 16_384, "", json!({}), (32, 32, 4096)),
        (1024, 16_384, "maxCnxns=0", json!({}), (128, 128, 8192)),
        (3072, 16_384, "", json!({}), (384, 384, 15_600)),
        (3072, 16_384, "", json!({"AdminKeyApi": true}), (384, 384, 14_576)),
        (3072, 4400, "", json!({}), (384, 384, 4096)),
        (3072, 16_384, "maxCnxns=4096", json!({}), (384, 384, 4096)),
        (3072, 16_384, "", json!({"Limits": {"clients": 4096}}), (384, 384, 4096)),
        (3072, 16_384, "", small_budgets, (64, 256, 4096)),
    ] {
        let [mut machine] = machines();
        machine.append(line);
        settings["AdminAddr"] = machine.node.admin_addr.as_str().into();
        machine.node.write("settings.json", &settings.to_string());
        start_within(&mut machine, memory_mib, descriptors);
        let node = &machine.node;
        node.wait_for_log(&[&format!(" {} bytes for clients", buffer_mib * MIB)]);
        node.wait_for_log(&[&format!(" {} bytes for watches", watch_mib * MIB)]);
        let conf = machine.word("conf");
        assert!(conf.contains(&format!("maxClientCnxns={}\n", connections / 16 * 15)), "{conf}");
        assert!(!node.log().contains("clients may connect"), "{}", node.log());
    }
}

#[test]
#[ignore = "needs time"]
fn advice_after_an_oversized_reply_helps_and_keeps_the_budget() {
    const BUDGET_BYTES: u64 = 512 * MIB;
    let get_data = Request::GetData { path: "/a".into(), watch: false };
    let multi_read = Request::MultiRead(vec![get_data; 60]);
    for (limits, is_answered) in [(json!({}), false), (json!({"ClientsBytes": BUDGET_BYTES}), true)]
    {
        let [mut machine] = machines();
        let settings = json!({"Limits": limits, "AdminAddr": machine.node.admin_addr});
        machine.node.write("settings.json", &settings.to_string());
        start_within(&mut machine, 4096, 1024);
        machine.node.wait_for_log(&[&format!(" {BUDGET_BYTES} bytes for clients")]);
        let mut client = ZkClient::connect(machine.node.addr(Port::ZooKeeper));
        client.create("/a", &vec![0; 900_000], CreateFlags::Persistent);
        if is_answered {
            assert!(!matches!(client.call(&multi_read), Response::Error(_)));
        } else {
            assert_eq!(client.try_call(&multi_read), None);
            machine.node.wait_for_log(&[&format!("set Limits.ClientsBytes to {BUDGET_BYTES},")]);
            wait_until("the metric counts it", || {
                machine.node.metric("zookeeper_reply_too_large_total") == 1
            });
        }
    }
}

#[test]
fn node_holds_as_many_watches_as_its_remark_says() {
    let [mut machine] = machines();
    machine.set(json!({"ZooKeeper": {"WatchBytes": MIB}}));
    let remarks = machine.run(&["server", "--check", "--log=info", "--config"]).stderr;
    assert!(remarks.contains("up to 2702 watches on paths of 100 bytes"), "{remarks}");
    start_within(&mut machine, 512, 1024);
    let mut client = ZkClient::connect(machine.node.addr(Port::ZooKeeper));
    assert_eq!(client.call(&watch_request(2702)), Response::Empty);
    assert_eq!(machine.node.metric("zookeeper_watches"), 2702);
    client.try_call(&watch_request(2750));
    assert_eq!(client.try_call(&Request::Ping), None);
}

#[test]
#[ignore = "needs minutes"]
fn node_in_512_mib_survives_with_all_budgets_full() {
    let maximum = getrlimit(Resource::Nofile).maximum;
    setrlimit(Resource::Nofile, Rlimit { current: maximum, maximum }).unwrap();
    let [mut machine] = machines();
    machine.append("maxClientCnxns=4096\nminSessionTimeout=900000\nmaxSessionTimeout=900000");
    start_within(&mut machine, 512, 8192);
    let (node, addr) = (&machine.node, machine.node.addr(Port::ZooKeeper));

    let mut writer = ZkClient::connect(&addr);
    let mut clients = Vec::from_iter(iter::from_fn(|| ZkClient::try_connect(&addr)));
    assert!((4090..4096).contains(&clients.len()), "{}", clients.len());
    let (readers, others) = clients.split_at_mut(150);

    for client in &mut others[..172] {
        assert_eq!(client.call(&watch_request(1000)), Response::Empty);
    }

    // A write to a full tree closes its connection.
    let value = vec![7; 500_000];
    for index in 0.. {
        let create = create_request(&format!("/{index}"), &value, CreateFlags::Persistent);
        let Some(response) = writer.try_call(&create) else { break };
        assert_matches!(response, Response::Created(..));
    }
    let _last_client = writer.resume_at(&addr).unwrap();

    let reads = (0..20).map(|index| Request::GetData { path: format!("/{index}"), watch: false });
    let reads = Vec::from_iter(reads);
    for reader in readers {
        reader.send(&reads);
    }
    wait_until("unread replies fill the buffers", || node.metric("client_greedy_total") > 0);

    assert!(node.metric("state_memory_bytes") > 512 * MIB / 3 - 2 * MIB);
    assert!(node.metric("zookeeper_watch_memory_bytes") > 63 * MIB);
    let delete = Request::Delete { path: "/100".into(), version: -1 };
    assert_eq!(others[0].call(&delete), Response::Empty);
    for client in others {
        assert_eq!(client.call(&Request::Ping), Response::Empty);
    }
    let status = fs::read_to_string(format!("/proc/{}/status", node.process().child.id())).unwrap();
    let peak = status.lines().find_map(|line| line.strip_prefix("VmHWM:")).unwrap();
    let peak_mib = peak.trim_end_matches("kB").trim().parse::<u64>().unwrap() >> 10;
    println!("the resident memory reached {peak_mib} MiB");
    assert!(peak_mib < 448, "too little remains for the kernel's sockets");
}

/// A file system of 2 GiB or less would lower the interval.
#[test]
#[ignore = "needs time"]
fn node_warns_if_its_longest_log_does_not_fit_into_its_memory() {
    for (interval_mib, expects_warning) in [(256, true), (32, false)] {
        let [mut machine] = machines();
        let settings = json!({
            "AdminAddr": machine.node.admin_addr.as_str(),
            "Limits": {"CheckpointBytes": interval_mib * MIB},
        });
        machine.node.write("settings.json", &settings.to_string());
        start_within(&mut machine, 256, 1024);
        machine.node.wait_for_log(&["memory limits"]);
        let log = machine.node.log();
        let has_warned = log.contains("Set Limits.CheckpointBytes to at most 33554432");
        assert_eq!(has_warned, expects_warning, "{log}");
    }
}
