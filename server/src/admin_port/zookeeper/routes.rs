//! The responses of ZooKeeper's AdminServer and of its provider for Prometheus.

use super::figures::FigureCache;
use crate::admin_port::response::{self, HttpResponse};
use crate::published::{Published, Readiness};
use crate::zookeeper_figures::zookeeper_figures;
use hyper::http::request::Parts;
use hyper::{Method, StatusCode};
use serde_json::{Number, Value};
use std::time::Duration;
use zabkeeper_zookeeper::words::{Figure, MonitorReport, NOT_SERVING, TypedFigures, flatten};

const READINESS_POLL_INTERVAL: Duration = Duration::from_millis(20);

const RESTRICTED: &str = "the node requires TLS or has access control on; use its admin port, or \
                          write admin.enableServer=true into zoo.cfg";
const NO_SNAPSHOTS: &str = "not supported; use `zabkeeper backup` and `zabkeeper restore`";

#[derive(Clone)]
pub(super) enum Routes {
    Commands {
        prefix: String,
        published: Published,
        /// These ports have neither TLS nor logins. So a node that requires either shows its
        /// figures only on a port that the operator has asked for.
        is_requested: bool,
    },
    Metrics,
}

impl Routes {
    pub(super) async fn respond(&self, head: &Parts, cache: &FigureCache) -> HttpResponse {
        let path = head.uri.path().trim_end_matches('/');
        // Backup jobs often look only at the status code.
        if let Self::Commands { prefix, .. } = self
            && let Some(name @ ("snapshot" | "snap" | "restore" | "rest")) =
                path.strip_prefix(prefix).and_then(|rest| rest.strip_prefix('/'))
        {
            let json = render_command(name, Err(NO_SNAPSHOTS));
            return response::with_full_body(StatusCode::NOT_IMPLEMENTED, "application/json", json);
        }
        if !matches!(head.method, Method::GET | Method::HEAD) {
            return response::method_not_allowed("GET, HEAD");
        }
        match self {
            Self::Metrics if path == "/metrics" => {
                let figures = match cache.current().await {
                    Some(report) => report.figures,
                    None => zookeeper_figures(&cache.metrics()),
                };
                response::metrics(render_metrics(&figures))
            }
            Self::Metrics => response::plain_text(StatusCode::NOT_FOUND, "use /metrics\n".into()),
            Self::Commands { prefix, published, is_requested } => {
                if let Some(name) = path.strip_prefix(prefix).and_then(|it| it.strip_prefix('/')) {
                    if name == "ruok" && !is_ready(published).await {
                        // Probes often look only at the status code.
                        let json = render_command(name, Err(NOT_SERVING.trim_end()));
                        let status = StatusCode::SERVICE_UNAVAILABLE;
                        return response::with_full_body(status, "application/json", json);
                    }
                    // As in ZooKeeper 3.8, only the field `error` reports a failure.
                    let json = run_command(name, cache, *is_requested).await;
                    return response::with_full_body(StatusCode::OK, "application/json", json);
                }
                let status = if path == prefix { StatusCode::OK } else { StatusCode::NOT_FOUND };
                response::plain_text(status, format!("use {prefix}/ruok or {prefix}/monitor\n"))
            }
        }
    }
}

async fn is_ready(published: &Published) -> bool {
    while matches!(published.readiness(), Readiness::Undecided | Readiness::Loading) {
        tokio::time::sleep(READINESS_POLL_INTERVAL).await;
    }
    published.readiness() == Readiness::Ready
}

/// The fields of a command's response.
type Fields = Vec<(String, Value)>;

async fn run_command(name: &str, cache: &FigureCache, is_requested: bool) -> String {
    let report = async { cache.current().await.ok_or(NOT_SERVING.trim_end()) };
    match name {
        "ruok" => render_command(name, report.await.map(|_| Fields::new())),
        "is_read_only" | "isro" => {
            let fields =
                |report: MonitorReport| vec![("read_only".into(), report.refuses_writes.into())];
            render_command("is_read_only", report.await.map(fields))
        }
        "monitor" | "mntr" if !is_requested && cache.is_restricted() => {
            render_command("monitor", Err(RESTRICTED))
        }
        "monitor" | "mntr" => render_command("monitor", report.await.map(monitor_fields)),
        _ => render_command(name, Err(&format!("Unknown command: {name}"))),
    }
}

fn monitor_fields(report: MonitorReport) -> Fields {
    let mut fields = Fields::new();
    for (key, text) in flatten(report.figures) {
        fields.push((key, text.parse().map_or(Value::String(text), Value::Number)));
    }
    fields
}

/// Probes search for whole lines, so the spacing is ZooKeeper's.
fn render_command(name: &str, result: Result<Fields, &str>) -> String {
    let error = Value::from(result.as_ref().err().copied());
    let mut fields = result.unwrap_or_default();
    fields.extend([("command".into(), name.into()), ("error".into(), error)]);
    let lines: Vec<_> =
        fields.iter().map(|(key, value)| format!("  \"{key}\" : {value}")).collect();
    format!("{{\n{}\n}}\n", lines.join(",\n"))
}

fn render_metrics(figures: &TypedFigures) -> String {
    let mut text = String::new();
    for (name, figure) in figures {
        text += &match figure {
            Figure::Gauge(value) if value.parse::<Number>().is_err() => continue,
            Figure::Gauge(value) => format!("# TYPE {name} gauge\n{name} {value}\n"),
            Figure::Counter(count) => format!("# TYPE {name} counter\n{name} {count}\n"),
            // ZooKeeper's quantiles on this port cover only the last minutes. The node's cover its
            // whole run, and would hide a current problem, so they are omitted.
            Figure::Summary(durations) => {
                let (count, millis) = (durations.count, durations.sum.as_millis());
                format!("# TYPE {name} summary\n{name}_count {count}\n{name}_sum {millis}\n")
            }
        };
    }
    text
}
