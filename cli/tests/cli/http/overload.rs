//! The limits of the node apply to HTTP, and slow clients delay only large requests.

use crate::admin_port::expect_ready;
use crate::cli_support::wait_until;
use crate::support::{Port, TestNode};
use serde_json::json;
use std::net::TcpStream;
use std::thread;
use zabkeeper_client::kv;
use zabkeeper_tree::store::MAX_VALUE_BYTES;

#[test]
fn limits_of_the_node_apply() {
    let limits = json!({"ValueBytes": 2000, "TreeKeys": 1000, "Clients": 2});
    let settings = json!({"AdminKeyApi": true, "Limits": limits});
    let node = TestNode::new().with_port(Port::Admin).with(settings).start();
    let http = node.http();
    http.put("/v1/kv/a", [0; 2000]).expect(201);
    http.put("/v1/kv/a", [0; 2001]).expect_error(413, "too_large");

    let steps = vec![json!(["next", "full", "", ""]); 100];
    wait_until("the tree is full", || http.txn(&json!({"then": steps})).status == 503);
    http.put("/v1/kv/b", "").expect_error(503, "no_space");
    http.delete("/v1/kv/full?recursive").expect(200);

    let clients = [(); 2].map(|()| kv::Client::connect(&node.endpoint).unwrap());
    clients.iter().for_each(|client| drop(client.get("a").unwrap()));
    assert!(http.get("/v1/kv/a").expect_error(503, "busy").contains("Limits.Clients"));
    drop(clients);
    wait_until("a slot is free", || http.get("/v1/kv/a").status == 200);
}

#[test]
fn concurrent_writers_all_get_a_status() {
    let node = TestNode::new().with_port(Port::Admin).with(json!({"AdminKeyApi": true})).start();
    let http = node.http();
    let write = |writer: usize| {
        let target = format!("/v1/kv/{writer}");
        let mut connection = http.send("PUT", &target, b"").unwrap();
        connection.read_reply().unwrap().expect(201);
        for _ in 0..4 {
            if writer.is_multiple_of(2) {
                let head = format!("PUT {target} HTTP/1.1\r\nHost: localhost\r\n\r\n");
                connection.send_more(head.as_bytes()).unwrap();
            } else {
                connection = http.with("Connection", "close").send("PUT", &target, b"").unwrap();
            }
            connection.read_reply().unwrap().expect(200);
        }
    };
    thread::scope(|scope| (0..150).for_each(|writer| drop(scope.spawn(move || write(writer)))));
}

#[test]
fn requests_beyond_the_key_slots_are_refused_and_none_is_evicted() {
    let node = TestNode::new().with_port(Port::Admin).with(json!({"AdminKeyApi": true})).start();
    let http = node.http();
    let uploader = http.with("Content-Length", "1").with("Expect", "100-continue");
    let mut uploads: Vec<_> =
        (0..256).map(|_| uploader.send_raw("PUT", "/v1/kv/a", b"").unwrap()).collect();
    uploads.iter_mut().for_each(|upload| drop(upload.read_head().unwrap().expect(100)));
    let refusal = http.put("/v1/kv/refused", vec![0; MAX_VALUE_BYTES]);
    assert_eq!(refusal.header("connection"), Some("close"));
    refusal.expect_error(503, "busy");

    let _flood: Vec<_> = (0..100).map(|_| TcpStream::connect(&node.admin_addr).unwrap()).collect();
    http.get("/livez").expect(200);
    uploads.iter_mut().for_each(|upload| upload.send_more(b"x").unwrap());
    let replies: Vec<_> = uploads.iter_mut().map(|upload| upload.read_reply().unwrap()).collect();
    assert!(replies.iter().all(|reply| matches!(reply.status, 200 | 201)));
    // The uploads are still open at this end, so the node itself must have freed a slot.
    assert!(replies.iter().any(|reply| reply.header("connection") == Some("close")));
    wait_until("a slot is free", || http.get("/v1/kv/refused").status == 404);
}

#[test]
#[ignore = "needs time"]
fn stalled_clients_delay_only_large_requests() {
    let node = TestNode::new().with_port(Port::Admin).with(json!({"AdminKeyApi": true})).start();
    let http = node.http();
    // In JSON, each of these bytes takes six. Three such values exceed the buffers of a socket.
    http.put("/v1/kv/large", vec![1; MAX_VALUE_BYTES]).expect(201);
    let read_thrice = |marker: &str| {
        let get = json!(["get", "large"]);
        let steps = json!({"then": [["set", marker, ""], get, get, get]});
        http.send("POST", "/v1/txn", steps.to_string().as_bytes()).unwrap()
    };
    let mut readers = [read_thrice("first"), read_thrice("second")];
    readers.iter_mut().for_each(|reader| drop(reader.read_head().unwrap().expect(200)));
    let refused_txn = read_thrice("refused");

    let uploader = http.with("Content-Length", &MAX_VALUE_BYTES.to_string());
    let uploader = uploader.with("Expect", "100-continue");
    let start_upload = || uploader.send_raw("PUT", "/v1/kv/refused", b"").unwrap();
    let mut uploads = [(); 10].map(|()| start_upload());
    uploads.iter_mut().for_each(|upload| drop(upload.read_head().unwrap().expect(100)));
    let refused_upload = start_upload();

    expect_ready(&node.admin_addr);
    http.put("/v1/kv/small", "x").expect(201);
    http.get("/v1/kv/small?meta").expect(200);
    for refused in [refused_txn, refused_upload] {
        refused.finish().unwrap().expect_error(503, "busy");
    }
    drop(readers);
    read_thrice("third").finish().unwrap().expect(200);
    for upload in uploads {
        upload.finish().unwrap().expect_error(408, "invalid");
    }
    http.get("/v1/kv/refused").expect(404);
    http.put("/v1/kv/large", vec![2; MAX_VALUE_BYTES]).expect(200);
}

#[test]
fn stalled_chunks_do_not_delay_a_small_transaction_in_chunks() {
    let node = TestNode::new().with_port(Port::Admin).with(json!({"AdminKeyApi": true})).start();
    let http = node.http().with("Transfer-Encoding", "chunked");
    let send_chunks = |method, target, body: &str| {
        let chunks = format!("{:x}\r\n{body}\r\n0\r\n\r\n", body.len());
        http.send_raw(method, target, chunks.as_bytes()).unwrap().finish().unwrap()
    };
    let mut stalled = http.with("Expect", "100-continue").send_raw("POST", "/v1/txn", b"").unwrap();
    stalled.read_head().unwrap().expect(100);
    send_chunks("POST", "/v1/txn", r#"{"then": [["set", "a", "1"]]}"#).expect(200);

    let largest = "x".repeat(MAX_VALUE_BYTES);
    send_chunks("PUT", "/v1/kv/a", &largest).expect(200);
    assert_eq!(node.http().get("/v1/kv/a").body, largest.as_bytes());
    send_chunks("PUT", "/v1/kv/a", &(largest + "x")).expect_error(413, "too_large");
}

#[test]
fn client_that_is_still_sending_gets_its_refusal() {
    let node = TestNode::new().with_port(Port::Admin).with(json!({"AdminKeyApi": true})).start();
    let http = node.http();
    // This exceeds the buffers of the sockets, so it is sent only if the node reads it.
    let body = vec![0; 12 << 20];
    for (http, method, target, status) in [
        (&http.with("Authorization", "Bearer wrong"), "PUT", "/v1/kv/a", 401),
        (&http.with("Origin", "http://example.com"), "PUT", "/v1/kv/a", 403),
        (&http.with("Cookie", &"x".repeat(20_000)), "PUT", "/v1/kv/a", 431),
        (&http, "PUT", "/v1/kv/a?tll=1h", 400),
        (&http, "PUT", "/v1/kv/a", 413),
        (&http, "POST", "/v1/kv/a", 405),
        (&http, "POST", "/v1/changes", 403),
        (&http, "POST", "/v1/unknown", 404),
    ] {
        let reply = http.request(method, target, &body).expect(status);
        assert_eq!(reply.header("connection"), Some("close"), "{method} {target}");
    }
}
