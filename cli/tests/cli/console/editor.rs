//! Tests the editor with lost replies, line ends, incomplete names and JSON.

use super::Console;

const EXISTS: &str = "This key already exists";
const INVALID_JSON: &str = "No longer valid JSON";

impl Console {
    fn begin_new_key(&self, key: &str, value: &str) {
        self.browser.activate("New key");
        self.browser.fill("Key", key);
        self.browser.fill("Value", value);
    }

    fn submit_without_reply(&self, button: &str) {
        self.proxy.lose_next_write_reply();
        self.browser.activate(button);
        self.browser.wait_for_text("Outcome unknown");
    }
}

#[test]
#[ignore = "needs chromium"]
fn the_editor_recognises_its_own_write() {
    let console = Console::with_one_node();
    let browser = &console.browser;
    console.begin_new_key("key", "first");
    console.submit_without_reply("Create");
    console.submit("Create");
    console.wait_for_value("first");

    console.edit("key", "second");
    console.submit_without_reply("Save");
    console.submit("Save");
    console.wait_for_value("second");
    assert_eq!(console.metadata("key")["version"], 1);

    // The key was there before the first attempt.
    console.begin_new_key("key", "second");
    browser.activate("Create");
    assert!(browser.wait_for_text(EXISTS).contains("It has the same value"));
    console.discard();

    console.begin_new_key("other", "mine");
    console.submit_without_reply("Create");
    console.run(&["set", "other", "theirs"]);
    browser.activate("Create");
    assert!(!browser.wait_for_text(EXISTS).contains("It has the same value"));
    // A key that expires is not the persistent one that the user wanted.
    console.run(&["delete", "other"]);
    console.run(&["set", "other", "mine", "--ttl", "1h"]);
    browser.activate("Create");
    browser.wait_for_text("It has the same value");
}

#[test]
#[ignore = "needs chromium"]
fn the_editor_keeps_line_ends_and_points_out_mistakes() {
    let console = Console::with_one_node();
    text_keeps_its_line_ends(&console);
    a_new_key_needs_a_name(&console);
    broken_json_gets_a_hint(&console);
}

fn text_keeps_its_line_ends(console: &Console) {
    let browser = &console.browser;
    console.run(&["set", "dos", "one\r\ntwo\r\n"]);
    console.show("dos");
    assert!(!browser.wait_for_text("text with CRLF").contains("u{d}"));
    browser.activate("Edit");
    console.assert_draft("one\ntwo\n");
    browser.wait_for_text("Lines end with CRLF");
    browser.save_screenshot("editor-crlf");
    browser.fill("Value", "a\nb");
    browser.choose("Format of the value", "Hexadecimal");
    console.assert_draft("61 0d 0a 62");
    browser.choose("Format of the value", "Text");
    console.assert_draft("a\nb");
    console.submit("Save");
    assert_eq!(console.stored_value("dos"), "a\r\nb");

    console.run(&["set", "unix", "one\ntwo"]);
    console.edit("unix", "a\nb");
    console.submit("Save");
    assert_eq!(console.stored_value("unix"), "a\nb");

    console.run(&["set", "mixed", "a\r\nb\n"]);
    console.show("mixed");
    browser.wait_for_text("text with special characters");
    browser.activate("Edit");
    console.assert_draft("61 0d 0a 62 0a");
    browser.wait_for_text("The stored value is not plain text");
    console.submit("Cancel");
}

fn a_new_key_needs_a_name(console: &Console) {
    let browser = &console.browser;
    console.show("unix");
    browser.activate("New key");
    browser.activate("Create");
    assert!(!browser.wait_for_text("The key needs a name").contains(EXISTS));
    browser.save_screenshot("editor-name");
    browser.fill("Key", "/unix/child");
    console.submit("Create");
    assert!(console.exists("unix/child"));
}

fn broken_json_gets_a_hint(console: &Console) {
    let browser = &console.browser;
    console.run(&["set", "config", "{\"workers\": 4}"]);
    console.edit("config", "{\"workers\": 8,}");
    browser.wait_for_text(INVALID_JSON);
    browser.assert_fits_phone();
    browser.save_screenshot("editor-json");
    browser.fill("Value", "{\"workers\": 8}");
    assert!(!browser.visible_text().contains(INVALID_JSON));
    // The user may want another format.
    browser.fill("Value", "workers = 8");
    console.submit("Save");
    assert_eq!(console.stored_value("config"), "workers = 8");

    console.edit("config", "{workers");
    assert!(!browser.visible_text().contains(INVALID_JSON));
}
