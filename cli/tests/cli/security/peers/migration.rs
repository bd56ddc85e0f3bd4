//! Changes of the mode and of the CA while the nodes run.

use super::nodes::{FOUNDERS, Nodes, others};
use super::outsider::{Mailbox, exchange_key, node_certificate_dir, seal, vote_of};
use crate::cli_support::wait_until;
use std::time::{Duration, Instant};
use zabkeeper_runtime_mio::certs::Validity;

const ELECTIONS: &str = r#"events_total{event="looking"}"#;
const VOTES_OF_STRANGERS: &str = r#"events_total{event="stranger_vote"}"#;

fn restart_with_tls(nodes: &mut Nodes, id: u32) {
    nodes.kill(id);
    nodes.set_mode(id, "allow");
    nodes.spawn(id, &[]);
    nodes.wait_until_serving(&FOUNDERS);
}

fn wait_for_plain_text_members(nodes: &Nodes, id: u32, count: u64) {
    wait_until(&format!("n{id} reaches {count} members in plain text"), || {
        nodes.metric(id, "tls_plain_text_members") == count
    });
}

#[test]
fn links_move_to_tls_and_never_back() {
    let mut nodes = Nodes::start(None);
    restart_with_tls(&mut nodes, 1);
    nodes.move_leader(1);
    wait_for_plain_text_members(&nodes, 1, 2);
    restart_with_tls(&mut nodes, 2);
    wait_for_plain_text_members(&nodes, 1, 1);

    // n1 leads, and n3 follows it in plain text.
    nodes.set_mode(1, "require-internode");
    nodes.wait_for_log(1, &["closed the peer connection with", "Tls.Mode requires TLS"]);
    wait_until("n3 has lost its leader", || !nodes.status(3).role.is_serving());
    nodes.wait_for_log(1, &["audit:", "it has no MAC"]);
    nodes.set_mode(1, "allow");
    nodes.wait_until_serving(&FOUNDERS);

    // n1 follows n3 in plain text, until a node's certificate is presented in the name of n3.
    nodes.move_leader(3);
    exchange_key(&nodes, &node_certificate_dir(&nodes), 3, 1).unwrap();
    nodes.wait_for_log(1, &["it is in plain text, but both nodes use TLS"]);
    nodes.wait_for_log(1, &["n3 at", "closed the connection without a TLS handshake"]);
    assert!(!nodes.status(1).role.is_serving());

    restart_with_tls(&mut nodes, 3);
    FOUNDERS.into_iter().for_each(|id| wait_for_plain_text_members(&nodes, id, 0));
}

#[test]
fn a_new_ca_ends_old_connections_in_turn_and_old_keys_at_once() {
    let mut nodes = Nodes::start(Some("require-internode"));
    nodes.move_leader(3);
    let vote = vote_of(9, &nodes.status(3));
    let mut old_keys = exchange_key(&nodes, &node_certificate_dir(&nodes), 9, 3).unwrap();
    let expiry = |nodes: &Nodes, id| nodes.metric(id, "tls_certificate_expiry_seconds");
    let old_expiry = expiry(&nodes, 3);

    nodes.authority = nodes.authority.start_replacement(Validity::authority()).unwrap();
    let validity = Validity::from_now(Duration::from_secs(100 * 24 * 3600));
    let renewed = nodes.authority.issue_node(&["127.0.0.1"], validity).unwrap();
    renewed.write(&nodes.path("node")).unwrap();
    wait_until("all nodes reload", || FOUNDERS.iter().all(|id| expiry(&nodes, *id) != old_expiry));
    let mailbox = Mailbox::new();
    mailbox.send(&seal(&mut old_keys, 3, &vote), nodes.election_addr(3));
    old_keys.open(&mailbox.receive()).expect("the old CA is still trusted");
    let replaced = |nodes: &Nodes| -> u64 {
        FOUNDERS.iter().map(|id| nodes.metric(*id, "peer_replaced_total")).sum()
    };
    assert_eq!(replaced(&nodes), 0);

    let elections_of_n2 = nodes.metric(2, ELECTIONS);
    let finished_at = Instant::now();
    nodes.authority.finish_replacement();
    nodes.replace_file("node/ca.crt", &nodes.authority.ca_pem());
    wait_until("n2 loses its connection", || nodes.metric(2, ELECTIONS) > elections_of_n2);
    assert!(finished_at.elapsed() >= Duration::from_millis(500), "n1 has the first turn");
    wait_until("both connections are replaced", || replaced(&nodes) >= 2);
    nodes.wait_until_serving(&FOUNDERS);
    wait_until("n3 drops the old key", || {
        let accepted_before = nodes.metric(3, VOTES_OF_STRANGERS);
        nodes.expect_count(3, "election_received_total", || {
            mailbox.send(&seal(&mut old_keys, 3, &vote), nodes.election_addr(3));
        });
        nodes.metric(3, VOTES_OF_STRANGERS) == accepted_before
    });

    let leader = nodes.leader(&FOUNDERS);
    nodes.kill(leader);
    nodes.wait_until_serving(&others(leader));
}
