//! Reads, writes, listings, transactions and sessions on one node without access control.

use crate::cli_support::{DevEnsemble, wait_until};
use crate::support::Http;
use crate::zookeeper_client::ZkClient;
use serde_json::{Value, json};
use std::thread;
use zabkeeper_tree::api::Permissions;
use zabkeeper_tree::store::MAX_VALUE_BYTES;
use zabkeeper_zookeeper::client::{AclItem, Create, CreateFlags, Request, Response};

#[test]
fn keys_can_be_used_with_http_alone() {
    let dev = DevEnsemble::start(&["--nodes", "1"]);
    let http = Http::new(dev.admin_addr(0));
    check_lifecycle(&dev, &http);
    check_values(&http);
    check_size_limits(&http);
    check_key_names(&dev, &http);
    check_malformed_requests(&http);
    check_conditions(&http);
    check_concurrent_increments(&http);
    check_time_to_live(&http);
    check_listings(&dev, &http);
    check_transactions(&dev, &http);
    check_failed_transactions(&http);
    check_acls_and_sessions(&dev, &http);
}

fn check_lifecycle(dev: &DevEnsemble, http: &Http) {
    let missing = http.get("/v1/kv/app/a");
    assert!(missing.header("zabkeeper-revision").is_some());
    missing.expect_error(404, "key_not_found");
    let created = http.put("/v1/kv/app/a", "1").expect(201);
    let set = http.put("/v1/kv/app/a", "22").expect(200);
    assert_eq!(set.etag(), format!("\"{}\"", set.json()["modified"]));
    assert_ne!(set.etag(), created.etag());
    let read = http.get("/v1/kv/app/a").expect(200);
    assert_eq!((read.text().as_str(), read.etag()), ("22", set.etag()));
    let head = http.request("HEAD", "/v1/kv/app/a", b"").expect(200);
    assert_eq!((head.header("content-length"), head.etag()), (Some("2"), set.etag()));

    let mut printed = dev.run_json(&["get", "app/a"]);
    let meta = http.get("/v1/kv/app/a?meta").expect(200);
    printed["revision"] = meta.header("zabkeeper-revision").unwrap().parse().unwrap();
    assert_eq!(meta.json(), printed);
    printed.as_object_mut().unwrap().remove("value");
    printed["revision"] = printed["modified"].clone();
    assert_eq!(set.json(), printed);

    assert!(http.delete("/v1/kv/app").expect_error(409, "has_children").contains("?recursive"));
    http.delete("/v1/kv/app?recursive=false").expect_error(409, "has_children");
    assert_eq!(http.delete("/v1/kv/app?recursive").expect(200).json()["key"], "/app");
    http.delete("/v1/kv/app/a").expect_error(404, "key_not_found");
    http.delete("/v1/kv/%2F?recursive").expect_error(409, "refused");
    http.put("/v1/kv/zookeeper/a", "").expect_error(409, "refused");
}

fn check_values(http: &Http) {
    let html = b"<!DOCTYPE html><script>alert(1)</script>".to_vec();
    for value in [Vec::new(), html, vec![7; MAX_VALUE_BYTES], (0..=255).collect()] {
        assert!(http.with("Content-Type", "text/html").put("/v1/kv/value", &value).status < 300);
        let read = http.with("Accept", "text/html").get("/v1/kv/value").expect(200);
        assert!(read.body == value, "{} bytes", value.len());
        assert_eq!(read.header("content-type"), Some("application/octet-stream"));
        assert_eq!(read.header("x-content-type-options"), Some("nosniff"));
        assert_eq!(read.header("cross-origin-resource-policy"), Some("same-origin"));
        assert!(read.header("content-security-policy").unwrap().contains("sandbox"));
    }
    let meta = http.get("/v1/kv/value?meta").json();
    assert!(meta["value_base64"].as_str().unwrap().starts_with("AAECAwQF"), "{meta}");
}

fn check_size_limits(http: &Http) {
    let oversized = vec![b'x'; MAX_VALUE_BYTES + 1];
    http.put("/v1/kv/large", &oversized).expect_error(413, "too_large");
    http.request("POST", "/v1/txn", &oversized.repeat(2)).expect_error(413, "too_large");
    let announced = http.with("Content-Length", "9000000000").with("Expect", "100-continue");
    let reply = announced.send_raw("PUT", "/v1/kv/large", b"").unwrap().finish().unwrap();
    reply.expect_error(413, "too_large");
    let put_chunks = |body: &[u8]| {
        let sent = http.with("Transfer-Encoding", "chunked").send_raw("PUT", "/v1/kv/large", body);
        sent.unwrap().finish().unwrap()
    };
    put_chunks(&[b"100001\r\n", &oversized[..], b"\r\n0\r\n\r\n"].concat())
        .expect_error(413, "too_large");
    put_chunks(b"1\r\na\r\nnonsense\r\n").expect_error(400, "invalid");
    put_chunks(b"1\r\na\r\n2\r\nbc\r\n0\r\n\r\n").expect(201);
    assert_eq!(http.get("/v1/kv/large").text(), "abc");
}

fn check_key_names(dev: &DevEnsemble, http: &Http) {
    for (encoded, key) in [
        ("names/a%20b+c", "/names/a b+c"),
        ("names%2Fslash", "/names/slash"),
        ("/names/leading", "/names/leading"),
        ("names/gr%C3%bcn", "/names/grün"),
        ("names/%2541%3F%23", "/names/%41?#"),
        ("names/...", "/names/..."),
    ] {
        assert_eq!(http.put(&format!("/v1/kv/{encoded}"), key).expect(201).json()["key"], key);
        assert_eq!(dev.run(&["get", key, "-n"]).stdout, key);
    }
    let too_long = "a".repeat(4097);
    for key in ["a/", "a//b", "..", "a/../b", "a/%2e%2E", "%ff", "a%00", "100%", "%+1", &too_long] {
        for method in ["GET", "PUT", "DELETE"] {
            http.request(method, &format!("/v1/kv/{key}"), b"").expect_error(400, "invalid");
        }
    }
    for root in ["/v1/kv", "/v1/kv/"] {
        assert_eq!(http.get(&format!("{root}?meta")).json()["key"], "/");
        assert!(http.put(root, "x").expect_error(400, "invalid").contains("not set"));
    }
    http.get("/v1/kvx").expect_error(404, "not_found");
}

fn check_malformed_requests(http: &Http) {
    for (method, target) in [
        ("GET", "kv/a?recurse"),
        ("GET", "kv/a?recursive"),
        ("GET", "kv/a?list&meta"),
        ("GET", "kv/a?list=maybe"),
        ("GET", "kv/a?list&limit=0"),
        ("GET", "kv/a?list&limit=-1"),
        ("GET", "kv/a?list&limit=1&limit=2"),
        ("GET", "kv/a?list&after=b"),
        ("GET", "sessions?after=x"),
        ("PUT", "kv/a?cas=1"),
        ("PUT", "kv/a?ttl=soon"),
        ("PUT", "kv/a?ttl=0"),
        ("DELETE", "kv/a?ttl=1s"),
    ] {
        http.request(method, &format!("/v1/{target}"), b"").expect_error(400, "invalid");
    }
    for (name, value) in [
        ("If-Match", "abc"),
        ("If-Match", ""),
        ("If-Match", "*, \"2\""),
        ("If-None-Match", "\"1\""),
        ("Content-Range", "bytes 0-0/2"),
        ("Content-Encoding", "gzip"),
    ] {
        http.with(name, value).put("/v1/kv/a", "x").expect_error(400, "invalid");
    }
    http.with("If-None-Match", "*").delete("/v1/kv/a").expect_error(400, "invalid");
    let steps = json!({"then": [["set", "a", "x"]]});
    http.with("If-Match", "*").txn(&steps).expect_error(400, "invalid");
    http.with("If-Match", "*").get("/v1/kv/?list").expect_error(400, "invalid");
    http.with("host", "localhost").put("/v1/kv/a", "x").expect_error(400, "invalid");
    let compressed = http.with("Transfer-Encoding", "gzip, chunked");
    let reply = compressed.send_raw("PUT", "/v1/kv/a", b"1\r\nx\r\n0\r\n\r\n").unwrap().finish();
    reply.unwrap().expect_error(400, "invalid");
    for (method, path, allowed) in [
        ("POST", "/v1/kv/a", "GET, HEAD, PUT, DELETE"),
        ("GET", "/v1/txn", "POST"),
        ("DELETE", "/v1/sessions", "GET, HEAD"),
    ] {
        assert_eq!(http.request(method, path, b"").expect(405).header("allow"), Some(allowed));
    }
    http.get("/v1/kv/a").expect(404);
}

fn check_conditions(http: &Http) {
    const KEY: &str = "/v1/kv/conditional";
    let if_match = |tag: &str| http.with("If-Match", tag);
    let if_none_match = |tag: &str| http.with("If-None-Match", tag);
    if_match("*").put(KEY, "x").expect_error(412, "precondition_failed");
    if_match("*").delete(KEY).expect_error(404, "key_not_found");
    let first = if_none_match("*").put(KEY, "1").expect(201);
    if_none_match("*").put(KEY, "x").expect(412);
    let unchanged = if_none_match(&format!("\"0\", W/{}", first.etag())).get(KEY).expect(304);
    assert_eq!(unchanged.etag(), first.etag());
    let second = if_match(first.etag()).put(KEY, "2").expect(200);
    if_match(first.etag()).put(KEY, "x").expect(412);
    if_match(first.etag()).delete(KEY).expect(412);
    if_match(first.etag()).get(KEY).expect(412);
    assert_eq!(if_none_match(first.etag()).get(KEY).expect(200).text(), "2");
    if_match(second.etag().trim_matches('"')).delete(KEY).expect(200);
    http.put(KEY, "1").expect(201);
    if_match(first.etag()).put(KEY, "x").expect(412);
    let third = if_match("*").put(KEY, "3").expect(200);
    for unmet in [&format!("W/{}", third.etag()), "\"abc\"", "\"1\", \"2\""] {
        for method in ["GET", "PUT", "DELETE"] {
            if_match(unmet).request(method, KEY, b"").expect_error(412, "precondition_failed");
        }
    }
    let fourth = if_match(&format!("{}, \"1\"", third.etag())).put(KEY, "4").expect(200);
    if_match(&format!("\"1\", {}", fourth.etag())).delete(KEY).expect(200);
    if_match(fourth.etag()).delete(KEY).expect(404);
}

fn check_concurrent_increments(http: &Http) {
    let increment = |query: &str| loop {
        let read = http.get("/v1/kv/counter").expect(200);
        let next = (read.text().parse::<u32>().unwrap() + 1).to_string();
        let put = http.with("If-Match", read.etag()).put(&format!("/v1/kv/counter{query}"), next);
        if put.status != 412 {
            return put.expect(200);
        }
    };
    http.put("/v1/kv/counter?ttl=1h", "0").expect(201);
    thread::scope(|scope| {
        for query in ["", "", "?ttl=1h", "?ttl=1h"] {
            scope.spawn(move || (0..5).for_each(|_| drop(increment(query))));
        }
    });
    assert_eq!(http.get("/v1/kv/counter").text(), "20");
}

fn check_time_to_live(http: &Http) {
    http.put("/v1/kv/lease/a", "1").expect(201);
    let replaced = http.put("/v1/kv/lease/a?ttl=1h", "2").expect(201).json();
    assert_eq!(replaced["owner"], json!({"time_to_live_ms": 3_600_000}));
    for target in ["/v1/kv/lease/a?ttl=60m", "/v1/kv/lease/a"] {
        let renewed = http.put(target, "3").expect(200).json();
        assert_eq!(renewed["created"], replaced["created"]);
        assert_eq!(renewed["owner"], replaced["owner"]);
    }
    http.with("If-None-Match", "*").put("/v1/kv/lease/a?ttl=1h", "x").expect(412);
    http.put("/v1/kv/lease?ttl=1h", "x").expect_error(409, "has_children");
    http.put("/v1/kv/lease/a?ttl=50ms", "4").expect(201);
    wait_until("the key expires", || http.get("/v1/kv/lease/a").status == 404);
}

/// The names on each page of a listing.
fn pages(http: &Http, target: &str) -> Vec<String> {
    let mut pages = Vec::new();
    let mut after = String::new();
    loop {
        let page = http.get(&format!("{target}&after={after}")).expect(200).json();
        let keys = page["keys"].as_array().unwrap().iter();
        pages.push(keys.map(|key| key["key"].as_str().unwrap()).collect::<Vec<_>>().join(" "));
        match page["next"].as_str() {
            Some(next) => after = next.to_owned(),
            None => return pages,
        }
    }
}

fn check_listings(dev: &DevEnsemble, http: &Http) {
    for key in ["a/x", "b", "c"] {
        http.put(&format!("/v1/kv/t/{key}"), key).expect(201);
    }
    assert_eq!(pages(http, "/v1/kv/t/?list&limit=2"), ["/t/a /t/b", "/t/c"]);
    assert_eq!(pages(http, "/v1/kv/t?list&recursive&limit=2"), ["/t/a /t/a/x", "/t/b /t/c"]);
    assert_eq!(pages(http, "/v1/kv/t/b?list&limit=99999999999"), [""]);
    assert!(pages(http, "/v1/kv/?list")[0].contains("/names /t "));
    http.get("/v1/kv/nothing?list").expect_error(404, "key_not_found");
    assert_eq!(http.get("/v1/kv/t?list").json()["keys"][1].get("value"), None);
    let printed = dev.run(&["list", "t", "--values", "--output", "json"]).stdout;
    let printed: Vec<Value> = printed.lines().map(|line| line.parse().unwrap()).collect();
    assert_eq!(http.get("/v1/kv/t?list&values").json()["keys"], json!(printed));
    for key in ["b", "c"] {
        http.put(&format!("/v1/kv/t/{key}"), vec![b'x'; 600_000]).expect(200);
    }
    assert_eq!(pages(http, "/v1/kv/t?list&values"), ["/t/a /t/b", "/t/c"]);
}

fn check_transactions(dev: &DevEnsemble, http: &Http) {
    let steps = json!({
        "if": [["job", "absent"]],
        "then": [["add", "job", {"value_base64": "/wA="}], ["next", "queue", "n-", 1.5]],
        "else": [["get", "job"], ["get", "nothing"]],
    });
    let done = http.txn(&steps).expect(200).json();
    assert_eq!((&done["held"], &done["failed"]), (&json!(true), &Value::Null));
    assert_eq!(http.get("/v1/kv/job").body, [0xff, 0]);
    let created = done["steps"][1]["key"].as_str().unwrap();
    assert_eq!(http.get(&format!("/v1/kv/{created}")).text(), "1.5");
    let repeated = http.txn(&steps).expect(200).json();
    assert_eq!(repeated["held"], false);
    let printed = dev.run_with_input(&["txn", "--output", "json"], steps.to_string().as_bytes());
    let mut printed: Value = printed.stdout.parse().unwrap();
    printed["revision"] = repeated["revision"].clone();
    assert_eq!(repeated, printed);
}

fn check_failed_transactions(http: &Http) {
    for (step, code) in [
        (json!(["add", "job", ""]), "exists"),
        (json!(["delete", "nothing"]), "key_not_found"),
        (json!(["check", "job", "absent"]), "check_failed"),
    ] {
        let failed = http.txn(&json!({"then": [["set", "undone", "x"], step]}));
        assert_eq!(failed.json()["failed"]["index"], 1);
        assert!(failed.expect_error(409, code).starts_with("nothing was done: step 2, /"));
    }
    let reads = vec![json!(["get", "t/b"]); 8];
    http.txn(&json!({"then": reads})).expect_error(413, "too_large");
    for body in [&b""[..], b"{}", b"{", b"\xff", b"then set undone x", br#"{"then": [["put"]]}"#] {
        http.request("POST", "/v1/txn", body).expect_error(400, "invalid");
    }
    http.get("/v1/kv/undone").expect(404);
}

fn check_acls_and_sessions(dev: &DevEnsemble, http: &Http) {
    assert_eq!(http.get("/v1/sessions").expect(200).json()["sessions"], json!([]));
    let addr = dev.ready_event["zookeeper"].as_str().unwrap();
    let [mut first, mut second] = [(); 2].map(|()| ZkClient::connect(addr));
    let acl = vec![AclItem::new(Permissions::CREATE, "world", "anyone")];
    let create = Create::new("/secret", None, CreateFlags::Persistent);
    let response = first.call(&Request::Create(Create { acl, ..create }));
    assert_eq!(response, Response::Created("/secret".to_owned(), None));
    first.create("/secret/lock", b"", CreateFlags::Ephemeral);
    first.create("/t/lock", b"", CreateFlags::Ephemeral);
    second.create("/t/other", b"", CreateFlags::Ephemeral);
    for reply in [
        http.get("/v1/kv/secret"),
        http.get("/v1/kv/secret?list"),
        http.put("/v1/kv/secret", "x"),
        http.delete("/v1/kv/secret/lock"),
        http.txn(&json!({"then": [["get", "secret"]]})),
    ] {
        reply.expect_error(403, "permission_denied");
    }

    let page = http.get("/v1/sessions?limit=1").expect(200).json();
    let id = first.session.session_id.to_string();
    let session = &page["sessions"][0];
    assert_eq!((&session["id"], &page["next"]), (&json!(id), &json!(id)));
    assert_eq!((&session["keys"], &session["owned"]), (&json!(2), &json!(["/t/lock"])));
    let page = http.get(&format!("/v1/sessions?after={id}")).expect(200).json();
    assert_eq!(page["sessions"][0]["owned"], json!(["/t/other"]));
    assert_eq!(page["next"], Value::Null);
}
