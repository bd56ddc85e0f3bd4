//! What `zoo.cfg` or a stricter setting has closed is closed on all ports, but not for the owner of
//! the node.

use super::machine::{Machine, machines, run_all};
use crate::cli_support::{TEST_TIMEOUT, run, wait_until};
use crate::security::certificates::Certificates;
use crate::support::{Port, TestEnsemble, http_get, unused_addr};
use crate::zookeeper_client::ZkClient;
use serde_json::json;
use std::fs;
use std::io::{Read, Write};
use std::net::TcpStream;
use std::thread;
use zabkeeper_client::Operations;
use zabkeeper_client::parts::Connector;
use zabkeeper_core::types::ChangeId;
use zabkeeper_core::zab::AdminRequest;
use zabkeeper_proto::client::{ClientRequest, decode_reply, encode_request};
use zabkeeper_proto::frame::{self, Kind};
use zabkeeper_tree::api::{LoadRequest, Op, OperatorRequest, Refusal, RequestResult};
use zabkeeper_zookeeper::client::{CreateFlags, Request};

fn hold_lock(machine: &Machine) -> ZkClient {
    let mut client = ZkClient::connect(machine.node.addr(Port::ZooKeeper));
    client.call(&Request::Auth { scheme: "digest".into(), credentials: "app:pw".into() });
    client.create("/lock", b"", CreateFlags::Ephemeral);
    client
}

/// The client is on another node than the one whose configuration the commands get.
fn assert_only_the_owner_can_use_the_tools(machines: &[Machine; 2]) {
    let (own, holder) = (&machines[0], hold_lock(&machines[1]));
    let id = holder.session.session_id.to_string();
    for command in [&["session", "kill", &id][..], &["session", "list"], &["get", "lock"]] {
        assert_eq!(own.node.run(command).exit_code, 1, "{command:?}");
    }
    own.node.wait_for_log(&["audit: refused a request of a client from "]);
    own.node.http().get("/v1/top?nodes=all").expect(403);
    for command in [&["session", "list", "--key", "lock"][..], &["top", "--seconds", "1"]] {
        let output = own.succeed(&[command, &["--config"]].concat());
        assert!(output.contains("digest:app"), "{output}");
    }
    own.succeed(&["session", "kill", &id, "--config"]);
    own.node.wait_for_log(&[&format!("audit: kill of session {id} (")]);
    own.succeed(&["leader", "move", "--config"]);
}

#[test]
fn owner_of_a_node_keeps_the_tools_if_logins_are_required() {
    let mut machines = machines::<2>();
    machines
        .iter()
        .for_each(|it| it.append("enforce.auth.enabled=true\nenforce.auth.schemes=digest"));
    run_all(&mut machines, 2);
    machines[0].node.wait_for_log(&["a user of a server's machine can join as a node"]);
    assert_only_the_owner_can_use_the_tools(&machines);
}

#[test]
fn owner_waits_for_a_silent_node_but_not_for_a_stopped_one() {
    let mut machines = machines::<2>();
    machines
        .iter()
        .for_each(|it| it.append("enforce.auth.enabled=true\nenforce.auth.schemes=digest"));
    run_all(&mut machines, 2);
    let [own, other] = &mut machines;
    let config = own.node.config_file.clone();
    let list = || run(&["session", "list", "--timeout", "50s", "--config", &config]);
    own.node.pause();
    let output = thread::scope(|scope| {
        let listing = scope.spawn(list);
        other.node.wait_for_log(&["audit: refused a request of a client from "]);
        own.node.resume();
        listing.join().unwrap()
    });
    assert_eq!(output.exit_code, 0, "{output:#?}");
    own.node.kill();
    let output = list();
    assert!(output.exit_code == 1 && output.stderr.contains("permission"), "{output:#?}");
}

#[test]
#[ignore = "needs time"]
fn owner_of_a_node_keeps_the_tools_if_the_quorum_is_secured_and_anonymous_access_is_off() {
    let certs = Certificates::new();
    let [ca, cert, key] =
        ["node/ca.crt", "node/node.crt", "node/node.key"].map(|it| certs.path(it));
    let tls = json!({"Ca": ca, "Cert": cert, "Key": key, "Mode": "require-internode"});
    let mut machines = machines::<2>();
    for machine in &mut machines {
        machine.append("sslQuorum=true");
        machine.set(json!({"Tls": tls, "AnonymousAccess": false}));
    }
    run_all(&mut machines, 2);
    machines[0].node.http().get("/v1/backup").expect(403);
    let endpoints = format!("{},{}", machines[0].node.endpoint, machines[1].node.endpoint);
    let removal = machines[0].node.run(&["member", "remove", "n2", "--endpoints", &endpoints]);
    assert!(removal.exit_code != 0 && removal.stderr.contains("permission"), "{removal:#?}");
    assert_only_the_owner_can_use_the_tools(&machines);
}

#[test]
fn stricter_tls_mode_applies_to_an_open_connection() {
    let settings = json!({"AnonymousAccess": false, "Tls": {"ReloadMs": 100}});
    let mut ensemble = TestEnsemble::builder().nodes(1).tls("allow").config(settings).build();
    ensemble.start_all();
    ensemble.wait_until_serving();
    let mut socket = TcpStream::connect(ensemble.endpoint(0)).unwrap();
    let mut is_refused = || {
        let op = Op::Operator(Box::new(OperatorRequest::Execute(AdminRequest::Cancel(
            ChangeId::new(1),
        ))));
        let mut bytes = Vec::new();
        encode_request(&ClientRequest { id: 1, timeout_ms: 10_000, op }, &mut bytes);
        socket.write_all(&bytes).unwrap();
        bytes.clear();
        loop {
            if let Some(frame) = frame::parse(&bytes, Kind::Reply, 1 << 20).unwrap() {
                let result = decode_reply(&frame).unwrap().result;
                return result == RequestResult::Refused(Refusal::PermissionDenied);
            }
            let mut byte = [0];
            socket.read_exact(&mut byte).unwrap();
            bytes.extend(byte);
        }
    };
    assert!(!is_refused());
    ensemble.set_tls_mode(0, "require-internode");
    wait_until("the connection is refused", &mut is_refused);
}

#[test]
fn configured_http_ports_of_zookeeper_show_figures_if_access_is_on() {
    let (commands, metrics) = (unused_addr(), unused_addr());
    let settings = json!({"ZooKeeper": {"AdminServerAddr": commands, "MetricsAddr": metrics}});
    let builder = TestEnsemble::builder().nodes(1).tls("require-internode").port(Port::ZooKeeper);
    let ensemble = builder.config(settings).start();
    ensemble.succeed(&["access", "on", "--tls", ensemble.tls_dir("admin").to_str().unwrap()]);
    for (addr, path) in [(&commands, "/commands/mntr"), (&metrics, "/metrics")] {
        wait_until("the port shows figures", || http_get(addr, path).1.contains("znode_count"));
    }
}

#[test]
fn admin_server_that_is_on_by_default_shows_no_figures_once_access_is_on() {
    let certs = Certificates::new();
    let [ca, cert, key] =
        ["node/ca.crt", "node/node.crt", "node/node.key"].map(|it| certs.path(it));
    let (commands, metrics) = (unused_addr(), unused_addr());
    let (host, port) = commands.rsplit_once(':').unwrap();
    let mut machines = machines::<1>();
    let text = fs::read_to_string(&machines[0].node.config_file).unwrap();
    let address = format!("admin.serverAddress={host}\nadmin.serverPort={port}");
    machines[0].node.write("zoo.cfg", &text.replace("admin.enableServer=false", &address));
    let tls = json!({"Ca": ca, "Cert": cert, "Key": key, "Mode": "require-internode"});
    machines[0].set(json!({"Tls": tls, "ZooKeeper": {"MetricsAddr": metrics}}));
    machines[0].node.credentials = Some(certs.path("admin").into());
    run_all(&mut machines, 1);
    let shows_figures = || {
        [http_get(&commands, "/commands/mntr"), http_get(&metrics, "/metrics")]
            .map(|(_, text)| text.contains("znode_count"))
    };
    wait_until("the ports show figures", || shows_figures() == [true; 2]);
    machines[0].node.succeed(&["access", "on"]);
    assert_eq!(shows_figures(), [false, true]);
    assert!(http_get(&commands, "/commands/ruok").1.contains("\"error\" : null"));
    assert!(http_get(&commands, "/commands/isro").1.contains("\"read_only\" : false"));

    machines[0].node.stop();
    machines[0].append("admin.enableServer=true");
    run_all(&mut machines, 1);
    wait_until("the ports show figures", || shows_figures() == [true; 2]);
}

#[test]
fn command_never_uses_the_node_of_another_zoo_cfg() {
    let mut first = machines::<1>();
    run_all(&mut first, 1);
    first[0].succeed(&["set", "kept", "1", "--config"]);
    let [second] = machines();
    let port = first[0].node.addresses.port(Port::Request);
    second.append(&format!("zabkeeper.requestPort={port}"));
    let start = second.run(&["server", "--config"]);
    assert!(start.stderr.contains("zabkeeper.requestPort"), "{start:#?}");
    // The commands look for their own node until their time limit, so they run at the same time.
    let options = ["--timeout", "4s", "--config", second.node.config_file.as_str()];
    let commands = ["delete kept", "status", "member list", "session list", "du", "top", "bench"];
    thread::scope(|scope| {
        for command in commands {
            scope.spawn(move || {
                let output = run(&command.split(' ').chain(options).collect::<Vec<_>>());
                let text = format!("{}{}", output.stdout, output.stderr);
                assert!(output.exit_code != 0 && text.contains("does not run from"), "{output:#?}");
            });
        }
    });
    // On its other hosts, the second ensemble uses the same quorum port as the first.
    let port = first[0].node.addresses.port(Port::Message);
    second.append(&format!("server.2=other.invalid:{port}:1"));
    assert_ne!(second.run(&["delete", "kept", "--timeout", "1s", "--config"]).exit_code, 0);
    first[0].succeed(&["get", "kept", "--config"]);
}

#[test]
fn command_finds_its_node_if_it_sees_the_data_under_another_path() {
    let mut machines = machines::<1>();
    run_all(&mut machines, 1);
    let [machine] = &machines;
    machine.append(&format!("dataDir={}", machine.node.path("elsewhere").display()));
    machine.succeed(&["set", "found", "1", "--config"]);
    assert!(machine.succeed(&["du", "--config"]).contains("/found"));
}

#[test]
fn only_nodes_can_ask_for_the_load_if_they_have_certificates() {
    let ensemble = TestEnsemble::builder().nodes(1).tls("require-internode").start();
    let incarnation = ensemble.client().status().unwrap().incarnation;
    let request = OperatorRequest::SampleLoad(LoadRequest::new(1, incarnation, 1, 2));
    let ask = |connector: Connector| {
        let op = Op::Operator(Box::new(request.clone()));
        connector.request_once(&ensemble[0].endpoint, op, TEST_TIMEOUT).unwrap()
    };
    assert_eq!(ask(Connector::default()), RequestResult::Refused(Refusal::PermissionDenied));
    assert_eq!(ask(ensemble.tls("admin").into()), RequestResult::Refused(Refusal::Busy));
}
