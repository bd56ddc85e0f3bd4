//! Tests the console in a browser. The steps of a test share one browser and one ensemble, because
//! these take long to start. They reach the page under a path prefix, and use the keyboard.
//! `security/console.rs` tests tokens and permissions.

pub(crate) mod browser;
mod choices;
mod editor;
mod keys;
mod locks;
mod proxy;
mod views;

use crate::cli_support::{DevEnsemble, TestProcess, send_signal};
use crate::support::http_get;
use browser::Browser;
use proxy::PrefixProxy;
use serde_json::{Value, json};

struct Console {
    browser: Browser,
    proxy: PrefixProxy,
    dev: DevEnsemble,
}

impl Console {
    fn start(dev_args: &[&str]) -> Self {
        let dev = DevEnsemble::start(dev_args);
        let proxy = PrefixProxy::start(dev.admin_addr(0));
        Self { browser: Browser::open(&proxy.url), proxy, dev }
    }

    fn run(&self, args: &[&str]) -> String {
        let output = self.dev.run(args);
        assert_eq!(output.exit_code, 0, "{args:?}: {output:#?}");
        output.stdout
    }

    /// The number of reads that the chart of the first node has counted.
    fn charted_reads(&self) -> u64 {
        let metrics = http_get(self.dev.admin_addr(0), "/metrics").1;
        let mut lines = metrics.lines();
        let count = lines.find_map(|it| it.strip_prefix("zabkeeper_client_read_seconds_count "));
        count.unwrap().parse().unwrap()
    }

    /// The shape and the background of the health banner.
    fn health_appearance(&self) -> [Value; 2] {
        [
            "document.querySelector('.health path').getAttribute('d')",
            "getComputedStyle(document.querySelector('.health')).backgroundColor",
        ]
        .map(|script| self.browser.evaluate(script))
    }
}

#[test]
#[ignore = "needs chromium"]
fn an_operator_uses_the_console() {
    // The browser competes with the nodes for the processors, which must not cause an election.
    let console = Console::start(&["--set", "Timeouts.SyncMs=5000"]);
    shows_a_healthy_ensemble(&console);
    keys::shows_changes_live_without_counting_its_reads(&console);
    keys::creates_edits_and_deletes(&console);
    keys::never_overwrites_an_unseen_change(&console);
    keys::reports_an_unknown_outcome(&console);
    keys::shows_html_as_text(&console);
    keys::preserves_binary_values(&console);
    keys::lists_in_pages(&console);
    keys::marks_protected_keys(&console);
    shows_the_locks_of_a_session(&console);
    shows_charts_and_the_log(&console);
    follows_the_color_scheme(&console.browser);
    tells_degraded_from_down(&console);
}

fn shows_a_healthy_ensemble(Console { browser, .. }: &Console) {
    browser.wait_for_text("Tolerates 1 failure");
    browser.wait_for_text("Healthy");
    browser.wait_for_text("All 3 nodes serve clients.");
    let cells = |column| format!("[...document.querySelectorAll('[data-label=\"{column}\"]')]");
    for (column, pattern) in [
        ("Role", "^(Leader|Follower)$"),
        ("Release", env!("CARGO_PKG_VERSION")),
        ("Data", "^[0-9.,]+ (B|KiB)"),
        ("Free disk", "^[0-9.,]+ .iB"),
    ] {
        let matching = format!("{}.filter(it => /{pattern}/.test(it.innerText))", cells(column));
        browser.wait_for(&format!("{matching}.length === 3"));
    }
    browser.assert_fits_phone();
}

fn shows_the_locks_of_a_session(console: &Console) {
    let browser = &console.browser;
    let mut command = console.dev.command(&["lock", "jobs/report", "--", "sh", "-c", "echo; cat"]);
    let mut holder = TestProcess::start(&mut command);
    holder.wait_for_line(|_| true);
    browser.activate("Sessions");
    browser.wait_for_text("/jobs/report");
    browser.assert_fits_phone();
    browser.activate("/jobs/report");
    browser.wait_for_text("Ephemeral: ends with session");
    drop(holder.child.stdin.take());
    holder.wait_for_exit();
    browser.wait_for_text("This key does not exist");
}

fn shows_charts_and_the_log(Console { browser, .. }: &Console) {
    browser.activate("Log");
    browser.wait_for_text("Log of n1");
    browser.wait_for("document.querySelector('.log li')");
    browser.assert_fits_phone();
    browser.activate("Overview");
    for text in ["Request rate", "requests per second", "Latency, 99th percentile", "milliseconds"]
    {
        browser.wait_for_text(text);
    }
    browser.wait_for("/0.*\\d\\d:\\d\\d/.test(document.querySelector('.plot').textContent)");
    browser.assert_fits_phone();
}

fn follows_the_color_scheme(browser: &Browser) {
    for (scheme, comparison) in [("dark", "< 50"), ("light", "> 200")] {
        let features = json!([{"name": "prefers-color-scheme", "value": scheme}]);
        browser.call("Emulation.setEmulatedMedia", json!({"features": features}));
        let red = "getComputedStyle(document.body).backgroundColor.match(/\\d+/)[0]";
        browser.wait_for(&format!("{red} {comparison}"));
    }
}

fn tells_degraded_from_down(console: &Console) {
    let Console { browser, dev, .. } = console;
    browser.wait_for_text("Healthy");
    let healthy = console.health_appearance();

    send_signal(dev.pids()[2], "KILL");
    browser.wait_for_text("2 of 3 nodes serve clients.");
    let page = browser.wait_for_text("Tolerates no failure");
    assert!(page.contains("Degraded") && page.contains("n3 does not answer"), "{page}");
    let degraded = console.health_appearance();
    browser.assert_fits_phone();

    send_signal(dev.pids()[1], "KILL");
    let page = browser.wait_for_text("Quorum lost");
    assert!(page.contains("Down") && page.contains("1 of 3 voters available, 2 needed"), "{page}");
    let down = console.health_appearance();
    for [first, second] in [[&healthy, &degraded], [&degraded, &down], [&healthy, &down]] {
        assert!(first[0] != second[0] && first[1] != second[1], "{first:?} {second:?}");
    }

    // `dev` would end with its last node, and the ensemble of another test could take the ports.
    send_signal(dev.process.child.id(), "STOP");
    send_signal(dev.pids()[0], "KILL");
    let page = browser.wait_for_text("Status unknown");
    // Behind a proxy, the page cannot tell the addresses of the other consoles.
    let link_count = browser.evaluate("document.querySelectorAll('#health a').length");
    send_signal(dev.process.child.id(), "CONT");
    assert!(page.contains("n2 at 127.0.0.1") && link_count == 0, "{page}");
}
