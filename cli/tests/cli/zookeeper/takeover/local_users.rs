//! Which users of its machine a node from `zoo.cfg` gives all data without a token.

use super::machine::{Machine, machines, run_all};
use crate::cli_support::{run_with_input, to_run_output};
use serde_json::json;
use std::os::unix::process::CommandExt;
use std::process::Command;

const ROUTES: [&str; 2] = ["/v1/backup", "/v1/top?seconds=1"];

#[test]
fn user_of_the_node_needs_no_token_unless_it_uses_a_proxy() {
    let mut machines = machines::<2>();
    run_all(&mut machines, 2);
    let node = &machines[0].node;
    let succeed = |args: &[&str]| node.succeed(&[args, &["--admin", &node.admin_addr]].concat());
    let file = node.path("today.zkb").display().to_string();
    node.succeed(&["set", "app/key", "1"]);
    succeed(&["backup", &file]);
    assert!(succeed(&["du"]).contains("/app"));
    node.succeed(&["delete", "app/key"]);
    assert!(succeed(&["undelete", "app", "--from", &file]).contains("/app/key"));
    let load = node.http().get("/v1/top?seconds=1&nodes=all").expect(200).json();
    assert_eq!(load["others"].as_array().unwrap().len(), 1, "{load}");
    for route in ROUTES {
        node.http().with("X-Forwarded-For", "10.0.0.1").get(route).expect(403);
    }
    node.http().request("POST", "/v1/changes", b"{}").expect(403);
}

#[test]
fn closed_settings_apply_to_the_user_of_the_node_too() {
    let mut machines = machines::<1>();
    machines[0].node.write("token", "the-token");
    for (settings, status) in
        [(json!({"AnonymousAccess": false}), 403), (json!({"AdminTokenFile": "token"}), 401)]
    {
        machines[0].set(settings);
        run_all(&mut machines, 1);
        for route in ROUTES {
            machines[0].node.http().get(route).expect(status);
        }
        let file = machines[0].node.path("today.zkb").display().to_string();
        machines[0].succeed(&["backup", &file, "--config"]);
        machines[0].node.stop();
    }
}

fn status_for_another_user(machine: &Machine, route: &str) -> String {
    let mut curl = Command::new("curl");
    curl.args([
        "--silent",
        "--noproxy",
        "*",
        "--output",
        "/dev/null",
        "--write-out",
        "%{http_code}",
    ]);
    curl.arg(format!("http://{}{route}", machine.node.admin_addr)).uid(12_345).gid(12_345);
    to_run_output(&run_with_input(&mut curl, b"")).stdout
}

#[test]
#[ignore = "needs root"]
fn other_user_needs_a_token_unless_the_settings_open_the_node() {
    let mut machines = machines::<1>();
    for (settings, status) in [(json!({}), "403"), (json!({"AnonymousAccess": true}), "200")] {
        machines[0].set(settings);
        run_all(&mut machines, 1);
        assert_eq!(status_for_another_user(&machines[0], "/v1/status"), "200");
        for route in ROUTES {
            assert_eq!(status_for_another_user(&machines[0], route), status, "{route}");
        }
        machines[0].node.stop();
    }
}
