//! Tests that the console overwrites, deletes and discards only what the user has chosen.

use super::Console;
use super::browser::Browser;
use crate::cli_support::TestProcess;
use crate::support::Http;
use crate::zookeeper::acls;
use serde_json::Value;
use std::assert_matches;
use zabkeeper_zookeeper::client::{Create, CreateFlags, Request, Response};

const CHANGED: &str = "The key has changed";
const DELETED: &str = "The key was deleted since you opened it";
const QUESTION: &str = "Discard your changes?";

impl Console {
    pub(super) fn with_one_node() -> Self {
        let console = Self::start(&["--nodes", "1"]);
        console.browser.activate("Keys");
        console
    }

    /// Waits until the page shows the stored state of the key.
    pub(super) fn show(&self, key: &str) {
        self.go_to_key(key);
        let Value::Number(modified) = &self.metadata(key)["modified"] else { panic!("no {key}") };
        let entry = "shownKey.entry";
        self.browser
            .wait_for(&format!("{entry}?.key === '/{key}' && {entry}.modified === {modified}"));
    }

    pub(super) fn edit(&self, key: &str, text: &str) {
        self.show(key);
        self.browser.activate("Edit");
        self.browser.fill("Value", text);
    }

    pub(super) fn metadata(&self, key: &str) -> Value {
        let reply = Http::new(self.dev.admin_addr(0)).get(&format!("/v1/kv/{key}?meta"));
        serde_json::from_str(&reply.text()).unwrap()
    }

    pub(super) fn exists(&self, key: &str) -> bool {
        self.metadata(key)["code"] != "key_not_found"
    }

    /// An input starts its request at once, so an idle dialog proves that none is under way.
    fn assert_still_asks(&self, text: &str) {
        self.browser.wait_for("!document.querySelector('dialog [aria-disabled]')");
        let page = self.browser.visible_text();
        assert!(page.contains(text), "{page}");
    }

    pub(super) fn assert_draft(&self, text: &str) {
        self.browser.wait_for("document.querySelector('#editor[open]')");
        assert_eq!(self.browser.evaluate("document.querySelector('textarea').value"), text);
    }

    pub(super) fn discard(&self) {
        self.browser.press_escape();
        self.submit("Discard");
    }
}

#[test]
#[ignore = "needs chromium"]
fn a_repeated_key_or_click_makes_no_choice() {
    let console = Console::with_one_node();
    repeated_keys_overwrite_and_delete_nothing(&console);
    a_held_key_stops_at_the_dialog_that_it_opens(&console);
    double_clicks_overwrite_and_delete_nothing(&console);
    a_deletion_stops_at_new_keys_below(&console);
}

fn repeated_keys_overwrite_and_delete_nothing(console: &Console) {
    let browser = &console.browser;
    let repeat_keys = |notice: &str| {
        browser.wait_for_text(notice);
        for repeat in [Browser::keep_holding_enter, Browser::press_enter, Browser::press_space] {
            repeat(browser);
            console.assert_still_asks(notice);
        }
    };
    console.run(&["set", "key", "first"]);
    console.edit("key", "mine");
    for (button, value) in [("Save", "second"), ("Overwrite", "third")] {
        console.run(&["set", "key", value]);
        browser.activate(button);
        browser.wait_for(&format!("document.querySelector('dialog pre')?.innerText === '{value}'"));
        repeat_keys(CHANGED);
        assert_eq!(console.stored_value("key"), value);
    }
    browser.assert_fits_phone();
    browser.save_screenshot("conflict");
    console.run(&["delete", "key"]);
    browser.activate("Overwrite");
    repeat_keys(DELETED);
    assert!(!console.exists("key"));
    console.submit("Create again");
    assert_eq!(console.stored_value("key"), "mine");

    console.show("key");
    browser.activate("Delete");
    console.run(&["set", "key", "theirs"]);
    console.run(&["set", "key/child", "unseen"]);
    browser.activate("Delete");
    repeat_keys(CHANGED);
    assert!(console.exists("key/child"));
    browser.save_screenshot("deletion");
    console.submit("Delete all");
    assert!(!console.exists("key"));
}

fn a_held_key_stops_at_the_dialog_that_it_opens(console: &Console) {
    let browser = &console.browser;
    console.run(&["set", "key", "first"]);
    console.show("key");
    browser.activate("Delete");
    browser.keep_holding_enter();
    console.assert_still_asks("Delete this key?");
    browser.press_escape();
    browser.activate("Edit");
    browser.keep_holding_enter();
    console.assert_draft("first");
    // A key that goes down in the field does repeat there.
    browser.fill("Value", "lines");
    browser.press_enter();
    browser.keep_holding_enter();
    console.assert_draft("lines\n\n\n");
    console.discard();

    console.go_to_key("missing");
    browser.wait_for_text("This key does not exist");
    browser.activate("New key");
    browser.press_enter();
    console.assert_still_asks("Time to live");
    assert!(!console.exists("missing"));
    console.discard();
}

fn double_clicks_overwrite_and_delete_nothing(console: &Console) {
    let browser = &console.browser;
    // The second click comes just after the answer to the first.
    let double_click = |button: &str, value: &str| {
        console.run(&["set", "key", value]);
        let click = browser.click(button);
        browser.wait_for(&format!(
            "document.querySelector('dialog[open] pre')?.innerText === '{value}'"
        ));
        // A touch screen does not count clicks.
        for count in [2, 1] {
            browser.repeat_click(&click, count);
            console.assert_still_asks(CHANGED);
        }
        assert_eq!(console.stored_value("key"), value);
    };
    console.edit("key", "mine");
    double_click("Save", "second");
    double_click("Overwrite", "third");
    // A user who has read the notice need not move the pointer.
    browser.click_after_a_pause("Overwrite");
    browser.wait_for("!document.querySelector('dialog[open]')");
    assert_eq!(console.stored_value("key"), "mine");

    console.show("key");
    browser.activate("Delete");
    double_click("Delete", "fourth");
    double_click("Delete", "fifth");
    browser.click("Cancel");
    browser.wait_for("!document.querySelector('dialog[open]')");
}

fn a_deletion_stops_at_new_keys_below(console: &Console) {
    let browser = &console.browser;
    console.run(&["set", "tree/branch/old", "seen"]);
    console.show("tree");
    browser.activate("Delete");
    console.run(&["set", "tree/branch/new", "unseen"]);
    browser.activate("Delete all");
    browser.wait_for_text("/tree/branch/new was written meanwhile");
    browser.press_enter();
    console.assert_still_asks("nothing was deleted");
    assert!(console.exists("tree/branch/new"));
    // A subtree that changes all the time can be deleted too.
    console.run(&["set", "tree/branch/newer", "accepted"]);
    console.submit("Delete all anyway");
    assert!(!console.exists("tree"));
}

/// `security/console.rs` tests a revoked token.
#[test]
#[ignore = "needs chromium"]
fn unsaved_text_stays_until_the_user_discards_it() {
    let console = Console::with_one_node();
    console.run(&["set", "other", "stored"]);
    console.run(&["set", "key", "stored"]);
    escape_cancel_and_reload_ask_first(&console);
    going_back_asks_first(&console);
    nothing_asks_without_a_change(&console);
    assert_eq!(console.stored_value("key"), "stored");
}

fn escape_cancel_and_reload_ask_first(console: &Console) {
    let browser = &console.browser;
    console.edit("key", "draft");
    // A page can prevent only the first of these from closing its dialog.
    for _ in 0..3 {
        browser.press_escape();
        browser.wait_for_text(QUESTION);
    }
    browser.assert_fits_phone();
    browser.save_screenshot("discard");
    browser.activate("Keep editing");
    browser.activate("Cancel");
    browser.press_enter();
    console.assert_still_asks(QUESTION);
    assert!(browser.asks_before_reload());
    console.assert_draft("draft");
    console.submit("Discard");

    for (field, text) in [("Key", "name"), ("Time to live optional, such as 30s", "1h")] {
        browser.activate("New key");
        browser.fill(field, text);
        console.discard();
    }
}

fn going_back_asks_first(console: &Console) {
    let browser = &console.browser;
    console.show("other");
    console.edit("key", "draft");
    for choice in ["Keep editing", "Discard"] {
        browser.evaluate("history.back()");
        browser.wait_for_text(QUESTION);
        assert_eq!(browser.evaluate("location.hash"), "#/keys/key");
        console.assert_draft("draft");
        browser.activate(choice);
    }
    browser.wait_for("shownKey.key === '/other' && !document.querySelector('dialog[open]')");
}

fn nothing_asks_without_a_change(console: &Console) {
    let browser = &console.browser;
    for button in ["Edit", "Delete"] {
        console.show("key");
        browser.activate(button);
        browser.evaluate("history.back()");
        browser.wait_for("shownKey.key === '/other' && !document.querySelector('dialog[open]')");
    }
    browser.activate("Edit");
    browser.choose("Format of the value", "Hexadecimal");
    console.submit("Cancel");
    console.edit("other", "saved");
    console.submit("Save");
    assert!(!browser.asks_before_reload());
}

#[test]
#[ignore = "needs chromium"]
fn the_editor_changes_only_what_it_shows() {
    let console = Console::with_one_node();
    an_unchanged_value_is_not_written(&console);
    a_lock_changes_only_by_choice_and_is_never_created(&console);
    a_key_comes_back_only_with_its_lifetime(&console);
}

fn an_unchanged_value_is_not_written(console: &Console) {
    let browser = &console.browser;
    let create = Create::new("/null", None, CreateFlags::Persistent);
    acls::connect(&console.dev).call(&Request::Create(create));
    console.show("null");
    browser.activate("Edit");
    console.submit("Save");
    let get = Request::GetData { path: "/null".to_owned(), watch: false };
    let response = acls::connect(&console.dev).call(&get);
    assert_matches!(response, Response::Data(None, _));

    // The value that the editor began with is a change once another one is stored.
    console.run(&["set", "key", "first"]);
    console.edit("key", "unconfirmed");
    console.proxy.lose_next_write_reply();
    browser.activate("Save");
    browser.wait_for_text("Outcome unknown");
    browser.fill("Value", "first");
    browser.activate("Save");
    console.submit("Overwrite");
    assert_eq!(console.stored_value("key"), "first");
}

fn a_lock_changes_only_by_choice_and_is_never_created(console: &Console) {
    let browser = &console.browser;
    let mut command = console.dev.command(&["lock", "job", "--", "sh", "-c", "echo; cat"]);
    let mut holder = TestProcess::start(&mut command);
    holder.wait_for_line(|_| true);
    let token = console.metadata("job")["modified"].take();
    console.show("job");
    browser.activate("Edit");
    console.submit("Save");
    console.edit("job", "mine");
    browser.activate("Save");
    let page = browser.wait_for_text("Change a key that a session owns?");
    assert!(page.contains("breaks the holder's fencing token"), "{page}");
    browser.save_screenshot("lock");
    browser.press_enter();
    console.assert_still_asks("Save anyway");
    assert_eq!(console.metadata("job")["modified"], token);
    console.submit("Save anyway");
    assert_eq!(console.stored_value("job"), "mine");

    console.edit("job", "late");
    drop(holder.child.stdin.take());
    holder.wait_for_exit();
    browser.activate("Save");
    browser.activate("Save anyway");
    assert!(!browser.wait_for_text("The key was ephemeral").contains("Create again"));
    console.discard();
    assert!(!console.exists("job"));
}

fn a_key_comes_back_only_with_its_lifetime(console: &Console) {
    let browser = &console.browser;
    console.run(&["set", "beat", "first", "--ttl", "1h"]);
    console.edit("beat", "second");
    browser.wait_for_text("restarts the key's time to live of 1 h");
    console.submit("Save");
    console.edit("beat", "third");
    console.run(&["delete", "beat"]);
    browser.activate("Save");
    browser.wait_for_text("with its time to live of 1 h");
    console.submit("Create again");
    assert_eq!(console.metadata("beat")["owner"]["time_to_live_ms"], 3_600_000);

    console.run(&["add", "box", "first", "--container"]);
    console.edit("box", "second");
    console.run(&["delete", "box"]);
    browser.activate("Save");
    assert!(!browser.wait_for_text("The key was a container").contains("Create again"));
    console.discard();
}
