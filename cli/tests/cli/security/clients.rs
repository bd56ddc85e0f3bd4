//! Tests of the client library and the load generator with nodes that require TLS.

use super::{SecureEnsemble, expect_failure, expect_success, path_str};
use crate::cli_support::DevEnsemble;
use std::fs;
use std::path::Path;

#[allow(dead_code, reason = "its `main` is not called")]
#[path = "../../../../client/examples/access.rs"]
mod access_example;

/// `bench` fails if no request is answered in this time, which includes the handshakes.
const SHORT_LOAD: [&str; 7] = ["bench", "--keys", "20", "--duration", "2s", "--warmup", "0s"];

#[test]
#[ignore = "needs time"]
fn the_library_and_bench_authenticate_and_name_the_cause_of_a_refusal() {
    let ensemble = SecureEnsemble::start(&["--nodes", "1"]);
    access_example::run(ensemble.endpoints(), &ensemble.tls_dir("admin")).unwrap();

    let user_dir = ensemble.add_user("load", &["read,write:/bench"]);
    ensemble.succeed(&["access", "on"]);
    let large_reads = ["--load", "local-read", "--value-size", "40000", "-c", "2", "-p", "8"];
    expect_success(ensemble.run_as(&user_dir, &[&SHORT_LOAD[..], &large_reads].concat()));

    expect_failure(&ensemble.run_as(Path::new(""), &SHORT_LOAD), 1, "requires TLS");
    let wrong_name = [&SHORT_LOAD[..], &["--tls-server-name", "other"]].concat();
    expect_failure(&ensemble.run(&wrong_name), 1, "not for other");
    fs::write(user_dir.join("token"), format!("zkt_{}", "0".repeat(64))).unwrap();
    expect_failure(&ensemble.run_as(&user_dir, &SHORT_LOAD), 1, "unknown or revoked");

    let plain = DevEnsemble::start(&["--nodes", "1"]);
    let output = plain.run(&["get", "a", "--tls", path_str(&user_dir)]);
    assert!(output.stderr.contains("does not use TLS"), "{output:#?}");
    let own_nodes = ["--local", "1", "--local-tls", "--access"];
    expect_success(plain.run(&[&SHORT_LOAD[..], &own_nodes].concat()));
}
