//! The routes behind the console's filter, orders and ACLs.

use super::fixtures::{ensemble, zoo_cfg_node, zookeeper_client};
use crate::cli_support::run;
use crate::security::{expect_failure, expect_success, path_str};
use crate::support::{Http, Port, TestNode};
use crate::zookeeper::acls;
use serde_json::{Value, json};
use zabkeeper_tree::api::Permissions;
use zabkeeper_zookeeper::client::{AclItem, Create, CreateFlags, Request};

/// The keys of all pages.
fn search(http: &Http, target: &str) -> Vec<Value> {
    let mut keys = Vec::new();
    let mut after = String::new();
    loop {
        let page = http.get(&format!("/v1/kv/{target}&list&after={after}")).expect(200).json();
        keys.extend_from_slice(page["keys"].as_array().unwrap());
        let Some(next) = page["next"].as_str() else { return keys };
        after = next.to_owned();
    }
}

fn names(keys: &[Value]) -> Vec<&str> {
    keys.iter().filter_map(|it| it["key"].as_str()?.rsplit('/').next()).collect()
}

#[test]
#[ignore = "needs time"]
fn children_are_filtered_and_ordered_across_pages() {
    let ensemble = ensemble(1, json!({}));
    let http = ensemble[0].http();
    http.put("/v1/kv/p/cX", "first").expect(201);
    let mut client = zookeeper_client(&ensemble[0]);
    acls::create(&mut client, "/p/b", acls::unreadable(), CreateFlags::Persistent);
    for key in ["/p/b/x", "/p/d", "/p/ax"] {
        client.create(key, b"", CreateFlags::Persistent);
    }
    for (query, expected) in [
        ("order=name", "ax b cX d"),
        ("order=-name", "d cX b ax"),
        ("order=created", "cX d ax b"),
        ("order=-created", "ax d cX b"),
        ("contains=x", "ax cX"),
        ("contains=X&order=created", "cX ax"),
        ("contains=p", ""),
    ] {
        for limit in [1, 3, 4] {
            let keys = search(&http, &format!("p?{query}&values&limit={limit}"));
            assert_eq!(names(&keys).join(" "), expected, "{query}");
            assert!(
                keys.iter().all(|it| it["value"].is_null() == (it["key"] == "/p/b")),
                "{keys:?}"
            );
        }
    }
    assert_eq!(names(&search(&http, "p/b?contains=x")), ["b"]);
    http.get("/v1/kv/missing?list&order=name").expect_error(404, "key_not_found");
    for query in ["order=size", "order=name&recursive", "order=created&after=/p/d"] {
        http.get(&format!("/v1/kv/p?list&{query}")).expect(400);
    }

    client.create("/p/large", &vec![b'x'; 8 << 20], CreateFlags::Persistent);
    let page = http.get("/v1/kv/p?list&values&order=-created").expect(200).json();
    assert_eq!(names(page["keys"].as_array().unwrap()), ["large"]);
    assert!(page["next"].is_string() && page["matches"] == 5);
}

#[test]
fn an_acl_is_shown_to_its_readers_and_never_with_hashes() {
    let token = "a-token-that-is-long-enough";
    let node = TestNode::new().with_port(Port::Admin).with_port(Port::ZooKeeper);
    node.write("token", token);
    let node = node.with(json!({"AdminKeyApi": true, "AdminTokenFile": "token"})).start();
    node.succeed(&["set", "open", "x"]);
    let mut client = zookeeper_client(&node);
    let ann = || AclItem::new(Permissions::ALL, "digest", "ann:c2VjcmV0");
    acls::create(&mut client, "/private", ann(), CreateFlags::Persistent);
    let acl = vec![ann(), AclItem::new(Permissions::READ, "world", "anyone")];
    client.call(&Request::Create(Create {
        acl,
        ..Create::new("/shared", None, CreateFlags::Persistent)
    }));

    let acl_of =
        |http: Http, key| http.get(&format!("/v1/kv/{key}?acl")).expect(200).json()["acl"].take();
    let masked = |id| json!({"scheme": "digest", "id": id, "permissions": "cdrwa"});
    let anyone = |letters| json!({"scheme": "world", "id": "anyone", "permissions": letters});
    assert_eq!(acl_of(node.http(), "open"), json!([anyone("cdrwa")]));
    assert_eq!(acl_of(node.http(), "shared"), json!([masked("?:x"), anyone("r")]));
    assert_eq!(acl_of(node.http().with_token(token), "private"), json!([masked("ann:x")]));
    node.http().get("/v1/kv/private?acl").expect_error(403, "permission_denied");
    node.http().get("/v1/kv/missing?acl").expect_error(404, "key_not_found");

    assert_eq!(node.succeed(&["get", "open", "--acl"]), "world:anyone:cdrwa\n");
    assert_eq!(node.succeed(&["get", "shared", "--acl"]), "digest:?:cdrwa\nworld:anyone:r\n");
    let json = node.succeed(&["get", "shared", "--acl", "--local", "--output", "json"]);
    let json: Value = serde_json::from_str(&json).unwrap();
    assert_eq!((&json["key"], &json["acl"]), (&json!("/shared"), &acl_of(node.http(), "shared")));
    expect_failure(&node.run(&["get", "missing", "--acl"]), 1, "does not exist");
    expect_failure(&node.run(&["get", "private", "--acl"]), 1, "add --from FILE");
    let backup = node.path("backup.zkb");
    expect_success(run(&["backup", path_str(&backup), "--config", &node.config_file]));
    let from_backup = run(&["get", "private", "--acl", "--from", path_str(&backup)]);
    assert_eq!(expect_success(from_backup), "digest:ann:cdrwa\n");
}

#[test]
fn children_are_ordered_by_their_sequence_numbers() {
    let ensemble = ensemble(1, json!({}));
    let http = ensemble[0].http();
    let queue = ["f9-0000000002", "a10000000009", "é0000000010", "+000000001", "leases"];
    for name in queue.iter().rev() {
        ensemble[0].succeed(&["set", &format!("lock/{name}"), ""]);
    }
    assert_eq!(names(&search(&http, "lock?order=sequence")), queue);
    assert_eq!(names(&search(&http, "lock?order=sequence&contains=9&limit=1")), queue[..2]);
    assert_eq!(names(&search(&http, "lock?order=-sequence"))[2..], [queue[2], queue[1], queue[0]]);
}

#[test]
fn without_the_key_api_the_token_of_the_node_only_reads() {
    let node = zoo_cfg_node();
    let mut client = zookeeper_client(&node);
    acls::create(&mut client, "/private", acls::unreadable(), CreateFlags::Persistent);
    let token = std::fs::read_to_string(node.path("zabkeeper/undelete-token")).unwrap();
    let owner = || node.http().with_token(token.trim());
    for target in ["/v1/kv/private", "/v1/kv/private?acl", "/v1/kv/?list", "/v1/sessions"] {
        owner().get(target).expect(200);
        for stranger in [node.http(), node.http().with_token("owner-wrong")] {
            stranger.get(target).expect_error(404, "disabled");
        }
        owner().with("X-Forwarded-For", "192.0.2.1").get(target).expect_error(404, "disabled");
        owner().with("Sec-Fetch-Site", "cross-site").get(target).expect_error(403, "cross_origin");
    }
    owner().get("/v1/kv/private?watch").expect_error(404, "disabled");
    for (method, target) in [("PUT", "/v1/kv/a"), ("DELETE", "/v1/kv/private"), ("POST", "/v1/txn")]
    {
        owner().request(method, target, b"").expect_error(404, "disabled");
    }
}

#[test]
fn without_the_key_api_the_admin_token_only_reads() {
    let node = TestNode::new().with_port(Port::Admin);
    node.write("token", "a-token-that-is-long-enough");
    let node = node.with(json!({"AdminTokenFile": "token"})).start();
    node.succeed(&["set", "a", "1"]);
    let admin = node.http().with_token("a-token-that-is-long-enough");
    assert_eq!(admin.get("/v1/kv/a").expect(200).text(), "1");
    admin.put("/v1/kv/a", "2").expect_error(404, "disabled");
    node.http().get("/v1/kv/a").expect_error(404, "disabled");
}
