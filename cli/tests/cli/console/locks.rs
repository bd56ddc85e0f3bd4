//! Tests what the console says about locks: who holds them, who waits, and what a deletion takes.

use super::Console;
use crate::cli_support::TestProcess;
use crate::zookeeper::acls;
use serde_json::json;
use zabkeeper_zookeeper::client::{CreateFlags, Request};

const ROWS: &str = "#children td:first-child";
const OWNED_KEYS: &str = "#sessions li";

impl Console {
    /// Starts a command that holds the lock, or waits for it, until its input ends.
    fn lock(&self, args: &[&str]) -> TestProcess {
        let args = [&["lock"][..], args, &["--", "sh", "-c", "echo; cat"]].concat();
        TestProcess::start(&mut self.dev.command(&args))
    }

    fn hold(&self, args: &[&str]) -> TestProcess {
        let holder = self.lock(args);
        holder.wait_for_line(|_| true);
        holder
    }

    /// `marks` has the mark of each element, or `-` if it has none.
    fn wait_for_marks(&self, selector: &str, marks: &str) {
        let all = format!("[...document.querySelectorAll({})]", json!(selector));
        let mark = "it => it.querySelector('.badge')?.innerText ?? '-'";
        self.browser.wait_for(&format!("{all}.map({mark}).join(', ') === {}", json!(marks)));
    }

    fn open_deletion(&self, key: &str) {
        self.show(key);
        self.browser.activate("Delete");
        self.browser.wait_for_text("Delete this key?");
        self.browser.wait_for("!document.body.innerText.includes('Looking for locks')");
    }
}

#[test]
#[ignore = "needs chromium"]
fn the_console_shows_the_queue_of_a_fair_lock() {
    let console = Console::with_one_node();
    let browser = &console.browser;
    console.run(&["set", "plain/key", "value"]);
    console.show("plain/key");
    assert!(!browser.visible_text().contains("--fair"));
    console.show("plain");
    assert!(!browser.visible_text().contains("--fair"));

    let _holder = console.hold(&["jobs/report", "--fair"]);
    console.show("jobs");
    browser.wait_for_text("only if they use --fair");
    // Without a queue, the key could also be a registration.
    console.wait_for_marks(ROWS, "-");
    console.show("jobs/report");
    assert!(!browser.wait_for_text("Other waiters store nothing").contains("in the queue"));

    let _first = console.lock(&["jobs/report", "--fair"]);
    let _second = console.lock(&["jobs/report", "--fair"]);
    browser.wait_for_text("2 in the queue");
    browser.save_screenshot("fair-lock");
    browser.activate("2 in the queue");
    console.wait_for_marks(ROWS, "Waits, Waits");
    browser.assert_fits_phone();
    browser.save_screenshot("fair-queue");
    browser.activate("/jobs/report");
    browser.wait_for_text("2 in the queue");
    console.show("jobs");
    console.wait_for_marks(ROWS, "Holds the lock, -");
    browser.save_screenshot("fair-parent");

    browser.activate("Sessions");
    console.wait_for_marks(OWNED_KEYS, "Holds the lock, Waits, Waits");
    browser.wait_for_text("only if they use --fair");
    browser.assert_fits_phone();
    browser.save_screenshot("fair-sessions");
}

#[test]
#[ignore = "needs chromium"]
fn the_console_marks_the_holders_of_zookeeper_locks() {
    let console = Console::with_one_node();
    let browser = &console.browser;
    let mut first = acls::connect(&console.dev);
    let mut second = acls::connect(&console.dev);
    // The clients send no pings, so each step lets both of them write.
    console.run(&["set", "mutex", ""]);
    first.create("/mutex/_c_z-lock-0000000001", b"", CreateFlags::Ephemeral);
    second.create("/mutex/_c_a-lock-0000000002", b"", CreateFlags::Ephemeral);
    console.go_to_key("mutex");
    console.wait_for_marks(ROWS, "Holds the lock, Waits");
    browser.save_screenshot("zookeeper-lock");
    // The first row is not always the holder.
    browser.fill("Filter by name", "_c_a");
    console.wait_for_marks(ROWS, "Waits");
    browser.activate("Sessions");
    console.wait_for_marks(OWNED_KEYS, "Holds the lock, Waits");
    browser.save_screenshot("zookeeper-sessions");

    console.run(&["set", "shared", ""]);
    first.create("/shared/d__rlock__0000000001", b"", CreateFlags::Ephemeral);
    second.create("/shared/c__rlock__0000000002", b"", CreateFlags::Ephemeral);
    first.create("/shared/b__lock__0000000003", b"", CreateFlags::Ephemeral);
    second.create("/shared/a__rlock__0000000004", b"", CreateFlags::Ephemeral);
    browser.activate("Keys");
    console.go_to_key("shared");
    console.wait_for_marks(ROWS, "Holds the lock, Holds the lock, Waits, Waits");

    console.run(&["set", "members", ""]);
    first.create("/members/member-0000000001", b"", CreateFlags::Ephemeral);
    second.create("/members/member-0000000002", b"", CreateFlags::Ephemeral);
    console.show("members");
    console.wait_for_marks(ROWS, "-, -");

    second.call(&Request::Ping);
    first.call(&Request::CloseSession);
    console.go_to_key("mutex");
    console.wait_for_marks(ROWS, "Holds the lock");
}

#[test]
#[ignore = "needs chromium"]
fn the_console_says_what_a_deletion_takes() {
    let console = Console::with_one_node();
    a_leaf_that_gains_a_child_is_offered_with_it(&console);
    locks_below_the_key_are_named(&console);
}

fn a_leaf_that_gains_a_child_is_offered_with_it(console: &Console) {
    let browser = &console.browser;
    console.run(&["set", "leaf", "value"]);
    console.open_deletion("leaf");
    browser.wait_for_text("zabkeeper undelete can bring keys back");
    console.run(&["set", "leaf/child", "unseen"]);
    browser.activate("Delete");
    browser.wait_for_text("The key has gained a child, and was not deleted");
    browser.wait_for("!document.body.innerText.includes('Looking for locks')");
    let page = browser.wait_for_text("This also deletes its 1 child");
    assert!(!page.contains("?recursive") && !page.contains("Sessions own"), "{page}");
    assert!(console.exists("leaf/child"));
    browser.save_screenshot("deletion-new-child");
    console.submit("Delete all");
    assert!(!console.exists("leaf"));
}

fn locks_below_the_key_are_named(console: &Console) {
    let browser = &console.browser;
    let _holder = console.hold(&["jobs/daily/report"]);
    console.open_deletion("jobs/daily/report");
    // An ephemeral key never returns.
    assert!(!browser.wait_for_text("for good").contains("undelete"));
    browser.press_escape();

    // The user is faster than the search for locks.
    console.show("jobs");
    browser.evaluate("byId('delete-key').click(); byId('deletion-submit').click()");
    browser.wait_for_text("Delete keys that sessions own?");
    assert!(console.exists("jobs/daily/report"));
    browser.press_escape();

    console.open_deletion("jobs");
    let page = browser.wait_for_text("Sessions own 1 key below this key");
    assert!(page.contains("/jobs/daily/report"), "{page}");
    browser.assert_fits_phone();
    browser.save_screenshot("deletion-locks");
    console.submit("Delete all");
    assert!(!console.exists("jobs"));
}
