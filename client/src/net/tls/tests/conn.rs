//! Tests of a connection with TLS. Like the event loop, they act only on events.

use super::TestCa;
use crate::net::conn::{Conn, ReadStatus};
use crate::net::connector::Connector;
use mio::net::TcpStream;
use mio::{Events, Poll, Token};
use rustls::ServerConnection;
use std::io::{self, Write};
use std::net::TcpListener;
use std::time::Duration;

const BUDGET_BYTES: usize = 4 << 10;

struct ConnPair {
    poll: Poll,
    /// The client and the server.
    conns: [Conn; 2],
    server_socket: std::net::TcpStream,
}

impl ConnPair {
    fn new(client_ca: &TestCa, server_ca: &TestCa) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let poll = Poll::new().unwrap();
        let dir = client_ca.client_dir();
        let addr = listener.local_addr().unwrap();
        let client = Connector::from(dir.tls()).dial("", addr, Token(0), poll.registry()).unwrap();
        let (server_socket, peer) = listener.accept().unwrap();
        server_socket.set_nonblocking(true).unwrap();
        let stream = TcpStream::from_std(server_socket.try_clone().unwrap());
        let mut server = Conn::new(stream, peer, Token(1), poll.registry()).unwrap();
        let config = server_ca.server_config(&server_ca.node());
        server.start_tls(ServerConnection::new(config).unwrap().into());
        Self { poll, conns: [client.conn, server], server_socket }
    }

    fn connected() -> Self {
        let ca = TestCa::of_ensemble("main");
        let mut pair = Self::new(&ca, &ca);
        pair.conns[0].output().extend_from_slice(b"held");
        pair.run_until(|[_, server]| server.unread() == b"held");
        pair.conns[1].consume(4);
        pair
    }

    fn run_until(&mut self, is_done: impl Fn(&[Conn; 2]) -> bool) {
        while !is_done(&self.conns) {
            for (_, result) in self.handle_events() {
                assert_eq!(result.unwrap(), ReadStatus::Drained);
            }
        }
    }

    /// Returns the index and the result of each connection that had an event.
    fn handle_events(&mut self) -> Vec<(usize, io::Result<ReadStatus>)> {
        let mut events = Events::with_capacity(8);
        self.poll.poll(&mut events, Some(Duration::from_secs(60))).unwrap();
        assert!(!events.is_empty(), "a connection waits although it has work");
        let handle = |event: &mio::event::Event| {
            let conn = &mut self.conns[event.token().0];
            conn.on_event(event);
            (event.token().0, write_and_read(conn))
        };
        events.iter().map(handle).collect()
    }

    /// The first result of a connection that is not [`ReadStatus::Drained`].
    fn end_of(&mut self, index: usize) -> io::Result<ReadStatus> {
        loop {
            for (ended, result) in self.handle_events() {
                if ended == index && !matches!(result, Ok(ReadStatus::Drained)) {
                    return result;
                }
            }
        }
    }
}

fn write_and_read(conn: &mut Conn) -> io::Result<ReadStatus> {
    if conn.unsent_len() > 0 {
        conn.write()?;
    }
    loop {
        match conn.read(BUDGET_BYTES)? {
            ReadStatus::MaybeMore => {}
            status => return Ok(status),
        }
    }
}

fn pattern(len: usize) -> Vec<u8> {
    (0..=250).cycle().take(len).collect()
}

#[test]
fn messages_of_all_sizes_arrive_without_further_events() {
    let mut pair = ConnPair::connected();
    for len in [1, 1024, 4074, 4096, 16_384, 16_385, 65_536, 300_000] {
        for conn in &mut pair.conns {
            conn.output().extend_from_slice(&pattern(len));
            conn.write().unwrap();
        }
        pair.run_until(|conns| conns.iter().all(|conn| conn.unread().len() == len));
        for conn in &mut pair.conns {
            assert!(conn.unread() == pattern(len));
            conn.consume(len);
        }
    }
}

#[test]
fn a_full_socket_leaves_plain_text_unsent_and_at_most_one_record_encrypted() {
    let mut pair = ConnPair::connected();
    let len = 2 << 20;
    socket2::SockRef::from(&pair.server_socket).set_send_buffer_size(64 << 10).unwrap();
    let server = &mut pair.conns[1];
    server.output().extend_from_slice(&pattern(len));
    let memory_before = server.memory_bytes();
    server.write().unwrap();
    assert!(server.unsent_len() > 0);
    assert_eq!(server.total_written() + server.unsent_len() as u64, len as u64);
    assert!((1..=16 << 10).contains(&(server.memory_bytes() - memory_before)));
    pair.run_until(|[client, _]| client.unread().len() == len);
    assert!(pair.conns[0].unread() == pattern(len));
    assert_eq!((pair.conns[1].unsent_len(), pair.conns[1].total_written()), (0, len as u64));
}

#[test]
fn an_expected_message_bounds_the_buffer_and_idle_connections_shrink() {
    let mut pair = ConnPair::connected();
    let idle_bytes = |conn: &mut Conn| {
        conn.free_empty_buffers();
        conn.memory_bytes()
    };
    let bytes_before = idle_bytes(&mut pair.conns[1]);
    assert!((4 << 10..8 << 10).contains(&bytes_before), "{bytes_before}");
    let len = 600_000;
    pair.conns[1].expect_message(len);
    pair.conns[0].output().extend_from_slice(&pattern(len));
    while pair.conns[1].unread().len() < len {
        pair.conns[0].write().unwrap();
        pair.conns[1].read(BUDGET_BYTES).unwrap();
    }
    assert!((len + (16 << 10)..len + (128 << 10)).contains(&pair.conns[1].memory_bytes()));
    pair.conns[1].consume(len);
    assert_eq!(idle_bytes(&mut pair.conns[1]), bytes_before);
}

#[test]
fn tiny_records_count_against_the_budget() {
    let mut pair = ConnPair::connected();
    let [client, server] = &mut pair.conns;
    client.set_socket_options().unwrap();
    let record_count = 2000;
    for _ in 0..record_count {
        client.output().push(7);
        client.write().unwrap();
    }
    while server.unread().len() < record_count {
        client.write().unwrap();
        let len_before = server.unread().len();
        server.read(BUDGET_BYTES).unwrap();
        // Each record has 23 bytes.
        assert!(server.unread().len() - len_before < (32 << 10) / 23);
    }
}

#[test]
fn a_missing_close_notify_is_an_ordinary_end() {
    let mut pair = ConnPair::connected();
    pair.conns[1].output().extend_from_slice(b"last");
    pair.conns[1].write().unwrap();
    pair.server_socket.shutdown(std::net::Shutdown::Write).unwrap();
    assert_eq!(pair.end_of(0).unwrap(), ReadStatus::Eof);
    assert_eq!(pair.conns[0].unread(), b"last");
}

#[test]
fn data_before_a_damaged_record_is_delivered() {
    let mut pair = ConnPair::connected();
    pair.conns[1].output().extend_from_slice(b"valid");
    pair.conns[1].write().unwrap();
    pair.server_socket.write_all(&[[23, 3, 3, 0, 20].as_slice(), &[0; 20]].concat()).unwrap();
    assert!(pair.end_of(0).unwrap_err().to_string().contains("cannot decrypt"));
    assert_eq!(pair.conns[0].unread(), b"valid");
}

#[test]
fn both_sides_name_a_wrong_ca_and_held_output_is_never_sent() {
    let mut pair = ConnPair::new(&TestCa::of_ensemble("main"), &TestCa::named("other"));
    pair.conns[0].output().extend_from_slice(b"secret");
    assert!(pair.end_of(0).unwrap_err().to_string().contains("not from a trusted CA"));
    assert!(pair.end_of(1).unwrap_err().to_string().contains("does not trust the CA"));
    assert_eq!((pair.conns[0].total_written(), pair.conns[1].unread()), (0, &[][..]));
}

#[test]
fn records_can_end_where_packets_do() {
    const RECORD_OVERHEAD_BYTES: usize = 22;
    let mut pair = ConnPair::connected();
    pair.conns[0].end_records_with_packets();
    let packets = [&[0, 0, 0, 1, 7][..], &[0, 0, 0, 2, 8, 9]];
    pair.conns[0].output().extend_from_slice(&packets.concat());
    pair.conns[0].write().unwrap();
    pair.server_socket.set_nonblocking(false).unwrap();
    for packet in packets {
        let mut record = vec![0; packet.len() + RECORD_OVERHEAD_BYTES];
        io::Read::read_exact(&mut pair.server_socket, &mut record[..5]).unwrap();
        assert_eq!(usize::from(u16::from_be_bytes([record[3], record[4]])), record.len() - 5);
        io::Read::read_exact(&mut pair.server_socket, &mut record[5..]).unwrap();
    }
}
