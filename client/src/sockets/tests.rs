//! Tests of a client's connections with small servers on loopback addresses.

use super::node_socket::HANDSHAKE_ID;
use super::*;
use crate::net::resolver::LookupResult;
use crate::{Client, Operations};
use std::assert_matches;
use std::io::{Read, Write};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::sync::mpsc::channel;
use std::sync::{Mutex, OnceLock};
use std::thread;
use std::time::Instant;
use zabkeeper_core::types::{ReadLevel, Revision};
use zabkeeper_proto::client::{ClientReply, decode_request, encode_reply};
use zabkeeper_proto::frame::{self, Kind};
use zabkeeper_tree::api::{Command, Path, Query, RequestResult};

static ADDRESSES: OnceLock<Vec<SocketAddr>> = OnceLock::new();

fn fake_lookup(_: &str) -> LookupResult {
    Ok(ADDRESSES.get().expect("the test has set them").iter().copied().collect())
}

/// Serves one connection: answers the handshake, and answers each request as if the key did not
/// exist.
fn serve(stream: TcpStream) {
    serve_response(stream, &Response::KeyValue(None));
}

/// Serves one connection: answers the handshake, and gives the same response to each request.
pub(crate) fn serve_response(stream: TcpStream, response: &Response) {
    let revision = Revision::new(1);
    serve_with(stream, |_| Some(RequestResult::Done { revision, response: response.clone() }));
}

/// Serves one connection: answers the handshake, and the requests for which `respond` returns a
/// result.
pub(crate) fn serve_with(
    mut stream: impl Read + Write,
    respond: impl Fn(&Op) -> Option<RequestResult<Response>>,
) {
    let mut bytes = Vec::new();
    let mut chunk = [0; 4096];
    while let Ok(count @ 1..) = stream.read(&mut chunk) {
        bytes.extend_from_slice(&chunk[..count]);
        while let Ok(Some(frame)) = frame::parse(&bytes, Kind::Request, 1 << 20) {
            let request = decode_request(&frame).unwrap();
            let consumed = frame.encoded_len();
            bytes.drain(..consumed);
            let result = match (&request.op, respond(&request.op)) {
                (
                    Op::Status,
                    Some(result @ RequestResult::Done { response: Response::Status(_), .. }),
                ) => result,
                (Op::Status, Some(denial @ RequestResult::Refused(reason)))
                    if ClientError::from(reason).is_denial() =>
                {
                    denial
                }
                (Op::Status, _) => RequestResult::Unknown,
                (_, Some(result)) => result,
                (_, None) => continue,
            };
            let mut reply = Vec::new();
            encode_reply(&ClientReply { id: request.id, result }, &mut reply);
            if stream.write_all(&reply).is_err() {
                return;
            }
        }
    }
}

#[test]
fn all_addresses_of_a_hostname_are_tried_before_timeout() {
    let listener = || TcpListener::bind("127.0.0.1:0").unwrap();
    let address = |listener: &TcpListener| listener.local_addr().unwrap();
    // The name has five addresses: two accept connections but never answer, one refuses
    // connections, one belongs to an HTTP server, and only one belongs to a node.
    let silent = [listener(), listener()];
    let http_server = listener();
    let node = listener();
    let refused = address(&listener());
    let [first, second] = silent.each_ref().map(address);
    ADDRESSES.set(vec![first, refused, second, address(&http_server), address(&node)]).unwrap();
    thread::spawn(move || {
        for mut stream in http_server.incoming().flatten() {
            let _ = stream.write_all(b"HTTP/1.1 400 Bad Request\r\n\r\n");
        }
    });
    thread::spawn(move || node.incoming().flatten().for_each(serve));

    let options = Options::new("name:1").unwrap().timeout(Duration::from_secs(4)).fail_fast();
    let mut client = Client::open(options).unwrap();
    client.sockets.resolver = Resolver::with_lookup_fn(client.sockets.waker(), fake_lookup);
    let read = client.get(&Path::root(), ReadLevel::Linearizable);
    assert_eq!(read.unwrap().answer, None);
}

#[test]
fn a_client_reconnects_while_the_name_server_is_silent() {
    static ADDRESS: Mutex<Option<SocketAddr>> = Mutex::new(None);
    // Only the first lookup gets an answer.
    let fake_lookup = |_: &str| {
        let addr = ADDRESS.lock().unwrap().take();
        while addr.is_none() {
            thread::park();
        }
        Ok(addr.into_iter().collect())
    };
    let node = TcpListener::bind("127.0.0.1:0").unwrap();
    *ADDRESS.lock().unwrap() = Some(node.local_addr().unwrap());
    let (sender, accepted) = channel();
    thread::spawn(move || {
        for stream in node.incoming().flatten() {
            sender.send(stream.try_clone().unwrap()).unwrap();
            serve(stream);
        }
    });
    let mut client = Client::open(Options::from_endpoints(vec!["name:1".to_owned()])).unwrap();
    client.sockets.resolver = Resolver::with_lookup_fn(client.sockets.waker(), fake_lookup);
    for _ in 0..2 {
        let read = client.get(&Path::root(), ReadLevel::Linearizable);
        assert_eq!(read.unwrap().answer, None);
        accepted.recv().unwrap().shutdown(Shutdown::Both).unwrap();
    }
}

const CONN_ID: ConnId = ConnId::new(1);

/// An open connection, and the node's side of it.
fn open_connection() -> (SocketSet, TcpStream) {
    let node = TcpListener::bind("127.0.0.1:0").unwrap();
    let options = Options::from_endpoints(vec![node.local_addr().unwrap().to_string()]);
    let mut sockets = SocketSet::open(&options, &MemberCache::new()).unwrap();
    sockets.connect(CONN_ID, 0);
    let (mut stream, _) = node.accept().unwrap();
    stream.write_all(&encoded_reply(HANDSHAKE_ID)).unwrap();
    assert_matches!(next_event(&mut sockets), SocketEvent::Connected(CONN_ID, _));
    (sockets, stream)
}

fn encoded_reply(id: u64) -> Vec<u8> {
    let mut bytes = Vec::new();
    encode_reply(&ClientReply { id, result: RequestResult::Unknown }, &mut bytes);
    bytes
}

fn send_set(sockets: &mut SocketSet, id: u64, bytes: usize) {
    let command = Command::Set { path: Path::root(), value: vec![7; bytes].into() };
    sockets.send(CONN_ID, RequestId::new(id), Op::Write(command), Micros::millis(1000));
}

/// Waits for the next event.
fn next_event(sockets: &mut SocketSet) -> SocketEvent {
    let started_at = Instant::now();
    while started_at.elapsed() < Duration::from_secs(10) {
        if let Some(event) = sockets.wait(Some(Duration::from_secs(1))).unwrap().pop() {
            return event;
        }
    }
    panic!("there is no event");
}

#[test]
fn reconnect_does_not_start_with_unresponsive_address() {
    let [silent, node] = [(); 2].map(|()| TcpListener::bind("127.0.0.1:0").unwrap());
    let [dead, alive] = [&silent, &node].map(|listener| listener.local_addr().unwrap());
    thread::spawn(move || node.incoming().flatten().for_each(serve));
    let options = Options::from_endpoints(vec!["name:1".to_owned()]);
    let mut sockets = SocketSet::open(&options, &MemberCache::new()).unwrap();
    let mut addrs = VecDeque::from([dead, alive]);
    sockets.connect_least_recently_tried(CONN_ID, 0, addrs.clone());
    assert_matches!(next_event(&mut sockets), SocketEvent::Connected(CONN_ID, _));
    sockets.endpoints.sort_by_least_recently_tried(0, &mut addrs);
    assert_eq!(addrs, [alive, dead]);
}

#[test]
fn a_part_of_a_reply_is_reported_as_progress() {
    let (mut sockets, mut stream) = open_connection();
    send_set(&mut sockets, 1, 10);
    let reply = encoded_reply(1);
    let (first, rest) = reply.split_at(reply.len() / 2);
    stream.write_all(first).unwrap();
    assert_matches!(next_event(&mut sockets), SocketEvent::Progress(CONN_ID));
    assert!(sockets.wait(Some(Duration::ZERO)).unwrap().is_empty());
    stream.write_all(rest).unwrap();
    assert_matches!(
        next_event(&mut sockets),
        SocketEvent::Event(Event::Received { conn: CONN_ID, .. })
    );
}

#[test]
fn requests_make_progress_only_if_the_node_receives_them() {
    let (mut sockets, mut stream) = open_connection();
    // The kernel accepts small requests immediately, even if the node hangs.
    for id in 1..100 {
        send_set(&mut sockets, id, 10);
        assert!(sockets.wait(Some(Duration::ZERO)).unwrap().is_empty());
    }
    // Send more than fits into the kernel's buffers.
    let mut id = 100;
    while sockets.conns.get(&CONN_ID).unwrap().conn.unsent_len() == 0 {
        send_set(&mut sockets, id, 1 << 20);
        sockets.wait(Some(Duration::ZERO)).unwrap();
        id += 1;
    }
    // Simulate a slow link.
    thread::sleep(Duration::from_millis(500));
    thread::spawn(move || io::copy(&mut stream, &mut io::sink()));
    assert_matches!(next_event(&mut sockets), SocketEvent::Progress(CONN_ID));
    while sockets.conns.get(&CONN_ID).unwrap().conn.unsent_len() > 0 {
        next_event(&mut sockets);
    }
    let events = sockets.wait(Some(Duration::ZERO)).unwrap();
    assert_matches!(
        events[..],
        [SocketEvent::Progress(CONN_ID)],
        "the kernel may still be sending"
    );
}

fn fail_fast_client(endpoints: &[SocketAddr]) -> Client {
    let options = Options::from_endpoints(endpoints.iter().map(ToString::to_string).collect());
    Client::open(options.timeout(Duration::from_secs(4)).fail_fast()).unwrap()
}

#[test]
fn requests_are_sent_while_the_caller_submits_more() {
    let node = TcpListener::bind("127.0.0.1:0").unwrap();
    let mut client = fail_fast_client(&[node.local_addr().unwrap()]);
    let (sender, received) = channel();
    thread::spawn(move || {
        let respond = |_: &Op| sender.send(()).ok().map(|()| RequestResult::Unknown);
        node.incoming().flatten().for_each(|stream| serve_with(stream, respond));
    });
    while received.try_recv().is_err() {
        let query = Query::Get { path: Path::root() };
        client.send(Op::Read { query, level: ReadLevel::Linearizable }).unwrap();
        thread::sleep(Duration::from_millis(1));
    }
}

#[test]
fn fail_fast_client_reconnects_when_node_recovers() {
    // No other test uses this IP address, so the port stays free.
    let addr = TcpListener::bind("127.0.0.77:0").unwrap().local_addr().unwrap();
    let mut client = fail_fast_client(&[addr]);
    let mut get = || client.get(&Path::root(), ReadLevel::Linearizable);
    assert_matches!(get(), Err(ClientError::Unreachable(_)));
    let node = TcpListener::bind(addr).unwrap();
    thread::spawn(move || node.incoming().flatten().for_each(serve));
    assert_eq!(get().unwrap().answer, None);
}

#[test]
fn fail_fast_client_reopens_connection_closed_while_idle() {
    let node = TcpListener::bind("127.0.0.1:0").unwrap();
    let mut client = fail_fast_client(&[node.local_addr().unwrap()]);
    let (sender, accepted) = channel();
    thread::spawn(move || {
        for stream in node.incoming().flatten() {
            sender.send(stream.try_clone().unwrap()).unwrap();
            serve(stream);
        }
    });
    client.get(&Path::root(), ReadLevel::Linearizable).unwrap();
    accepted.recv().unwrap().shutdown(Shutdown::Both).unwrap();
    // Wait until the client's socket reports that the node has closed the connection.
    let socket = client.sockets.conns.values_mut().next().unwrap();
    while socket.read().is_ok() {
        thread::yield_now();
    }
    let read = client.get(&Path::root(), ReadLevel::Linearizable);
    assert_eq!(read.unwrap().answer, None);
}

#[test]
fn foreign_server_does_not_mask_unreachable_error() {
    let foreign = TcpListener::bind("127.0.0.78:0").unwrap();
    let closed_addr = TcpListener::bind("127.0.0.78:0").unwrap().local_addr().unwrap();
    let endpoints = [foreign.local_addr().unwrap(), closed_addr];
    thread::spawn(move || {
        for mut stream in foreign.incoming().flatten() {
            let _ = stream.write_all(b"HTTP/1.1 400 Bad Request\r\n\r\n");
        }
    });
    let read = fail_fast_client(&endpoints).get(&Path::root(), ReadLevel::Linearizable);
    assert_matches!(read, Err(ClientError::Unreachable(_)));
    let read = fail_fast_client(&endpoints[..1]).get(&Path::root(), ReadLevel::Linearizable);
    assert_matches!(read, Err(ClientError::Invalid(_)));
}
