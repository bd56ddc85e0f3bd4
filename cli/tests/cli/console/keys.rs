//! The steps that use the key browser.

use super::Console;
use crate::support::Http;
use crate::zookeeper::acls;
use serde_json::json;
use zabkeeper_tree::api::Permissions;
use zabkeeper_zookeeper::client::{AclItem, CreateFlags, Request};

impl Console {
    pub(super) fn go_to_key(&self, key: &str) {
        self.browser.fill("Go to key", key);
        self.browser.press_enter();
    }

    pub(super) fn wait_for_value(&self, value: &str) {
        let shown = "document.querySelector('#value pre').innerText";
        self.browser.wait_for(&format!("{shown} === {}", json!(value)));
    }

    pub(super) fn submit(&self, button: &str) {
        self.browser.activate(button);
        self.browser.wait_for("!document.querySelector('dialog[open]')");
    }

    pub(super) fn stored_value(&self, key: &str) -> String {
        self.run(&["get", key, "--no-newline"])
    }
}

pub(super) fn shows_changes_live_without_counting_its_reads(console: &Console) {
    let browser = &console.browser;
    let reads_before = console.charted_reads();
    browser.activate("Keys");
    browser.wait_for_text("There are no keys yet");
    console.run(&["set", "app/color", "red"]);
    browser.activate("app/");
    browser.activate("color");
    console.wait_for_value("red");
    browser.tab_to("Edit");
    console.run(&["set", "app/color", "green"]);
    console.wait_for_value("green");
    let page = browser.visible_text();
    assert!(page.contains("Live") && page.contains("Persistent"), "{page}");
    assert_eq!(browser.evaluate("document.activeElement.innerText"), "Edit");
    assert_eq!(console.charted_reads(), reads_before);
    http_read_is_counted(console, reads_before);
}

fn http_read_is_counted(console: &Console, reads_before: u64) {
    assert_eq!(Http::new(console.dev.admin_addr(0)).get("/v1/kv/app/color").text(), "green");
    assert!(console.charted_reads() > reads_before);
}

pub(super) fn creates_edits_and_deletes(console: &Console) {
    let browser = &console.browser;
    browser.activate("New key");
    browser.fill("Value", "one");
    for (key, refusal) in [("app/color", "already exists"), ("app/../up", "may be '.' or '..'")] {
        browser.fill("Key", key);
        browser.activate("Create");
        browser.wait_for_text(refusal);
    }
    browser.assert_fits_phone();
    browser.fill("Key", "app/a b?#%é");
    console.submit("Create");
    console.wait_for_value("one");
    browser.activate("Edit");
    browser.fill("Value", "two\nlines");
    console.submit("Save");
    assert_eq!(console.stored_value("app/a b?#%é"), "two\nlines");
    console.wait_for_value("two\nlines");

    browser.activate("Delete");
    console.run(&["set", "app/a b?#%é", "three"]);
    browser.activate("Delete");
    browser.wait_for_text("The key has changed, and was not deleted");
    console.submit("Delete");
    assert_eq!(console.run(&["list", "app"]), "/app/color\n");
}

pub(super) fn never_overwrites_an_unseen_change(console: &Console) {
    let browser = &console.browser;
    browser.activate("color");
    console.wait_for_value("green");
    browser.activate("Edit");
    browser.fill("Value", "mine");
    console.run(&["set", "app/color", "theirs"]);
    // The live update behind the dialog must not move the condition.
    console.wait_for_value("theirs");
    browser.activate("Save");
    browser.wait_for_text("The key has changed since you opened it");
    browser.wait_for("document.querySelector('dialog pre').innerText === 'theirs'");
    assert_eq!(console.stored_value("app/color"), "theirs");
    console.submit("Overwrite");
    assert_eq!(console.stored_value("app/color"), "mine");
}

pub(super) fn reports_an_unknown_outcome(console: &Console) {
    let browser = &console.browser;
    console.wait_for_value("mine");
    browser.activate("Edit");
    browser.fill("Value", "unconfirmed");
    console.proxy.lose_next_write_reply();
    browser.activate("Save");
    browser.wait_for_text("Outcome unknown");
    browser.press_escape();
    console.submit("Discard");
    browser.wait_for("document.activeElement.innerText === 'Edit'");
    console.wait_for_value("unconfirmed");
}

pub(super) fn shows_html_as_text(console: &Console) {
    let browser = &console.browser;
    let name = format!("\"><img src=x onerror=alert(1)>{}", "w".repeat(100));
    let value = format!("</pre></textarea><script>alert(2)</script><b>{}</b>", "w".repeat(200));
    console.run(&["set", &format!("html/{name}"), &value]);
    let assert_no_markup = || {
        assert_eq!(browser.evaluate("document.querySelectorAll('img, b, script').length"), 1);
        browser.assert_fits_phone();
    };
    console.go_to_key("html");
    browser.wait_for_text("<script>alert(2)</script>");
    assert_no_markup();
    browser.activate(&name);
    console.wait_for_value(&value);
    assert_no_markup();
    for button in ["Edit", "Delete"] {
        browser.activate(button);
        assert_no_markup();
        browser.press_escape();
    }
    assert_eq!(browser.evaluate("document.querySelector('textarea').value"), value);
}

pub(super) fn preserves_binary_values(console: &Console) {
    let browser = &console.browser;
    console.go_to_key("binary");
    browser.wait_for_text("This key does not exist");
    assert_eq!(console.dev.run_with_input(&["set", "binary", "-"], b"\xff\0a").exit_code, 0);
    browser.wait_for_text("ff 00 61");
    browser.assert_fits_phone();
    browser.activate("Edit");
    assert_eq!(browser.evaluate("document.activeElement.value"), "ff 00 61");
    browser.fill("Value", "61 0d 62");
    console.submit("Save");
    assert_eq!(console.stored_value("binary"), "a\rb");
    // A text field would drop the carriage return.
    console.wait_for_value("a\\u{d}b");
    browser.activate("Edit");
    assert_eq!(browser.evaluate("document.activeElement.value"), "61 0d 62");
    browser.press_escape();
}

pub(super) fn lists_in_pages(console: &Console) {
    let browser = &console.browser;
    let steps: String =
        (0..52).map(|number| format!("then set many/key-{number:02} x\n")).collect();
    let output = console.dev.run_with_input(&["txn"], steps.as_bytes());
    assert_eq!(output.exit_code, 0, "{output:?}");
    console.go_to_key("many");
    assert!(!browser.wait_for_text("key-49").contains("key-50"));
    browser.activate("Next page");
    let page = browser.wait_for_text("key-51");
    assert!(page.contains("key-50") && !page.contains("key-49"), "{page}");
    browser.activate("Delete");
    browser.wait_for_text("This also deletes its 52 children");
    console.submit("Delete all");
    assert!(!console.run(&["list"]).contains("many"));
}

pub(super) fn marks_protected_keys(console: &Console) {
    let browser = &console.browser;
    console.run(&["set", "team/motto", "onwards"]);
    console.go_to_key("team");
    browser.wait_for_text("onwards");
    // Each step has its own session, because one would expire while the browser is busy.
    let create_vault = || {
        let client = &mut acls::connect(&console.dev);
        acls::create(client, "/team/vault", acls::unreadable(), CreateFlags::Persistent);
    };
    create_vault();
    let page = browser.wait_for_text("Protected by an ACL");
    assert!(page.contains("onwards") && page.contains("Live") && !page.contains("1970"), "{page}");
    browser.assert_fits_phone();
    console.run(&["delete", "team/vault"]);
    browser.wait_for("!document.body.innerText.includes('vault')");

    create_vault();
    browser.activate("vault");
    browser.wait_for_text("This key is protected");
    let acl = vec![AclItem::new(Permissions::READ | Permissions::WRITE, "world", "anyone")];
    acls::connect(&console.dev).call(&Request::SetAcl {
        path: "/team/vault".to_owned(),
        acl,
        version: -1,
    });
    console.wait_for_value("data");

    browser.activate("Edit");
    console.run(&["delete", "team/vault"]);
    browser.activate("Save");
    assert!(!browser.wait_for_text("The key had a ZooKeeper ACL").contains("Create again"));
    browser.press_escape();
    browser.wait_for("!document.querySelector('dialog[open]')");
}
