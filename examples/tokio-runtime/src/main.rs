//! A runtime for Zabkeeper's core on tokio. This file has the commands; `node.rs` has the loop.

mod clients;
mod disk;
mod files;
mod machine;
mod members;
mod network;
mod node;

use anyhow::{Context, Result, bail, ensure};
use std::io::{self, Write};
use std::net::SocketAddr;
use std::path::Path;
use std::process::{ExitCode, Stdio};
use std::sync::Arc;
use std::{env, thread};
use tokio::net::TcpListener;
use tokio::process::Command;
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::Notify;
use tokio::task::JoinSet;

const USAGE: &str = "expected one of these commands:
  (none)                               run three nodes, with their files in data/
  ensemble DIRECTORY ADDRESS...        run one node for each address
  node DIRECTORY ADDRESS [FOUNDER...]  run one node; its first start needs all founders' addresses
  join DIRECTORY ADDRESS MEMBER...     run a node that joins an ensemble
  ask ADDRESS REQUEST                  send `set KEY VALUE`, `get KEY` or `status`";

const DEFAULT_ADDRESSES: [&str; 3] = ["127.0.0.1:7110", "127.0.0.1:7120", "127.0.0.1:7130"];

/// With this variable, a process stops when its standard input ends. The kernel closes that pipe
/// however the parent dies, so not even `kill -9` leaves nodes behind.
const STOP_WITH_STDIN: &str = "STOP_WITH_STDIN";

#[tokio::main(flavor = "current_thread")]
async fn main() -> ExitCode {
    match run_command().await {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            log(&format!("error: {error:#}"));
            ExitCode::FAILURE
        }
    }
}

async fn run_command() -> Result<()> {
    let arguments: Vec<_> = env::args_os().skip(1).collect();
    let words: Option<Vec<&str>> = arguments.iter().map(|argument| argument.to_str()).collect();
    match words.context("the arguments must be UTF-8")?.as_slice() {
        [] => run_ensemble(Path::new("data"), &DEFAULT_ADDRESSES).await,
        ["ensemble", directory, addresses @ ..] if !addresses.is_empty() => {
            run_ensemble(Path::new(directory), addresses).await
        }
        ["node", directory, address, founders @ ..] => {
            let first_start = FirstStart::Found(parse_addresses(founders)?);
            run_node(Path::new(directory), parse_address(address)?, first_start).await
        }
        ["join", directory, address, members @ ..] => {
            let first_start = FirstStart::Join(parse_addresses(members)?);
            run_node(Path::new(directory), parse_address(address)?, first_start).await
        }
        ["ask", address, request @ ..] => {
            let reply = clients::ask(parse_address(address)?, &request.join(" ")).await?;
            Ok(writeln!(io::stdout(), "{reply}")?)
        }
        _ => bail!(USAGE),
    }
}

fn parse_address(text: &str) -> Result<SocketAddr> {
    text.parse().with_context(|| format!("expected IP:PORT instead of `{text}`"))
}

fn parse_addresses(texts: &[&str]) -> Result<Vec<SocketAddr>> {
    texts.iter().copied().map(parse_address).collect()
}

/// What a node does if its directory is new. Later, it finds the members in its journal.
enum FirstStart {
    Found(Vec<SocketAddr>),
    Join(Vec<SocketAddr>),
}

async fn run_node(directory: &Path, address: SocketAddr, first_start: FirstStart) -> Result<()> {
    let stop = listen_for_stop()?;
    let _lock = files::lock_directory(directory)?;
    // The ports come first, so that no node becomes a member with an address that it cannot use.
    let network = network::Network::bind(members::peer_address(address)?).await?;
    let listener =
        TcpListener::bind(address).await.with_context(|| format!("cannot listen on {address}"))?;
    if !disk::Disk::exists(directory)? {
        match first_start {
            FirstStart::Found(founders) => members::found(directory, address, &founders)?,
            FirstStart::Join(members) => tokio::select! {
                result = members::join(directory, address, &members) => result?,
                () = stop.notified() => return Ok(()),
            },
        }
    }
    log(&format!("process {} serves {} at {address}", std::process::id(), directory.display()));
    node::run(directory, network, listener, &stop).await
}

async fn run_ensemble(directory: &Path, addresses: &[&str]) -> Result<()> {
    let stop = listen_for_stop()?;
    let mut pipes = Vec::new();
    let mut exits = JoinSet::new();
    for (number, address) in (1..).zip(addresses) {
        let mut child = Command::new(env::current_exe()?)
            .arg("node")
            .arg(directory.join(format!("n{number}")))
            .arg(address)
            .args(addresses)
            .env(STOP_WITH_STDIN, "1")
            .stdin(Stdio::piped())
            .spawn()?;
        pipes.push(child.stdin.take());
        exits.spawn(async move { child.wait().await });
    }
    let mut has_failed = false;
    while !exits.is_empty() {
        tokio::select! {
            () = stop.notified() => pipes.clear(),
            Some(status) = exits.join_next() => {
                // A killed node has no exit code. The others then go on, to show the failover.
                if status??.code().is_some_and(|code| code != 0) {
                    has_failed = true;
                    pipes.clear();
                }
            }
        }
    }
    ensure!(!has_failed, "a node has failed, so all were stopped");
    Ok(())
}

fn listen_for_stop() -> Result<Arc<Notify>> {
    let stop = Arc::new(Notify::new());
    for kind in [SignalKind::interrupt(), SignalKind::terminate()] {
        let mut signals = signal(kind)?;
        let stop = Arc::clone(&stop);
        tokio::spawn(async move {
            signals.recv().await;
            stop.notify_one();
        });
    }
    if env::var_os(STOP_WITH_STDIN).is_some() {
        let stop = Arc::clone(&stop);
        // A read on one of tokio's threads cannot be cancelled, and would delay the exit.
        thread::spawn(move || {
            let _ = io::copy(&mut io::stdin(), &mut io::sink());
            stop.notify_one();
        });
    }
    Ok(stop)
}

/// Unlike `eprintln!`, this writes a line in one piece, so the lines of several nodes do not mix.
fn log(line: &str) {
    let _ = io::stderr().write_all(format!("{line}\n").as_bytes());
}
