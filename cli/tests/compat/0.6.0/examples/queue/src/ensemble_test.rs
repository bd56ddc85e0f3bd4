//! Tests the whole service on three real nodes.

use super::machine::Queue;
use super::service;
use std::io::{BufRead, BufReader, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::thread;
use std::time::Duration;
use zabkeeper_runtime_mio::Node;
use zabkeeper_runtime_mio::config::ServerOptions;

/// Stops when it is dropped.
struct Server {
    node: Node<Queue>,
    address: SocketAddr,
}

impl Server {
    fn start(options: &ServerOptions) -> Self {
        let node = Node::start(options.clone()).unwrap();
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap();
        let handle = node.handle();
        thread::spawn(move || service::run(handle, listener).unwrap());
        Self { node, address }
    }

    fn connect(&self) -> Client {
        let stream = TcpStream::connect(self.address).unwrap();
        stream.set_read_timeout(Some(Duration::from_secs(60))).unwrap();
        Client(BufReader::new(stream))
    }
}

struct Client(BufReader<TcpStream>);

impl Client {
    fn ask(&mut self, line: &str) -> String {
        writeln!(self.0.get_mut(), "{line}").unwrap();
        self.read_line()
    }

    fn read_line(&mut self) -> String {
        let mut line = String::new();
        self.0.read_line(&mut line).unwrap();
        line.trim_end().to_owned()
    }
}

#[test]
fn new_leader_returns_a_job_whose_lease_has_ended() {
    let dir = tempfile::tempdir().unwrap();
    let options = ServerOptions::local(3, dir.path()).unwrap();
    let [first, second, third] = [0, 1, 2].map(|index| Server::start(&options[index]));
    let handle = first.node.handle();
    handle.move_leader(handle.id()).wait().unwrap();

    let mut subscriber = third.connect();
    assert_eq!(subscriber.ask("subscribe"), "subscribed");
    let mut worker = second.connect();
    assert_eq!(worker.ask("push paint the fence"), "job 1");
    assert_eq!(worker.ask("take 1000"), "job 1 attempt 1: paint the fence");

    drop(first);
    for event in ["pushed 1", "taken 1", "expired 1"] {
        assert_eq!(subscriber.read_line(), event);
    }

    let first = Server::start(&options[0]);
    let mut other_worker = first.connect();
    assert_eq!(other_worker.ask("take 600000"), "job 1 attempt 2: paint the fence");
    assert_eq!(worker.ask("finish 1 1"), "not leased");
    assert_eq!(other_worker.ask("finish 1 2"), "done");
    assert_eq!(worker.ask("take 1000"), "empty");
    for event in ["taken 1", "finished 1"] {
        assert_eq!(subscriber.read_line(), event);
    }
}
