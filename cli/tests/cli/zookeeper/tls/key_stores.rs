//! `secureClientPort` with the stores that `zoo.cfg` names.

use super::pki::{Dialer, KeyStore};
use crate::cli_support::wait_until;
use crate::support::Port;
use crate::zookeeper::takeover::machine::{Machine, machines, run_all};
use serde_json::json;
use std::fs;

pub(crate) const PASSWORD: &str = "store-secret";

pub(crate) fn store(name: &str) -> Vec<u8> {
    let dir = concat!(env!("CARGO_MANIFEST_DIR"), "/../server/tests/key_stores");
    fs::read(format!("{dir}/{name}")).unwrap()
}

fn text(name: &str) -> String {
    String::from_utf8(store(name)).unwrap()
}

/// The certificate in the stores also suits a client.
fn client() -> KeyStore {
    KeyStore { cert: text("zk.crt"), key: text("zk.key") }
}

/// A server whose stores are the files `key.jks` and `trust.jks`.
fn secured_machine(key_store: &str, trust_store: &str) -> [Machine; 1] {
    let [machine] = machines();
    let node = &machine.node;
    fs::write(node.path("key.jks"), store(key_store)).unwrap();
    fs::write(node.path("trust.jks"), store(trust_store)).unwrap();
    machine.append(&format!(
        "secureClientPort={}\nsecureClientPortAddress={}\n4lw.commands.whitelist=*\n\
         ssl.keyStore.location={}\nssl.trustStore.location={}",
        node.addresses.port(Port::ZooKeeperTls),
        crate::support::own_host(),
        node.path("key.jks").display(),
        node.path("trust.jks").display(),
    ));
    machine.set(json!({"ZooKeeper": {"Tls": {"ReloadMs": 20}}}));
    [machine]
}

fn dialer(machine: &Machine, ca: &str) -> Dialer {
    Dialer::new(machine.node.addr(Port::ZooKeeperTls), &text(ca))
}

#[test]
fn stores_work_as_they_are_and_are_renewed_without_a_restart() {
    let mut machines = secured_machine("keytool.p12", "trust.jks");
    let password_file = machines[0].node.path("password");
    fs::write(&password_file, format!("{PASSWORD}\n")).unwrap();
    machines[0].append(&format!("ssl.keyStore.passwordPath={}", password_file.display()));
    machines[0].flags = Some(format!("-Dzookeeper.ssl.trustStore.password={PASSWORD}"));
    let mut outputs = format!("{:?}", machines[0].run(&["zookeeper", "check"]));
    run_all(&mut machines, 1);
    let [machine] = &machines;
    let (node, original) = (&machine.node, dialer(machine, "ca.crt"));
    assert!(original.connect(Some(&client())).is_some());
    original.expect_alert(None);

    let renewed = store("unicode.jks");
    fs::write(node.path("key.jks"), &renewed[..renewed.len() / 2]).unwrap();
    node.wait_for_log(&["cannot reload TLS", "ssl.keyStore.location", "key.jks"]);
    assert!(original.connect(Some(&client())).is_some());

    fs::write(node.path("key.jks"), renewed).unwrap();
    fs::write(&password_file, "pässwörd€").unwrap();
    let renewed = dialer(machine, "self-signed.crt");
    wait_until("the renewed store is in use", || renewed.connect(Some(&client())).is_some());

    outputs += &(machine.word("conf") + &machine.word("envi"));
    outputs += &fs::read_to_string(node.path("log")).unwrap();
    assert!(!outputs.contains(PASSWORD) && !outputs.contains("pässwörd"), "{outputs}");
}

#[test]
fn no_error_shows_a_password() {
    let [machine] = secured_machine("keytool.jks", "trust.p12");
    machine.append("ssl.keyStore.password=wrong-secret\nssl.trustStore.password=store-secret");
    for (settings, message) in [
        (json!({}), "key.jks: the password is wrong"),
        (json!({"ZooKeeper": {"Tls": []}}), "ZooKeeper.Tls"),
        (json!({"ZooKeeper": {"Tls": {"CertPassword": "other-secret"}}}), "CertPassword"),
    ] {
        machine.set(settings);
        for command in [&["server", "--config"][..], &["zookeeper", "check"]] {
            let output = machine.run(command);
            let text = format!("{output:?}");
            assert!(output.exit_code != 0 && text.contains(message), "{text}");
            assert!(!text.contains("-secret"), "{text}");
        }
    }
}

#[test]
fn converted_files_take_the_place_of_stores_that_cannot_be_read() {
    let mut machines = secured_machine("keytool.jceks", "keytool.jceks");
    let node = &machines[0].node;
    machines[0].append("ssl.keyStore.passwordPath=/absent");
    node.write("zookeeper-tls.pem", &(text("zk.key") + &text("zk.crt")));
    node.write("zookeeper-ca.pem", &text("ca.crt"));
    run_all(&mut machines, 1);
    let [machine] = &machines;
    assert!(dialer(machine, "ca.crt").connect(Some(&client())).is_some());
    machine.node.wait_for_log(&["zookeeper-ca.pem takes the place of ssl.trustStore.location"]);

    fs::write(machine.node.path("key.jks"), store("scrypt.pem")).unwrap();
    machine.append("ssl.keyStore.type=PEM");
    machine.node.write("zookeeper-tls.key", &text("zk.key"));
    let output = machine.run(&["server", "--check", "--config"]);
    assert!(output.exit_code == 0 && output.stderr.contains("zookeeper-tls.key"), "{output:#?}");
}
