//! HTML page with the diagram of a run. It needs no network and opens in any browser.

use super::record::Recording;
use super::shapes::{Canvas, Label, escape_html};
use super::window::TimeWindow;
use crate::report::RunReport;
use crate::report::describe::format_time;
use crate::report::trace::{TraceEvent, TraceEventKind};

/// Creates the HTML page for a run with `nodes` nodes. The report must contain the data for the
/// diagram.
pub fn render_page(report: &RunReport, nodes: u32, window: TimeWindow) -> String {
    let empty = Recording::default();
    let recording = report.diagram.as_deref().unwrap_or(&empty);
    let violation = report.violation.as_ref().map(ToString::to_string);
    let marker = violation.clone().map(|text| Label {
        at: report.virtual_micros,
        node: violating_node(report, nodes),
        text,
    });
    let svg = Canvas::new(recording, nodes, window).draw(&fault_labels(&report.trace), marker);
    let verdict = match &violation {
        Some(violation) => format!("<b class=\"bad\">{}</b>", escape_html(violation)),
        None => "no violation".to_string(),
    };
    let head = format!(
        "<h1>Seed {}</h1><p>{} to {} of {} &middot; {verdict}</p>",
        report.seed,
        format_time(window.start_micros),
        format_time(window.end_micros),
        format_time(report.virtual_micros)
    );
    let nodes: Vec<String> = (1..=nodes).map(|id| checkbox(&format!("n{id}"), "")).collect();
    let kinds = SHAPE_FILTERS.map(|(kind, label)| checkbox(kind, label));
    include_str!("page.html")
        .replace("<!--HEAD-->", &head)
        .replace("<!--NODES-->", &nodes.concat())
        .replace("<!--KINDS-->", &kinds.concat())
        .replace("<!--DIAGRAM-->", &svg)
}

/// Kinds of shapes that the reader of a diagram can hide, each with its CSS class and label.
const SHAPE_FILTERS: [(&str, &str); 11] = [
    ("vote", "votes"),
    ("discovery", "discovery"),
    ("sync", "synchronisation"),
    ("propose", "PROPOSE"),
    ("ack", "ACK"),
    ("commit", "COMMIT"),
    ("ping", "heartbeats"),
    ("forward", "forwarded, reads"),
    ("client", "clients"),
    ("write", "disk writes"),
    ("apply", "deliveries"),
];

fn checkbox(class: &str, label: &str) -> String {
    let label = if label.is_empty() { class } else { label };
    format!(
        "<label><input type=\"checkbox\" checked=\"\" value=\"{class}\"/>\
         <i class=\"key {class}\"></i>{label}</label>\n"
    )
}

/// Node whose step violated the invariant. It is the node with the last event of the run.
fn violating_node(report: &RunReport, nodes: u32) -> u32 {
    let at_node = |event: &&TraceEvent| (1..=nodes).contains(&event.node);
    report.trace.iter().rev().find(at_node).map_or(1, |event| event.node)
}

/// Returns the labels beside the lifelines. The labels show crashes and
/// other events of the machines. If a machine starts again soon after a crash, a single label shows
/// both as a restart.
fn fault_labels(events: &[TraceEvent]) -> Vec<Label> {
    let mut labels: Vec<Label> = Vec::new();
    for event in events {
        let (TraceEventKind::World(text), 1..) = (&event.kind, event.node) else { continue };
        if text.contains(" springs ") {
            continue;
        }
        let last = labels.iter_mut().rev().find(|label| label.node == event.node);
        match last {
            Some(Label { at, text: crash, .. })
                if crash == "crashes"
                    && text == "starts"
                    && event.at - *at < MAX_RESTART_MICROS =>
            {
                *crash = "restarts".to_string();
            }
            _ => labels.push(Label {
                at: event.at,
                node: event.node,
                text: text.chars().take(28).collect(),
            }),
        }
    }
    labels
}

/// Longest downtime in microseconds that the diagram shows as a restart.
const MAX_RESTART_MICROS: u64 = 50_000;
