//! Checks that programs written for the Rust API of earlier releases still compile and run.

use crate::data::fixtures;
use crate::support::{TestEnsemble, TestNode};
use crate::{examples, v0_1_0, v0_2_0, v0_3_0, v0_4_0, v0_5_0, v0_9_0};

#[test]
fn a_client_written_for_0_1_0_works() {
    v0_1_0::values::main();
    let mut ensemble = TestEnsemble::builder().nodes(1).build();
    ensemble.start_all();
    v0_1_0::client::run(&ensemble.endpoints()).expect("every step works");
    ensemble.stop_all();
}

#[test]
fn nodes_embedded_as_in_0_1_0_work() {
    v0_1_0::application::main().expect("an application of its own works");
    let dir = tempfile::tempdir().expect("a temporary directory");
    v0_1_0::embedded::run(dir.path()).expect("every step works");
}

#[test]
fn a_client_written_for_0_2_0_works() {
    let mut ensemble = TestEnsemble::builder().nodes(1).build();
    ensemble.start_all();
    v0_2_0::client::run(&ensemble.endpoints()).expect("every step works");
    ensemble.stop_all();
}

#[test]
fn a_client_written_for_0_3_0_works() {
    let mut ensemble = TestEnsemble::builder().nodes(1).build();
    ensemble.require_tls(&fixtures().join("0.3.0"));
    ensemble.start_all();
    ensemble.settled();
    let admin = ensemble.certificate("admin").expect("the nodes require TLS");
    v0_3_0::client::run(&ensemble.endpoints(), &admin).expect("every step works");
    examples::v0_3_0::access::run(&ensemble.endpoints(), &admin).expect("the example works");
    ensemble.stop_all();
}

#[test]
fn a_client_written_for_0_4_0_works() {
    let node = TestNode::new();
    node.restore(fixtures().join("0.4.0/converted.zkb"));
    v0_4_0::client::run(&node.start().endpoint).expect("every step works");
}

#[test]
fn a_machine_written_for_0_5_0_works() {
    let [node, restored] = [(); 2].map(|()| TestNode::new());
    let config = node.config_file.as_ref();
    let proposals = v0_5_0::machine::write(config).expect("the proposals are applied");
    v0_5_0::machine::check(config, &proposals).expect("they are remembered");
    v0_5_0::machine::restore(restored.config_file.as_ref()).expect("a state is restored");
    v0_5_0::machine::simulate();
}

#[test]
fn a_client_written_for_0_9_0_works() {
    let node = TestNode::new().start();
    v0_9_0::client::run(&node.endpoint).expect("every step works");
}
