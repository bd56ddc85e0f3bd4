//! Tests of clients whose endpoints lead to simulated nodes of several ensembles.

use crate::net::resolver::Resolver;
use crate::sockets::tests::serve_with;
use crate::{
    Client, ClientError, ClientOptions, Lock, MemberCache, Operations, SessionOptions,
    SharedClient, WatchStream,
};
use std::assert_matches;
use std::net::{SocketAddr, TcpListener};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::thread;
use std::time::{Duration, Instant};
use zabkeeper_core::types::{ClusterId, Epoch, Incarnation, NodeId, ReadLevel, Revision, Txid};
use zabkeeper_core::zab::{Addresses, Member, Membership, RoleStatus, Status};
use zabkeeper_tree::api::{Op, Path, RequestResult, Response, Watch, WatchScope};

/// Much longer than a test may take, so that an error cannot be the result of a timeout.
const LONG_TIMEOUT: Duration = Duration::from_secs(60);

/// A simulated node. It answers all requests except status requests as if a key did not exist.
#[derive(Clone)]
struct FakeNode {
    addr: SocketAddr,
    /// `None` if the node does not answer.
    status: Arc<Mutex<Option<Status>>>,
    connection_count: Arc<AtomicUsize>,
    /// Number of reads and writes that the node has received.
    request_count: Arc<AtomicUsize>,
}

impl FakeNode {
    fn start() -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let node = Self {
            addr: listener.local_addr().unwrap(),
            status: Arc::default(),
            connection_count: Arc::default(),
            request_count: Arc::default(),
        };
        let server = node.clone();
        thread::spawn(move || {
            let mut unanswered = Vec::new();
            for stream in listener.incoming().flatten() {
                server.connection_count.fetch_add(1, Ordering::SeqCst);
                if server.status.lock().unwrap().is_none() {
                    unanswered.push(stream);
                    continue;
                }
                let server = server.clone();
                thread::spawn(move || serve_with(stream, |op| server.response_to(op)));
            }
        });
        node
    }

    fn response_to(&self, op: &Op) -> Option<RequestResult<Response>> {
        let response = if *op == Op::Status {
            Response::Status(Box::new(self.status.lock().unwrap().clone()?))
        } else {
            self.request_count.fetch_add(1, Ordering::SeqCst);
            Response::KeyValue(None)
        };
        Some(RequestResult::Done { revision: Revision::new(1), response })
    }

    fn set_status(&self, role: RoleStatus, membership: Membership) {
        let status = Status::initial(NodeId::new(1), Incarnation::new(1), Arc::new(membership));
        *self.status.lock().unwrap() = Some(Status { role, ..status });
    }

    fn become_leader_of(&self, membership: Membership) {
        self.set_status(RoleStatus::Leading { established: true }, membership);
    }

    fn request_count(&self) -> usize {
        self.request_count.load(Ordering::SeqCst)
    }
}

fn start_nodes<const COUNT: usize>() -> [FakeNode; COUNT] {
    std::array::from_fn(|_| FakeNode::start())
}

fn membership(cluster: u64, epoch: u64, addresses: &[impl ToString]) -> Membership {
    let member = |(id, address): (u32, &_)| {
        let mut member = Member::initial("e", "m");
        member.addresses.set(Addresses::REQUEST, ToString::to_string(address));
        (NodeId::new(id), member)
    };
    let members = (1..).zip(addresses).map(member).collect();
    Membership::new(Txid::first(Epoch::new(epoch)), ClusterId::new(cluster), members)
}

fn options(endpoints: &[impl ToString]) -> ClientOptions {
    let endpoints = endpoints.iter().map(ToString::to_string).collect();
    ClientOptions { shuffle: false, timeout: LONG_TIMEOUT, ..ClientOptions::new(endpoints) }
}

fn read(client: &mut impl Operations) -> Result<(), ClientError> {
    client.get(&Path::root(), ReadLevel::Linearizable).map(drop)
}

fn assert_refused<T>(result: Result<T, ClientError>, nodes: &[&FakeNode]) {
    let Err(error @ ClientError::MixedEnsembles(_)) = result else {
        panic!("not refused: {:?}", result.err());
    };
    for node in nodes {
        assert!(error.to_string().contains(&node.addr.to_string()), "{error}");
        assert_eq!(node.request_count(), 0);
    }
}

#[test]
fn every_kind_of_client_refuses_different_ensembles_at_once() {
    let [first, second] = start_nodes();
    first.become_leader_of(membership(1, 1, &[first.addr]));
    second.become_leader_of(membership(2, 1, &[second.addr]));
    let both = [&first, &second];
    let options = options(&[first.addr, second.addr]);
    let started_at = Instant::now();
    let root = Path::root();
    let value = || b"".as_slice().into();

    let mut client = Client::connect(options.clone()).unwrap();
    assert_refused(read(&mut client), &both);
    assert_refused(client.set(&root, value()), &both);
    let session = Some(SessionOptions::new(LONG_TIMEOUT));
    let mut shared = SharedClient::start(ClientOptions { session, ..options.clone() }).unwrap();
    assert_refused(shared.set(&root, value()), &both);
    let watch = Watch { path: root.clone(), scope: WatchScope::Node, values: false };
    let mut stream = WatchStream::new(options.clone(), watch, None).unwrap();
    assert_refused(stream.next_within(LONG_TIMEOUT), &both);
    assert_refused(Lock::acquire(options, &root, value(), None), &both);
    assert!(started_at.elapsed() < LONG_TIMEOUT);
}

#[test]
fn mixed_ensembles_error_lasts_until_endpoints_agree() {
    let [stray, member] = start_nodes();
    let full_membership = membership(1, 1, &[stray.addr, member.addr]);
    stray.become_leader_of(membership(2, 1, &[stray.addr]));
    // The member has no leader at the moment, and its list accounts for both endpoints.
    member.set_status(RoleStatus::Looking, full_membership.clone());
    let mut client = Client::connect(options(&[stray.addr, member.addr])).unwrap();
    for _ in 0..2 {
        assert_refused(read(&mut client), &[&stray, &member]);
    }
    stray.become_leader_of(full_membership);
    read(&mut client).unwrap();
}

#[test]
fn no_probe_is_sent_if_member_list_names_all_endpoints() {
    let [first, second] = start_nodes();
    first.become_leader_of(membership(1, 1, &[first.addr, second.addr]));
    read(&mut Client::connect(options(&[first.addr, second.addr])).unwrap()).unwrap();
    assert_eq!(second.connection_count.load(Ordering::SeqCst), 0);
}

#[test]
fn alias_hanging_unformed_and_dead_endpoints_are_ignored() {
    let [first, alias, hanging, unformed] = start_nodes();
    let behind_nat = membership(1, 1, &["n1.invalid:5003", "n2.invalid:5003"]);
    first.become_leader_of(behind_nat.clone());
    alias.become_leader_of(behind_nat.clone());
    unformed.set_status(RoleStatus::Looking, behind_nat.to_initial());
    // No other test uses this IP address, so the port stays closed.
    let dead = TcpListener::bind("127.0.0.80:0").unwrap().local_addr().unwrap();
    let options = options(&[first.addr, alias.addr, hanging.addr, unformed.addr, dead]);
    let cache = MemberCache::new();
    let started_at = Instant::now();
    for _ in 0..3 {
        read(&mut Client::connect_with(options.clone(), &cache).unwrap()).unwrap();
    }
    assert!(started_at.elapsed() < LONG_TIMEOUT / 6);
    assert_eq!(
        hanging.connection_count.load(Ordering::SeqCst),
        1,
        "the endpoints are compared once"
    );
}

#[test]
fn client_never_uses_node_with_outdated_membership() {
    let [copy, member] = start_nodes();
    copy.become_leader_of(membership(1, 1, &[copy.addr]));
    member.become_leader_of(membership(1, 2, &[copy.addr, member.addr]));
    let options = options(&[copy.addr, member.addr]);
    let cache = MemberCache::new();
    read(&mut Client::connect_with(options.clone(), &cache).unwrap()).unwrap();

    *member.status.lock().unwrap() = None;
    let options = ClientOptions { timeout: Duration::from_secs(1), ..options };
    let error = read(&mut Client::connect_with(options, &cache).unwrap()).unwrap_err();
    assert_matches!(error, ClientError::Timeout(..), "{error}");
    assert_eq!((copy.request_count(), member.request_count()), (0, 1));
}

#[test]
fn clients_stay_with_cached_ensemble_while_it_exists() {
    let [first, second] = start_nodes();
    let options = options(&[first.addr, second.addr]);
    let cache = MemberCache::new();
    let read_again = || read(&mut Client::connect_with(options.clone(), &cache).unwrap()).unwrap();
    let full_membership = membership(1, 1, &[first.addr, second.addr]);
    first.become_leader_of(full_membership.clone());
    second.become_leader_of(full_membership.clone());
    read_again();
    first.become_leader_of(membership(2, 1, &[first.addr]));
    read_again();
    assert_eq!((first.request_count(), second.request_count()), (1, 1));
    // The ensemble is set up again, beginning with the first node.
    second.set_status(RoleStatus::Looking, full_membership.to_initial());
    read_again();
    assert_eq!((first.request_count(), second.request_count()), (2, 1));
}

#[test]
fn client_does_not_follow_sole_endpoint_into_another_ensemble() {
    let [first, second] = start_nodes();
    let options = options(&[first.addr]);
    let cache = MemberCache::new();
    let full_membership = membership(1, 1, &[first.addr, second.addr]);
    first.become_leader_of(full_membership.clone());
    second.become_leader_of(full_membership);
    read(&mut Client::connect_with(options.clone(), &cache).unwrap()).unwrap();
    first.become_leader_of(membership(2, 1, &[first.addr]));
    let options = ClientOptions { timeout: Duration::from_secs(2), ..options };
    assert!(read(&mut Client::connect_with(options, &cache).unwrap()).is_err());
    assert_eq!(first.request_count(), 1);
}

#[test]
fn ensemble_check_covers_all_addresses_of_a_hostname() {
    static ADDRESSES: Mutex<Vec<SocketAddr>> = Mutex::new(Vec::new());
    let [first, second] = start_nodes();
    *ADDRESSES.lock().unwrap() = vec![first.addr, second.addr];
    let client = |endpoints: &[&str]| {
        let mut client = Client::connect(options(endpoints)).unwrap();
        let resolve = |_: &str| Ok(ADDRESSES.lock().unwrap().iter().copied().collect());
        client.sockets.resolver = Resolver::with_lookup_fn(client.sockets.waker(), resolve);
        client
    };
    let first_address = first.addr.to_string();
    for own_address in [&first_address, "name:1"] {
        first.become_leader_of(membership(1, 1, &[own_address]));
        second.become_leader_of(membership(2, 1, &[second.addr]));
        assert_refused(read(&mut client(&["name:1"])), &[&first, &second]);
    }
    first.become_leader_of(membership(1, 1, &[first.addr]));
    assert_refused(read(&mut client(&[&first_address, "name:1"])), &[&first, &second]);
    second.become_leader_of(membership(1, 1, &[first.addr]));
    read(&mut client(&["name:1"])).unwrap();
}

#[test]
fn a_client_leaves_its_only_endpoint_for_a_new_member_if_the_node_cannot_serve() {
    let [old, new] = start_nodes();
    let options = options(&[old.addr]);
    let cache = MemberCache::new();
    let connect = || Client::connect_with(options.clone(), &cache).unwrap();
    let grown = membership(1, 2, &[old.addr, new.addr]);
    for membership in [membership(1, 1, &[old.addr]), grown.clone()] {
        old.become_leader_of(membership);
        read(&mut connect()).unwrap();
    }
    old.set_status(RoleStatus::Looking, grown.to_initial());
    new.become_leader_of(grown);
    read(&mut connect()).unwrap();
    assert_eq!(new.request_count(), 1);
}
