//! Measures the cost of many watches in a running ensemble: first of watches whose keys never
//! change, then of watches that all report the same change.
//!
//! ```text
//! zabkeeper dev &
//! cargo run --release -p zabkeeper-runtime-mio --example many_watches -- 10000
//! ```

use std::error::Error;
use std::io::{BufReader, Read, Write};
use std::net::TcpStream;
use std::sync::mpsc::{Receiver, Sender, channel};
use std::thread;
use std::time::{Duration, Instant};
use zabkeeper_core::store::{Answer, Command, Op, Path, Query, Reach, Watch};
use zabkeeper_core::words::{End, ReadLevel};
use zabkeeper_proto::client::{ClientRequest, decode_reply, encode_request};
use zabkeeper_proto::frame::{self, Kind};
use zabkeeper_runtime_mio::client::{Calls, Client, ClientOptions};

/// Number of watches per connection.
const OF_ONE: usize = 1000;

/// Maximum number of unanswered writes.
const WINDOW: usize = 64;

type Failure = Box<dyn Error + Send + Sync>;

fn main() -> Result<(), Failure> {
    let many: usize = std::env::args().nth(1).map_or(Ok(10_000), |text| text.parse())?;
    let node = std::env::var("ZABKEEPER_ENDPOINTS").unwrap_or("127.0.0.1:4213".to_owned());
    let mut client = Client::connect(ClientOptions::new(vec![node.clone()]))?;
    let (mut without, mut with) = (Vec::new(), Vec::new());
    writes_a_second(&mut client)?;
    for round in 0..7 {
        without.push(writes_a_second(&mut client)?);
        let watches = Watches::open(&node, many, |number| format!("elsewhere/{round}/{number}"))?;
        with.push(writes_a_second(&mut client)?);
        assert_eq!(watches.heard(Duration::ZERO), 0, "nobody watches what is written");
    }
    let of_each = without.iter().zip(&with).map(|(without, with)| with / without);
    println!(
        "writes a second: {:.0}; with {many} watches on other keys {:.0}: {:.3} of it in the median of {} pairs",
        median(without.iter().copied()),
        median(with.iter().copied()),
        median(of_each),
        with.len()
    );
    let watches = Watches::open(&node, many, |_| "one".to_owned())?;
    let begin = Instant::now();
    client.set(&Path::parse("one")?, vec![b'x'; 100].into())?;
    let acknowledged = begin.elapsed();
    assert_eq!(watches.heard(Duration::from_secs(10)), many);
    println!(
        "one change that {many} watches hear of: acknowledged after {acknowledged:.1?}, all have it after {:.1?}",
        begin.elapsed()
    );
    Ok(())
}

fn median(values: impl Iterator<Item = f64>) -> f64 {
    let mut values: Vec<f64> = values.collect();
    values.sort_by(f64::total_cmp);
    values[values.len() / 2]
}

/// Writes for two seconds, and returns the number of writes per second.
fn writes_a_second(client: &mut Client) -> Result<f64, Failure> {
    let path = Path::parse("written")?;
    let (begin, mut done, mut asked) = (Instant::now(), 0, 0);
    while begin.elapsed() < Duration::from_secs(2) || done < asked {
        while asked < done + WINDOW && begin.elapsed() < Duration::from_secs(2) {
            let value = vec![b'x'; 100].into();
            client.submit(Op::Write(Command::Set { path: path.clone(), value }))?;
            asked += 1;
        }
        match client.collect()? {
            Some((_, result)) => result?,
            None => break,
        };
        done += 1;
    }
    Ok(done as f64 / begin.elapsed().as_secs_f64())
}

/// Connections with watches. They are closed when this value is dropped.
struct Watches {
    heard: Receiver<()>,
    streams: Vec<TcpStream>,
    /// Number of watches.
    count: usize,
}

impl Watches {
    /// Sets `many` watches, and waits until all of them are set.
    fn open(node: &str, many: usize, key: impl Fn(usize) -> String) -> Result<Self, Failure> {
        let (tell, heard) = channel();
        let mut streams = Vec::new();
        for first in (0..many).step_by(OF_ONE) {
            let mut stream = TcpStream::connect(node)?;
            let mut bytes = Vec::new();
            for id in first..many.min(first + OF_ONE) {
                let watch =
                    Watch { path: Path::parse(&key(id))?, reach: Reach::Node, values: true };
                let query = Query::Watch { watch, after: None };
                let op = Op::Read { query, level: ReadLevel::Linearizable };
                encode_request(
                    &ClientRequest { id: id as u64, timeout_ms: 10_000, op: op.into() },
                    &mut bytes,
                );
            }
            stream.write_all(&bytes)?;
            let (input, tell) = (BufReader::new(stream.try_clone()?), tell.clone());
            // The thread ends when the connection is closed.
            thread::spawn(move || listen(input, &tell));
            streams.push(stream);
        }
        for _ in 0..many {
            heard.recv_timeout(Duration::from_secs(10))?;
        }
        Ok(Self { heard, streams, count: many })
    }

    /// Waits up to `longest` for all watches to report a change. Returns the number of reports.
    fn heard(&self, longest: Duration) -> usize {
        let until = Instant::now() + longest;
        let next = || self.heard.recv_timeout(until.saturating_duration_since(Instant::now()));
        std::iter::from_fn(|| next().ok()).take(self.count).count()
    }
}

impl Drop for Watches {
    fn drop(&mut self) {
        for stream in &self.streams {
            let _ = stream.shutdown(std::net::Shutdown::Both);
        }
    }
}

/// Reads the replies to watches. Sends a message through the channel `tell` when a watch is set or
/// reports a change.
fn listen(mut input: impl Read, tell: &Sender<()>) -> Result<(), Failure> {
    let (mut bytes, mut set) = (Vec::new(), std::collections::BTreeSet::new());
    let mut part = [0; 1 << 16];
    loop {
        while let Some(found) = frame::parse(&bytes, Kind::Reply, 1 << 24)? {
            let reply = decode_reply(&found)?;
            let used = found.consumed();
            let End::Done { answer: Answer::Changes(changes), .. } = End::<Answer>::from(reply.result.clone()) else {
                return Err(format!("{:?} is no answer to a watch", End::<Answer>::from(reply.result.clone())).into());
            };
            if set.insert(reply.id) || !changes.told.is_empty() {
                tell.send(())?;
            }
            bytes.drain(..used);
        }
        match input.read(&mut part)? {
            0 => return Ok(()),
            count => bytes.extend_from_slice(&part[..count]),
        }
    }
}
