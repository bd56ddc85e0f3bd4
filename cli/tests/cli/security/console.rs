//! Tests in a browser that the console asks for a token, and shows a user only what the roles
//! allow.

use super::certificates::Certificates;
use crate::console::browser::Browser;
use serde_json::json;

fn sign_in(browser: &Browser, token: &str) {
    browser.fill("Token", token.trim());
    browser.press_enter();
}

fn go_to_key(browser: &Browser, key: &str) {
    browser.fill("Go to key", key);
    browser.press_enter();
}

#[test]
#[ignore = "needs chromium"]
fn the_console_acts_as_the_user_of_its_token() {
    let certs = Certificates::new();
    let mut without_keys = certs.node("require");
    without_keys.spawn();
    let node = certs.node("require").with(json!({"AdminKeyApi": true})).start();
    node.succeed(&["set", "shared/motto", "first"]);
    node.succeed(&["set", "private/password", "hunter2"]);
    node.succeed(&["role", "add", "reader", "read,watch:/shared"]);
    let token = node.succeed(&["user", "add", "carol", "--role", "reader"]);
    node.succeed(&["access", "on"]);

    let url = format!("https://{}/", node.admin_addr);
    let browser = Browser::open(&url);
    browser.wait_for_text("Enter the token");
    browser.assert_fits_phone();
    sign_in(&browser, "wrong");
    browser.wait_for_text("The token was refused");
    sign_in(&browser, &token);
    let page = browser.wait_for_text("n1 leads.");
    assert!(page.contains("certificate until 2") && page.contains("Access control: on"), "{page}");
    assert_eq!(browser.evaluate("location.href"), url);
    assert_eq!(browser.evaluate("localStorage.length + sessionStorage.length"), 0);

    browser.activate("Keys");
    go_to_key(&browser, "private/password");
    let page = browser.wait_for_text("No permission to read /private/password");
    assert!(!page.contains("hunter2"), "{page}");
    go_to_key(&browser, "shared/motto");
    browser.wait_for_text("Live");
    node.succeed(&["set", "shared/motto", "second"]);
    let page = browser.wait_for_text("second");
    assert!(!page.contains("Edit") && !page.contains("Delete"), "{page}");
    node.succeed(&["role", "grant", "reader", "write:/shared"]);
    browser.wait_for_text("Delete");
    browser.activate("Edit");
    node.succeed(&["role", "revoke", "reader", "write:/shared"]);
    browser.fill("Value", "forbidden");
    browser.activate("Save");
    browser.wait_for_text("No permission to change this key");
    assert_eq!(node.succeed(&["get", "shared/motto"]), "second\n");

    node.succeed(&["user", "delete", "carol"]);
    let page = browser.wait_for_text("The token was refused");
    assert!(!page.contains("n1") && !page.contains("second"), "{page}");

    // The unsaved text outlives the token, and also a wrong one.
    browser.save_screenshot("signed-out");
    browser.activate("Keep it and sign in");
    assert!(browser.asks_before_reload());
    sign_in(&browser, "wrong");
    browser.wait_for(
        "document.activeElement.id === 'token' && document.activeElement.checkVisibility()",
    );
    node.succeed(&["role", "grant", "reader", "write:/shared"]);
    sign_in(&browser, &node.succeed(&["user", "add", "erin", "--role", "reader"]));
    browser.wait_for_text("This text is not saved yet");
    browser.activate("Save");
    browser.wait_for("!document.querySelector('dialog[open]')");
    assert_eq!(node.succeed(&["get", "shared/motto"]), "forbidden\n");

    // An editor without changes shows only what the user has read.
    browser.wait_for_text("forbidden");
    browser.activate("Edit");
    node.succeed(&["user", "delete", "erin"]);
    browser.wait_for_text("The token was refused");
    assert_eq!(browser.evaluate("document.querySelector('dialog[open]') === null"), true);

    without_keys.wait_until_serving();
    let token = without_keys.succeed(&["user", "add", "dave"]);
    browser.navigate(&format!("https://{}/#/keys/", without_keys.admin_addr));
    browser.wait_for_text("Enter the token");
    sign_in(&browser, &token);
    browser.wait_for_text("The key API is off, so only an admin");
}
