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
use zabkeeper_core::store::{
    Answer, Attachment, Command, Lasts, Op, Parents, Path, Query, Secret, SessionCommand, Step, Txn,
};
use zabkeeper_core::words::ReadLevel;
use zabkeeper_runtime_mio::client::{
    Calls, Client, ClientOptions, SessionOptions, Shared, endpoint_list,
};

/// Number of keys created by one transaction.
const AT_ONCE: usize = 1000;

fn main() -> Result<(), Box<dyn Error>> {
    let many: usize = std::env::args().nth(1).map_or(Ok(100_000), |text| text.parse())?;
    let known = std::env::var("ZABKEEPER_ENDPOINTS");
    let known = known.as_deref().unwrap_or("127.0.0.1:4213,127.0.0.1:4223,127.0.0.1:4233");
    let endpoints = endpoint_list(known)?;
    ephemerals(&endpoints, many)?;
    sessions(&endpoints, many)
}

/// Creates many ephemeral keys in one session. Then ends the session, which deletes the keys.
/// Measures how long this takes, and how long another client's writes take at the same time.
fn ephemerals(endpoints: &[String], many: usize) -> Result<(), Box<dyn Error>> {
    let session = Some(SessionOptions::new(Duration::from_secs(60)));
    let options = ClientOptions { session, ..ClientOptions::new(endpoints.to_vec()) };
    let mut owner = Shared::start(options)?;
    let begin = Instant::now();
    for first in (0..many).step_by(AT_ONCE) {
        let add = |number| {
            let path = Path::parse(&format!("owned/{number:08}"))?;
            let (value, parents) = (b"".as_slice().into(), Parents::Make);
            Ok(Step::Add { path, value, parents, lasts: Lasts::Session })
        };
        let then =
            (first..many.min(first + AT_ONCE)).map(add).collect::<Result<_, Box<dyn Error>>>()?;
        let done = owner.call(Op::Write(Command::Transact(Txn { then, ..Txn::default() })))?;
        if !matches!(&done.answer, Answer::Transacted(done) if done.steps.is_ok()) {
            return Err(format!("{:?}", done.answer).into());
        }
    }
    println!("{many} keys of one session created in {:.1?}", begin.elapsed());
    let stop = Arc::new(AtomicBool::new(false));
    let (mut other, stops) =
        (Client::connect(ClientOptions::new(endpoints.to_vec()))?, stop.clone());
    let writer = std::thread::spawn(move || -> Result<Vec<Duration>, String> {
        let key = Path::parse("other").map_err(|error| error.to_string())?;
        let mut took = Vec::new();
        while !stops.load(Ordering::Relaxed) {
            let begin = Instant::now();
            other.set(&key, b"x".to_vec().into()).map_err(|error| error.to_string())?;
            took.push(begin.elapsed());
        }
        Ok(took)
    });
    std::thread::sleep(Duration::from_secs(1));
    let begin = Instant::now();
    owner.end_session()?;
    let ended = begin.elapsed();
    std::thread::sleep(Duration::from_secs(1));
    stop.store(true, Ordering::Relaxed);
    let mut took = writer.join().map_err(|_| "the writer failed")??;
    took.sort_unstable();
    let (median, longest) = (took[took.len() / 2], took[took.len() - 1]);
    println!(
        "its end took {ended:.1?}; another client's writes: median {median:.1?}, longest {longest:.1?}"
    );
    Ok(())
}

/// Opens many sessions through one node, then looks them up through another node, and ends them.
fn sessions(endpoints: &[String], many: usize) -> Result<(), Box<dyn Error>> {
    let options = ClientOptions { shuffle: false, ..ClientOptions::new(endpoints.to_vec()) };
    let mut client = Client::connect(options)?;
    let secret = Secret::new([7; 16]);
    let open = SessionCommand::Open { secret, timeout: 60_000, keeps: true };
    let begin = Instant::now();
    let opened = all(&mut client, many, |_| Op::Write(Command::Session(open)))?;
    println!("{many} sessions opened in {:.1?}", begin.elapsed());
    let mut others = endpoints.to_vec();
    others.rotate_left(1);
    let options = ClientOptions { shuffle: false, ..ClientOptions::new(others) };
    let mut client = Client::connect(options)?;
    let begin = Instant::now();
    let ask =
        |at: usize| Op::Read { query: Query::Session(opened[at]), level: ReadLevel::Linearizable };
    all(&mut client, many, ask)?;
    println!("all of them found at another node in {:.1?}", begin.elapsed());
    let begin = Instant::now();
    all(&mut client, many, |at| Op::Write(Command::Session(SessionCommand::End(opened[at]))))?;
    println!("and ended in {:.1?}", begin.elapsed());
    Ok(())
}

/// Sends `many` requests about sessions, with up to 500 of them unanswered at a time.
fn all(
    client: &mut Client,
    many: usize,
    op: impl Fn(usize) -> Op,
) -> Result<Vec<Attachment>, Box<dyn Error>> {
    let (mut asked, mut found) = (0, Vec::with_capacity(many));
    while found.len() < many {
        while asked < many && asked < found.len() + 500 {
            client.submit(op(asked))?;
            asked += 1;
        }
        match client.collect()? {
            Some((_, Ok(done))) => match done.answer {
                Answer::Session(Ok(info)) => found.push(info.attachment),
                other => return Err(format!("{other:?}").into()),
            },
            Some((_, Err(error))) => return Err(error.into()),
            None => return Err("an answer is missing".into()),
        }
    }
    Ok(found)
}
