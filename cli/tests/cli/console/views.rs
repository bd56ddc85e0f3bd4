//! Tests how the console shows names, and how it leads from one view or node to another.

use super::Console;
use super::browser::Browser;
use crate::cli_support::{DevEnsemble, send_signal};

#[test]
#[ignore = "needs chromium"]
fn the_views_of_the_console_are_distinct_and_current() {
    let console = Console::with_one_node();
    blanks_in_names_are_visible(&console);
    going_back_returns_to_the_position_in_a_list(&console);
    the_load_is_measured_again_on_return(&console);
}

fn blanks_in_names_are_visible(console: &Console) {
    let browser = &console.browser;
    for key in ["names/  ", "names/a b", "names/a\u{a0}b", "names/db", "names/db "] {
        console.run(&["set", key, "value"]);
    }
    console.show("names");
    let names = "[...document.querySelectorAll('#children td > a')].map(it => it.innerText).join()";
    assert_eq!(browser.evaluate(names), "\\u{20}\\u{20},a b,a\\u{a0}b,db,db\\u{20}");
    browser.save_screenshot("names");
    browser.activate("db\\u{20}");
    browser.wait_for("shownKey.entry?.key === '/names/db '");
    browser.wait_for("byId('breadcrumbs').innerText.endsWith('{20}')");
    browser.activate("Delete");
    assert_eq!(browser.evaluate("byId('deletion-key').innerText"), "/names/db\\u{20}");
    browser.press_escape();
}

fn going_back_returns_to_the_position_in_a_list(console: &Console) {
    let browser = &console.browser;
    let steps: String =
        (0..50).map(|number| format!("then set many/key-{number:02} x\n")).collect();
    assert_eq!(console.dev.run_with_input(&["txn"], steps.as_bytes()).exit_code, 0);
    console.show("many");
    browser.tab_to("key-40");
    browser.wait_for("scrollY > 500");
    let position = browser.evaluate("scrollY");
    browser.press_enter();
    browser.wait_for("shownKey.entry?.key === '/many/key-40'");
    browser.evaluate("history.back()");
    browser.wait_for("document.activeElement.innerText === 'key-40'");
    assert_eq!(browser.evaluate("scrollY"), position);

    // A link to the same list leads to its beginning.
    browser.press_enter();
    browser.wait_for("shownKey.entry?.key === '/many/key-40'");
    browser.activate("many");
    browser.wait_for_text("key-49");
    assert_eq!(browser.evaluate("scrollY"), 0);
}

fn the_load_is_measured_again_on_return(console: &Console) {
    let browser = &console.browser;
    browser.activate("Load");
    browser.wait_for_text("No permission to measure the load");
    browser.fill("Token", &console.dev.node_token(0));
    browser.press_enter();
    browser.wait_for_text("Measured for");
    browser.assert_fits_phone();
    browser.save_screenshot("load");
    let measured_at = browser.evaluate("loadSample.endedAt");
    // A node measures for one caller at a time, so the page must not measure without a reason.
    browser.choose("Rows", "By prefix");
    browser.evaluate("document.dispatchEvent(new Event('visibilitychange'))");
    browser.activate("Log");
    browser.wait_for_text("Log of n1");
    assert_eq!(browser.evaluate("loadSample.endedAt"), measured_at);

    browser.activate("Load");
    browser.wait_for("byId('load-view').checkVisibility()");
    let is_old = format!("byId('load').checkVisibility() && loadSample.endedAt === {measured_at}");
    assert_eq!(browser.evaluate(&is_old), false);
    browser.wait_for(&format!("loadSample?.endedAt > {measured_at}"));
    browser.wait_for_text("Measured for");
}

/// `tells_degraded_from_down` checks that there are no links behind a proxy.
#[test]
#[ignore = "needs chromium"]
fn the_console_of_a_dead_node_links_to_the_others() {
    let dev = DevEnsemble::start(&["--set", "Timeouts.SyncMs=5000"]);
    let browser = Browser::open(&format!("http://{}/", dev.admin_addr(0)));
    browser.wait_for_text("All 3 nodes serve clients.");
    browser.wait_for_text("Client requests to n1");
    assert_eq!(browser.evaluate("document.querySelectorAll('#health a').length"), 0);

    send_signal(dev.pids()[0], "KILL");
    browser.wait_for_text("Status unknown");
    assert_eq!(browser.evaluate("document.querySelectorAll('#health a').length"), 2);
    browser.assert_fits_phone();
    browser.save_screenshot("dead-node");
    browser.activate(dev.admin_addr(2));
    browser.wait_for_text("Client requests to n3");
}
