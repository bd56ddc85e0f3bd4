//! The responses of ZooKeeper's AdminServer and of its provider for Prometheus.

use super::figures::FigureCache;
use crate::admin_port::response::{self, HttpResponse};
use crate::engine::published::{Published, Readiness};
use crate::metrics::{Counter, Metrics, Timer};
use hyper::http::request::Parts;
use hyper::{Method, StatusCode};
use serde_json::{Number, Value};
use std::time::Duration;
use zabkeeper_zookeeper::words::{Figures, NOT_SERVING};

const READINESS_POLL_INTERVAL: Duration = Duration::from_millis(20);

const RESTRICTED: &str = "the node requires TLS or has access control on; use its admin port, or \
                          write admin.enableServer=true into zoo.cfg";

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
        if !matches!(head.method, Method::GET | Method::HEAD) {
            return response::method_not_allowed("GET, HEAD");
        }
        let path = head.uri.path().trim_end_matches('/');
        match self {
            Self::Metrics if path == "/metrics" => {
                let figures = cache.current().await.unwrap_or_default();
                response::metrics(render_metrics(&figures, &cache.metrics()))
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

async fn run_command(name: &str, cache: &FigureCache, is_requested: bool) -> String {
    match name {
        "ruok" => {
            let result = cache.current().await.map(|_| Figures::new());
            render_command(name, result.ok_or(NOT_SERVING.trim_end()))
        }
        "monitor" | "mntr" if !is_requested && cache.is_restricted() => {
            render_command("monitor", Err(RESTRICTED))
        }
        "monitor" | "mntr" => {
            render_command("monitor", cache.current().await.ok_or(NOT_SERVING.trim_end()))
        }
        _ => render_command(name, Err(&format!("Unknown command: {name}"))),
    }
}

/// Probes search for whole lines, so the spacing is ZooKeeper's.
fn render_command(name: &str, result: Result<Figures, &str>) -> String {
    let error = Value::from(result.as_ref().err().copied());
    let figures = result
        .unwrap_or_default()
        .into_iter()
        .map(|(key, text)| (key, text.parse().map_or(Value::String(text), Value::Number)));
    let fields = figures.chain([("command", name.into()), ("error", error)]);
    let lines: Vec<_> = fields.map(|(key, value)| format!("  \"{key}\" : {value}")).collect();
    format!("{{\n{}\n}}\n", lines.join(",\n"))
}

fn render_metrics(figures: &Figures, metrics: &Metrics) -> String {
    let mut text = String::new();
    for (name, value) in figures.iter().filter(|(_, value)| value.parse::<Number>().is_ok()) {
        text += &format!("# TYPE {name} gauge\n{name} {value}\n");
    }
    let elections = metrics.count(Counter::NoteEstablished) + metrics.count(Counter::NoteServing);
    text += &format!("# TYPE election_time summary\nelection_time_count {elections}\n");
    let flushes = metrics.histogram(Timer::DiskFlush);
    let (count, millis) = (flushes.count(), flushes.sum().as_millis());
    text + &format!("# TYPE fsynctime summary\nfsynctime_count {count}\nfsynctime_sum {millis}\n")
}
