//! Checks that the driver for ZooKeeper's protocol notices failed and wrong replies.

use std::assert_matches;
use std::time::Duration;
use zabkeeper_load::RequestOutcome::{Missing, Rejected, Success};
use zabkeeper_load::ServerMessage::{Ready, Reply};
use zabkeeper_load::{
    ConnError, ConnSetup, Driver, DriverConfig, KeySpace, Op, ReadMode, ServerMessage,
    ZooKeeperDriver,
};
use zabkeeper_zookeeper::jute::Writer;

const STAT: [u8; 68] = [0; 68];
const NO_NODE: i32 = -101;
const NO_AUTH: i32 = -102;
const NODE_EXISTS: i32 = -110;

/// A driver whose server is played by the test.
struct TestConn(ZooKeeperDriver);

impl TestConn {
    fn open(setup: ConnSetup, read_mode: ReadMode) -> Self {
        let mut conn = Self(ZooKeeperDriver::new(DriverConfig {
            keys: KeySpace::Grouped { group_count: 1 },
            value_bytes: 5,
            value_content: zabkeeper_load::ValueContent::Random,
            read_mode,
            setup,
            request_timeout: Duration::from_secs(1),
        }));
        let messages = conn.receive(|writer| {
            writer.int(0).int(30_000).long(1).buffer(Some(&[0; 16])).bool(false);
        });
        assert_eq!(messages.unwrap() == [Ready], setup == ConnSetup::Plain);
        conn
    }

    /// Passes a packet to the driver byte by byte.
    fn receive(
        &mut self,
        write: impl FnOnce(&mut Writer<'_>),
    ) -> Result<Vec<ServerMessage>, ConnError> {
        let mut packet = Vec::new();
        Writer::new(&mut packet).packet(write);
        let mut messages = Vec::new();
        for end in 1..=packet.len() {
            let consumed =
                self.0.receive(&packet[..end], &mut Vec::new(), &mut |it| messages.push(it))?;
            assert_eq!(consumed, if end == packet.len() { end } else { 0 });
        }
        Ok(messages)
    }

    fn reply(
        &mut self,
        xid: i32,
        error: i32,
        record: &[u8],
    ) -> Result<Vec<ServerMessage>, ConnError> {
        self.receive(|writer| {
            writer.int(xid).long(7).int(error).raw(record);
        })
    }

    fn send(&mut self, op: Op) {
        self.0.encode_request(3, op, 0, &mut Vec::new());
    }
}

fn data_record(value: &[u8]) -> Vec<u8> {
    let mut record = Vec::new();
    Writer::new(&mut record).buffer(Some(value)).raw(&STAT);
    record
}

fn failed_multi_record(op_count: usize, error: i32) -> Vec<u8> {
    let mut record = Vec::new();
    let mut writer = Writer::new(&mut record);
    for _ in 0..op_count {
        writer.int(-1).bool(false).int(error).int(error);
    }
    writer.int(-1).bool(true).int(-1);
    record
}

#[test]
fn each_reply_is_checked() {
    let cases = [
        (Op::Read, 0, data_record(b"value"), Success),
        (Op::Read, 0, data_record(b"val"), Missing),
        (Op::Read, NO_NODE, Vec::new(), Missing),
        (Op::List, 0, 0i32.to_be_bytes().to_vec(), Missing),
        (Op::Write, 0, STAT.to_vec(), Success),
        (Op::Write, NO_AUTH, Vec::new(), Rejected),
        (Op::Insert, NODE_EXISTS, Vec::new(), Rejected),
        (Op::Delete, NO_NODE, Vec::new(), Rejected),
        (Op::Multi, 0, failed_multi_record(10, NO_NODE), Rejected),
        (Op::CreateGroup, 0, failed_multi_record(101, NO_AUTH), Rejected),
        (Op::CreateGroup, 0, failed_multi_record(101, NODE_EXISTS), Success),
    ];
    for (op, error, record, outcome) in cases {
        let mut conn = TestConn::open(ConnSetup::Plain, ReadMode::Local);
        conn.send(op);
        assert_eq!(conn.reply(1, error, &record), Ok(vec![Reply(3, outcome)]), "{op:?} {error}");
    }
}

#[test]
fn an_existing_key_is_overwritten() {
    let mut conn = TestConn::open(ConnSetup::Plain, ReadMode::Local);
    conn.send(Op::Create);
    assert_eq!(conn.reply(1, NODE_EXISTS, &[]), Ok(Vec::new()));
    assert_eq!(conn.reply(2, 0, &STAT), Ok(vec![Reply(3, Success)]));
}

#[test]
fn a_linearizable_read_follows_a_sync() {
    let mut conn = TestConn::open(ConnSetup::Plain, ReadMode::Linearizable);
    conn.send(Op::Read);
    assert_eq!(conn.reply(1, 0, b"\0\0\0\x06/bench"), Ok(Vec::new()));
    assert_eq!(conn.reply(2, 0, &data_record(b"value")), Ok(vec![Reply(3, Success)]));
}

#[test]
fn a_root_that_cannot_be_created_ends_the_load() {
    let create_root =
        |error| TestConn::open(ConnSetup::CreateRoot, ReadMode::Local).reply(1, error, &[]);
    assert_eq!(create_root(NODE_EXISTS), Ok(vec![Ready]));
    let reason = "cannot create /bench: error -102 (NoAuth)".to_owned();
    assert_eq!(create_root(NO_AUTH), Err(ConnError::SetupRejected(reason)));
}

#[test]
fn replies_out_of_order_and_other_protocols_end_the_load() {
    let mut conn = TestConn::open(ConnSetup::Plain, ReadMode::Local);
    conn.send(Op::Write);
    conn.send(Op::Write);
    assert_matches!(conn.reply(2, 0, &STAT), Err(ConnError::ProtocolViolation(_)));
    let http = conn.0.receive(b"HTTP/1.1 400", &mut Vec::new(), &mut |_| ());
    assert_matches!(http, Err(ConnError::ProtocolViolation(_)));
}
