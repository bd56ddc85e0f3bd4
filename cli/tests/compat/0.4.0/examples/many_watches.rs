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
use zabkeeper_core::api::{Command, Op, Path, Query, RequestResult, Response, Watch, WatchScope};
use zabkeeper_core::types::ReadLevel;
use zabkeeper_proto::client::{ClientRequest, decode_reply, encode_request};
use zabkeeper_proto::frame::{self, Kind};
use zabkeeper_runtime_mio::client::{Client, ClientOptions, Operations};

const WATCHES_PER_CONNECTION: usize = 1000;

const MAX_WRITES_IN_FLIGHT: usize = 64;

type BoxError = Box<dyn Error + Send + Sync>;

fn main() -> Result<(), BoxError> {
    let watch_count: usize = std::env::args().nth(1).map_or(Ok(10_000), |text| text.parse())?;
    let endpoint = std::env::var("ZABKEEPER_ENDPOINTS").unwrap_or("127.0.0.1:4213".to_owned());
    let mut client = Client::connect(ClientOptions::new(vec![endpoint.clone()]))?;
    let mut baseline_rates = Vec::new();
    let mut watched_rates = Vec::new();
    measure_write_rate(&mut client)?;
    for round in 0..7 {
        baseline_rates.push(measure_write_rate(&mut client)?);
        let watches = WatchConnections::open(&endpoint, watch_count, |number| {
            format!("elsewhere/{round}/{number}")
        })?;
        watched_rates.push(measure_write_rate(&mut client)?);
        assert_eq!(watches.wait_for_changes(Duration::ZERO), 0, "nobody watches what is written");
    }
    let ratios =
        baseline_rates.iter().zip(&watched_rates).map(|(baseline, watched)| watched / baseline);
    println!(
        "writes a second: {:.0}; with {watch_count} watches on other keys {:.0}: {:.3} of it in the median of {} pairs",
        median(baseline_rates.iter().copied()),
        median(watched_rates.iter().copied()),
        median(ratios),
        watched_rates.len()
    );
    let watches = WatchConnections::open(&endpoint, watch_count, |_| "one".to_owned())?;
    let started_at = Instant::now();
    client.set(&Path::parse("one")?, vec![b'x'; 100].into())?;
    let ack_latency = started_at.elapsed();
    assert_eq!(watches.wait_for_changes(Duration::from_secs(10)), watch_count);
    println!(
        "one change that {watch_count} watches hear of: acknowledged after {ack_latency:.1?}, all have it after {:.1?}",
        started_at.elapsed()
    );
    Ok(())
}

fn median(values: impl Iterator<Item = f64>) -> f64 {
    let mut values: Vec<f64> = values.collect();
    values.sort_by(f64::total_cmp);
    values[values.len() / 2]
}

/// Writes for two seconds, and returns the number of writes per second.
fn measure_write_rate(client: &mut Client) -> Result<f64, BoxError> {
    let path = Path::parse("written")?;
    let started_at = Instant::now();
    let mut completed = 0;
    let mut submitted = 0;
    while started_at.elapsed() < Duration::from_secs(2) || completed < submitted {
        while submitted < completed + MAX_WRITES_IN_FLIGHT
            && started_at.elapsed() < Duration::from_secs(2)
        {
            let value = vec![b'x'; 100].into();
            client.send(Op::Write(Command::Set { path: path.clone(), value }))?;
            submitted += 1;
        }
        match client.receive()? {
            Some((_, result)) => result?,
            None => break,
        };
        completed += 1;
    }
    Ok(completed as f64 / started_at.elapsed().as_secs_f64())
}

/// Connections with watches. They are closed when this value is dropped.
struct WatchConnections {
    notifications: Receiver<()>,
    streams: Vec<TcpStream>,
    /// Number of watches.
    count: usize,
}

impl WatchConnections {
    /// Sets `watch_count` watches, and waits until all of them are set.
    fn open(
        endpoint: &str,
        watch_count: usize,
        make_key: impl Fn(usize) -> String,
    ) -> Result<Self, BoxError> {
        let (notifier, notifications) = channel();
        let mut streams = Vec::new();
        for first in (0..watch_count).step_by(WATCHES_PER_CONNECTION) {
            let mut stream = TcpStream::connect(endpoint)?;
            let mut bytes = Vec::new();
            for id in first..watch_count.min(first + WATCHES_PER_CONNECTION) {
                let watch = Watch {
                    path: Path::parse(&make_key(id))?,
                    reach: WatchScope::Node,
                    values: true,
                };
                let query = Query::Watch { watch, after: None };
                let op = Op::Read { query, level: ReadLevel::Linearizable };
                encode_request(
                    &ClientRequest { id: id as u64, timeout_ms: 10_000, op },
                    &mut bytes,
                );
            }
            stream.write_all(&bytes)?;
            let input = BufReader::new(stream.try_clone()?);
            let notifier = notifier.clone();
            // The thread ends when the connection is closed.
            thread::spawn(move || read_watch_replies(input, &notifier));
            streams.push(stream);
        }
        for _ in 0..watch_count {
            notifications.recv_timeout(Duration::from_secs(10))?;
        }
        Ok(Self { notifications, streams, count: watch_count })
    }

    /// Waits up to `timeout` for all watches to report a change. Returns the number of reports.
    fn wait_for_changes(&self, timeout: Duration) -> usize {
        let deadline = Instant::now() + timeout;
        let next =
            || self.notifications.recv_timeout(deadline.saturating_duration_since(Instant::now()));
        std::iter::from_fn(|| next().ok()).take(self.count).count()
    }
}

impl Drop for WatchConnections {
    fn drop(&mut self) {
        for stream in &self.streams {
            let _ = stream.shutdown(std::net::Shutdown::Both);
        }
    }
}

/// Reads the replies to watches. Sends a message through the channel `notifier` when a watch is set
/// or reports a change.
fn read_watch_replies(mut input: impl Read, notifier: &Sender<()>) -> Result<(), BoxError> {
    let mut bytes = Vec::new();
    let mut registered = std::collections::BTreeSet::new();
    let mut chunk = [0; 1 << 16];
    loop {
        while let Some(parsed) = frame::parse(&bytes, Kind::Reply, 1 << 24)? {
            let reply = decode_reply(&parsed)?;
            let consumed = parsed.encoded_len();
            let RequestResult::Done { response: Response::Changes(changes), .. } = reply.result
            else {
                return Err(format!("{:?} is no answer to a watch", reply.result).into());
            };
            if registered.insert(reply.id) || !changes.changes.is_empty() {
                notifier.send(())?;
            }
            bytes.drain(..consumed);
        }
        match input.read(&mut chunk)? {
            0 => return Ok(()),
            count => bytes.extend_from_slice(&chunk[..count]),
        }
    }
}
