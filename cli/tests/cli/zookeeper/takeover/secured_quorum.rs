//! With `sslQuorum` or `quorum.auth.*`, an anonymous caller may do what it could do on the
//! ZooKeeper port, and no more.

use super::machine::{Machine, machines, run_all};
use crate::cli_support::TEST_TIMEOUT;
use crate::security::certificates::Certificates;
use crate::security::expect_failure;
use crate::support::Port;
use crate::zookeeper::acls;
use crate::zookeeper_client::ZkClient;
use serde_json::{Value, json};
use std::io::{Read, Write};
use std::net::{Shutdown, TcpStream};
use zabkeeper_client::{Client, Operations, kv};
use zabkeeper_tree::api::{
    Command, Op, Response, Secret, SessionCommand, SessionError, session_password,
};
use zabkeeper_zookeeper::client::CreateFlags;

fn secured<const COUNT: usize>(
    certs: &Certificates,
    line: &str,
    mut settings: Value,
) -> [Machine; COUNT] {
    let [ca, cert, key] =
        ["node/ca.crt", "node/node.crt", "node/node.key"].map(|name| certs.path(name));
    settings["Tls"] = json!({"Ca": ca, "Cert": cert, "Key": key, "Mode": "require-internode"});
    settings["AdminKeyApi"] = true.into();
    let mut machines = machines();
    for machine in &machines {
        machine.append(line);
        machine.set(settings.clone());
    }
    run_all(&mut machines, COUNT);
    machines
}

#[test]
fn only_a_connection_that_sends_plain_text_is_audited() {
    let certs = Certificates::new();
    let [Machine { node, .. }] = secured(&certs, "sslQuorum=true", json!({}));
    let connect = || TcpStream::connect(node.addr(Port::Message)).unwrap();
    let audit_line =
        |stream: &TcpStream| format!("{}: it does not use TLS", stream.local_addr().unwrap());

    let mut silent = connect();
    silent.shutdown(Shutdown::Write).unwrap();
    // The node closes the connection once it has judged it.
    assert_eq!(silent.read(&mut [0]).unwrap(), 0);

    let mut plain = connect();
    // The node resets this connection at its first byte, so any later call on it can fail.
    let plain_line = audit_line(&plain);
    plain.write_all(b"plain text").unwrap();
    node.wait_for_log(&[&plain_line]);
    assert!(!node.log().contains(&audit_line(&silent)), "{}", node.log());
}

#[test]
fn anonymous_caller_uses_the_keys_that_no_acl_protects() {
    let certs = Certificates::new();
    for line in ["sslQuorum=true", "quorum.auth.enableSasl=true"] {
        let [Machine { node, .. }] = secured(&certs, line, json!({}));
        let mut client = ZkClient::connect(node.addr(Port::ZooKeeper));
        acls::create(&mut client, "/vault", acls::unreadable(), CreateFlags::Persistent);
        node.succeed(&["set", "open", "1"]);
        assert_eq!(node.http().get("/v1/kv/open").expect(200).text(), "1");
        node.http().delete("/v1/kv/open").expect(200);
        node.succeed(&["lock", "job", "--", "true"]);
        expect_failure(&node.run(&["get", "job"]), 1, "job");
        expect_failure(&node.run(&["get", "vault"]), 1, "ACL");
        node.http().get("/v1/kv/vault").expect(403);
        node.http().get("/v1/backup").expect(403);

        node.succeed(&["access", "on", "--tls", &certs.path("admin")]);
        assert_ne!(node.run(&["set", "open", "2"]).exit_code, 0);
        node.http().put("/v1/kv/open", "2").expect(401);
    }
}

#[test]
#[ignore = "needs time"]
fn only_the_owner_of_a_node_kills_sessions_and_changes_members() {
    let certs = Certificates::new();
    let [own, other] = secured(&certs, "sslQuorum=true", json!({}));
    let mut holder = ZkClient::connect(other.node.addr(Port::ZooKeeper));
    holder.create("/zookeeper-lock", b"", CreateFlags::Ephemeral);
    let client = kv::Client::connect(&other.node.endpoint).unwrap();
    let _lock = client.lock("native-lock").unwrap();
    for key in ["zookeeper-lock", "native-lock"] {
        let listed = own.node.run(&["session", "list", "--key", key, "-o", "json"]);
        assert_eq!((listed.exit_code, listed.stderr.as_str()), (0, ""));
        let id = serde_json::from_str::<Value>(&listed.stdout).unwrap()["session"].to_string();
        expect_failure(&own.node.run(&["session", "kill", &id]), 1, "permission denied");
        own.node.succeed(&["get", key]);
        own.succeed(&["session", "kill", &id, "--config"]);
        assert_eq!(own.node.run(&["get", key]).exit_code, 1);
    }
    own.node.wait_for_log(&["audit: refused a request of a client from "]);
    let endpoints = format!("{},{}", own.node.endpoint, other.node.endpoint);
    for command in [&["member", "remove", "n2"][..], &["leader", "move"]] {
        let output = own.node.run(&[command, &["--endpoints", &endpoints]].concat());
        assert!(output.exit_code != 0 && output.stderr.contains("permission"), "{output:#?}");
    }
    own.succeed(&["leader", "move", "--config"]);
}

#[test]
fn only_the_secret_of_a_native_session_lets_another_connection_end_it() {
    let certs = Certificates::new();
    let [Machine { node, .. }] = secured(&certs, "sslQuorum=true", json!({}));
    let connect = || Client::open(node.client_options(&node.endpoint)).unwrap();
    let execute = |client: &mut Client, command| {
        let response = client.execute(Op::Write(Command::Session(command))).unwrap().response;
        let Response::Session(result) = response else { panic!("{response:?}") };
        result.map(|info| info.attachment)
    };
    let _holder = ZkClient::connect(node.addr(Port::ZooKeeper));
    let mut client = connect();
    let attachment = client.sessions(None).unwrap().0[0].attachment;
    let secret = session_password(attachment.session);
    for command in [SessionCommand::Claim { attachment, secret }, SessionCommand::End(attachment)] {
        assert_eq!(execute(&mut client, command), Err(SessionError::Denied));
    }

    let secret = Secret::new([7; Secret::BYTES]);
    let open = SessionCommand::Open { secret, timeout: 60_000, stores_results: false };
    let attachment = execute(&mut connect(), open).unwrap();
    assert_eq!(execute(&mut client, SessionCommand::End(attachment)), Err(SessionError::Denied));
    execute(&mut client, SessionCommand::Claim { attachment, secret }).unwrap();
    assert_eq!(execute(&mut client, SessionCommand::End(attachment)), Ok(attachment));
    assert_eq!(execute(&mut connect(), SessionCommand::End(attachment)), Err(SessionError::Gone));
}

#[test]
fn lock_is_released_after_its_client_has_reconnected() {
    let certs = Certificates::new();
    let mut machines = secured::<1>(&certs, "sslQuorum=true", json!({}));
    let options = machines[0].node.client_options(&machines[0].node.endpoint);
    let options = options.session_timeout(TEST_TIMEOUT).unwrap();
    let client = kv::Client::open(options).unwrap();
    let lock = client.lock("job").unwrap();
    machines[0].node.stop();
    run_all(&mut machines, 1);
    assert!(client.get("job").unwrap().is_some());
    lock.release().unwrap();
    assert!(client.get("job").unwrap().is_none());
}

#[test]
fn keys_stay_closed_if_the_settings_require_a_login() {
    let certs = Certificates::new();
    let settings = json!({"ZooKeeper": {"RequiredSchemes": ["digest"]}});
    let [Machine { node, .. }] = secured(&certs, "sslQuorum=true", settings);
    expect_failure(&node.run(&["set", "open", "1"]), 1, "permission denied");
    node.http().put("/v1/kv/open", "1").expect(403);
}
