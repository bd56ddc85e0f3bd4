//! What a process without a node's certificate can do at the election port and the message port.

use super::outsider::{Mailbox, exchange_key, follow_as, node_certificate_dir, seal, vote_of};
use super::{
    FOUNDERS, N1, N2, N3, N9, expect_count, id_of, move_leader, start_ensemble, wait_for_writes,
};
use crate::cli_support::wait_until;
use crate::support::{Port, TestEnsemble};
use std::assert_matches;
use std::net::TcpListener;
use std::sync::Arc;
use zabkeeper_core::types::{Epoch, Txid};
use zabkeeper_core::zab::{Member, Membership, Message, Rejection, RoleStatus};
use zabkeeper_proto::{Datagram, authenticated, encode_datagram};

#[derive(PartialEq, Debug)]
struct Effects {
    passes_as_voter: bool,
    deposes_leader: bool,
    redirects_votes: bool,
}

fn forge_messages(mode: Option<&'static str>) -> Effects {
    let mut nodes = start_ensemble(mode);
    move_leader(&nodes, N1);
    nodes.kill(N3);
    let status = nodes[N1].status();
    let leader = nodes[N1].addr(Port::Message);
    let epoch = status.applied.epoch();
    let answer = follow_as(N3, epoch, &status, &leader);
    let passes_as_voter = matches!(answer, Some(Message::LeaderInfo { .. }));

    follow_as(N3, Epoch::new(1_000_000), &status, &leader);
    wait_for_writes(&nodes, &[N1]);
    let deposes_leader = nodes[N1].status().applied.epoch() > epoch;

    let [leader, follower] = if nodes.leader() == N1 { [N1, N2] } else { [N2, N1] };
    nodes.kill(leader);
    wait_until("no leader is left", || nodes[follower].status().role == RoleStatus::Looking);
    let mailbox = Mailbox::new();
    let mut members = status.membership.members().clone();
    let forged = Member::initial(mailbox.addr().to_string(), nodes[N3].addr(Port::Message));
    members.get_mut(&id_of(N3)).unwrap().addresses = forged.addresses;
    let version = Txid::first(Epoch::new(2_000_000));
    let members = Membership::new(version, status.membership.cluster().unwrap(), members);
    let reason = Rejection::Redirect { members: Arc::new(members) };
    let redirect = Datagram::Rejected { from: id_of(leader), reason, omitted_members: 0 };
    expect_count(&nodes[follower], "election_received_total", || {
        mailbox.send(&encode_datagram(&redirect), &nodes[follower].addr(Port::Election));
    });
    expect_count(&nodes[follower], "election_sent_total", || {});
    Effects { passes_as_voter, deposes_leader, redirects_votes: !mailbox.is_empty() }
}

#[test]
fn forged_messages_have_effects_in_plain_text() {
    let expected = Effects { passes_as_voter: true, deposes_leader: true, redirects_votes: true };
    assert_eq!(forge_messages(None), expected);
}

#[test]
fn forged_messages_have_no_effect_with_require_internode() {
    let expected =
        Effects { passes_as_voter: false, deposes_leader: false, redirects_votes: false };
    assert_eq!(forge_messages(Some("require-internode")), expected);
}

#[test]
#[ignore = "needs time"]
fn only_new_votes_with_the_right_key_count() {
    let mut nodes = start_ensemble(Some("require-internode"));
    check_client_certificate_is_refused(&nodes);
    let recorded = check_replays_and_forgeries(&nodes);

    nodes.kill_all();
    nodes.start_all();
    wait_for_writes(&nodes, &FOUNDERS);
    expect_dropped(&nodes, N1, &recorded, "unknown_key");

    check_votes_of_a_real_node(&mut nodes);
}

/// Sends a datagram, which the node must count in this way, and neither answer nor attribute to a
/// member.
fn expect_dropped(nodes: &TestEnsemble, to: usize, bytes: &[u8], counter: &str) {
    let mailbox = Mailbox::new();
    expect_count(&nodes[to], &format!("election_{counter}_total"), || {
        mailbox.send(bytes, &nodes[to].addr(Port::Election));
    });
    assert_eq!(nodes[to].status().misaddressed_votes, [], "{counter}");
    assert!(mailbox.is_empty(), "{counter}");
}

fn check_client_certificate_is_refused(nodes: &TestEnsemble) {
    let error = exchange_key(&nodes[N1], &nodes.tls_dir("admin"), N9, N1).unwrap_err();
    nodes[N1].wait_for_log(&["audit:", "certificate", "node"]);
    assert_eq!(nodes[N1].metric("tls_refused_certificate_total"), 1, "{error}");
}

/// Returns a vote that n1 has accepted.
fn check_replays_and_forgeries(nodes: &TestEnsemble) -> Vec<u8> {
    let status = nodes[N1].status();
    let vote = vote_of(N9, &status);
    let mut keys = exchange_key(&nodes[N1], &node_certificate_dir(nodes), N9, N1).unwrap();
    let accepted = seal(&mut keys, N1, &vote);
    let mailbox = Mailbox::new();
    mailbox.send(&accepted, &nodes[N1].addr(Port::Election));
    let answer = mailbox.receive();
    let opened = keys.open(&answer).unwrap().datagram;
    assert_matches!(opened, Datagram::Rejected { reason: Rejection::NotMember { .. }, .. });

    let mut forged = seal(&mut keys, N1, &vote);
    *forged.last_mut().unwrap() ^= 1;
    expect_dropped(nodes, N1, &accepted, "replayed");
    expect_dropped(nodes, N2, &seal(&mut keys, N1, &vote), "unknown_key");
    expect_dropped(nodes, N1, &answer, "unknown_key");
    expect_dropped(nodes, N1, &forged, "wrong_mac");
    expect_dropped(nodes, N1, &seal(&mut keys, N1, &vote_of(N2, &status)), "wrong_mac");
    expect_dropped(nodes, N1, &vote, "plain_text");
    nodes[N1].wait_for_log(&["audit:", "its MAC is wrong"]);
    nodes[N1].wait_for_log(&["audit:", "it names n2 as its sender, but has the MAC of n9"]);
    accepted
}

/// Records a vote of n1 at the address of n3, which is down.
fn check_votes_of_a_real_node(nodes: &mut TestEnsemble) {
    move_leader(nodes, N3);
    nodes.kill(N2);
    nodes.kill(N3);
    let recorded = Mailbox::at(&nodes[N3].addr(Port::Election)).receive();
    assert!(authenticated::has_mac(&recorded));
    expect_dropped(nodes, N1, &recorded, "unknown_key");

    // A new process at this address would lack the key, and might not know n1.
    let message_port = TcpListener::bind(nodes[N3].addr(Port::Message)).unwrap();
    message_port.set_nonblocking(true).unwrap();
    wait_until("n1 asks for a new key", || message_port.accept().is_ok());
    drop(message_port);

    nodes[N3].spawn();
    wait_for_writes(nodes, &[N1, N3]);
    expect_dropped(nodes, N3, &recorded, "unknown_key");
}
