//! What a process without a node's certificate can do at the election port and the message port.

use super::nodes::{FOUNDERS, Nodes};
use super::outsider::{Mailbox, exchange_key, follow_as, node_certificate_dir, seal, vote_of};
use crate::cli_support::wait_until;
use std::net::TcpListener;
use std::sync::Arc;
use zabkeeper_core::types::{Epoch, NodeId, Txid};
use zabkeeper_core::zab::{Member, Membership, Message, Rejection, RoleStatus};
use zabkeeper_proto::{Datagram, authenticated, encode_datagram};

const UNKNOWN_NODE: u32 = 9;

#[derive(PartialEq, Debug)]
struct Effects {
    passes_as_voter: bool,
    deposes_leader: bool,
    redirects_votes: bool,
}

fn forge_messages(mode: Option<&'static str>) -> Effects {
    let mut nodes = Nodes::start(mode);
    nodes.move_leader(1);
    nodes.kill(3);
    let status = nodes.status(1);
    let leader = nodes.message_addr(1);
    let epoch = status.applied.epoch();
    let answer = follow_as(3, epoch, &status, leader);
    let passes_as_voter = matches!(answer, Some(Message::LeaderInfo { .. }));

    follow_as(3, Epoch::new(1_000_000), &status, leader);
    nodes.wait_until_serving(&[1]);
    let deposes_leader = nodes.status(1).applied.epoch() > epoch;

    let [leader, follower] = if nodes.leader(&[1, 2]) == 1 { [1, 2] } else { [2, 1] };
    nodes.kill(leader);
    wait_until("no leader is left", || nodes.status(follower).role == RoleStatus::Looking);
    let mailbox = Mailbox::new();
    let mut members = status.membership.members().clone();
    let forged = Member::initial(mailbox.addr().to_string(), nodes.message_addr(3).to_string());
    members.get_mut(&NodeId::new(3)).unwrap().addresses = forged.addresses;
    let version = Txid::first(Epoch::new(2_000_000));
    let members = Membership::new(version, status.membership.cluster().unwrap(), members);
    let reason = Rejection::Redirect { members: Arc::new(members) };
    let redirect = Datagram::Rejected { from: NodeId::new(leader), reason, omitted_members: 0 };
    nodes.expect_count(follower, "election_received_total", || {
        mailbox.send(&encode_datagram(&redirect), nodes.election_addr(follower));
    });
    nodes.expect_count(follower, "election_sent_total", || {});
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
fn only_new_votes_with_the_right_key_count() {
    let mut nodes = Nodes::start(Some("require-internode"));
    check_client_certificate_is_refused(&nodes);
    let recorded = check_replays_and_forgeries(&nodes);

    FOUNDERS.into_iter().for_each(|id| nodes.kill(id));
    FOUNDERS.into_iter().for_each(|id| nodes.spawn(id, &[]));
    nodes.wait_until_serving(&FOUNDERS);
    expect_dropped(&nodes, 1, &recorded, "unknown_key");

    check_votes_of_a_real_node(&mut nodes);
}

/// Sends a datagram, which the node must count in this way, and neither answer nor attribute to a
/// member.
fn expect_dropped(nodes: &Nodes, to: u32, bytes: &[u8], counter: &str) {
    let mailbox = Mailbox::new();
    nodes.expect_count(to, &format!("election_{counter}_total"), || {
        mailbox.send(bytes, nodes.election_addr(to));
    });
    assert_eq!(nodes.status(to).strays, [], "{counter}");
    assert!(mailbox.is_empty(), "{counter}");
}

fn check_client_certificate_is_refused(nodes: &Nodes) {
    let error = exchange_key(nodes, &nodes.path("admin"), UNKNOWN_NODE, 1).unwrap_err();
    nodes.wait_for_log(1, &["audit:", "certificate", "node"]);
    assert_eq!(nodes.metric(1, "tls_refused_certificate_total"), 1, "{error}");
}

/// Returns a vote that n1 has accepted.
fn check_replays_and_forgeries(nodes: &Nodes) -> Vec<u8> {
    let status = nodes.status(1);
    let vote = vote_of(UNKNOWN_NODE, &status);
    let mut keys = exchange_key(nodes, &node_certificate_dir(nodes), UNKNOWN_NODE, 1).unwrap();
    let accepted = seal(&mut keys, 1, &vote);
    let mailbox = Mailbox::new();
    mailbox.send(&accepted, nodes.election_addr(1));
    let answer = mailbox.receive();
    let opened = keys.open(&answer).unwrap().datagram;
    assert!(matches!(opened, Datagram::Rejected { reason: Rejection::NotMember { .. }, .. }));

    let mut forged = seal(&mut keys, 1, &vote);
    *forged.last_mut().unwrap() ^= 1;
    expect_dropped(nodes, 1, &accepted, "replayed");
    expect_dropped(nodes, 2, &seal(&mut keys, 1, &vote), "unknown_key");
    expect_dropped(nodes, 1, &answer, "unknown_key");
    expect_dropped(nodes, 1, &forged, "wrong_mac");
    expect_dropped(nodes, 1, &seal(&mut keys, 1, &vote_of(2, &status)), "wrong_mac");
    expect_dropped(nodes, 1, &vote, "plain_text");
    nodes.wait_for_log(1, &["audit:", "its MAC is wrong"]);
    nodes.wait_for_log(1, &["audit:", "it names n2 as its sender, but has the MAC of n9"]);
    accepted
}

/// Records a vote of n1 at the address of n3, which is down.
fn check_votes_of_a_real_node(nodes: &mut Nodes) {
    nodes.move_leader(3);
    nodes.kill(2);
    nodes.kill(3);
    let recorded = Mailbox::at(nodes.election_addr(3)).receive();
    assert!(authenticated::has_mac(&recorded));
    expect_dropped(nodes, 1, &recorded, "unknown_key");

    // A new process at this address would lack the key, and might not know n1.
    let message_port = TcpListener::bind(nodes.message_addr(3)).unwrap();
    message_port.set_nonblocking(true).unwrap();
    wait_until("n1 asks for a new key", || message_port.accept().is_ok());
    drop(message_port);

    nodes.spawn(3, &[]);
    nodes.wait_until_serving(&[1, 3]);
    expect_dropped(nodes, 3, &recorded, "unknown_key");
}
