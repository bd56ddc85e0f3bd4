//! With `sslQuorum`, the hosts whose certificates count as those of nodes follow the ensemble.

use super::lines::{erase, is_ok, members};
use super::machine::{Machine, run_all};
use super::quorum_stores::{KEY_STORE, NodePort, TRUST_STORE, secure_quorum, write_key_store};
use crate::cli_support::{TEST_TIMEOUT, wait_until};
use crate::support::{Addresses, Port, TestNode};
use crate::zookeeper::tls::pki::{KeyStore, SelfSigned};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::{ClientConfig, RootCertStore};
use serde_json::json;
use std::sync::Arc;
use std::{array, fs, io};
use zabkeeper_client::parts::tls::{DialConfig, provider};
use zabkeeper_client::parts::{BlockingConn, Connector, is_misconfiguration};
use zabkeeper_core::types::{ChangeId, Incarnation};
use zabkeeper_core::zab::{AdminRequest, Probe};
use zabkeeper_proto::client::{ClientRequest, decode_reply, encode_request};
use zabkeeper_proto::frame::Kind;
use zabkeeper_proto::probe;
use zabkeeper_tree::api::{Op, OperatorRequest, Refusal, RequestResult};

fn host(id: usize) -> String {
    format!("127.0.88.{id}")
}

/// Stopped servers, each with its own host and a certificate from `ca`. They have no lines yet.
fn machines<const COUNT: usize>(ca: &SelfSigned) -> [Machine; COUNT] {
    let addresses = Addresses::reserve();
    array::from_fn(|index| {
        let (id, host) = (index + 1, host(index + 1));
        let mut node = TestNode::at(addresses.on(&host));
        node.config_file = node.path("zoo.cfg").display().to_string();
        node.write("myid", &id.to_string());
        let dir = node.path("").display().to_string();
        let [client_port, request_port] =
            [Port::ZooKeeper, Port::Request].map(|port| addresses.port(port));
        // Loopback addresses count as one machine, on which each server has its own native port.
        node.endpoint = format!("{host}:{}", usize::from(request_port) + 10 * index);
        let text = format!(
            "dataDir={dir}\nclientPortAddress={host}\nclientPort={client_port}\n\
             admin.enableServer=false\nzabkeeper.settings=settings.json\n\
             zabkeeper.requestPort={request_port}\n"
        );
        node.write("zoo.cfg", &text);
        let machine = Machine { node, flags: None };
        machine.set(json!({}));
        secure_quorum(&machine, &issue(ca, id), &ca.store.cert);
        machine
    })
}

/// [`NodePort`] needs the second name.
fn issue(ca: &SelfSigned, id: usize) -> KeyStore {
    ca.issue("server", &[&host(id), "localhost"])
}

/// Gives the files of the servers `at` the lines of the servers `listed`.
fn list(machines: &[Machine], at: &[usize], listed: &[usize]) {
    let lines: Vec<_> = listed.iter().map(|id| machines[id - 1].line(*id)).collect();
    for id in at {
        machines[id - 1].set_lines(&lines);
    }
}

/// The first `size` servers run, reload their lines, and have the key `a`.
fn ensemble<const COUNT: usize>(ca: &SelfSigned, size: usize) -> [Machine; COUNT] {
    let mut machines = machines(ca);
    for machine in &machines {
        machine.append("zabkeeper.reloadServers=true");
    }
    let ids: Vec<_> = (1..=size).collect();
    list(&machines, &ids, &ids);
    run_all(&mut machines[..size], size);
    machines[0].succeed(&["set", "a", "1", "--config"]);
    machines[0].succeed(&["leader", "move", "server.1", "--config"]);
    machines
}

fn wait_for_voters(machine: &Machine, ids: &[u32]) {
    wait_until("the voters are the expected servers", || {
        let status = machine.node.status();
        let members = status.membership.members();
        let mut voters: Vec<_> =
            status.membership.voters().filter_map(|node| members[&node].server_id()).collect();
        voters.sort_unstable();
        status.role.is_serving() && voters == ids && members.len() == ids.len()
    });
}

/// Connects to `addr` with the key store of `holder`.
fn connect(holder: &Machine, addr: &str) -> io::Result<BlockingConn> {
    let mut roots = RootCertStore::empty();
    roots.add(CertificateDer::from_pem_file(holder.node.path(TRUST_STORE)).unwrap()).unwrap();
    let pem = fs::read(holder.node.path(KEY_STORE)).unwrap();
    let chain = vec![CertificateDer::from_pem_slice(&pem).unwrap()];
    let builder = ClientConfig::builder_with_provider(provider());
    let builder = builder.with_safe_default_protocol_versions().unwrap();
    let config = builder
        .with_root_certificates(roots)
        .with_client_auth_cert(chain, PrivateKeyDer::from_pem_slice(&pem).unwrap());
    let config = Arc::new(config.unwrap());
    let connector = Connector::from_fn(move |addr| {
        let (host, _port) = addr.rsplit_once(':').unwrap();
        DialConfig::new(config.clone(), host.to_owned().try_into().unwrap())
    });
    connector.connect(addr, TEST_TIMEOUT)
}

/// False if the quorum port refuses the certificate.
fn is_node(holder: &Machine, at: &Machine) -> bool {
    let mut request = Vec::new();
    let election_addr = holder.node.addr(Port::Election);
    probe::encode(&Probe { election_addr, incarnation: Incarnation::new(1) }, &mut request);
    let mut verdict = None;
    // If the trust changes during a probe, the node closes its connection without an alert.
    wait_until("the quorum port answers, or refuses the certificate", || {
        let reply = connect(holder, &at.node.addr(Port::Message)).and_then(|mut conn| {
            conn.exchange(&request, Kind::Peer, TEST_TIMEOUT, probe::decode_reply)
        });
        verdict = match reply {
            Ok(_) => Some(true),
            Err(error) => is_misconfiguration(&error).then_some(false),
        };
        verdict.is_some()
    });
    verdict == Some(true)
}

/// Asks to cancel a change that does not exist, which only an admin may do.
fn is_admin(conn: &mut BlockingConn) -> bool {
    let cancel = OperatorRequest::Execute(AdminRequest::Cancel(ChangeId::new(1)));
    let op = Op::Operator(Box::new(cancel));
    let mut request = Vec::new();
    encode_request(&ClientRequest { id: 1, timeout_ms: 10_000, op }, &mut request);
    let reply =
        conn.exchange(&request, Kind::Reply, TEST_TIMEOUT, |frame| decode_reply(frame).ok());
    reply.is_ok_and(|reply| {
        !matches!(
            reply.result,
            RequestResult::Refused(Refusal::PermissionDenied | Refusal::AuthenticationRequired)
        )
    })
}

#[test]
#[ignore = "needs time"]
fn new_server_lets_a_rollout_go_on_and_joins_although_the_leader_does_not_list_it() {
    let mut machines = ensemble::<4>(&SelfSigned::ca("CA"), 3);
    list(&machines, &[4], &[1, 2, 3, 4]);
    machines[3].spawn();
    wait_until("the new server answers imok", || is_ok(&machines[3]));
    assert!(!is_node(&machines[3], &machines[0]));

    list(&machines, &[2], &[1, 2, 3, 4]);
    wait_until("the server with the line trusts it", || is_node(&machines[3], &machines[1]));
    assert!(!is_node(&machines[3], &machines[0]), "one file is no majority");

    list(&machines, &[3], &[1, 2, 3, 4]);
    wait_for_voters(&machines[0], &[1, 2, 3, 4]);
    assert_eq!(machines[3].succeed(&["get", "a", "--config"]), "1\n");
}

#[test]
#[ignore = "needs time"]
fn server_that_has_missed_an_addition_follows_a_leader_that_it_does_not_list() {
    let mut machines = ensemble::<4>(&SelfSigned::ca("CA"), 3);
    machines[2].node.stop();
    list(&machines, &[1, 2, 4], &[1, 2, 3, 4]);
    machines[3].spawn();
    wait_for_voters(&machines[0], &[1, 2, 3, 4]);
    machines[0].succeed(&["leader", "move", "server.4", "--config"]);

    machines[2].spawn();
    machines[2].node.wait_until_ready();
    wait_for_voters(&machines[2], &[1, 2, 3, 4]);
}

#[test]
#[ignore = "needs time"]
fn new_server_takes_the_place_of_a_leader_that_it_does_not_list() {
    let mut machines = ensemble::<4>(&SelfSigned::ca("CA"), 3);
    // Without any line for the leader, the new server would expect other native ports.
    let mut lines: Vec<_> = (1..).zip(&machines).map(|(id, machine)| machine.line(id)).collect();
    lines[0] = lines[0].replace(&host(1), &host(9));
    machines[3].set_lines(&lines);
    machines[3].spawn();
    list(&machines, &[2, 3], &[2, 3, 4]);
    assert_eq!(machines[0].node.wait_for_exit(), Some(8));
    wait_for_voters(&machines[1], &[2, 3, 4]);
    assert_eq!(machines[3].succeed(&["get", "a", "--config"]), "1\n");
}

#[test]
#[ignore = "needs time"]
fn removed_server_exits_and_is_refused_afterwards() {
    let ca = SelfSigned::ca("CA");
    let mut machines = ensemble::<3>(&ca, 3);
    let (staying, removed) = (issue(&ca, 2), issue(&ca, 3));
    let ports = NodePort::all(&machines[0], &ca, 9);
    for port in &ports {
        port.assert_accepts(&removed);
    }
    let mut open_conn = connect(&machines[2], &machines[0].node.endpoint).unwrap();
    assert!(is_admin(&mut open_conn));

    list(&machines, &[1, 2], &[1, 2]);
    assert_eq!(machines[2].node.wait_for_exit(), Some(8));
    for machine in &machines[..2] {
        wait_until("the quorum port refuses it", || !is_node(&machines[2], machine));
        for port in NodePort::all(machine, &ca, 9) {
            port.assert_refuses(&removed);
        }
    }
    wait_until("its open connection has lost its rights", || !is_admin(&mut open_conn));

    machines[0].node.kill();
    machines[0].spawn();
    machines[0].node.wait_until_ready();
    assert!(!is_node(&machines[2], &machines[0]));
    wait_for_voters(&machines[0], &[1, 2]);
    for port in &ports {
        port.assert_refuses(&removed);
        port.assert_accepts(&staying);
    }
}

#[test]
#[ignore = "needs time"]
fn server_that_has_missed_its_removal_loses_its_vote_keys_and_can_be_listed_again() {
    let mut machines = ensemble::<3>(&SelfSigned::ca("CA"), 3);
    machines[2].node.pause();
    list(&machines, &[1, 2], &[1, 2]);
    for machine in &machines[..2] {
        wait_until("the quorum port refuses it", || !is_node(&machines[2], machine));
    }
    machines[2].node.resume();
    let sender = machines[2].node.addr(Port::Election);
    machines[0].node.wait_for_log(&[&format!("datagram from {sender}: its key is unknown")]);

    machines[2].node.kill();
    list(&machines, &[1, 2], &[1, 2, 3]);
    wait_until("its host counts again", || is_node(&machines[2], &machines[0]));
    machines[2].spawn();
    wait_for_voters(&machines[0], &[1, 2, 3]);
}

#[test]
#[ignore = "needs time"]
fn empty_server_replaces_a_voter_only_with_a_certificate_that_the_others_trust() {
    let ca = SelfSigned::ca("CA");
    let mut machines = ensemble::<3>(&ca, 3);
    erase(&mut machines[2]);
    let other_ca = SelfSigned::ca("another CA");
    write_key_store(&machines[2], &issue(&other_ca, 3));
    machines[2].node.write(TRUST_STORE, &format!("{}{}", ca.store.cert, other_ca.store.cert));
    machines[2].spawn();
    assert!(machines[2].word("ruok").contains("not currently serving"));

    machines[2].node.kill();
    write_key_store(&machines[2], &issue(&ca, 3));
    machines[2].spawn();
    wait_until("imok", || is_ok(&machines[2]));
    assert_eq!(members(&machines[0])[2], "n4 voter server.3");
}

#[test]
#[ignore = "needs time"]
fn server_moves_to_another_host_and_its_former_certificate_is_refused() {
    let mut machines = ensemble::<4>(&SelfSigned::ca("CA"), 3);
    assert!(is_node(&machines[2], &machines[0]));
    machines[2].node.stop();
    for name in ["myid", "zabkeeper", "version-2"] {
        fs::rename(machines[2].node.path(name), machines[3].node.path(name)).unwrap();
    }
    let lines = [machines[0].line(1), machines[1].line(2), machines[3].line(3)];
    for index in [0, 1, 3] {
        machines[index].set_lines(&lines);
    }
    machines[3].spawn();
    wait_until("the former host is refused", || !is_node(&machines[2], &machines[0]));
    assert_eq!(members(&machines[0])[2], "n3 voter server.3");
    assert_eq!(machines[3].succeed(&["get", "a", "--config"]), "1\n");
}
