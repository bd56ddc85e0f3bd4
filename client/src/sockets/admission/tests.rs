//! Tests of clients whose endpoints lead to simulated nodes of several ensembles.

use crate::names::Names;
use crate::sockets::tests::serve_with;
use crate::{
    Calls, Client, ClientError, ClientOptions, Lock, MemberCache, SessionOptions, Shared, Watching,
};
use std::net::{SocketAddr, TcpListener};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::thread;
use std::time::{Duration, Instant};
use zabkeeper_core::store::{Answer, Op, Path, Reach, Watch};
use zabkeeper_core::words::{
    ClusterId, End, Epoch, Incarnation, NodeId, ReadLevel, Revision, Txid,
};
use zabkeeper_core::zab::{Addresses, Member, Membership, RoleStatus, Status};

/// Much longer than a test may take, so that an error cannot be the result of a timeout.
const TIMEOUT: Duration = Duration::from_secs(60);

/// A simulated node. It answers all requests except status requests as if a key did not exist.
#[derive(Clone)]
struct Node {
    addr: SocketAddr,
    /// `None` if the node does not answer.
    status: Arc<Mutex<Option<Status>>>,
    connections: Arc<AtomicUsize>,
    /// Number of reads and writes that the node has received.
    requests: Arc<AtomicUsize>,
}

impl Node {
    fn start() -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let node = Self {
            addr: listener.local_addr().unwrap(),
            status: Arc::default(),
            connections: Arc::default(),
            requests: Arc::default(),
        };
        let server = node.clone();
        thread::spawn(move || {
            let mut unanswered = Vec::new();
            for stream in listener.incoming().flatten() {
                server.connections.fetch_add(1, Ordering::SeqCst);
                if server.status.lock().unwrap().is_none() {
                    unanswered.push(stream);
                    continue;
                }
                let server = server.clone();
                thread::spawn(move || serve_with(stream, |op| server.answer(op)));
            }
        });
        node
    }

    fn answer(&self, op: &Op) -> Option<End<Answer>> {
        let answer = if *op == Op::Status {
            Answer::Status(Box::new(self.status.lock().unwrap().clone()?))
        } else {
            self.requests.fetch_add(1, Ordering::SeqCst);
            Answer::Node(None)
        };
        Some(End::Done { revision: Revision::new(1), answer })
    }

    fn report(&self, role: RoleStatus, membership: Membership) {
        let status = Status::initial(NodeId::new(1), Incarnation::new(1), Arc::new(membership));
        *self.status.lock().unwrap() = Some(Status { role, ..status });
    }

    fn serve(&self, membership: Membership) {
        self.report(RoleStatus::Leading { established: true }, membership);
    }

    fn requests(&self) -> usize {
        self.requests.load(Ordering::SeqCst)
    }
}

fn nodes<const COUNT: usize>() -> [Node; COUNT] {
    std::array::from_fn(|_| Node::start())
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
    ClientOptions { shuffle: false, timeout: TIMEOUT, ..ClientOptions::new(endpoints) }
}

fn read(client: &mut impl Calls) -> Result<(), ClientError> {
    client.get(&Path::root(), ReadLevel::Linearizable).map(drop)
}

fn assert_refused<T>(result: Result<T, ClientError>, nodes: &[&Node]) {
    let Err(error @ ClientError::MixedEnsembles(_)) = result else {
        panic!("not refused: {:?}", result.err());
    };
    for node in nodes {
        assert!(error.to_string().contains(&node.addr.to_string()), "{error}");
        assert_eq!(node.requests(), 0);
    }
}

#[test]
fn every_kind_of_client_refuses_different_ensembles_at_once() {
    let [first, second] = nodes();
    first.serve(membership(1, 1, &[first.addr]));
    second.serve(membership(2, 1, &[second.addr]));
    let (both, options) = ([&first, &second], options(&[first.addr, second.addr]));
    let (begun, root, value) = (Instant::now(), Path::root(), || b"".as_slice().into());

    let mut client = Client::connect(options.clone()).unwrap();
    assert_refused(read(&mut client), &both);
    assert_refused(client.set(&root, value()), &both);
    let session = Some(SessionOptions::new(TIMEOUT));
    let mut shared = Shared::start(ClientOptions { session, ..options.clone() }).unwrap();
    assert_refused(shared.set(&root, value()), &both);
    let watch = Watch { path: root.clone(), reach: Reach::Node, values: false };
    let mut watching = Watching::new(options.clone(), watch, None).unwrap();
    assert_refused(watching.next_within(TIMEOUT), &both);
    assert_refused(Lock::acquire(options, &root, value(), None), &both);
    assert!(begun.elapsed() < TIMEOUT);
}

#[test]
fn a_refusal_lasts_until_the_ensembles_agree() {
    let [twin, member] = nodes();
    let whole = membership(1, 1, &[twin.addr, member.addr]);
    twin.serve(membership(2, 1, &[twin.addr]));
    // The member has no leader at the moment, and its list accounts for both endpoints.
    member.report(RoleStatus::Looking, whole.clone());
    let mut client = Client::connect(options(&[twin.addr, member.addr])).unwrap();
    for _ in 0..2 {
        assert_refused(read(&mut client), &[&twin, &member]);
    }
    twin.serve(whole);
    read(&mut client).unwrap();
}

#[test]
fn no_other_endpoint_is_asked_if_the_member_list_names_all() {
    let [first, second] = nodes();
    first.serve(membership(1, 1, &[first.addr, second.addr]));
    read(&mut Client::connect(options(&[first.addr, second.addr])).unwrap()).unwrap();
    assert_eq!(second.connections.load(Ordering::SeqCst), 0);
}

#[test]
fn endpoints_that_prove_no_other_ensemble_are_ignored() {
    let [first, alias, hanging, unformed] = nodes();
    let behind_nat = membership(1, 1, &["n1.invalid:5003", "n2.invalid:5003"]);
    first.serve(behind_nat.clone());
    alias.serve(behind_nat.clone());
    unformed.report(RoleStatus::Looking, behind_nat.to_join());
    // No other test uses this IP address, so the port stays closed.
    let dead = TcpListener::bind("127.0.0.80:0").unwrap().local_addr().unwrap();
    let options = options(&[first.addr, alias.addr, hanging.addr, unformed.addr, dead]);
    let (cache, begun) = (MemberCache::new(), Instant::now());
    for _ in 0..3 {
        read(&mut Client::connect_with(options.clone(), &cache).unwrap()).unwrap();
    }
    assert!(begun.elapsed() < TIMEOUT / 6);
    assert_eq!(hanging.connections.load(Ordering::SeqCst), 1, "the endpoints are compared once");
}

#[test]
fn an_old_copy_of_the_first_node_is_never_used() {
    let [copy, member] = nodes();
    copy.serve(membership(1, 1, &[copy.addr]));
    member.serve(membership(1, 2, &[copy.addr, member.addr]));
    let (options, cache) = (options(&[copy.addr, member.addr]), MemberCache::new());
    read(&mut Client::connect_with(options.clone(), &cache).unwrap()).unwrap();

    *member.status.lock().unwrap() = None;
    let options = ClientOptions { timeout: Duration::from_secs(1), ..options };
    let error = read(&mut Client::connect_with(options, &cache).unwrap()).unwrap_err();
    assert!(matches!(error, ClientError::Timeout(..)), "{error}");
    assert_eq!((copy.requests(), member.requests()), (0, 1));
}

#[test]
fn a_running_program_stays_with_its_ensemble_while_that_exists() {
    let [first, second] = nodes();
    let (options, cache) = (options(&[first.addr, second.addr]), MemberCache::new());
    let read_again = || read(&mut Client::connect_with(options.clone(), &cache).unwrap()).unwrap();
    let whole = membership(1, 1, &[first.addr, second.addr]);
    first.serve(whole.clone());
    second.serve(whole.clone());
    read_again();
    first.serve(membership(2, 1, &[first.addr]));
    read_again();
    assert_eq!((first.requests(), second.requests()), (1, 1));
    // The ensemble is set up again, beginning with the first node.
    second.report(RoleStatus::Looking, whole.to_join());
    read_again();
    assert_eq!((first.requests(), second.requests()), (2, 1));
}

#[test]
fn a_program_with_one_endpoint_does_not_follow_that_node_into_another_ensemble() {
    let [first, second] = nodes();
    let (options, cache) = (options(&[first.addr]), MemberCache::new());
    let whole = membership(1, 1, &[first.addr, second.addr]);
    first.serve(whole.clone());
    second.serve(whole);
    read(&mut Client::connect_with(options.clone(), &cache).unwrap()).unwrap();
    first.serve(membership(2, 1, &[first.addr]));
    let options = ClientOptions { timeout: Duration::from_secs(2), ..options };
    assert!(read(&mut Client::connect_with(options, &cache).unwrap()).is_err());
    assert_eq!(first.requests(), 1);
}

#[test]
fn all_addresses_of_a_name_are_compared() {
    static ADDRESSES: Mutex<Vec<SocketAddr>> = Mutex::new(Vec::new());
    let [first, second] = nodes();
    *ADDRESSES.lock().unwrap() = vec![first.addr, second.addr];
    let client = |endpoints: &[&str]| {
        let mut client = Client::connect(options(endpoints)).unwrap();
        let resolve = |_: &str| Ok(ADDRESSES.lock().unwrap().iter().copied().collect());
        client.sockets.names = Names::by(client.sockets.waker(), resolve);
        client
    };
    let first_address = first.addr.to_string();
    for own_address in [&first_address, "name:1"] {
        first.serve(membership(1, 1, &[own_address]));
        second.serve(membership(2, 1, &[second.addr]));
        assert_refused(read(&mut client(&["name:1"])), &[&first, &second]);
    }
    first.serve(membership(1, 1, &[first.addr]));
    assert_refused(read(&mut client(&[&first_address, "name:1"])), &[&first, &second]);
    second.serve(membership(1, 1, &[first.addr]));
    read(&mut client(&["name:1"])).unwrap();
}

#[test]
fn a_client_leaves_its_only_endpoint_for_a_new_member_if_the_node_cannot_serve() {
    let [old, new] = nodes();
    let (options, cache) = (options(&[old.addr]), MemberCache::new());
    let connect = || Client::connect_with(options.clone(), &cache).unwrap();
    let grown = membership(1, 2, &[old.addr, new.addr]);
    for membership in [membership(1, 1, &[old.addr]), grown.clone()] {
        old.serve(membership);
        read(&mut connect()).unwrap();
    }
    old.report(RoleStatus::Looking, grown.to_join());
    new.serve(grown);
    read(&mut connect()).unwrap();
    assert_eq!(new.requests(), 1);
}
