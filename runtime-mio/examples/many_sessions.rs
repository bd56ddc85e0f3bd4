//! Measures how long a running ensemble takes to open, find and end many sessions, and to create
//! and delete many ephemeral keys of one session.
//!
//! ```text
//! zabkeeper dev &
//! cargo run --release -p zabkeeper-runtime-mio --example many_sessions -- 100000
//! ```

use std::error::Error;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};
use zabkeeper_core::types::ReadLevel;
use zabkeeper_runtime_mio::client::{
    Client, ClientOptions, Operations, SessionOptions, SharedClient, endpoint_list,
};
use zabkeeper_tree::api::{
    Attachment, Command, CreateMode, Op, ParentPolicy, Path, Query, Response, Secret,
    SessionCommand, Step, Txn,
};

const KEYS_PER_TXN: usize = 1000;

fn main() -> Result<(), Box<dyn Error>> {
    let count: usize = std::env::args().nth(1).map_or(Ok(100_000), |text| text.parse())?;
    let addresses = std::env::var("ZABKEEPER_ENDPOINTS");
    let addresses = addresses.as_deref().unwrap_or("127.0.0.1:4213,127.0.0.1:4223,127.0.0.1:4233");
    let endpoints = endpoint_list(addresses)?;
    measure_ephemerals(&endpoints, count)?;
    measure_sessions(&endpoints, count)
}

/// Creates many ephemeral keys in one session. Then ends the session, which deletes the keys.
/// Measures how long this takes, and how long another client's writes take at the same time.
fn measure_ephemerals(endpoints: &[String], count: usize) -> Result<(), Box<dyn Error>> {
    let session = Some(SessionOptions::new(Duration::from_secs(60)));
    let options = ClientOptions { session, ..ClientOptions::new(endpoints.to_vec()) };
    let mut owner = SharedClient::start(options)?;
    let started_at = Instant::now();
    for first in (0..count).step_by(KEYS_PER_TXN) {
        let add_step = |number| {
            let path = Path::parse(&format!("owned/{number:08}"))?;
            let value = b"".as_slice().into();
            let parents = ParentPolicy::Make;
            Ok(Step::Add { path, value, parents, mode: CreateMode::Ephemeral })
        };
        let then = (first..count.min(first + KEYS_PER_TXN))
            .map(add_step)
            .collect::<Result<_, Box<dyn Error>>>()?;
        let response = owner.execute(Op::Write(Command::Txn(Txn { then, ..Txn::default() })))?;
        if !matches!(&response.response, Response::Txn(response) if response.steps.is_ok()) {
            return Err(format!("{:?}", response.response).into());
        }
    }
    println!("{count} keys of one session created in {:.1?}", started_at.elapsed());
    let stop = Arc::new(AtomicBool::new(false));
    let mut other_client = Client::connect(ClientOptions::new(endpoints.to_vec()))?;
    let writer_stop = stop.clone();
    let writer = std::thread::spawn(move || -> Result<Vec<Duration>, String> {
        let key = Path::parse("other").map_err(|error| error.to_string())?;
        let mut latencies = Vec::new();
        while !writer_stop.load(Ordering::Relaxed) {
            let started_at = Instant::now();
            other_client.set(&key, b"x".to_vec().into()).map_err(|error| error.to_string())?;
            latencies.push(started_at.elapsed());
        }
        Ok(latencies)
    });
    std::thread::sleep(Duration::from_secs(1));
    let started_at = Instant::now();
    owner.end_session()?;
    let end_duration = started_at.elapsed();
    std::thread::sleep(Duration::from_secs(1));
    stop.store(true, Ordering::Relaxed);
    let mut latencies = writer.join().map_err(|_| "the writer failed")??;
    latencies.sort_unstable();
    let median = latencies[latencies.len() / 2];
    let longest = latencies[latencies.len() - 1];
    println!(
        "its end took {end_duration:.1?}; another client's writes: median {median:.1?}, longest {longest:.1?}"
    );
    Ok(())
}

/// Opens many sessions through one node, then looks them up through another node, and ends them.
fn measure_sessions(endpoints: &[String], count: usize) -> Result<(), Box<dyn Error>> {
    let options = ClientOptions { shuffle: false, ..ClientOptions::new(endpoints.to_vec()) };
    let mut client = Client::connect(options)?;
    let secret = Secret::new([7; 16]);
    let open = SessionCommand::Open { secret, timeout: 60_000, stores_results: true };
    let started_at = Instant::now();
    let opened = submit_pipelined(&mut client, count, |_| Op::Write(Command::Session(open)))?;
    println!("{count} sessions opened in {:.1?}", started_at.elapsed());
    let mut others = endpoints.to_vec();
    others.rotate_left(1);
    let options = ClientOptions { shuffle: false, ..ClientOptions::new(others) };
    let mut client = Client::connect(options)?;
    let started_at = Instant::now();
    let lookup = |index: usize| Op::Read {
        query: Query::Session(opened[index]),
        level: ReadLevel::Linearizable,
    };
    submit_pipelined(&mut client, count, lookup)?;
    println!("all of them found at another node in {:.1?}", started_at.elapsed());
    let started_at = Instant::now();
    submit_pipelined(&mut client, count, |index| {
        Op::Write(Command::Session(SessionCommand::End(opened[index])))
    })?;
    println!("and ended in {:.1?}", started_at.elapsed());
    Ok(())
}

/// Sends `count` requests about sessions, with up to 500 of them unanswered at a time.
fn submit_pipelined(
    client: &mut Client,
    count: usize,
    make_op: impl Fn(usize) -> Op,
) -> Result<Vec<Attachment>, Box<dyn Error>> {
    let mut submitted = 0;
    let mut attachments = Vec::with_capacity(count);
    while attachments.len() < count {
        while submitted < count && submitted < attachments.len() + 500 {
            client.send(make_op(submitted))?;
            submitted += 1;
        }
        match client.receive()? {
            Some((_, Ok(response))) => match response.response {
                Response::Session(Ok(info)) => attachments.push(info.attachment),
                other => return Err(format!("{other:?}").into()),
            },
            Some((_, Err(error))) => return Err(error.into()),
            None => return Err("an answer is missing".into()),
        }
    }
    Ok(attachments)
}
