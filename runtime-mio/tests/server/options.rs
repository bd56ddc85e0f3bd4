//! Starts nodes from the text of a configuration file.

use crate::support::{STEP_TIMEOUT, TestEnsemble, addrs_of, get_op, value_of};
use crate::zookeeper_client::send_word;
use zabkeeper_runtime_mio::config::{ServerOptions, ZooKeeperConfig};
use zabkeeper_runtime_mio::server::{Server, Sockets};

#[test]
fn learner_joins_the_configured_ensemble() {
    let ensemble = TestEnsemble::start(1, |_| {});
    ensemble.set(0, "k", b"v");
    let free_addrs = addrs_of(&Sockets::loopback().unwrap());
    let file = serde_json::json!({
        "Host": {
            "ElectionAddr": free_addrs.election,
            "MessageAddr": free_addrs.message,
            "RequestAddr": free_addrs.request,
        },
        "Join": [ensemble.addrs[0].request],
        "DataDir": ensemble.dir.path().join("learner"),
    });
    let options = ServerOptions::parse("learner.json", &file.to_string()).unwrap();
    let options = options.with_zookeeper(ZooKeeperConfig::new("127.0.0.1:0"));
    let learner = Server::start_with_options(options.with_learner(true)).unwrap();
    assert_eq!(value_of(learner.handle().execute(get_op("k"), STEP_TIMEOUT)).unwrap(), b"v");
    let summary = send_word(learner.handle().zookeeper_addr().unwrap(), "srvr");
    assert!(summary.contains("\nMode: observer\n"), "{summary}");
    drop(learner);
    ensemble.stop();
}
