//! Keys are served only if configured, and never to a page of another origin.

use crate::support::{Http, Port, TestNode};
use serde_json::json;

const REQUESTS: [(&str, &str); 7] = [
    ("GET", "/v1/kv/a"),
    ("GET", "/v1/kv/?list"),
    ("PUT", "/v1/kv/a"),
    ("DELETE", "/v1/kv/a"),
    ("OPTIONS", "/v1/kv/a"),
    ("POST", "/v1/txn"),
    ("GET", "/v1/sessions"),
];

/// Returns the message of the last error.
#[track_caller]
fn expect_all_refused(http: &Http, status: u16, code: &str) -> String {
    let mut message = String::new();
    for (method, target) in REQUESTS {
        let reply = http.request(method, target, br#"{"then": [["set", "a", "changed"]]}"#);
        assert_eq!(reply.header("access-control-allow-origin"), None);
        message = reply.expect_error(status, code);
    }
    message
}

#[test]
fn keys_are_not_served_by_default() {
    let node = TestNode::new().with_port(Port::Admin).start();
    let message = expect_all_refused(&node.http(), 404, "disabled");
    assert!(message.contains("AdminKeyApi"), "{message}");
}

#[test]
fn other_origins_and_unknown_host_names_are_refused() {
    let settings = json!({"AdminKeyApi": true, "AdminHostNames": ["zk.example"]});
    let node = TestNode::new().with_port(Port::Admin).with(settings).start();
    let http = node.http();
    let page_at = |host: &str| {
        let page = http.with("Host", host).with("Origin", &format!("http://{host}"));
        page.with("Sec-Fetch-Site", "same-origin")
    };
    http.put("/v1/kv/a", "kept").expect(201);
    for host in [node.admin_addr.as_str(), "localhost:1", "zk.example"] {
        page_at(host).put("/v1/kv/a", "kept").expect(200);
    }
    for (name, value) in [
        ("Origin", "http://other.example"),
        ("Origin", "http://127.0.0.1:1"),
        ("Origin", "null"),
        ("Sec-Fetch-Site", "cross-site"),
        ("Sec-Fetch-Site", "same-site"),
    ] {
        expect_all_refused(&http.with(name, value), 403, "cross_origin");
    }
    // Over plain HTTP, a browser's reads have neither of the two headers.
    for rebound in [page_at("rebound.example"), http.with("Host", "rebound.example")] {
        assert!(expect_all_refused(&rebound, 403, "unknown_host").contains("AdminHostNames"));
        rebound.get("/readyz").expect(200);
    }
    assert_eq!(http.with("Sec-Fetch-Site", "none").get("/v1/kv/a").text(), "kept");
    node.wait_for_log(&["audit: the admin port refused a request for keys by a browser from 127."]);
}
