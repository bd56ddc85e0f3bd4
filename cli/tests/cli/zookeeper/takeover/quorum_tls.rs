//! Nodes that use `ssl.quorum.*` of `zoo.cfg`.

use super::machine::{Machine, machines, run_all};
use super::quorum_stores::{
    KEY_STORE, NodePort, TRUST_STORE, issue_server, secure_quorum, write_key_store,
};
use crate::cli_support::wait_until;
use crate::security::certificates::Certificates;
use crate::security::expect_failure;
use crate::support::{Port, own_host};
use crate::zookeeper::acls;
use crate::zookeeper::tls::pki::{Dialer, KeyStore, SelfSigned, params};
use crate::zookeeper_client::ZkClient;
use rcgen::{ExtendedKeyUsagePurpose, date_time_ymd};
use serde_json::{Value, json};
use std::assert_matches;
use std::net::TcpStream;
use std::{fs, thread};
use zabkeeper_tree::api::Permissions;
use zabkeeper_zookeeper::client::{AclItem, Create, CreateFlags, Request, Response};

fn secured<const COUNT: usize>(ca: &SelfSigned) -> [Machine; COUNT] {
    let machines = machines();
    for machine in &machines {
        secure_quorum(machine, &issue_server(ca), &ca.store.cert);
    }
    machines
}

fn issue_expired_server(ca: &SelfSigned) -> KeyStore {
    let mut expired = params("server", &[&own_host().to_string()]);
    expired.not_after = date_time_ymd(2020, 1, 1);
    ca.sign(expired)
}

/// The certificates that the CA has issued to clients.
fn clients_of(ca: &SelfSigned) -> [KeyStore; 5] {
    let host = own_host().to_string();
    let mut on_a_server = params("broker", &[&host]);
    on_a_server.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth];
    [
        ca.issue("broker", &[]),
        ca.issue(&host, &["broker.example", "localhost", "127.0.0.1"]),
        ca.issue("admin", &["admin.user.main.zabkeeper.internal"]),
        ca.issue("node", &["node.main.zabkeeper.internal"]),
        ca.sign(on_a_server),
    ]
}

fn assert_only_servers_pass(port: &NodePort, ca: &SelfSigned) {
    port.assert_accepts(&issue_server(ca));
    let others = [issue_server(&SelfSigned::ca("other")), issue_expired_server(ca)];
    for store in clients_of(ca).iter().chain(&others) {
        port.assert_refuses(store);
    }
}

#[test]
fn only_certificates_of_servers_pass_before_and_after_the_takeover() {
    let ca = SelfSigned::ca("ca");
    let mut machines = secured::<2>(&ca);
    machines.iter().for_each(Machine::add_data);
    machines[0].spawn();
    wait_until("the node waits", || TcpStream::connect(&machines[0].node.endpoint).is_ok());
    assert_only_servers_pass(&NodePort::native(&machines[0], &ca), &ca);
    run_all(&mut machines, 2);
    for port in NodePort::all(&machines[0], &ca, 2) {
        assert_only_servers_pass(&port, &ca);
    }
    machines[0].node.wait_for_log(&["broker.example", "names the host of no server"]);
}

#[test]
fn settings_take_precedence_and_their_access_control_makes_no_client_an_admin_later() {
    let (ca, certs) = (SelfSigned::ca("ca"), Certificates::new());
    let mut machines = secured::<1>(&ca);
    let [ca_file, cert, key] =
        ["node/ca.crt", "node/node.crt", "node/node.key"].map(|name| certs.path(name));
    let tls = json!({"Ca": ca_file, "Cert": cert, "Key": key, "Mode": "require-internode"});
    machines[0].set(json!({"Tls": tls}));
    run_all(&mut machines, 1);
    let [machine] = &mut machines;
    machine.succeed(&["status", "--config"]);
    machine.node.succeed(&["access", "on", "--tls", &certs.path("admin")]);
    machine.node.stop();

    machine.set(json!({}));
    machine.spawn();
    machine.node.wait_until_ready();
    for port in NodePort::all(machine, &ca, 2) {
        assert_only_servers_pass(&port, &ca);
    }
    machine.succeed(&["member", "list", "--config"]);
    expect_failure(&machine.run(&["set", "a", "1", "--config"]), 1, "permission denied");
}

#[test]
fn zookeeper_port_with_the_same_stores_gives_each_certificate_only_its_x509_id() {
    let ca = SelfSigned::ca("ca");
    let mut machines = secured::<1>(&ca);
    let node = &machines[0].node;
    machines[0].append(&format!(
        "secureClientPort={}\nsecureClientPortAddress={}\nssl.keyStore.location={}\n\
         ssl.trustStore.location={}",
        node.addresses.port(Port::ZooKeeperTls),
        own_host(),
        node.path(KEY_STORE).display(),
        node.path(TRUST_STORE).display()
    ));
    run_all(&mut machines, 1);
    let node = &machines[0].node;
    let mut plain = ZkClient::connect(node.addr(Port::ZooKeeper));
    let acl = vec![AclItem::new(Permissions::ALL, "x509", r"CN=broker,O=Example\, Inc.")];
    let create = Create { acl, ..Create::new("/own", None, CreateFlags::Persistent) };
    assert_matches!(plain.call(&Request::Create(create)), Response::Created(..));
    let dialer = Dialer::new(node.addr(Port::ZooKeeperTls), &ca.store.cert);
    let may_read = |store: &KeyStore| {
        let get = Request::GetData { path: "/own".into(), watch: false };
        !matches!(dialer.connect(Some(store)).unwrap().call(&get), Response::Error(_))
    };
    assert_eq!(clients_of(&ca).each_ref().map(may_read), [true, false, false, false, true]);
    assert!(!may_read(&issue_server(&ca)));
}

#[test]
fn commands_use_the_key_store_if_they_can_read_it() {
    let ca = SelfSigned::ca("ca");
    let mut machines = secured::<2>(&ca);
    run_all(&mut machines, 2);
    let [own, other] = &mut machines;
    let mut holder = ZkClient::connect(other.node.addr(Port::ZooKeeper));
    acls::create(&mut holder, "/vault", acls::unreadable(), CreateFlags::Persistent);
    let backup = own.node.path("backup.zkb").display().to_string();
    own.succeed(&["set", "a", "1", "--config"]);
    own.succeed(&["member", "list", "--config"]);
    own.succeed(&["leader", "move", "--config"]);
    own.succeed(&["top", "--seconds", "1", "--config"]);
    own.succeed(&["backup", &backup, "--config"]);
    expect_failure(&own.run(&["get", "vault", "--config"]), 1, "ACL");
    own.node.http().get("/readyz").expect(200);

    let key_store = fs::read_to_string(own.node.path(KEY_STORE)).unwrap();
    // Another user can read neither the store nor the token in the data directory.
    fs::remove_file(own.node.path(KEY_STORE)).unwrap();
    fs::remove_file(own.node.path("zabkeeper/undelete-token")).unwrap();
    own.succeed(&["status", "--config"]);
    let output = own.run(&["leader", "move", "--config"]);
    assert!(output.exit_code != 0 && output.stderr.contains("may read the file"), "{output:#?}");

    // The stores may be named only in Java's flags of the service.
    let config = fs::read_to_string(own.node.path("zoo.cfg")).unwrap();
    own.node.write("zoo.cfg", &config.replace("ssl.quorum.", "#ssl.quorum."));
    let output = own.run(&["status", "--config"]);
    assert!(output.stderr.contains("set SERVER_JVMFLAGS as for the node"), "{output:#?}");

    // The command refuses the nodes if its own trust store does not accept them. It gets other
    // files than the node, which would reload its stores.
    let other_ca = SelfSigned::ca("other");
    let other_store = issue_server(&other_ca);
    own.node.write("other-key.pem", &format!("{}{}", other_store.key, other_store.cert));
    own.node.write("other-trust.pem", &other_ca.store.cert);
    let edited = config.replace(KEY_STORE, "other-key.pem").replace(TRUST_STORE, "other-trust.pem");
    own.node.write("zoo.cfg", &edited);
    let output = own.run(&["get", "a", "--config"]);
    assert!(output.exit_code != 0 && output.stderr.contains("is not trusted"), "{output:#?}");

    own.node.write(KEY_STORE, &key_store);
    own.node.write("zoo.cfg", &config);
    own.node.stop();
    other.node.stop();
    own.succeed(&["zookeeper", "revert"]);
}

#[test]
fn self_signed_certificates_need_only_a_cn_and_may_be_cas() {
    let host = own_host().to_string();
    let certificates = [SelfSigned::new(params(&host, &[])), SelfSigned::ca(&host)];
    let mut machines = machines::<2>();
    // Each trust store lists only the other server.
    for (index, machine) in machines.iter().enumerate() {
        secure_quorum(machine, &certificates[index].store, &certificates[1 - index].store.cert);
        machine.append("enforce.auth.enabled=true\nenforce.auth.schemes=digest");
    }
    run_all(&mut machines, 2);
    machines[1].succeed(&["set", "a", "1", "--config"]);
    expect_failure(&machines[1].node.run(&["get", "a"]), 1, "permission denied");
}

#[test]
fn listed_certificates_count_after_their_expiry() {
    let ca = SelfSigned::ca("ca");
    let mut expired = params(&own_host().to_string(), &[]);
    expired.not_after = date_time_ymd(2020, 1, 1);
    let (self_signed, issued) = (SelfSigned::new(expired).store, issue_expired_server(&ca));
    let mut machines = machines::<2>();
    secure_quorum(&machines[0], &self_signed, &issued.cert);
    secure_quorum(&machines[1], &issued, &format!("{}{}", self_signed.cert, issued.cert));
    run_all(&mut machines, 2);
    for machine in &machines {
        machine.succeed(&["set", "a", "1", "--config"]);
        machine.node.wait_for_log(&["WARN", "ssl.quorum.keyStore.location has expired"]);
    }
}

#[test]
fn expired_certificate_with_the_subject_of_its_ca_is_not_self_signed() {
    let ca = SelfSigned::ca("server");
    let [machine] = machines();
    secure_quorum(&machine, &issue_expired_server(&ca), &ca.store.cert);
    machine.assert_start_fails("has expired");
}

#[test]
fn without_hostname_verification_each_trusted_certificate_is_a_server() {
    let ca = SelfSigned::ca("ca");
    let mut machines = machines::<2>();
    for machine in &machines {
        secure_quorum(machine, &ca.issue("server", &["localhost"]), &ca.store.cert);
        machine.assert_start_fails("write the certificate's host in server.N");
        machine.append("ssl.quorum.hostnameVerification=false");
    }
    run_all(&mut machines, 2);
    machines[0].node.wait_for_log(&["hostnameVerification", "can act as a node"]);
    for port in NodePort::all(&machines[0], &ca, 2) {
        port.assert_accepts(&ca.issue("broker", &[]));
        port.assert_refuses(&issue_server(&SelfSigned::ca("other")));
        port.assert_refuses(&issue_expired_server(&ca));
    }
}

#[test]
fn server_check_finds_unusable_stores_and_shows_no_password() {
    let ca = SelfSigned::ca("ca");
    let [machine, _absent] = secured(&ca);
    machine.append("ssl.quorum.keyStore.password=top-secret");
    let check = |exit_code, text: &str| {
        let output = machine.run(&["server", "--check", "--config"]);
        let printed = format!("{}{}", output.stdout, output.stderr);
        assert!(output.exit_code == exit_code && printed.contains(text), "{output:#?}");
        assert!(!printed.contains("top-secret"), "{printed}");
    };
    check(0, "TLS mode require-internode");
    let mismatched = KeyStore { key: issue_server(&ca).key, ..issue_server(&ca) };
    for (store, text) in [
        (issue_server(&SelfSigned::ca("other")), "does not accept the certificate"),
        (issue_expired_server(&ca), "has expired"),
        (mismatched, "does not match the certificate"),
    ] {
        write_key_store(&machine, &store);
        check(2, text);
    }
    write_key_store(&machine, &ca.issue("server", &["zk1.example"]));
    check(2, "the certificate is for zk1.example");
    machine.append(&machine.line(1).replace(&own_host().to_string(), "0.0.0.0"));
    check(0, "the certificate for zk1.example");
    machine.append("ssl.quorum.crl=true");
    check(2, "no revocation");
}

#[test]
fn zookeeper_check_shakes_hands_with_the_other_servers() {
    let ca = SelfSigned::ca("ca");
    let mut machines = secured::<2>(&ca);
    let check_all = |machines: &mut [Machine; 2], wait: &str| {
        let check = |machine: &Machine| {
            let output = machine.run(&["zookeeper", "check", "--wait", wait, "--output", "json"]);
            serde_json::from_str::<Value>(&output.stdout).unwrap()["obstacles"].to_string()
        };
        thread::scope(|scope| {
            let checks = machines.each_mut().map(|machine| scope.spawn(move || check(machine)));
            checks.map(|check| check.join().unwrap())
        })
    };
    assert_eq!(check_all(&mut machines, "50s"), ["[]", "[]"]);
    // Only the first server refuses the other.
    let other_ca = SelfSigned::ca("other");
    let trusted = format!("{}{}", ca.store.cert, other_ca.store.cert);
    secure_quorum(&machines[1], &issue_server(&other_ca), &trusted);
    let [first, second] = check_all(&mut machines, "4s");
    assert!(first.contains("TLS with server.2 fails") && first.contains("not trusted"), "{first}");
    assert!(second.contains("TLS with server.1 fails"), "{second}");
}

#[test]
#[ignore = "needs minutes"]
fn renewed_stores_take_effect_and_damaged_ones_do_not() {
    let [old_ca, new_ca] = ["old", "new"].map(SelfSigned::ca);
    let mut machines = secured::<1>(&old_ca);
    run_all(&mut machines, 1);
    let [machine] = &machines;
    machine.node.write(KEY_STORE, "-----BEGIN CERTIFICATE-----\nMIIB");
    machine.node.wait_for_log(&["cannot reload TLS", "ssl.quorum.keyStore.location"]);
    NodePort::native(machine, &old_ca).assert_accepts(&issue_server(&old_ca));

    // The other servers would refuse these. `keytool` leaves a self-signed certificate in the store
    // until the CA's reply is imported.
    write_key_store(machine, &SelfSigned::ca(&own_host().to_string()).store);
    machine.node.wait_for_log(&["cannot reload TLS", "does not accept the certificate"]);
    write_key_store(machine, &old_ca.issue("server", &["other.example"]));
    machine.node.wait_for_log(&["cannot reload TLS", "is the host of no server"]);

    write_key_store(machine, &issue_server(&new_ca));
    machine.node.write(TRUST_STORE, &new_ca.store.cert);
    machine.node.wait_for_log(&["reloaded TLS"]);
    let port = NodePort::native(machine, &new_ca);
    port.assert_accepts(&issue_server(&new_ca));
    port.assert_refuses(&issue_server(&old_ca));
}

#[test]
#[ignore = "needs time"]
fn empty_server_joins_an_ensemble_that_was_restored_from_a_backup() {
    let ca = SelfSigned::ca("ca");
    let mut machines = secured::<2>(&ca);
    run_all(&mut machines, 2);
    let backup = machines[0].node.path("backup.zkb").display().to_string();
    machines[0].succeed(&["set", "a", "1", "--config"]);
    machines[0].succeed(&["backup", &backup, "--config"]);
    for machine in &mut machines {
        machine.node.stop();
        fs::remove_dir_all(machine.node.path("zabkeeper")).unwrap();
    }
    machines[0].succeed(&["restore", &backup, "--config"]);
    run_all(&mut machines, 2);
    assert_eq!(machines[1].succeed(&["get", "a", "--config"]), "1\n");
    assert_only_servers_pass(&NodePort::native(&machines[1], &ca), &ca);
}
