//! Changes of members and of the leader, with `require` and `access on`.

use super::{SecureEnsemble, expect_failure, expect_success, path_str};
use crate::cli_support::{ReservedPorts, TestProcess, wait_until};
use std::path::Path;

/// A node that `server --join` has started.
struct NewNode {
    process: TestProcess,
    address: String,
}

impl NewNode {
    fn start(ensemble: &SecureEnsemble, ports: &ReservedPorts, index: u16, args: &[&str]) -> Self {
        let port = ports.base.parse::<u16>().unwrap() + 10 * index + 3;
        let address = format!("127.0.0.1:{port}");
        let join = ["server", "--join", ensemble.endpoints(), "--address", &address];
        let mut command = ensemble.command_as(Path::new(""), &join);
        command.args(args).arg("--tls").arg(ensemble.tls_dir("node"));
        command.arg("--data-dir").arg(ensemble.dir().join(format!("new{index}")));
        Self { process: TestProcess::start(&mut command), address }
    }

    fn wait_until_it_serves(&self, ensemble: &SecureEnsemble, user: &Path) {
        self.process.wait_for_line(|line| line.starts_with("ready "));
        let get = ["get", "app/answer", "--endpoints", &self.address];
        wait_until("the new node serves the user", || ensemble.run_as(user, &get).stdout == "42\n");
    }
}

#[test]
fn only_an_admin_changes_the_members_and_the_leader() {
    let ensemble = SecureEnsemble::start(&["--nodes", "2"]);
    let user = ensemble.add_user("billing", &["read:/app"]);
    let operator = ensemble.add_user("operator", &["admin:/"]);
    ensemble.succeed(&["set", "app/answer", "42"]);
    ensemble.succeed(&["access", "on"]);
    let ports = ReservedPorts::new();
    let voter = NewNode::start(&ensemble, &ports, 0, &[]);
    let learner = NewNode::start(&ensemble, &ports, 1, &["--learner"]);
    let replacement = NewNode::start(&ensemble, &ports, 2, &[]);
    learner.wait_until_it_serves(&ensemble, &user);

    for args in [&["member", "list"][..], &["upgrade"]] {
        expect_success(ensemble.run_as(&user, args));
    }
    for args in [&["leader", "move"][..], &["member", "promote", "n3"], &["member", "remove", "n3"]]
    {
        expect_failure(&ensemble.run_as(&user, args), 1, "only an admin");
    }
    let add = ["member", "add", &voter.address];
    expect_failure(&ensemble.run_as(&operator, &add), 5, "use the certificate of admin");
    ensemble.succeed(&add);
    voter.wait_until_it_serves(&ensemble, &user);
    let moved = ensemble.run_as(&operator, &["leader", "move", "n4"]);
    assert_eq!(expect_success(moved), "n4 leads\n");

    ensemble.succeed(&["member", "replace", "n2", &replacement.address]);
    replacement.wait_until_it_serves(&ensemble, &user);
    ensemble.succeed(&["member", "promote", "n3"]);
    ensemble.succeed(&["upgrade", "--raise"]);
    let table = ensemble.succeed(&["member", "list", "--tls", path_str(&user)]);
    let voters = table.lines().filter(|line| line.contains(" voter "));
    assert_eq!(voters.map(|line| &line[..2]).collect::<Vec<_>>(), ["n1", "n3", "n4", "n5"]);
}
