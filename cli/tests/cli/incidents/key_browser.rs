//! The routes behind the console's filter, orders and ACLs.

use super::fixtures::{ensemble, zookeeper_client};
use crate::support::{Http, Port, TestNode};
use crate::zookeeper::acls;
use serde_json::{Value, json};
use zabkeeper_core::api::Permissions;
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
}
