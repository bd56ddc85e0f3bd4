//! Chromium with one tab, controlled through its debugging pipe.

use crate::cli_support::{TEST_TIMEOUT, wait_until};
use base64::prelude::{BASE64_STANDARD, Engine};
use serde_json::{Value, json};
use std::cell::Cell;
use std::io::{BufRead, BufReader, Write};
use std::process::{Child, Command, Stdio};
use std::sync::mpsc::{Receiver, channel};
use std::thread;
use std::time::{Duration, Instant, SystemTime};
use tempfile::TempDir;

const POLL_INTERVAL: Duration = Duration::from_millis(25);
const MAX_TAB_PRESSES: usize = 100;
const PHONE_WIDTH: u32 = 320;
const DESKTOP_WIDTH: u32 = 1280;

pub(crate) struct Browser {
    process: Child,
    messages: Receiver<Value>,
    session: Value,
    /// True once the browser has asked whether to leave the page.
    has_asked: Cell<bool>,
    _profile: TempDir,
}

/// The place and time of a click, as the fields of a mouse event.
pub(crate) struct Click(Value);

impl Browser {
    pub(crate) fn open(url: &str) -> Self {
        Self::open_with_profile(url, tempfile::tempdir().unwrap())
    }

    /// The browser presents the client certificate in `tls_dir`, without asking the user.
    pub(crate) fn open_with_certificate(url: &str, tls_dir: &str) -> Self {
        let script = "mkdir -p Default .pki/nssdb && \
                      certutil -N -d sql:.pki/nssdb --empty-password && \
                      openssl pkcs12 -export -in \"$0/client.crt\" -inkey \"$0/client.key\" \
                      -passout pass:test -out client.p12 && \
                      pk12util -i client.p12 -d sql:.pki/nssdb -W test";
        let profile = tempfile::tempdir().unwrap();
        let mut import = Command::new("sh");
        let output = import.args(["-c", script, tls_dir]).current_dir(&profile).output().unwrap();
        assert!(output.status.success(), "{output:?}");
        let rules = json!({"auto_select_certificate": {"*,*": {"setting": {"filters": [{}]}}}});
        let preferences = json!({"profile": {"content_settings": {"exceptions": rules}}});
        std::fs::write(profile.path().join("Default/Preferences"), preferences.to_string())
            .unwrap();
        Self::open_with_profile(url, profile)
    }

    fn open_with_profile(url: &str, profile: TempDir) -> Self {
        let script = "exec chromium --headless --no-sandbox --disable-gpu --no-proxy-server \
                      --disable-background-networking --ignore-certificate-errors \
                      --remote-debugging-pipe --user-data-dir=\"$0\" 3<&0 4>&1 >/dev/null 2>&1";
        let mut command = Command::new("sh");
        command.args(["-c", script]).arg(profile.path());
        // Chromium looks for client certificates in the home directory.
        command.env("HOME", profile.path());
        // Otherwise Chromium adds this variable while its other threads read the environment, and
        // occasionally crashes.
        command.env("FC_FONTATIONS", "1");
        let mut process = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
        let output = BufReader::new(process.stdout.take().unwrap());
        let (sender, messages) = channel();
        thread::spawn(move || {
            for bytes in output.split(0).map_while(Result::ok) {
                let _ = sender.send(serde_json::from_slice(&bytes).unwrap());
            }
        });
        let mut browser = Self {
            process,
            messages,
            session: "".into(),
            has_asked: Cell::default(),
            _profile: profile,
        };
        let target = browser.call("Target.createTarget", json!({"url": "about:blank"}));
        let attach = json!({"targetId": target["targetId"], "flatten": true});
        browser.session = browser.call("Target.attachToTarget", attach)["sessionId"].take();
        browser.call("Runtime.enable", json!({}));
        browser.call("Log.enable", json!({}));
        browser.call("Page.enable", json!({}));
        browser.set_width(DESKTOP_WIDTH);
        browser.navigate(url);
        browser
    }

    fn send(&self, id: u8, method: &str, params: Value) {
        let call = json!({"id": id, "method": method, "params": params, "sessionId": self.session});
        write!(self.process.stdin.as_ref().unwrap(), "{call}\0").unwrap();
    }

    /// Fails if the page has thrown an exception, or has violated its security policy.
    pub(crate) fn call(&self, method: &str, params: Value) -> Value {
        self.send(1, method, params);
        loop {
            let mut message = self.messages.recv_timeout(TEST_TIMEOUT).expect("chromium answers");
            assert_ne!(message["method"], "Runtime.exceptionThrown", "{message}");
            assert_ne!(message["params"]["entry"]["source"], "security", "{message}");
            if message["method"] == "Page.javascriptDialogOpening" {
                assert_eq!(message["params"]["type"], "beforeunload", "{message}");
                self.has_asked.set(true);
                self.send(2, "Page.handleJavaScriptDialog", json!({"accept": false}));
            }
            if message["id"] == 1 {
                return message["result"].take();
            }
        }
    }

    pub(crate) fn navigate(&self, url: &str) {
        self.call("Page.navigate", json!({"url": url}));
    }

    /// Reloads the page, unless the browser asks first.
    pub(crate) fn asks_before_reload(&self) -> bool {
        self.evaluate("window.isOld = true; setTimeout(() => location.reload())");
        wait_until("the browser asks or reloads", || {
            self.evaluate("'isOld' in window") == false || self.has_asked.get()
        });
        self.has_asked.take()
    }

    /// Null if the script fails, as it may while a page loads.
    pub(crate) fn evaluate(&self, script: &str) -> Value {
        self.call("Runtime.evaluate", json!({"expression": script}))["result"]["value"].take()
    }

    pub(crate) fn visible_text(&self) -> String {
        self.evaluate("document.body.innerText").as_str().unwrap_or_default().to_owned()
    }

    pub(crate) fn wait_for(&self, condition: &str) {
        let deadline = Instant::now() + TEST_TIMEOUT;
        while self.evaluate(&format!("Boolean({condition})")) != true {
            assert!(Instant::now() < deadline, "never true: {condition}\n{}", self.visible_text());
            thread::sleep(POLL_INTERVAL);
        }
    }

    /// Returns all visible text, once it contains `text`.
    pub(crate) fn wait_for_text(&self, text: &str) -> String {
        self.wait_for(&format!("document.body.innerText.includes({})", json!(text)));
        self.visible_text()
    }

    fn press(&self, key: &str, code: u8, text: &str) {
        for kind in ["keyDown", "keyUp"] {
            let event =
                json!({"type": kind, "key": key, "windowsVirtualKeyCode": code, "text": text});
            self.call("Input.dispatchKeyEvent", event);
        }
    }

    pub(crate) fn press_enter(&self) {
        self.press("Enter", 13, "\r");
    }

    /// Sends two of the events that a keyboard repeats while Enter stays down.
    pub(crate) fn keep_holding_enter(&self) {
        let event = json!({
            "type": "keyDown", "key": "Enter", "windowsVirtualKeyCode": 13, "text": "\r",
            "autoRepeat": true,
        });
        self.call("Input.dispatchKeyEvent", event.clone());
        self.call("Input.dispatchKeyEvent", event);
    }

    pub(crate) fn press_space(&self) {
        self.press(" ", 32, " ");
    }

    pub(crate) fn press_escape(&self) {
        self.press("Escape", 27, "");
    }

    /// Presses Tab until the control with this text or label has the focus.
    pub(crate) fn tab_to(&self, name: &str) {
        let focused_name =
            "(it => it.ariaLabel ?? (it.labels?.[0] ?? it).innerText)(document.activeElement)";
        for _ in 0..MAX_TAB_PRESSES {
            if self.evaluate(focused_name) == name {
                return;
            }
            self.press("Tab", 9, "");
        }
        panic!("the keyboard does not reach {name:?}:\n{}", self.visible_text());
    }

    /// Follows a link, or presses a button, with the keyboard alone.
    pub(crate) fn activate(&self, name: &str) {
        self.wait_for_text(name);
        self.tab_to(name);
        self.press_enter();
    }

    /// Clicks the button of the open dialog that has this text.
    pub(crate) fn click(&self, name: &str) -> Click {
        self.click_at(name, SystemTime::now())
    }

    /// The click carries a later time, so the test need not wait.
    pub(crate) fn click_after_a_pause(&self, name: &str) {
        self.click_at(name, SystemTime::now() + Duration::from_secs(2));
    }

    fn click_at(&self, name: &str, time: SystemTime) -> Click {
        let buttons = "[...document.querySelectorAll('dialog[open] button')]";
        let button = format!("{buttons}.find(it => it.innerText === {})", json!(name));
        self.wait_for(&button);
        let center = |start: &str, size: &str| {
            let area = format!("{button}.getBoundingClientRect()");
            self.evaluate(&format!("{area}.{start} + {area}.{size} / 2"))
        };
        let seconds = time.duration_since(SystemTime::UNIX_EPOCH).unwrap().as_secs_f64();
        let (x, y) = (center("x", "width"), center("y", "height"));
        let click = Click(json!({"x": x, "y": y, "timestamp": seconds, "button": "left"}));
        self.repeat_click(&click, 1);
        click
    }

    /// Keeps the time of the click, so that a busy machine does not turn it into a later one.
    pub(crate) fn repeat_click(&self, Click(click): &Click, count: u8) {
        for kind in ["mousePressed", "mouseReleased"] {
            let mut event = click.clone();
            event["type"] = kind.into();
            event["clickCount"] = count.into();
            self.call("Input.dispatchMouseEvent", event);
        }
    }

    /// Replaces the text of the field with this label.
    pub(crate) fn fill(&self, label: &str, text: &str) {
        self.tab_to(label);
        self.evaluate("document.activeElement.select()");
        self.call("Input.insertText", json!({"text": text}));
    }

    /// Selects an option of the list with this label.
    pub(crate) fn choose(&self, label: &str, option: &str) {
        self.tab_to(label);
        let options = "[...document.activeElement.options]";
        let index =
            self.evaluate(&format!("{options}.findIndex(it => it.text === {})", json!(option)));
        self.press("Home", 36, "");
        for _ in 0..index.as_u64().expect("the option exists") {
            self.press("ArrowDown", 40, "");
        }
    }

    pub(crate) fn toggle(&self, checkbox: &str) {
        self.tab_to(checkbox);
        self.press_space();
    }

    /// Saves the page in both widths, if the variable `SCREENSHOT_DIR` names a directory.
    pub(crate) fn save_screenshot(&self, name: &str) {
        let Ok(dir) = std::env::var("SCREENSHOT_DIR") else { return };
        for width in [PHONE_WIDTH, DESKTOP_WIDTH] {
            self.set_width(width);
            let image = self.call("Page.captureScreenshot", json!({}));
            let bytes = BASE64_STANDARD.decode(image["data"].as_str().unwrap()).unwrap();
            std::fs::write(format!("{dir}/{name}-{width}.png"), bytes).unwrap();
        }
    }

    fn set_width(&self, width: u32) {
        let size = json!({"width": width, "height": 800, "deviceScaleFactor": 1, "mobile": false});
        self.call("Emulation.setDeviceMetricsOverride", size);
    }

    /// Checks that neither the page, nor a card or a dialog, scrolls sideways on a phone.
    pub(crate) fn assert_fits_phone(&self) {
        self.set_width(PHONE_WIDTH);
        self.wait_for(&format!(
            "innerWidth === {PHONE_WIDTH} && [...document.querySelectorAll('html, .card, dialog')]
                .every(it => it.scrollWidth <= it.clientWidth)"
        ));
        self.set_width(DESKTOP_WIDTH);
    }
}

impl Drop for Browser {
    fn drop(&mut self) {
        // Chromium ends with all its processes when the pipe is closed, which `wait` does.
        let _ = self.process.wait();
    }
}
