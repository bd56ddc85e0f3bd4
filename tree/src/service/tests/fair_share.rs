//! A full node makes room for addresses with few connections.

use super::*;
use crate::api::{VerifiedIdentity, ZkRequest};
use core::assert_matches;

const EVICTED: Option<ClientFault> = Some(ClientFault::Refused(Refusal::Full));

impl ServiceHarness {
    fn connect_from_host(&mut self, host: u8) -> ConnId {
        let (conn, _) = self.service.on_opened(at_millis(self.now_millis), addr(host));
        self.transport.clients.insert(conn, FakeClient::default());
        conn
    }

    /// Connects, and returns true if a write reaches the replica.
    fn serves_host(&mut self, host: u8) -> bool {
        let conn = self.connect_from_host(host);
        self.send(conn, 1, set());
        !self.read_all().is_empty()
    }
}

/// A node with a fair share of two, which the connections of these hosts fill.
fn full_node<const N: usize>(hosts: [u8; N]) -> (ServiceHarness, [ConnId; N]) {
    let mut harness = ServiceHarness::new(|limits| limits.max_clients = N);
    harness.service.set_fair_share(2);
    let conns = hosts.map(|host| harness.connect_from_host(host));
    (harness, conns)
}

#[test]
fn busiest_address_loses_its_newest_connections_down_to_the_fair_share() {
    let (mut harness, conns) = full_node([1, 1, 1, 1, 1, 2, 2, 2]);
    assert!(harness.serves_host(3) && harness.serves_host(3));
    assert_eq!(harness.transport.closed_conns, [(conns[4], EVICTED), (conns[3], EVICTED)]);
    for host in [1, 2, 3] {
        assert!(!harness.serves_host(host), "{host} has its share");
    }
    assert!(harness.serves_host(4) && harness.serves_host(5));
    assert!(!harness.serves_host(6), "nobody has more than the share");
    assert_eq!(harness.transport.closed_conns.len(), 4);
}

#[test]
fn full_node_without_a_fair_share_closes_nothing() {
    let mut harness = ServiceHarness::new(|limits| limits.max_clients = 4);
    assert!((0..4).all(|_| harness.serves_host(1)));
    assert!(!harness.serves_host(2));
    assert_eq!(harness.transport.closed_conns, []);
}

#[test]
fn probes_and_strangers_take_nobodys_slot() {
    let (mut harness, conns) = full_node([1, 1, 1]);
    let [native, zookeeper] = [2, 2].map(|host| harness.connect_from_host(host));
    harness.service.mark_zookeeper(zookeeper);
    harness.send(native, 1, Op::Status);
    harness.send(zookeeper, 1, Op::ZooKeeper(ZkRequest::FourLetterWord(*b"ruok")));
    harness.read_all();
    assert_eq!(harness.transport.closed_conns, []);

    for conn in conns {
        harness.service.set_identity(conn, VerifiedIdentity::Admin);
    }
    harness.service.set_requires_authentication(true);
    assert!((10..40).all(|host| !harness.serves_host(host)));
    assert!(harness.transport.closed_conns.iter().all(|(conn, _)| !conns.contains(conn)));
}

#[test]
fn attempts_of_the_busiest_address_do_not_push_out_a_client_before_its_first_request() {
    let (mut harness, conns) = full_node([1, 1, 1]);
    let slow = harness.connect_from_host(2);
    for _ in 0..Limits::default().status_only {
        harness.connect_from_host(1);
    }
    harness.read_all();
    assert_eq!(harness.transport.closed_conns, [(conns[2], EVICTED)]);
    harness.send(slow, 1, set());
    assert_eq!(harness.read_all().len(), 1);
}

#[test]
fn status_poller_gives_up_its_slot_and_still_gets_answers() {
    let (mut harness, [_, subscriber, client, poller]) = full_node([1, 1, 2, 3]);
    harness.transport.clients.get_mut(&subscriber).unwrap().is_subscribed = true;
    harness.send(subscriber, 1, Op::Status);
    harness.send(client, 1, Op::Status);
    harness.send(client, 2, set());
    harness.send(poller, 1, Op::Status);
    harness.read_all();
    harness.service.reclaim_status_slot(addr(4));
    assert!(harness.serves_host(4));
    harness.service.reclaim_status_slot(addr(5));
    assert!(!harness.serves_host(5), "clients and silent connections keep their slots");
    harness.send(poller, 2, Op::Status);
    harness.read_all();
    harness.service.write_replies(at_millis(0), &mut harness.transport);
    assert_matches!(harness.client(poller).replies[1].result, RequestResult::Done { .. });
    assert_eq!(harness.transport.closed_conns, []);
}

#[test]
fn status_poller_keeps_its_slot_unless_the_new_client_needs_it() {
    let mut harness = ServiceHarness::new(|limits| limits.max_clients_per_addr = Some(1));
    let poller = harness.connect_from_host(1);
    harness.send(poller, 1, Op::Status);
    harness.read_all();
    assert!(harness.serves_host(2));
    for host in [2, 3] {
        harness.service.reclaim_status_slot(addr(host));
        assert!(!harness.serves_host(1));
    }
    harness.service.reclaim_status_slot(addr(1));
    assert!(harness.serves_host(1));
}

#[test]
fn status_poller_never_takes_the_slot_of_a_client() {
    let (mut harness, _) = full_node([1, 1, 1]);
    let poller = harness.connect_from_host(2);
    harness.send(poller, 1, Op::Status);
    harness.read_all();
    for _ in 0..Limits::default().status_only {
        harness.connect_from_host(1);
    }
    harness.read_all();
    assert_eq!(harness.transport.closed_conns, [(poller, Some(ClientFault::TooManyStatusOnly))]);
}
