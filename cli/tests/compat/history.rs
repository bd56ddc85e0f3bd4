//! The history beside the programs of earlier releases.

use crate::cli_support::{BUILT, wait_until};
use crate::releases::released;
use crate::support::TestEnsemble;
use serde_json::json;

#[test]
#[ignore = "needs the older releases"]
fn release_0_3_0_opens_a_data_directory_with_history() {
    let old = released("0.3.0");
    let mut ensemble = TestEnsemble::builder().nodes(1).program(&old).start();
    ensemble.change_program(BUILT);
    ensemble[0].configure(json!({"History": {}}));
    ensemble.restart(0);
    ensemble.json(&["set", "app", "1"]);
    let args = ["get", "app", "--at", "1ms", "--config", &ensemble[0].config_file];
    wait_until("the write is recorded", || ensemble.run(&args).stdout == "1\n");

    ensemble.change_program(&old);
    ensemble[0].configure(json!({"History": null}));
    ensemble.restart(0);
    assert_eq!(ensemble.succeed(&["get", "app"]), "1\n");
}
