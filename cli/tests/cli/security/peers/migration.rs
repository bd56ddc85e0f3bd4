//! Changes of the mode and of the CA while the nodes run.

use super::outsider::{Mailbox, exchange_key, node_certificate_dir, seal, vote_of};
use super::{FOUNDERS, N1, N2, N3, N9, expect_count, move_leader, start_ensemble, wait_for_writes};
use crate::cli_support::wait_until;
use crate::support::{Port, TestEnsemble};
use std::fs;
use std::time::{Duration, Instant};
use zabkeeper_server::certs::{Authority, Validity};

const ELECTIONS: &str = r#"events_total{event="looking"}"#;
const VOTES_OF_STRANGERS: &str = r#"events_total{event="stranger_vote"}"#;

fn restart_with_tls(nodes: &mut TestEnsemble, id: usize) {
    nodes.kill(id);
    nodes.set_tls_mode(id, "allow");
    nodes[id].spawn();
    wait_for_writes(nodes, &FOUNDERS);
}

fn wait_for_plain_text_members(nodes: &TestEnsemble, id: usize, count: u64) {
    wait_until(&format!("{count} members are reached in plain text"), || {
        nodes[id].metric("tls_plain_text_members") == count
    });
}

#[test]
#[ignore = "needs time"]
fn links_move_to_tls_and_never_back() {
    let mut nodes = start_ensemble(None);
    restart_with_tls(&mut nodes, N1);
    move_leader(&nodes, N1);
    wait_for_plain_text_members(&nodes, N1, 2);
    restart_with_tls(&mut nodes, N2);
    wait_for_plain_text_members(&nodes, N1, 1);

    // n1 leads, and n3 follows it in plain text.
    nodes.set_tls_mode(N1, "require-internode");
    nodes[N1].wait_for_log(&["closed the peer connection with", "Tls.Mode requires TLS"]);
    wait_until("n3 has lost its leader", || !nodes[N3].status().role.is_serving());
    nodes[N1].wait_for_log(&["audit:", "it has no MAC"]);
    nodes.set_tls_mode(N1, "allow");
    wait_for_writes(&nodes, &FOUNDERS);

    // n1 follows n3 in plain text, until a node's certificate is presented in the name of n3.
    move_leader(&nodes, N3);
    exchange_key(&nodes[N1], &node_certificate_dir(&nodes), N3, N1).unwrap();
    nodes[N1].wait_for_log(&["it is in plain text, but both nodes use TLS"]);
    nodes[N1].wait_for_log(&["n3 at", "closed the connection without a TLS handshake"]);
    assert!(!nodes[N1].status().role.is_serving());

    restart_with_tls(&mut nodes, N3);
    FOUNDERS.into_iter().for_each(|id| wait_for_plain_text_members(&nodes, id, 0));
}

#[test]
fn a_new_ca_ends_old_connections_in_turn_and_old_keys_at_once() {
    let mut nodes = start_ensemble(Some("require-internode"));
    move_leader(&nodes, N3);
    let vote = vote_of(N9, &nodes[N3].status());
    let mut old_keys = exchange_key(&nodes[N3], &node_certificate_dir(&nodes), N9, N3).unwrap();
    let expiry =
        |nodes: &TestEnsemble, id: usize| nodes[id].metric("tls_certificate_expiry_seconds");
    let old_expiry = expiry(&nodes, N3);

    let node_dirs = ["n1", "n2", "n3"].map(|name| nodes.tls_dir(name));
    let authority = Authority::load(&nodes.dir().join("authority")).unwrap();
    let mut authority = authority.start_replacement(Validity::authority()).unwrap();
    let validity = Validity::from_now(Duration::from_hours(100 * 24));
    let renewed = authority.issue_node(&[""; 0], validity).unwrap();
    node_dirs.iter().for_each(|dir| renewed.write(dir).unwrap());
    wait_until("all nodes reload", || FOUNDERS.iter().all(|id| expiry(&nodes, *id) != old_expiry));
    let mailbox = Mailbox::new();
    mailbox.send(&seal(&mut old_keys, N3, &vote), &nodes[N3].addr(Port::Election));
    old_keys.open(&mailbox.receive()).expect("the old CA is still trusted");
    let replaced = |nodes: &TestEnsemble| -> u64 {
        FOUNDERS.iter().map(|id| nodes[*id].metric("peer_replaced_total")).sum()
    };
    assert_eq!(replaced(&nodes), 0);

    let elections_of_n2 = nodes[N2].metric(ELECTIONS);
    let finished_at = Instant::now();
    authority.finish_replacement();
    for dir in node_dirs {
        fs::write(dir.join("staged"), authority.ca_pem()).unwrap();
        fs::rename(dir.join("staged"), dir.join("ca.crt")).unwrap();
    }
    wait_until("n2 loses its connection", || nodes[N2].metric(ELECTIONS) > elections_of_n2);
    assert!(finished_at.elapsed() >= Duration::from_millis(500), "n1 has the first turn");
    wait_until("both connections are replaced", || replaced(&nodes) >= 2);
    wait_for_writes(&nodes, &FOUNDERS);
    wait_until("n3 drops the old key", || {
        let accepted_before = nodes[N3].metric(VOTES_OF_STRANGERS);
        expect_count(&nodes[N3], "election_received_total", || {
            mailbox.send(&seal(&mut old_keys, N3, &vote), &nodes[N3].addr(Port::Election));
        });
        nodes[N3].metric(VOTES_OF_STRANGERS) == accepted_before
    });

    let leader = nodes.leader();
    nodes.kill(leader);
    wait_for_writes(&nodes, &nodes.others(leader));
}
