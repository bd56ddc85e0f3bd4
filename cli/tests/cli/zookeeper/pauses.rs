//! A node that could not run does not blame its clients for that time.

use crate::support::{Port, TestNode};
use crate::zookeeper_client::{ZkClient, set_request};
use serde_json::json;
use std::assert_matches;
use std::io::Write;
use std::thread;
use std::time::Duration;
use zabkeeper_zookeeper::client::{CreateFlags, Response};

#[test]
#[ignore = "needs time"]
fn requests_that_were_under_way_during_a_long_pause_are_answered() {
    let limits = json!({"AdminKeyApi": true, "Limits": {"ClientRequestMs": 3000}});
    let node =
        TestNode::new().with_port(Port::ZooKeeper).with_port(Port::Admin).with(limits).start();
    node.succeed(&["set", "a", "1"]);
    let mut client = ZkClient::connect(node.addr(Port::ZooKeeper));
    client.create("/b", b"", CreateFlags::Persistent);
    let fields = [1, 5, 2].map(i32::to_be_bytes);
    let packet =
        [&22_i32.to_be_bytes(), fields.as_flattened(), b"/b", &[0; 4], &[0xff; 4]].concat();
    client.stream.write_all(&packet[..10]).unwrap();
    let head = "PUT /v1/kv/a HTTP/1.1\r\nHost: localhost\r\nContent-Length: 2\r\n";
    let mut in_head = node.http().send_text(head);
    let mut in_body = node.http().send_text(&format!("{head}\r\n1"));
    // This round trip shows that the node has seen the beginnings.
    node.http().get("/v1/kv/a").expect(200);

    node.pause();
    // Longer than all limits for a request.
    thread::sleep(Duration::from_secs(11));
    node.resume();
    thread::sleep(Duration::from_millis(500));
    client.stream.write_all(&packet[10..]).unwrap();
    assert_matches!(client.receive(&set_request("/b", b"")), Response::Stat(_));
    in_head.send_more(b"\r\n12").unwrap();
    in_body.send_more(b"2").unwrap();
    for mut connection in [in_head, in_body] {
        connection.read_reply().unwrap().expect(200);
    }
}
