//! Tests that pages are well-formed, show all recorded data, and run in a browser without errors.

use super::page::render_page;
use super::window::TimeWindow;
use crate::plan::Plan;
use crate::report::RunReport;
use crate::run::run;
use std::path::PathBuf;
use std::process::Command;

fn run_and_render(seed: u64, mutant: Option<&str>) -> (RunReport, u32, String) {
    let mut plan = Plan::generate(seed);
    plan.mutant = mutant.map(str::to_string);
    let report = run(&plan, true);
    let window = TimeWindow { start_micros: 0, end_micros: report.virtual_micros };
    let text = render_page(&report, plan.options.nodes, window);
    (report, plan.options.nodes, text)
}

/// Checks that the elements of the diagram are properly nested and closed.
fn check_well_formed(page: &str) {
    let start = page.find("<svg").expect("a drawing");
    let end = page.find("</svg>").expect("its end") + "</svg>".len();
    let mut open = Vec::new();
    for tag in page[start..end].split('<').skip(1) {
        let (tag, text) = tag.split_once('>').expect("a tag ends");
        assert!(!text.contains('>'), "a stray > after {tag}");
        assert_eq!(tag.matches('"').count() % 2, 0, "quotes in {tag}");
        if let Some(name) = tag.strip_prefix('/') {
            assert_eq!(open.pop(), Some(name), "closed");
        } else if !tag.ends_with('/') {
            open.push(tag.split(' ').next().expect("a name"));
        }
    }
    assert!(open.is_empty(), "left open: {open:?}");
}

/// Checks that there is an arrow for each arrival, and for each message that never arrived.
fn check_shapes(report: &RunReport, nodes: u32, page: &str) {
    let recording = report.diagram.as_ref().expect("kept");
    let sent = recording.messages.values();
    let arrows: usize = sent.map(|sent| sent.arrival_times.len().max(1)).sum();
    assert!(arrows > 50, "only {arrows} messages");
    assert_eq!(page.matches("<g class=\"msg ").count(), arrows);
    let lost =
        recording.messages.values().filter(|sent| sent.lost && sent.arrival_times.is_empty());
    assert_eq!(page.matches("class=\"cross\"").count(), lost.count());
    assert_eq!(page.matches("class=\"lifeline\"").count(), nodes as usize);
    assert_eq!(page.matches("<circle class=\"apply").count(), recording.apply_records.len());
    assert_eq!(page.matches("<rect class=\"write").count(), recording.writes.len());
    let markers = usize::from(report.violation.is_some());
    assert_eq!(page.matches("<g id=\"violation\">").count(), markers);
}

#[test]
fn a_page_shows_each_message_write_and_delivery_of_a_run() {
    let (report, nodes, page) = run_and_render(1, None);
    assert_eq!(report.violation, None);
    check_well_formed(&page);
    check_shapes(&report, nodes, &page);
}

#[test]
fn page_marks_the_violation_caused_by_a_mutant() {
    let (report, nodes, page) = run_and_render(1, Some("AckAtAppend"));
    assert!(report.violation.is_some());
    check_well_formed(&page);
    check_shapes(&report, nodes, &page);
}

#[test]
fn recorded_messages_and_writes_have_latency() {
    let (report, _, _) = run_and_render(3, None);
    let recording = report.diagram.expect("kept");
    let mut arrived = recording.messages.values().filter(|sent| !sent.arrival_times.is_empty());
    assert!(arrived.all(|sent| sent.arrival_times.iter().all(|at| *at > sent.sent_at)));
    let mut completed =
        recording.writes.iter().filter_map(|write| Some((write, write.completed_at?)));
    assert!(completed.all(|(write, until)| until >= write.issued_at));
}

#[test]
fn untraced_run_has_no_diagram_data() {
    assert!(run(&Plan::generate(1), false).diagram.is_none());
}

#[test]
#[ignore = "needs chromium"]
fn a_browser_runs_the_page_without_an_error() {
    let browser = PathBuf::from("/usr/bin/chromium");
    assert!(browser.exists(), "{} is not installed", browser.display());
    let (report, nodes, text) = run_and_render(1, Some("AckAtAppend"));
    // The page shows script errors in its title, where the test finds them.
    let error_hook = "<script>addEventListener('error', e => document.title = 'ERROR ' + e.message)\
                </script><title>";
    let folder = std::env::temp_dir().join(format!("zabkeeper-view-{}", std::process::id()));
    std::fs::create_dir_all(&folder).expect("a folder");
    let file = folder.join("page.html");
    std::fs::write(&file, text.replacen("<title>", error_hook, 1)).expect("written");
    let out = Command::new("timeout")
        .args(["60".as_ref(), browser.as_os_str()])
        .args(["--headless", "--no-sandbox", "--disable-gpu", "--no-first-run"])
        .args(["--disable-background-networking", "--dump-dom"])
        .arg(format!("--user-data-dir={}", folder.join("profile").display()))
        .arg(format!("file://{}", file.display()))
        // Otherwise Chromium adds this variable while its other threads read the environment, and
        // occasionally crashes.
        .env("FC_FONTATIONS", "1")
        .output();
    let dom = String::from_utf8_lossy(&out.expect("started").stdout).into_owned();
    let _ = std::fs::remove_dir_all(&folder);
    assert!(!dom.contains("<title>ERROR "), "{}", dom.get(..300).unwrap_or_default());
    assert!(dom.contains("data-ready=\"yes\""), "the script ran to its end");
    assert_eq!(dom.matches("class=\"lifeline\"").count(), nodes as usize);
    assert!(report.violation.is_some() && dom.contains("id=\"violation\""));
}
