//! Changes of members and of the leader, with `require` and `access on`.

use super::{SecureEnsemble, expect_failure, expect_success, path_str};
use crate::cli_support::wait_until;
use crate::support::{Addresses, TestNode};
use std::path::Path;

fn join(ensemble: &SecureEnsemble, options: &[&str]) -> TestNode {
    let mut node = TestNode::at(Addresses::reserve().on("127.0.0.1"));
    node.add_options(options);
    node.add_options(&["--tls", path_str(&ensemble.tls_dir("node"))]);
    node.spawn_joining(ensemble.endpoints());
    node
}

fn wait_until_it_serves(node: &TestNode, user: &Path) {
    node.wait_until_ready();
    let get = ["get", "app/answer"];
    wait_until("the new node serves the user", || node.run_as(user, &get).stdout == "42\n");
}

#[test]
#[ignore = "needs time"]
fn only_an_admin_changes_the_members_and_the_leader() {
    let ensemble = SecureEnsemble::start(&["--nodes", "2"]);
    let user = ensemble.add_user("billing", &["read:/app"]);
    let operator = ensemble.add_user("operator", &["admin:/"]);
    ensemble.succeed(&["set", "app/answer", "42"]);
    ensemble.succeed(&["access", "on"]);
    let voter = join(&ensemble, &[]);
    let learner = join(&ensemble, &["--learner"]);
    let replacement = join(&ensemble, &[]);
    wait_until_it_serves(&learner, &user);

    for args in [&["member", "list"][..], &["upgrade"]] {
        expect_success(ensemble.run_as(&user, args));
    }
    for args in [&["leader", "move"][..], &["member", "promote", "n3"], &["member", "remove", "n3"]]
    {
        expect_failure(&ensemble.run_as(&user, args), 1, "only an admin");
    }
    let add = ["member", "add", &voter.endpoint];
    expect_failure(&ensemble.run_as(&operator, &add), 5, "use the certificate of admin");
    ensemble.succeed(&add);
    wait_until_it_serves(&voter, &user);
    let moved = ensemble.run_as(&operator, &["leader", "move", "n4"]);
    assert_eq!(expect_success(moved), "n4 leads\n");

    ensemble.succeed(&["member", "replace", "n2", &replacement.endpoint]);
    wait_until_it_serves(&replacement, &user);
    ensemble.succeed(&["member", "promote", "n3"]);
    ensemble.succeed(&["upgrade", "--raise"]);
    let table = ensemble.succeed(&["member", "list", "--tls", path_str(&user)]);
    let voters = table.lines().filter(|line| line.contains(" voter "));
    assert_eq!(voters.map(|line| &line[..2]).collect::<Vec<_>>(), ["n1", "n3", "n4", "n5"]);
}
