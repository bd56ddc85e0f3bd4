//! Java's flags, `zabkeeper.settings`, and the doors that must stay closed.

use super::machine::{Machine, machines, run_all};
use crate::cli_support::wait_until;
use crate::security::certificates::Certificates;
use crate::support::{Port, TestNode, own_host, unused_addr};
use crate::zookeeper_client::{ZkClient, create_request, send_word};
use serde_json::{Value, json};
use std::assert_matches;
use std::fs;
use zabkeeper_zookeeper::client::{CreateFlags, Request};

const REQUIRE_DIGEST: &str = "enforce.auth.enabled=true\nenforce.auth.schemes=digest";

#[test]
fn setting_that_cannot_be_honoured_fails_before_anything_is_changed() {
    for (lines, flags, message) in [
        ("sslQuorum=true", "", "zabkeeper.settings"),
        ("", "-Dzookeeper.quorum.auth.enableSasl=true", "SERVER_JVMFLAGS: quorum.auth"),
        ("enforceQuota=true", "", "no quotas"),
        ("admin.enableServer=true\nadmin.forceHttps=true", "", "no TLS"),
        ("security.auth_to_local=RULE:[1:$1]", "", "only DEFAULT"),
        ("DigestAuthenticationProvider.enabled=false", "", "always on"),
        ("zabkeeper.setting=a.json", "", "write zabkeeper.settings"),
        ("zabkeeper.settings=missing.json", "", "missing.json"),
        ("kerberos.removeHostFromPrincipal=true", "", "needs the JAAS file"),
        ("", "-Djava.security.auth.login.config=/missing", "/missing"),
        ("", "-Djute.maxbuffer=4M", "number of bytes"),
        ("server.2=0.0.0.0:1:2", "", "correct myid"),
        (
            "secureClientPort=1\nssl.keyStore.location=/k.jks",
            "",
            "location: /k.jks: cannot be read",
        ),
    ] {
        let [mut machine] = machines();
        machine.append(lines);
        machine.flags = Some(flags.to_owned());
        machine.assert_start_fails(message);
        assert!(!machine.node.path("zabkeeper").exists() && !machine.has_fence());
    }
}

#[test]
fn check_lists_all_obstacles_at_once() {
    let [machine, _absent] = machines();
    machine.append("sslQuorum=true\nweight.1=2\nenforceQuota=true");
    let output = machine.run(&["zookeeper", "check", "--wait", "1s", "--output", "json"]);
    assert_eq!(output.exit_code, 1, "{output:#?}");
    let obstacles = serde_json::from_str::<Value>(&output.stdout).unwrap()["obstacles"].to_string();
    for part in ["sslQuorum", "weight.1", "enforceQuota", "server.2 does not answer"] {
        assert!(obstacles.contains(part), "{obstacles}");
    }
}

#[test]
fn flags_in_a_script_apply_unless_only_a_shell_can_evaluate_them() {
    let mut machines = machines::<1>();
    let line = "export SERVER_JVMFLAGS=\"$SERVER_JVMFLAGS -Xmx1g -Djute.maxbuffer=$SIZE\"";
    for script in [format!("\n{line}"), format!("SIZE=1; if true; then\n{line}\nfi")] {
        machines[0].node.write("java.env", &script);
        machines[0].assert_start_fails("java.env:2: only a shell can tell");
    }
    machines[0].node.write("java.env", &format!("SIZE=0x300000\n{line}"));
    run_all(&mut machines, 1);
    let mut client = ZkClient::connect(machines[0].node.addr(Port::ZooKeeper));
    client.create("/large", &vec![1; 2 << 20], CreateFlags::Persistent);
}

#[test]
fn buffer_size_that_overflows_in_java_allows_large_values() {
    let mut machines = machines::<1>();
    machines[0].flags = Some("-Djute.maxbuffer=4294967296".to_owned());
    run_all(&mut machines, 1);
    let mut client = ZkClient::connect(machines[0].node.addr(Port::ZooKeeper));
    client.create("/large", &vec![1; 2 << 20], CreateFlags::Persistent);
    machines[0].node.stop();
    let revert = machines[0].run(&["zookeeper", "revert"]);
    assert!(revert.exit_code != 0 && revert.stderr.contains("jute.maxbuffer"), "{revert:#?}");
}

#[test]
fn ambiguous_spelling_for_kerberos_stops_only_a_takeover() {
    const ADVICE: &str = "write true or false in lower case";
    let use_spelling = |machine: &mut Machine, value: &str| {
        machine.node.write("jaas", "Client { Module required; };");
        let jaas = machine.node.path("jaas");
        machine.flags = Some(format!("-Djava.security.auth.login.config={}", jaas.display()));
        machine.append(&format!("kerberos.removeRealmFromPrincipal={value}"));
    };
    let [mut with_data, mut empty] = machines();
    with_data.add_data();
    use_spelling(&mut with_data, "True");
    with_data.assert_start_fails(ADVICE);
    use_spelling(&mut empty, "True");
    empty.spawn();
    empty.node.wait_for_log(&["WARN", ADVICE]);

    let mut machines = machines::<1>();
    machines[0].add_data();
    use_spelling(&mut machines[0], "true");
    run_all(&mut machines, 1);
    machines[0].node.stop();
    use_spelling(&mut machines[0], "TRUE");
    run_all(&mut machines, 1);
    machines[0].node.wait_for_log(&["WARN", ADVICE]);
}

#[test]
fn required_login_closes_keys_and_backups_to_anonymous_callers() {
    let mut machines = machines::<1>();
    machines[0].append(REQUIRE_DIGEST);
    machines[0].set(json!({"AdminKeyApi": true}));
    run_all(&mut machines, 1);
    let node = &machines[0].node;
    let mut client = ZkClient::connect(node.addr(Port::ZooKeeper));
    client.call(&Request::Auth { scheme: "digest".into(), credentials: "a:b".into() });
    client.create("/a", b"secret", CreateFlags::Persistent);
    for command in ["get a", "get a --local", "set a 1", "export", "watch a", "session list"] {
        let output = node.run(&command.split(' ').collect::<Vec<_>>());
        assert!(
            output.exit_code == 1 && output.stderr.contains("AnonymousAccess"),
            "{command}: {output:#?}"
        );
    }
    for route in ["/v1/kv/a", "/v1/kv/a?watch", "/v1/sessions", "/v1/backup", "/v1/top"] {
        node.http().get(route).expect(403);
    }
    node.succeed(&["status"]);
    let token = fs::read_to_string(node.path("zabkeeper/undelete-token")).unwrap();
    let owner = node.http().with_token(token.trim());
    assert_eq!(owner.get("/v1/kv/a").expect(200).text(), "secret");
    owner.put("/v1/kv/a", "changed").expect(401);

    node.write("token", "the-token");
    machines[0].set(json!({"AdminKeyApi": true, "AdminTokenFile": "token"}));
    machines[0].node.stop();
    run_all(&mut machines, 1);
    let http = machines[0].node.http();
    http.get("/v1/kv/a").expect(401);
    assert_eq!(http.with_token("the-token").get("/v1/kv/a").text(), "secret");
}

#[test]
fn settings_add_tls_between_nodes_and_credentials_open_the_native_port() {
    let certs = Certificates::new();
    let [ca, cert, key] =
        ["node/ca.crt", "node/node.crt", "node/node.key"].map(|it| certs.path(it));
    let mut machines = machines::<2>();
    for machine in &mut machines {
        machine.add_data();
        machine.append(&format!("sslQuorum=true\n{REQUIRE_DIGEST}"));
        machine.set(json!({"Tls": {"Ca": ca, "Cert": cert, "Key": key, "Mode": "allow"}}));
        machine.assert_start_fails("sslQuorum");
        machine
            .set(json!({"Tls": {"Ca": ca, "Cert": cert, "Key": key, "Mode": "require-internode"}}));
        machine.node.credentials = Some(certs.path("admin").into());
    }
    run_all(&mut machines, 2);
    let node = &machines[0].node;
    let dir = node.path("client");
    fs::create_dir(&dir).unwrap();
    fs::copy(&ca, dir.join("ca.crt")).unwrap();
    let may_read = || node.run_as(&dir, &["list", "early"]).stdout.contains("queue");
    assert!(!may_read());
    fs::remove_dir_all(&dir).unwrap();
    node.succeed(&["user", "add", "ann", "--out", dir.to_str().unwrap()]);
    assert!(may_read());
    node.succeed(&["user", "delete", "ann"]);
    assert!(!may_read());
}

#[test]
fn json_stays_json_in_a_file_with_zookeepers_extension() {
    let node = TestNode::new();
    let json = fs::read_to_string(&node.config_file).unwrap();
    node.write("node.conf", &format!("\u{feff}\n {json}"));
    let file = node.path("node.conf").display().to_string();
    let report = node.succeed(&["server", "--check", "--config", &file]);
    assert!(report.contains(&own_host().to_string()), "{report}");
}

#[test]
fn node_that_waits_to_be_added_answers_probes() {
    let mut node =
        TestNode::new().with_port(Port::ZooKeeper).with(json!({"Join": [unused_addr()]}));
    node.spawn();
    node.wait_for_log(&["waiting to be added"]);
    assert_eq!(send_word(node.addr(Port::ZooKeeper), "ruok\n"), "imok");
    assert!(send_word(node.addr(Port::ZooKeeper), "srvr").contains("not currently serving"));
}

#[test]
fn flags_set_the_delay_of_containers_and_allow_isro() {
    let mut machines = machines::<1>();
    machines[0].append("4lw.commands.whitelist=ruok");
    let flags = "-Dznode.container.checkIntervalMs=100 -Dreadonlymode.enabled=true";
    machines[0].flags = Some(flags.to_owned());
    run_all(&mut machines, 1);
    let [machine] = &machines;
    assert_eq!(machine.word("isro"), "rw");
    let mut client = ZkClient::connect(machine.node.addr(Port::ZooKeeper));
    client.call(&create_request("/box", b"", CreateFlags::Container));
    client.create("/box/a", b"", CreateFlags::Persistent);
    let started_at = std::time::Instant::now();
    machine.node.succeed(&["delete", "box/a"]);
    wait_until("the container is gone", || machine.node.run(&["get", "box"]).exit_code == 1);
    assert!(started_at.elapsed().as_secs() < 60);
}

#[test]
fn start_warns_of_lost_settings_but_not_of_general_differences() {
    let mut machines = machines::<1>();
    machines[0].append("initLimit=10\nsyncLimit=5\nforceSync=no");
    run_all(&mut machines, 1);
    machines[0].node.wait_for_log(&["INFO", "without a whitelist"]);
    let log = machines[0].node.log();
    let warnings: Vec<_> =
        log.lines().filter(|line| line.contains("WARN") && line.contains("zoo.cfg")).collect();
    assert_matches!(warnings[..], [only] if only.contains("forceSync"), "{log}");
}
