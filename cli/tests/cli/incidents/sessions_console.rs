//! Finds the holder of a lock, and one key among many, in a browser.

use super::fixtures::{ensemble, zoo_cfg_node, zookeeper_client};
use crate::cli_support::{run_with_input, to_run_output};
use crate::console::browser::Browser;
use crate::security::expect_success;
use crate::support::{Port, TestNode};
use crate::zookeeper::acls;
use crate::zookeeper_client::ZkClient;
use serde_json::json;
use zabkeeper_tree::api::Permissions;
use zabkeeper_zookeeper::client::{AclItem, ConnectRequest, CreateFlags, Request};

const LONG_SESSION_MILLIS: i32 = 600_000;

fn key_url(node: &TestNode, key: &str) -> String {
    format!("http://{}/#/keys/{key}", node.admin_addr)
}

fn wait_for_first_child(browser: &Browser, name: &str) {
    browser.wait_for(&format!("document.querySelector('#children td a').innerText === '{name}'"));
}

fn find_session(browser: &Browser, id: &str, expected: &str) -> String {
    browser.fill("Find session", id);
    browser.press_enter();
    browser.wait_for_text(expected)
}

#[test]
#[ignore = "needs chromium"]
fn the_console_leads_from_a_lock_to_its_holder() {
    let settings =
        json!({"ZooKeeper": {"MaxSessionMs": LONG_SESSION_MILLIS}, "Timeouts": {"SyncMs": 5000}});
    let mut ensemble = ensemble(3, settings);
    ensemble.succeed(&["set", "lock", ""]);
    let names = ["f3a9__lock__0000000000", "07bc__lock__0000000001"];
    let [holder, waiter] = [(1, "ann"), (2, "<b>bob</b>")].map(|(index, user)| {
        let request = ConnectRequest::new(LONG_SESSION_MILLIS);
        let mut client =
            ZkClient::handshake(ensemble[index].addr(Port::ZooKeeper), &request).unwrap();
        let credentials = format!("{user}:password").into();
        client.call(&Request::Auth { scheme: "digest".to_owned(), credentials });
        client.create(&format!("/lock/{}", names[index - 1]), b"", CreateFlags::Ephemeral);
        client
    });
    let browser = Browser::open(&key_url(&ensemble[0], "lock"));
    wait_for_first_child(&browser, names[0]);
    assert_eq!(browser.evaluate("document.getElementById('order').value"), "sequence");
    browser.save_screenshot("queue");
    browser.choose("Order", "By name");
    wait_for_first_child(&browser, names[1]);
    browser.choose("Order", "Oldest first");
    browser.wait_for("document.querySelector('[data-label=Created]')");
    wait_for_first_child(&browser, names[0]);
    browser.save_screenshot("contenders");
    browser.activate(&format!("session {}", holder.session.session_id));
    let page = browser.wait_for_text(&holder.stream.local_addr().unwrap().to_string());
    let node = format!("connected to {}", ensemble[1].status().node);
    assert!(page.contains(&node) && page.contains("digest:ann") && !page.contains("bob"), "{page}");

    find_session(&browser, "1a", "This is not a session id");
    find_session(&browser, "1", "There is no session 1 ");
    find_session(&browser, &format!("{:#x}", waiter.session.session_id), "digest:<b>bob</b>");
    let warning = format!("The clients of {}", ensemble[2].status().node);
    ensemble.kill(2);
    browser.activate("All sessions");
    browser.wait_for_text(&warning);
    browser.wait_for_text("no connection found");
    browser.assert_fits_phone();
    browser.save_screenshot("sessions");
}

#[test]
#[ignore = "needs chromium"]
fn the_console_filters_100_000_children() {
    let ensemble = ensemble(1, json!({}));
    let line = |number| {
        format!("{}\n", json!({"key": format!("jobs/job-{number:05}"), "value": "queued"}))
    };
    let lines: String = (0..100_000).map(line).collect();
    let mut import = ensemble[0].command(&["import", "-"]);
    expect_success(to_run_output(&run_with_input(&mut import, lines.as_bytes())));
    let browser = Browser::open(&key_url(&ensemble[0], "jobs"));
    wait_for_first_child(&browser, "job-00000");
    browser.fill("Filter by name", "JOB-987");
    browser.wait_for_text("100 matches");
    wait_for_first_child(&browser, "job-98700");
    assert_eq!(browser.evaluate("document.activeElement.id"), "filter");
    browser.assert_fits_phone();
    browser.save_screenshot("filter");
    browser.activate("Next page");
    wait_for_first_child(&browser, "job-98750");
    assert!(!browser.visible_text().contains("Next page"));
    browser.fill("Filter by name", "a&b?");
    browser.wait_for_text("No name contains this text");
    browser.fill("Filter by name", "job");
    browser.choose("Order", "By name, reversed");
    wait_for_first_child(&browser, "job-99999");
}

#[test]
#[ignore = "needs chromium"]
fn the_console_formats_json_and_shows_acls() {
    let ensemble = ensemble(1, json!({}));
    let stored = r#"{"id":72057594037927937,"2":[1.0,{}],"text":"<b>\",:{"}"#;
    let formatted = r#"{
  "id": 72057594037927937,
  "2": [
    1.0,
    {}
  ],
  "text": "<b>\",:{"
}"#;
    let mut client = zookeeper_client(&ensemble[0]);
    let ann = || AclItem::new(Permissions::ALL, "digest", "ann:c2VjcmV0");
    let acl = vec![ann(), AclItem::new(Permissions::READ, "world", "anyone")];
    client.create("/config", stored.as_bytes(), CreateFlags::Persistent);
    client.create("/config/open", stored.as_bytes(), CreateFlags::Persistent);
    client.call(&Request::SetAcl { path: "/config".to_owned(), acl, version: -1 });
    acls::create(&mut client, "/private", ann(), CreateFlags::Persistent);
    let nested = "[".repeat(100_000) + &"]".repeat(100_000);
    client.create("/nested", nested.as_bytes(), CreateFlags::Persistent);

    let browser = Browser::open(&key_url(&ensemble[0], "config"));
    let page = browser.wait_for_text(formatted);
    let entries = "digest:?:x create, delete, read, write, admin\nworld:anyone read";
    assert!(page.contains(entries), "{page}");
    browser.assert_fits_phone();
    browser.save_screenshot("json-and-acl");
    // A key's own ACL decides about writes, and that of its parent about the deletion.
    assert!(!page.contains("Edit") && page.contains("Delete"), "{page}");
    browser.navigate(&key_url(&ensemble[0], "config/open"));
    let page = browser.wait_for_text("Edit");
    assert!(page.contains(formatted) && !page.contains("Delete"), "{page}");
    browser.activate("Edit");
    assert_eq!(browser.evaluate("document.activeElement.value"), stored);
    browser.press_escape();
    browser.toggle("Format JSON");
    browser.wait_for_text(stored);
    browser.toggle("Format JSON");
    browser.navigate(&key_url(&ensemble[0], "nested"));
    browser.wait_for_text("This is only the beginning");
    browser.navigate(&key_url(&ensemble[0], "private"));
    assert!(!browser.wait_for_text("This key is protected").contains("digest"));

    // Without the console's header, which a proxy may remove, the node reports no permissions.
    browser.evaluate(
        "const originalFetch = fetch; window.fetch = (path, options) => {
            delete options.headers['Zabkeeper-Console'];
            return originalFetch(path, options);
        };
        location.hash = '#/keys/config/open';",
    );
    let page = browser.wait_for_text(formatted);
    assert!(page.contains("Edit") && page.contains("Delete"), "{page}");
}

#[test]
#[ignore = "needs chromium"]
fn after_a_takeover_the_token_of_the_node_shows_keys_and_sessions() {
    let node = zoo_cfg_node();
    let mut client = zookeeper_client(&node);
    client.create("/config", b"the value", CreateFlags::Persistent);
    let browser = Browser::open(&key_url(&node, "config"));
    assert!(!browser.wait_for_text("Keys and sessions need a token").contains("the value"));
    browser.assert_fits_phone();
    browser.save_screenshot("token-needed");
    browser.fill("Token of the node", "wrong");
    browser.press_enter();
    browser.wait_for_text("The token was refused");

    let token = std::fs::read_to_string(node.path("zabkeeper/undelete-token")).unwrap();
    browser.fill("Token of the node", token.trim());
    browser.press_enter();
    let page = browser.wait_for_text("the value");
    assert!(
        ["Edit", "Delete", "New key", "Token"].iter().all(|text| !page.contains(text)),
        "{page}"
    );
    browser.save_screenshot("keys-with-token");
    node.succeed(&["set", "config", "a later value"]);
    browser.wait_for_text("a later value");
    let client = zookeeper_client(&node);
    browser.activate("Sessions");
    browser.wait_for_text(&client.stream.local_addr().unwrap().to_string());
    browser.save_screenshot("sessions-with-token");
}
