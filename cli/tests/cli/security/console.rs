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

#[test]
#[ignore = "needs chromium"]
fn the_console_guides_a_user_with_a_role_for_one_subtree() {
    let certs = Certificates::new();
    let node = certs.node("require").with(json!({"AdminKeyApi": true})).start();
    node.succeed(&["set", "shared/motto", "first"]);
    node.succeed(&["role", "add", "reader", "read,watch:/shared"]);
    let token = node.succeed(&["user", "add", "carol", "--role", "reader"]);
    node.succeed(&["access", "on"]);

    // Only a browser that asks for the page gets HTML.
    node.http().get("/").expect_error(403, "forbidden");
    node.http().with("Accept", "text/html").get("/v1/status").expect_error(403, "forbidden");
    let browser = Browser::open(&format!("http://{}/#/keys/", node.admin_addr));
    assert!(!browser.wait_for_text("Signing in needs TLS").contains("Token"));
    browser.assert_fits_phone();
    browser.save_screenshot("plain-http");
    browser.activate(&format!("https://{}/", node.admin_addr));
    assert!(!browser.wait_for_text("Enter the token").contains("Signed in"));

    sign_in(&browser, &token);
    browser.wait_for_text("Signed in as user carol");
    browser.wait_for_text("If your roles cover only a subtree");
    browser.assert_fits_phone();
    browser.save_screenshot("subtree-user");

    // Each denial is audited, so the pauses between the attempts grow.
    let reads = "performance.getEntriesByName(location.origin + '/v1/kv/?meta').slice(-3)";
    browser.evaluate("performance.clearResourceTimings(); window.oldView = viewActivity.signal");
    browser.activate("Try again");
    assert_eq!(browser.evaluate("oldView.aborted"), true);
    browser.wait_for(&format!("{reads}.length === 3"));
    browser.wait_for(&format!("{reads}[2]?.startTime - {reads}[1].startTime >= 6000"));

    node.succeed(&["role", "grant", "reader", "read,watch:/"]);
    assert!(!browser.wait_for_text("shared/").contains("No permission"));
    node.succeed(&["user", "delete", "carol"]);
    assert!(!browser.wait_for_text("The token was refused").contains("Signed in"));
}

#[test]
#[ignore = "needs chromium and pk12util"]
fn the_console_acts_as_the_user_of_a_client_certificate() {
    let certs = Certificates::new();
    let node = certs.node("require").with(json!({"AdminKeyApi": true})).start();
    node.succeed(&["set", "shared/motto", "first"]);
    node.succeed(&["set", "private/password", "hunter2"]);
    node.succeed(&["role", "add", "writer", "read,write,watch:/shared"]);
    node.succeed(&["user", "add", "alice", "--role", "writer", "--no-token"]);
    node.succeed(&["access", "on"]);

    let url = format!("https://{}/#/keys/private/password", node.admin_addr);
    let browser = Browser::open_with_certificate(&url, &certs.path("alice"));
    browser.wait_for_text("Signed in as user alice");
    let page = browser.wait_for_text("No permission to read /private/password");
    // A page cannot make the browser forget a certificate.
    assert!(!page.contains("hunter2") && !page.contains("Sign out"), "{page}");
    go_to_key(&browser, "shared/motto");
    browser.wait_for_text("first");
    browser.activate("Edit");
    browser.fill("Value", "second");
    browser.activate("Save");
    browser.wait_for("!document.querySelector('dialog[open]')");
    assert_eq!(node.succeed(&["get", "shared/motto"]), "second\n");
    browser.save_screenshot("certificate");

    node.succeed(&["user", "delete", "alice"]);
    let page = browser.wait_for_text("Enter the token");
    assert!(!page.contains("second") && !page.contains("Signed in"), "{page}");
}
