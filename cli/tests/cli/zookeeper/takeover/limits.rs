//! The limits of a node that runs from `zoo.cfg`, and what it says about them.

use super::machine::{Machine, machines, run_all};
use crate::cli_support::{
    run_with_input, to_run_output, wait_until, wrap_command, zabkeeper_command,
};
use crate::support::{Port, spare_host};
use crate::zookeeper_client::{ZkClient, create_request};
use serde_json::json;
use std::net::TcpStream;
use std::time::{Duration, Instant};
use zabkeeper_zookeeper::client::{CreateFlags, Request, Response};

/// Connects from another address than the one that the system would choose.
fn connect_from_spare_host(machine: &Machine) -> Option<ZkClient> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_io().build().unwrap();
    let socket = tokio::net::TcpSocket::new_v4().unwrap();
    socket.bind((spare_host(), 0).into()).unwrap();
    let addr = machine.node.addr(Port::ZooKeeper).parse().unwrap();
    let stream: TcpStream = runtime.block_on(socket.connect(addr)).unwrap().into_std().unwrap();
    stream.set_nonblocking(false).unwrap();
    ZkClient::try_connect_over(stream)
}

#[test]
fn full_node_makes_room_for_other_addresses_unless_the_file_has_a_limit_for_them() {
    for (line, makes_room) in
        [("", true), ("maxClientCnxns=0", false), ("maxClientCnxns=70", false)]
    {
        let mut machines = machines::<1>();
        machines[0].append(&format!("maxCnxns=80\n{line}"));
        run_all(&mut machines, 1);
        let [machine] = &machines;
        let addr = machine.node.addr(Port::ZooKeeper);
        let mut leaked = Vec::from_iter(std::iter::from_fn(|| ZkClient::try_connect(&addr)));
        assert!(leaked.len() >= 65, "{line}: {}", leaked.len());

        let others = Vec::from_iter(std::iter::from_fn(|| connect_from_spare_host(machine)));
        leaked.retain_mut(|client| client.try_call(&Request::Ping).is_some());
        assert_eq!(leaked.len() <= 60, makes_room, "{line}: {}", leaked.len());
        assert_eq!(others.len() >= 15, makes_room, "{line}: {}", others.len());
        if makes_room {
            machine.node.wait_for_log(&["this address has the most connections"]);
        }
    }
}

#[test]
fn remarks_state_the_limits_that_the_node_gets() {
    let [mut machine, ..] = machines::<3>();
    machine.append("tickTime=1000\nsyncLimit=7\nmaxCnxns=9000");
    machine.flags = Some("-Djute.maxbuffer=100000".to_owned());
    let settings = json!({
        "Limits": {"Clients": 3200},
        "Timeouts": {"SyncMs": 1234},
        "ZooKeeper": {"WatchBytes": 3_880_000},
    });
    machine.node.write("settings.json", &settings.to_string());
    let remarks = machine.run(&["server", "--check", "--log=info", "--config"]).stderr;
    for expected in [
        "accepts 3200 connections on all its ports, 3000 of them from one address, and up to 10000 ",
        "admits addresses with fewer than 60",
        "connected for up to 7000 ms",
        "failed after 1234 ms",
        "jute.maxbuffer is 100000, but the node's limit for a value or multi is 1048576 bytes",
    ] {
        assert!(remarks.contains(expected), "{expected}: {remarks}");
    }

    let check = zabkeeper_command(&[
        "server",
        "--check",
        "--log=info",
        "--config",
        &machine.node.config_file,
    ]);
    let mut limited = wrap_command(&["sh", "-c", "ulimit -n 1024 && exec \"$0\" \"$@\""], &check);
    let remarks = to_run_output(&run_with_input(&mut limited, b"")).stderr;
    assert!(remarks.contains("accepts 752 connections") && remarks.contains("ulimit"), "{remarks}");
}

#[test]
fn check_compares_the_data_with_the_limits_of_the_settings() {
    let [machine] = machines();
    machine.add_data();
    let settings = json!({
        "Limits": {"ValueBytes": 2, "FreeBytes": 0},
        "ZooKeeper": {"AdminServerAddr": machine.node.admin_addr},
    });
    machine.node.write("settings.json", &settings.to_string());
    let report = machine.run(&["zookeeper", "check"]).stdout;
    assert!(report.contains("values above 2 bytes are kept"), "{report}");
    let admin_server = format!("AdminServer listens on {}", machine.node.admin_addr);
    assert!(report.contains(&admin_server), "{report}");
}

#[test]
fn too_many_voters_get_a_warning() {
    let [machine] = machines();
    for id in 2..=16 {
        machine.append(&format!("server.{id}=host{id}:2888:3888"));
    }
    let output = machine.succeed(&["server", "--check", "--config"]);
    assert!(output.contains("warning: the configuration lists 16 voters"), "{output}");
}

#[test]
fn conf_repeats_the_file() {
    let mut machines = machines::<2>();
    let dir = machines[0].node.path("").display().to_string();
    let lines = format!(
        "tickTime=2000\ninitLimit=10\nsyncLimit=5\nmaxClientCnxns=0\nclientPortListenBacklog=77\n\
         dataDir={dir}\ndataLogDir={dir}txlog"
    );
    machines[0].append(&lines);
    for machine in &mut machines {
        machine.spawn();
    }
    wait_until("the node serves", || machines[0].word("conf").contains("serverId"));
    let conf = machines[0].word("conf");
    for line in lines.lines() {
        assert!(conf.lines().any(|reported| reported == line), "{line}: {conf}");
    }
}

#[test]
#[ignore = "needs time"]
fn clients_wait_for_the_sync_limit_and_no_longer() {
    let mut machines = machines::<2>();
    for machine in &machines {
        machine.append("tickTime=2000\nsyncLimit=10");
        // The default timeouts apply.
        let settings = json!({"AdminAddr": machine.node.admin_addr, "Limits": {"FreeBytes": 0}});
        machine.node.write("settings.json", &settings.to_string());
    }
    run_all(&mut machines, 2);
    let [first, second] = &mut machines;
    let mut client = ZkClient::connect(first.node.addr(Port::ZooKeeper));
    second.node.kill();
    let create = create_request("/a", b"", CreateFlags::Ephemeral);
    client.send(std::slice::from_ref(&create));
    wait_until("the node has no leader", || !first.node.status().role.is_serving());
    // A native client is refused after the usual wait, which the first client outlasts.
    let refused = first.node.run(&["set", "b", "1", "--timeout", "3s"]);
    assert_ne!(refused.exit_code, 0, "{refused:#?}");
    second.spawn();
    assert_eq!(client.receive(&create), Response::Created("/a".to_owned(), None));

    // The other node may notice the loss before `kill` returns.
    let killed_at = Instant::now();
    second.node.kill();
    assert_eq!(client.try_call(&Request::Sync { path: "/".into() }), None);
    assert!(killed_at.elapsed() >= Duration::from_secs(20));
}

#[test]
#[ignore = "needs time"]
fn other_servers_do_not_count_towards_max_cnxns() {
    let mut machines = machines::<3>();
    // All clients have one address, which by default must leave a sixteenth to the others.
    machines.iter_mut().for_each(|machine| machine.append("maxCnxns=20\nmaxClientCnxns=20"));
    run_all(&mut machines, 3);
    for machine in &machines {
        let addr = machine.node.addr(Port::ZooKeeper);
        let mut clients = Vec::new();
        // The node may not have noticed yet that an earlier command has closed its connection.
        for _ in 0..40 {
            clients.extend(ZkClient::try_connect(&addr));
        }
        assert_eq!(clients.len(), 20);
    }
}
