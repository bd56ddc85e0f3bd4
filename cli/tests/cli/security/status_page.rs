//! Tests in a browser that the status page asks for a token, and uses it.

use super::https::{AdminNode, Certificates};
use crate::cli_support::wait_until;
use serde_json::{Value, json};
use std::io::{BufRead, BufReader, Write};
use std::process::{Child, ChildStdout, Command, Stdio};

/// Chromium with one tab, controlled through its debugging pipe.
struct Browser {
    process: Child,
    messages: BufReader<ChildStdout>,
    session: Value,
}

impl Browser {
    fn open(url: &str, profile: &str) -> Self {
        let script = "exec chromium --headless --no-sandbox --disable-gpu --no-proxy-server \
                      --disable-background-networking --ignore-certificate-errors \
                      --remote-debugging-pipe --user-data-dir=\"$0\" 3<&0 4>&1 >/dev/null 2>&1";
        let mut command = Command::new("sh");
        command.args(["-c", script, profile]).stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut process = command.spawn().unwrap();
        let messages = BufReader::new(process.stdout.take().unwrap());
        let mut browser = Self { process, messages, session: "".into() };
        let target = browser.call("Target.createTarget", json!({"url": url}))["targetId"].take();
        let attach = json!({"targetId": target, "flatten": true});
        browser.session = browser.call("Target.attachToTarget", attach)["sessionId"].take();
        browser
    }

    fn call(&mut self, method: &str, params: Value) -> Value {
        let call = json!({"id": 1, "method": method, "params": params, "sessionId": self.session});
        write!(self.process.stdin.as_ref().unwrap(), "{call}\0").unwrap();
        loop {
            let mut bytes = Vec::new();
            self.messages.read_until(0, &mut bytes).unwrap();
            assert_eq!(bytes.pop(), Some(0), "chromium has ended");
            let mut message: Value = serde_json::from_slice(&bytes).unwrap();
            if message["id"] == 1 {
                return message["result"].take();
            }
        }
    }

    fn evaluate(&mut self, script: &str) -> String {
        let result = self.call("Runtime.evaluate", json!({"expression": script}));
        result["result"]["value"].as_str().unwrap_or_default().to_owned()
    }

    /// Returns all visible text, once it contains `text`.
    fn wait_for_text(&mut self, text: &str) -> String {
        let mut visible = String::new();
        wait_until(&format!("the page shows {text:?}"), || {
            visible = self.evaluate("document.body.innerText");
            visible.contains(text)
        });
        visible
    }

    fn enter_token(&mut self, token: &str) {
        self.call("Input.insertText", json!({"text": token.trim()}));
        self.evaluate("document.querySelector('button').click()");
    }
}

impl Drop for Browser {
    fn drop(&mut self) {
        // Chromium ends with all its processes when the pipe is closed, which `wait` does.
        let _ = self.process.wait();
    }
}

#[test]
#[ignore = "needs chromium"]
fn the_page_asks_for_a_token() {
    let certs = Certificates::new();
    let admin = certs.path("admin");
    let node = AdminNode::configure(certs.path("n1"), certs.settings("require")).start();
    let token = node.execute(&admin, &["user", "add", "carol"]);
    node.execute(&admin, &["access", "on"]);
    let url = format!("https://{}/", node.admin_addr);
    let mut browser = Browser::open(&url, &certs.path("profile"));
    browser.wait_for_text("Enter the token");
    browser.enter_token("wrong");
    browser.wait_for_text("The token was refused");
    browser.enter_token(&token);
    let page = browser.wait_for_text("n1 leads.");
    assert!(page.contains("require, certificate until 2"), "{page}");
    assert!(page.contains("Access control: on"), "{page}");
    assert_eq!(browser.evaluate("location.href"), url);
    node.execute(&admin, &["user", "delete", "carol"]);
    let page = browser.wait_for_text("The token was refused");
    assert!(!page.contains("n1"), "{page}");
}
