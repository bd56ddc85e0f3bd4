//! `GET /v1/top`: measures the load that each client causes.

use super::access::Permit;
use super::api::{QueryParams, run_blocking};
use super::health::require_status;
use super::response::{self, HttpError, HttpResponse};
use super::state::AdminPortState;
use crate::client::load_sampler::SampleResult;
use crate::formats::escape::escape_json;
use crate::formats::top::{self, EnsembleLoad, LoadSample};
use crate::handle::Handle;
use hyper::StatusCode;
use std::thread;
use std::time::{Duration, Instant};
use tokio::time::timeout;
use zabkeeper_client::ClientError;
use zabkeeper_client::parts::Connector;
use zabkeeper_core::types::Micros;
use zabkeeper_core::zab::{Member, Status};
use zabkeeper_tree::api::{LoadRequest, Op, OperatorRequest, Refusal, RequestResult, Response};

/// Time by which an overloaded node may exceed the duration of a sample.
const SAMPLE_GRACE_PERIOD: Duration = Duration::from_secs(20);
const OTHER_NODE_TIMEOUT: Duration = Duration::from_secs(5);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

pub(super) async fn get_top(
    state: &AdminPortState,
    permit: &Permit<'_>,
    query: &QueryParams,
) -> Result<HttpResponse, HttpError> {
    let seconds = parse_count(query, "seconds", top::DEFAULT_SECONDS, top::MAX_SECONDS)?;
    let depth = parse_count(query, "depth", top::DEFAULT_DEPTH, top::MAX_DEPTH)?;
    let running = state.node.attached_node().ok_or_else(|| {
        unavailable("the node is starting, or is not a member of an ensemble yet")
    })?;
    let others = match query.get("nodes").map(String::as_str) {
        None => None,
        Some("all") => {
            let status = require_status(&state.node.current_state().await)?.clone();
            let connector = running.connector();
            let work = move || Ok(sample_other_nodes(&status, &connector, seconds, depth));
            Some(tokio::spawn(run_blocking(work)))
        }
        Some(text) => return Err(HttpError::invalid(format!("nodes={text}: write nodes=all"))),
    };
    let own = sample_load(&running.handle, seconds.into(), depth.into()).await?;
    let mut load = EnsembleLoad { own, others: Vec::new(), warnings: Vec::new() };
    if let Some(others) = others {
        for result in others.await.map_err(|_| unavailable("the node is stopping"))?? {
            match result {
                Ok(sample) => load.others.push(sample),
                Err(warning) => load.warnings.push(warning),
            }
        }
    }
    permit.confirm_with_leader().await?;
    // A sample can have megabytes, whose encoding must not delay the probes.
    let text = run_blocking(move || {
        let text = serde_json::to_string(&load).map(escape_json);
        text.map_err(|error| HttpError::new(StatusCode::INTERNAL_SERVER_ERROR, error))
    });
    Ok(response::with_full_body(StatusCode::OK, "application/json", text.await? + "\n"))
}

fn unavailable(text: &str) -> HttpError {
    HttpError::new(StatusCode::SERVICE_UNAVAILABLE, text)
}

async fn sample_load(node: &Handle, seconds: u64, depth: usize) -> Result<LoadSample, HttpError> {
    let reply = node.sample_load(Micros::millis(seconds * 1000), depth);
    match timeout(Duration::from_secs(seconds) + SAMPLE_GRACE_PERIOD, reply).await {
        Ok(Ok(result)) => SampleResult::into_sample(result).map_err(|text| unavailable(&text)),
        _ => Err(unavailable("the node is stopping or blocked")),
    }
}

/// Asks through their native ports, because their admin ports may be closed to this machine.
fn sample_other_nodes(
    status: &Status,
    connector: &Connector,
    seconds: u8,
    depth: u8,
) -> Vec<Result<LoadSample, String>> {
    let others = status.membership.members().iter().filter(|(node, _)| **node != status.node);
    thread::scope(|scope| {
        let spawn = |(node, member)| {
            let work = move || sample_member(member, connector, seconds, depth);
            (node, thread::Builder::new().spawn_scoped(scope, work))
        };
        let threads: Vec<_> = others.map(spawn).collect();
        let results = threads.into_iter().map(|(node, thread)| {
            let result = thread.ok().and_then(|thread| thread.join().ok());
            let result = result.unwrap_or_else(|| Err("there is no thread to ask it".to_owned()));
            result.map_err(|reason| format!("{node}: {reason}"))
        });
        results.collect()
    })
}

fn sample_member(
    member: &Member,
    connector: &Connector,
    seconds: u8,
    depth: u8,
) -> Result<LoadSample, String> {
    let addr = member.client_addr();
    let incarnation = member.incarnation.filter(|_| !addr.is_empty());
    let incarnation = incarnation.ok_or("it has not run yet, so its client address is unknown")?;
    let request = LoadRequest::new(rand::random(), incarnation, seconds, depth);
    let op = Op::Operator(Box::new(OperatorRequest::SampleLoad(request)));
    let mut pause = Duration::from_secs(seconds.into());
    let deadline = Instant::now() + pause + OTHER_NODE_TIMEOUT;
    loop {
        let reply = connector.request_once(addr, op.clone(), OTHER_NODE_TIMEOUT);
        match reply.map_err(|error| format!("{addr}: {error}"))? {
            RequestResult::Done { response: Response::LoadSample(json), .. } => {
                return serde_json::from_slice(&json).map_err(|error| error.to_string());
            }
            RequestResult::Refused(Refusal::Busy) if Instant::now() < deadline => {
                thread::sleep(std::mem::replace(&mut pause, POLL_INTERVAL));
            }
            RequestResult::Refused(reason) => return Err(ClientError::from(reason).to_string()),
            RequestResult::Invalid(reason) => return Err(reason),
            _ => return Err("its reply makes no sense".to_owned()),
        }
    }
}

fn parse_count(query: &QueryParams, name: &str, default: u8, max: u8) -> Result<u8, HttpError> {
    let Some(text) = query.get(name) else { return Ok(default) };
    let count = text.parse().ok().filter(|count| (1..=max).contains(count));
    count
        .ok_or_else(|| HttpError::invalid(format!("{name}={text}: write a number from 1 to {max}")))
}
