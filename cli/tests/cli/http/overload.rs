//! The limits of the node apply to HTTP, and slow clients delay only large requests.

use super::support::Http;
use crate::cli_support::wait_until;
use crate::security::https::AdminNode;
use serde_json::json;
use zabkeeper_client::kv;
use zabkeeper_core::store::MAX_VALUE_BYTES;

#[test]
fn limits_of_the_node_apply() {
    let dir = tempfile::tempdir().unwrap();
    let limits = json!({"ValueBytes": 2000, "TreeKeys": 1000, "Clients": 2});
    let settings = json!({"Peer": [], "AdminKeyApi": true, "Limits": limits});
    let node = AdminNode::configure(&dir, settings).start();
    let http = Http::new(&node.admin_addr);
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
fn stalled_clients_delay_only_large_requests() {
    let dir = tempfile::tempdir().unwrap();
    let node = AdminNode::configure(&dir, json!({"Peer": [], "AdminKeyApi": true})).start();
    let http = Http::new(&node.admin_addr);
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

    http.get("/readyz").expect(200);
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
