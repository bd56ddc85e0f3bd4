//! Starts nodes from the text of a configuration file.

use crate::support::{
    STEP_TIMEOUT, TestEnsemble, addrs_of, eventually, get_op, is_serving, membership_of,
    node_config, set_op, value_of,
};
use crate::zookeeper_client::send_word;
use std::fs;
use std::path::Path;
use zabkeeper_runtime_mio::config::ServerOptions;
use zabkeeper_runtime_mio::storage::StorageEngine;
use zabkeeper_server::Settings;
use zabkeeper_server::settings::ZooKeeperConfig;
use zabkeeper_server::{Server, Sockets};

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
    let settings = Settings::from(options.with_learner(true))
        .with_zookeeper(ZooKeeperConfig::new("127.0.0.1:0"));
    let learner = Server::start_with_options(settings).unwrap();
    assert_eq!(value_of(learner.handle().execute(get_op("k"), STEP_TIMEOUT)).unwrap(), b"v");
    let summary = send_word(learner.handle().zookeeper_addr().unwrap(), "srvr");
    assert!(summary.contains("\nMode: observer\n"), "{summary}");
    drop(learner);
    ensemble.stop();
}

#[test]
fn with_storage_engine_moves_the_state_to_that_engine() {
    let dir = tempfile::tempdir().unwrap();
    let start = |engine| {
        let sockets = Sockets::loopback().unwrap();
        let membership = membership_of(&[addrs_of(&sockets)]);
        let options = ServerOptions::from(node_config(&dir, 1, &membership, &sockets));
        let server =
            Server::start_bound(options.with_storage_engine(engine).into(), sockets).unwrap();
        eventually("the node serves", || is_serving(&server));
        server
    };
    let server = start(StorageEngine::Sled);
    server.handle().execute(set_op("k", b"v"), STEP_TIMEOUT);
    drop(server);
    assert!(contains_sled_file(dir.path()));

    let server = start(StorageEngine::Tables);
    assert_eq!(value_of(server.handle().execute(get_op("k"), STEP_TIMEOUT)).unwrap(), b"v");
    drop(server);
    assert!(!contains_sled_file(dir.path()));
}

fn contains_sled_file(path: &Path) -> bool {
    match fs::read_dir(path) {
        Ok(mut entries) => entries.any(|entry| contains_sled_file(&entry.unwrap().path())),
        Err(_) => path.ends_with("keys/db"),
    }
}
