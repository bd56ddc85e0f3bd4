//! A running node refuses the changes of its files that a start would refuse.

use super::machine::{machines, run_all};
use crate::security::certificates::Certificates;
use serde_json::json;

#[test]
fn mode_changes_only_if_a_start_accepts_the_whole_configuration() {
    let certs = Certificates::new();
    let settings = |mode: &str, key: &str| {
        let [ca, cert, key] = ["node/ca.crt", "node/node.crt", key].map(|name| certs.path(name));
        json!({"Tls": {"Ca": ca, "Cert": cert, "Key": key, "Mode": mode, "ReloadMs": 20}})
    };
    let mut machines = machines::<1>();
    machines[0].append("sslQuorum=true");
    machines[0].set(settings("require-internode", "node/node.key"));
    run_all(&mut machines, 1);
    let [machine] = &machines;
    let assert_refused = |reason| {
        machine.node.wait_for_log(&["cannot reload TLS", reason]);
        assert!(!machine.node.log().contains("the TLS mode is now"));
    };
    let mut allowing = settings("allow", "node/node.key");
    machine.set(allowing.clone());
    assert_refused("sslQuorum");
    allowing["Storage"] = "paper".into();
    machine.set(allowing);
    assert_refused("Storage");
    machine.append("sslQuorum=false");
    machine.set(settings("allow", "missing.key"));
    assert_refused("missing.key");
    machine.set(settings("allow", "node/node.key"));
    machine.node.wait_for_log(&["the TLS mode is now allow"]);
}

#[test]
fn lines_change_only_if_a_start_accepts_the_whole_configuration() {
    let [mut machine, other] = machines();
    machine.set_lines(&[machine.line(1)]);
    machine.append("zabkeeper.reloadServers=true");
    run_all(std::slice::from_mut(&mut machine), 1);
    machine.append(&format!("weight.1=2\n{}", other.line(2)));
    machine.node.wait_for_log(&["keeping the previous lines", "weight.1"]);
}
