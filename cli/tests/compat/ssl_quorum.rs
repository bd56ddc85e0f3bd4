//! Writes and checks the directories of servers that use Java's key stores for `sslQuorum`.
//! Recorded data depends on the addresses here, so they must not change.

use crate::archive;
use crate::cli_support::BUILT;
use crate::data::fixtures;
use crate::server_lines::wait_for_voters;
use crate::support::TestEnsemble;
use std::fs;
use std::path::Path;

const RELEASES: [&str; 1] = ["0.6.0"];

fn data_file(node: usize) -> String {
    format!("ssl-quorum-{}.data", node + 1)
}

/// Three servers without data. They share a certificate, which names none of their hosts.
fn new_ensemble(program: &Path) -> TestEnsemble {
    let mut ensemble = TestEnsemble::builder().program(program).recorded_nodes(10, 3).build();
    ensemble.write_zoo_cfg(3);
    let stores = concat!(env!("CARGO_MANIFEST_DIR"), "/../server/tests/key_stores");
    for node in ensemble.nodes_mut() {
        node.append_to_zoo_cfg(&format!(
            "sslQuorum=true\nssl.quorum.hostnameVerification=false\n\
             ssl.quorum.keyStore.location={stores}/keytool.p12\n\
             ssl.quorum.keyStore.password=store-secret\n\
             ssl.quorum.trustStore.location={stores}/trust.jks\n\
             ssl.quorum.trustStore.password=store-secret"
        ));
    }
    ensemble
}

/// Saves the `dataDir` of each server.
pub(crate) fn record(program: &Path, to: &Path) {
    let mut ensemble = new_ensemble(program);
    (0..3).for_each(|node| ensemble.write_myid(node));
    ensemble.start_all();
    wait_for_voters(&ensemble);
    ensemble.succeed(&["set", "app/formed", "with TLS"]);
    ensemble.settled();
    ensemble.stop_all();
    for node in 0..3 {
        let packed = archive::pack(&ensemble[node].data_dir());
        fs::write(to.join(data_file(node)), packed).expect("it is written");
    }
}

/// Starts `program` with the directories of a release, and checks the key and the members.
pub(crate) fn open(release: &str, program: &Path) -> TestEnsemble {
    let mut ensemble = new_ensemble(program);
    for node in 0..3 {
        let packed = fs::read(fixtures().join(release).join(data_file(node)));
        archive::unpack(&packed.expect("an archive"), &ensemble[node].data_dir());
    }
    ensemble.start_all();
    ensemble.settled();
    for node in 0..3 {
        assert_eq!(ensemble[node].succeed(&["get", "app/formed"]), "with TLS\n");
    }
    ensemble.assert_voters(&[("n1", 0), ("n2", 1), ("n3", 2)]);
    ensemble
}

#[test]
#[ignore = "needs time"]
fn ensemble_of_a_release_with_ssl_quorum_continues_and_protects_its_members() {
    for release in RELEASES {
        let mut ensemble = open(release, Path::new(BUILT));
        ensemble.succeed(&["set", "app/new", "value"]);
        let refused = ensemble.run(&["member", "demote", "n3"]);
        assert!(refused.stderr.contains("permission denied"), "{refused:#?}");
        ensemble.stop_all();
    }
}
