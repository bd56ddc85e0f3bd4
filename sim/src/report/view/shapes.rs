//! SVG shapes of a space-time diagram.

use super::record::{MessageRecord, Recording, RequestRecord};
use super::window::TimeWindow;
use crate::report::describe::format_time;
use std::collections::BTreeMap;
use std::fmt::Write;
use zabkeeper_core::zab::RoleStatus;

/// Horizontal position of the first lifeline.
const FIRST_LIFELINE_X: f64 = 170.0;
/// Distance between neighbouring lifelines.
const LIFELINE_SPACING_PX: f64 = 230.0;

/// Margins above and below the diagram.
const TOP_MARGIN_PX: f64 = 60.0;
const BOTTOM_MARGIN_PX: f64 = 40.0;

const MIN_HEIGHT_PX: f64 = 900.0;
const MAX_HEIGHT_PX: f64 = 12_000.0;

/// Text at a point of a node's lifeline.
pub(super) struct Label {
    pub(super) at: u64,
    pub(super) node: u32,
    pub(super) text: String,
}

/// Diagram that is being drawn.
pub(super) struct Canvas<'a> {
    recording: &'a Recording,
    window: TimeWindow,
    nodes: u32,
    height: f64,
    svg: String,
}

/// Escapes the characters that have a special meaning in HTML and SVG.
pub(super) fn escape_html(text: &str) -> String {
    let text = text.replace('&', "&amp;").replace('<', "&lt;");
    text.replace('>', "&gt;").replace('"', "&quot;")
}

/// CSS class of a message, used for its colour and for filters.
pub(super) fn css_class(kind: &str) -> &'static str {
    match kind {
        "Vote" => "vote",
        "FollowerInfo" | "LeaderInfo" | "EpochAck" | "EpochNack" | "Rejected" => "discovery",
        "Propose" => "propose",
        "Ack" => "ack",
        "Commit" => "commit",
        "Ping" | "Pong" => "ping",
        "Forward" | "ForwardRefused" | "ReadIndex" | "ReadIndexAck" => "forward",
        _ => "sync",
    }
}

impl<'a> Canvas<'a> {
    pub(super) fn new(recording: &'a Recording, nodes: u32, window: TimeWindow) -> Self {
        let in_window = |message: &&MessageRecord| window.contains(message.sent_at);
        let message_count = recording.messages.values().filter(in_window).count() as f64;
        let height = (message_count * 9.0).clamp(MIN_HEIGHT_PX, MAX_HEIGHT_PX);
        Self { recording, window, nodes, height, svg: String::new() }
    }

    /// Draws the diagram. The violation, if any, is marked with a circle.
    pub(super) fn draw(mut self, fault_labels: &[Label], violation: Option<Label>) -> String {
        let width = self.x(self.nodes + 1) + 150.0;
        let height = TOP_MARGIN_PX + self.height + BOTTOM_MARGIN_PX;
        let _ = writeln!(
            self.svg,
            "<svg id=\"diagram\" xmlns=\"http://www.w3.org/2000/svg\" \
             viewBox=\"0 0 {width:.0} {height:.0}\" role=\"img\">"
        );
        self.define_arrowheads();
        self.draw_time_axis(width);
        self.draw_lifelines();
        let labels = self.draw_role_bands();
        self.draw_disk_writes();
        self.draw_messages();
        self.draw_requests();
        self.draw_deliveries();
        self.svg.push_str(&labels);
        self.draw_fault_labels(fault_labels);
        if let Some(Label { at, node, text }) = violation {
            self.draw_violation_marker(at, node, &text);
        }
        self.svg.push_str("</svg>\n");
        self.svg
    }

    /// Horizontal position of a node's lifeline. The lifeline of the clients is to the right of the
    /// last node's.
    fn x(&self, node: u32) -> f64 {
        FIRST_LIFELINE_X + LIFELINE_SPACING_PX * f64::from(node.saturating_sub(1))
    }

    fn y(&self, at: u64) -> f64 {
        let from = self.window.start_micros;
        let to = self.window.end_micros.max(self.window.start_micros + 1);
        let fraction = (at.clamp(from, to) - from) as f64 / (to - from) as f64;
        TOP_MARGIN_PX + fraction * self.height
    }

    fn define_arrowheads(&mut self) {
        self.svg.push_str("<defs>\n");
        let kinds =
            ["vote", "discovery", "sync", "propose", "ack", "commit", "ping", "forward", "client"];
        for kind in kinds {
            let _ = writeln!(
                self.svg,
                "<marker id=\"to-{kind}\" viewBox=\"0 0 8 8\" refX=\"7\" refY=\"4\" \
                 markerWidth=\"7\" markerHeight=\"7\" orient=\"auto\">\
                 <path class=\"fill-{kind}\" d=\"M0 0.8 L8 4 L0 7.2 z\"/></marker>"
            );
        }
        self.svg.push_str("</defs>\n");
    }

    /// Draws the time axis: horizontal lines at round intervals.
    fn draw_time_axis(&mut self, width: f64) {
        let span = self.window.end_micros.saturating_sub(self.window.start_micros).max(1);
        let min_step = (span as f64 * 60.0 / self.height) as u64;
        let steps = (0..8).flat_map(|power| [1, 2, 5].map(|digit| digit * 10_u64.pow(power)));
        let step = steps.into_iter().find(|step| *step >= min_step).unwrap_or(100_000_000);
        let mut at = self.window.start_micros.div_ceil(step) * step;
        while at <= self.window.end_micros {
            let y = self.y(at);
            let _ = writeln!(
                self.svg,
                "<line class=\"grid\" x1=\"96\" x2=\"{width:.0}\" y1=\"{y:.1}\" y2=\"{y:.1}\"/>\
                 <text class=\"time\" x=\"90\" y=\"{:.1}\">{}</text>",
                y + 4.0,
                format_time_short(at)
            );
            at += step;
        }
    }

    fn draw_lifelines(&mut self) {
        let bottom = TOP_MARGIN_PX + self.height;
        for node in 1..=self.nodes + 1 {
            let x = self.x(node);
            let is_clients = node > self.nodes;
            let name = if is_clients { "clients".to_string() } else { format!("n{node}") };
            let kind = if is_clients { "clients" } else { "lifeline" };
            let _ = writeln!(
                self.svg,
                "<line class=\"{kind}\" data-node=\"{name}\" x1=\"{x:.0}\" x2=\"{x:.0}\" \
                 y1=\"{TOP_MARGIN_PX}\" y2=\"{bottom:.0}\"/>\
                 <text class=\"name\" x=\"{x:.0}\" y=\"34\">{name}</text>"
            );
        }
    }

    /// Draws the role and epoch of each node over time as bands. Returns the text labels of the
    /// bands. The caller draws these labels after the arrows, so that no arrow covers them.
    fn draw_role_bands(&mut self) -> String {
        let mut labels = String::new();
        for node in 1..=self.nodes {
            let periods: Vec<_> =
                self.recording.role_periods.iter().filter(|period| period.node == node).collect();
            for (index, period) in periods.iter().enumerate() {
                let until =
                    periods.get(index + 1).map_or(self.window.end_micros, |next| next.started_at);
                if period.started_at > self.window.end_micros || until < self.window.start_micros {
                    continue;
                }
                let (role, label) = role_style(period.role, period.epoch);
                let x = self.x(node);
                let y = self.y(period.started_at);
                let height = self.y(until) - y;
                let _ = writeln!(
                    self.svg,
                    "<rect class=\"band {role} n{node}\" x=\"{:.1}\" y=\"{y:.1}\" width=\"14\" \
                     height=\"{height:.1}\"><title>n{node} {label} {} to {}</title></rect>",
                    x - 7.0,
                    format_time(period.started_at),
                    format_time(until)
                );
                if height >= 15.0 {
                    let _ = writeln!(
                        labels,
                        "<text class=\"state n{node}\" x=\"{:.1}\" y=\"{:.1}\">{label}</text>",
                        x + 11.0,
                        y + 12.0
                    );
                }
            }
        }
        labels
    }

    /// Draws disk writes as bars to the left of the lifelines. Bars that overlap in time are drawn
    /// side by side.
    fn draw_disk_writes(&mut self) {
        let mut lanes: Vec<[f64; 5]> = vec![[f64::MIN; 5]; self.nodes as usize + 1];
        for write in &self.recording.writes {
            let until = write.completed_at.unwrap_or(self.recording.ended_at);
            if write.issued_at > self.window.end_micros || until < self.window.start_micros {
                continue;
            }
            let y = self.y(write.issued_at);
            let end = self.y(until).max(self.y(write.issued_at) + 1.5);
            let Some(lanes) = lanes.get_mut(write.node as usize) else { continue };
            let lane = lanes.iter().position(|last| *last <= y).unwrap_or(4);
            lanes[lane] = end + 0.5;
            let (kind, outcome) = match (write.durable, write.completed_at) {
                (true, _) => ("durable", format!("durable {}", format_time(until))),
                (false, Some(_)) => ("torn", format!("process died {}", format_time(until))),
                (false, None) => ("torn", "not durable when the run ended".to_string()),
            };
            let x = self.x(write.node) - 14.0 - 5.0 * lane as f64;
            let _ = writeln!(
                self.svg,
                "<rect class=\"write {kind} n{}\" x=\"{x:.1}\" y=\"{y:.1}\" width=\"4\" \
                 height=\"{:.1}\"><title>n{} {} issued {}, {outcome}</title></rect>",
                write.node,
                end - y,
                write.node,
                escape_html(&write.text),
                format_time(write.issued_at)
            );
        }
    }

    fn draw_messages(&mut self) {
        for (id, message) in &self.recording.messages {
            let is_visible =
                |at: &&u64| self.window.contains(message.sent_at) || self.window.contains(**at);
            let arrivals: Vec<u64> =
                message.arrival_times.iter().filter(is_visible).copied().collect();
            for at in &arrivals {
                self.draw_message_arrow(*id, message, Some(*at));
            }
            if message.arrival_times.is_empty() && self.window.contains(message.sent_at) {
                self.draw_message_arrow(*id, message, None);
            }
        }
    }

    fn draw_message_arrow(&mut self, id: u64, message: &MessageRecord, arrived: Option<u64>) {
        let MessageRecord { from, to, .. } = *message;
        let side = if to > from { 1.0 } else { -1.0 };
        let x1 = self.x(from) + side * 7.0;
        let y1 = self.y(message.sent_at);
        let (x2, y2) = match arrived {
            Some(at) => (self.x(to) - side * 7.0, self.y(at)),
            // The arrow of a lost message points towards its receiver. The further away the
            // receiver is, the longer the arrow.
            None => (self.x(from) + side * (20.0 + 55.0 * f64::from(from.abs_diff(to))), y1 + 8.0),
        };
        let kind = css_class(&message.kind);
        let (outcome, lost) = match (arrived, message.lost) {
            (Some(at), _) => (format!("arrived {}", format_time(at)), ""),
            (None, true) => ("lost".to_string(), " lost"),
            (None, false) => ("on its way when the run ended".to_string(), " lost"),
        };
        let _ = write!(
            self.svg,
            "<g class=\"msg {kind}{lost} n{from} n{to}\" data-id=\"{id}\"><title>n{from} to n{to} \
             {} sent {}, {outcome}</title><line class=\"wide\" x1=\"{x1:.1}\" y1=\"{y1:.1}\" \
             x2=\"{x2:.1}\" y2=\"{y2:.1}\"/><line x1=\"{x1:.1}\" y1=\"{y1:.1}\" x2=\"{x2:.1}\" \
             y2=\"{y2:.1}\"",
            escape_html(&message.text),
            format_time(message.sent_at)
        );
        match (arrived, message.lost) {
            (Some(_), _) => {
                let _ = write!(self.svg, " marker-end=\"url(#to-{kind})\"/>");
            }
            (None, true) => {
                let left = x2 - 4.0;
                let right = x2 + 4.0;
                let top = y2 - 4.0;
                let bottom = y2 + 4.0;
                let cross = format!(
                    "M{left:.1} {top:.1} L{right:.1} {bottom:.1} \
                     M{left:.1} {bottom:.1} L{right:.1} {top:.1}"
                );
                let _ = write!(self.svg, "/><path class=\"cross\" d=\"{cross}\"/>");
            }
            (None, false) => self.svg.push_str("/>"),
        }
        self.svg.push_str("</g>\n");
    }

    fn draw_requests(&mut self) {
        for request in self.recording.requests.values() {
            let answered = request.result.as_ref().map(|(at, _)| *at);
            if self.window.contains(request.sent_at)
                && let Some(at) = request.arrived_at
            {
                self.draw_client_arrow(request, request.sent_at, at, true);
            }
            if let (Some(replied), Some(at)) = (request.replied_at, answered)
                && self.window.contains(replied)
                && at >= replied
            {
                self.draw_client_arrow(request, replied, at, false);
            }
        }
    }

    fn draw_client_arrow(
        &mut self,
        request: &RequestRecord,
        at: u64,
        until: u64,
        is_request: bool,
    ) {
        let node_x = self.x(request.node) + 7.0;
        let clients_x = self.x(self.nodes + 1);
        let (x1, x2) = if is_request { (clients_x, node_x) } else { (node_x, clients_x) };
        let outcome =
            request.result.as_ref().map_or("never ended", |(_, outcome)| outcome.as_str());
        let _ = writeln!(
            self.svg,
            "<g class=\"msg-client client n{}\"><title>{} asked {}, {}</title>\
             <line x1=\"{x1:.1}\" y1=\"{:.1}\" x2=\"{x2:.1}\" y2=\"{:.1}\" \
             marker-end=\"url(#to-client)\"/></g>",
            request.node,
            escape_html(&request.text),
            format_time(request.sent_at),
            escape_html(outcome),
            self.y(at),
            self.y(until)
        );
    }

    fn draw_deliveries(&mut self) {
        for applied in
            self.recording.apply_records.iter().filter(|applied| self.window.contains(applied.at))
        {
            let _ = writeln!(
                self.svg,
                "<circle class=\"apply n{}\" cx=\"{:.1}\" cy=\"{:.1}\" r=\"3\"><title>n{} applied \
                 up to {} {}</title></circle>",
                applied.node,
                self.x(applied.node),
                self.y(applied.at),
                applied.node,
                applied.last_applied,
                format_time(applied.at)
            );
        }
    }

    fn draw_fault_labels(&mut self, labels: &[Label]) {
        let mut lowest = LowestLabelY::new();
        for Label { at, node, text } in labels.iter().filter(|label| self.window.contains(label.at))
        {
            let y = self.y(*at) + 4.0;
            let last = lowest.entry(*node).or_insert(f64::MIN);
            *last = y.max(*last + 13.0);
            let x = self.x(*node) - 34.0;
            let y = *last;
            let _ = writeln!(
                self.svg,
                "<text class=\"fault n{node}\" x=\"{x:.1}\" y=\"{y:.1}\">{}</text>",
                escape_html(text)
            );
        }
    }

    fn draw_violation_marker(&mut self, at: u64, node: u32, description: &str) {
        let x = self.x(node);
        let y = self.y(at);
        let label = description.split(": ").next().unwrap_or(description);
        let _ = writeln!(
            self.svg,
            "<g id=\"violation\"><title>{} {}</title><circle cx=\"{x:.1}\" cy=\"{y:.1}\" \
             r=\"16\"/><text x=\"{:.1}\" y=\"{:.1}\">{}</text></g>",
            escape_html(description),
            format_time(at),
            x + 20.0,
            y + 28.0,
            escape_html(label)
        );
    }
}

/// Vertical position of each node's lowest label. The node's next label is placed below it.
type LowestLabelY = BTreeMap<u32, f64>;

fn format_time_short(at: u64) -> String {
    let text = format_time(at);
    let trimmed = text.trim_end_matches('s').trim_end_matches('0');
    let trimmed = if trimmed.ends_with('.') { format!("{trimmed}0") } else { trimmed.to_string() };
    format!("{trimmed}s")
}

/// CSS class and text of a role.
fn role_style(role: Option<RoleStatus>, epoch: u64) -> (&'static str, String) {
    match role {
        None => ("down", "down".to_string()),
        Some(RoleStatus::Looking) => ("looking", format!("looks e{epoch}")),
        Some(RoleStatus::Following { leader, serving: true }) => {
            ("following", format!("follows {leader} e{epoch}"))
        }
        Some(RoleStatus::Following { leader, serving: false }) => {
            ("joining", format!("joins {leader} e{epoch}"))
        }
        Some(RoleStatus::Leading { established: true }) => ("leading", format!("leads e{epoch}")),
        Some(RoleStatus::Leading { established: false }) => {
            ("claiming", format!("claims e{epoch}"))
        }
        Some(RoleStatus::Halted) => ("halted", format!("halted e{epoch}")),
    }
}
