//! What the users of its machine get from a node that runs from `zoo.cfg`.

use super::machine::{machines, run_all};
use serde_json::json;

const ROUTES: [&str; 2] = ["/v1/backup", "/v1/top?seconds=1"];

#[test]
fn commands_of_the_nodes_user_need_only_the_admin_port() {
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
    succeed(&["top", "--seconds", "1"]);
    for route in ROUTES {
        node.http().get(route).expect(403);
    }
    node.http().request("POST", "/v1/changes", b"{}").expect(403);
}

#[test]
fn backup_with_the_configuration_works_with_all_settings() {
    let mut machines = machines::<1>();
    machines[0].node.write("token", "the-token");
    for (settings, status) in [
        (json!({"AnonymousAccess": true}), 403),
        (json!({"AnonymousAccess": false}), 403),
        (json!({"AdminTokenFile": "token"}), 401),
    ] {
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
