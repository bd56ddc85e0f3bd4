//! A replicated job queue with leases. README.md shows how to run it.

mod connection;
#[cfg(test)]
mod ensemble_test;
mod machine;
mod retry;
mod service;
#[cfg(test)]
mod simulation_test;
mod subscriber;
mod timer;

use machine::Queue;
use std::error::Error;
use std::net::TcpListener;
use std::{env, process};
use zabkeeper_runtime_mio::Node;
use zabkeeper_runtime_mio::config::ServerOptions;

fn main() {
    env_logger::init_from_env(env_logger::Env::new().default_filter_or("info"));
    if let Err(error) = run() {
        eprintln!("{error}");
        process::exit(1);
    }
}

fn run() -> Result<(), Box<dyn Error>> {
    let args: Vec<String> = env::args().skip(1).collect();
    let [config, address] = &args[..] else { return Err("usage: queue CONFIG ADDRESS".into()) };
    let listener = TcpListener::bind(address)?;
    // Starting and dropping a node blocks, so both happen outside tokio.
    let node = Node::<Queue>::start(ServerOptions::load(config.as_ref())?)?;
    let reason = service::run(node.handle(), listener)?;
    Err(reason.to_string().into())
}
