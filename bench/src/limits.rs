//! Measures limits of the machine that no store can exceed.

use crate::load_args::{AnyResult, LoadArgs};
use mio::net::{TcpListener, TcpStream};
use mio::{Events, Interest, Poll, Token};
use serde_json::Value;
use std::fs::{self, File};
use std::io::{self, ErrorKind, Read, Write};
use std::net::SocketAddr;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::mpsc::{self, Sender};
use std::thread;
use std::time::{Duration, Instant};
use zabkeeper_load::{
    ConnError, Driver, Engine, LoadPlan, Measurement, Op, OpMix, RequestOutcome, RequestStats,
    ServerMessage, own_cpu_time,
};

/// Size of each disk write in bytes.
const RECORD_BYTES: usize = 256;
/// Size of each file in bytes. After the end of a file, writes continue at its beginning.
const FILE_BYTES: usize = 16 << 20;
/// Size of an echoed message in bytes, similar to a write with a value of 256 bytes.
const MESSAGE_BYTES: usize = 300;
const LISTENER_TOKEN: Token = Token(usize::MAX);

/// Measures disk writes like those of a replicated store. Each write goes to several files in
/// parallel, and is complete when a majority of the files is synced.
///
/// This majority always includes the last file, because the calling thread itself writes and syncs
/// it. The next write starts only after all files are synced.
pub(crate) fn measure_disk(dir: &Path, files: usize, seconds: f64) -> AnyResult<Value> {
    let paths: Vec<PathBuf> =
        (0..files).map(|index| dir.join(format!("zabkeeper-bench-disk-{index}"))).collect();
    let result = write_and_sync(&paths, seconds);
    // Remove the files even if the writes failed, because their content is not needed.
    paths.iter().for_each(|path| drop(fs::remove_file(path)));
    result.map_err(|error| format!("{}: {error}", dir.display()).into())
}

fn write_and_sync(paths: &[PathBuf], seconds: f64) -> AnyResult<Value> {
    let mut files =
        paths.iter().map(|path| create_preallocated(path)).collect::<AnyResult<Vec<File>>>()?;
    let Some(own_file) = files.pop() else {
        return Err("it takes a file to write to".into());
    };
    let (writer_count, acks_needed) = (files.len(), paths.len() / 2);
    let (result_sender, results) = mpsc::channel();
    let offset_senders: Vec<Sender<u64>> =
        files.into_iter().map(|file| spawn_writer(file, result_sender.clone())).collect();
    let mut stats = RequestStats::default();
    let (started_at, cpu_before) = (Instant::now(), own_cpu_time());
    let end = started_at + Duration::try_from_secs_f64(seconds)?;
    let (mut offset, mut now) = (0, started_at);
    while now < end {
        for offset_sender in &offset_senders {
            offset_sender.send(offset)?;
        }
        write_record(&own_file, offset)?;
        results.iter().take(acks_needed).collect::<Result<(), _>>()?;
        let synced_at = Instant::now();
        stats.record_success(Op::Write, u64::try_from((synced_at - now).as_micros())?);
        results.iter().take(writer_count - acks_needed).collect::<Result<(), _>>()?;
        now = Instant::now();
        offset = (offset + RECORD_BYTES as u64) % FILE_BYTES as u64;
    }
    let measurement = Measurement {
        connections: 1,
        target_requests_per_second: None,
        duration_micros: u64::try_from((now - started_at).as_micros())?,
        stats,
        overdue_request_count: 0,
        generator_cpu_time: own_cpu_time() - cpu_before,
        nodes: Vec::new(),
    };
    Ok(measurement.to_json().into())
}

/// Creates a file and allocates its blocks, so that the measured writes need not allocate any.
fn create_preallocated(path: &Path) -> AnyResult<File> {
    let file = File::create_new(path)?;
    file.write_all_at(&vec![1; FILE_BYTES], 0)?;
    file.sync_all()?;
    Ok(file)
}

/// Starts a thread that writes a record at each position that it receives. The thread ends when the
/// channel is closed.
fn spawn_writer(file: File, result_sender: Sender<io::Result<()>>) -> Sender<u64> {
    let (offset_sender, offset_receiver) = mpsc::channel();
    thread::spawn(move || {
        for offset in offset_receiver {
            if result_sender.send(write_record(&file, offset)).is_err() {
                return;
            }
        }
    });
    offset_sender
}

fn write_record(file: &File, offset: u64) -> io::Result<()> {
    file.write_all_at(&[2; RECORD_BYTES], offset)?;
    file.sync_data()
}

/// Measures the throughput and latency of messages over loopback to threads that echo them.
pub(crate) fn measure_echo(servers: usize, connections: u32, args: &LoadArgs) -> AnyResult<Value> {
    let plan = LoadPlan {
        endpoints: (0..servers).map(|_| start_echo_server()).collect::<AnyResult<_>>()?,
        connections,
        max_in_flight: 1,
        key_count: 1,
        mix: OpMix::only(Op::Write),
        request_timeout: Duration::from_secs(10),
        stop_flag: Arc::default(),
    };
    args.measure(&mut Engine::new(plan, EchoDriver)?, None)
}

/// Client side of an echo connection. Each message begins with its slot in the load generator.
#[derive(Clone, Copy, Debug)]
struct EchoDriver;

impl Driver for EchoDriver {
    fn encode_request(&mut self, slot: u32, _op: Op, _key: u32, out: &mut Vec<u8>) {
        let end = out.len() + MESSAGE_BYTES;
        out.extend_from_slice(&slot.to_be_bytes());
        out.resize(end, 0);
    }

    fn receive(
        &mut self,
        input: &[u8],
        _out: &mut Vec<u8>,
        on_message: &mut impl FnMut(ServerMessage),
    ) -> Result<usize, ConnError> {
        let (messages, remainder) = input.as_chunks::<MESSAGE_BYTES>();
        let consumed = input.len() - remainder.len();
        for slot in messages.iter().filter_map(|message| message.first_chunk()) {
            on_message(ServerMessage::Reply(u32::from_be_bytes(*slot), RequestOutcome::Success));
        }
        Ok(consumed)
    }
}

fn start_echo_server() -> AnyResult<SocketAddr> {
    let listener = TcpListener::bind(SocketAddr::from(([127, 0, 0, 1], 0)))?;
    let addr = listener.local_addr()?;
    thread::Builder::new().name("echo".to_owned()).spawn(move || {
        if let Err(error) = serve(listener) {
            eprintln!("the echo server stopped: {error}");
        }
    })?;
    Ok(addr)
}

/// Accepts connections, and echoes all their messages until the process ends.
fn serve(mut listener: TcpListener) -> AnyResult<()> {
    let mut poll = Poll::new()?;
    let mut events = Events::with_capacity(1024);
    let mut conns: Vec<EchoConn> = Vec::new();
    let mut scratch = vec![0; 64 << 10];
    poll.registry().register(&mut listener, LISTENER_TOKEN, Interest::READABLE)?;
    loop {
        poll.poll(&mut events, None)?;
        for event in &events {
            if event.token() == LISTENER_TOKEN {
                accept(&listener, &poll, &mut conns)?;
            } else if let Some(conn) = conns.get_mut(event.token().0) {
                // Ignore errors: the client side reports broken connections.
                let _ = conn.echo(&mut scratch);
            }
        }
    }
}

fn accept(listener: &TcpListener, poll: &Poll, conns: &mut Vec<EchoConn>) -> AnyResult<()> {
    loop {
        let mut stream = match listener.accept() {
            Ok((stream, _)) => stream,
            Err(error) if error.kind() == ErrorKind::WouldBlock => return Ok(()),
            Err(error) => return Err(error.into()),
        };
        stream.set_nodelay(true)?;
        let interest = Interest::READABLE | Interest::WRITABLE;
        poll.registry().register(&mut stream, Token(conns.len()), interest)?;
        conns.push(EchoConn { stream, outgoing: Vec::new() });
    }
}

/// Server side of an echo connection.
struct EchoConn {
    stream: TcpStream,
    outgoing: Vec<u8>,
}

impl EchoConn {
    fn echo(&mut self, scratch: &mut [u8]) -> io::Result<()> {
        loop {
            match self.stream.read(scratch) {
                Ok(0) => break,
                Ok(len) => {
                    self.outgoing.extend_from_slice(&scratch[..len]);
                    if len < scratch.len() {
                        break;
                    }
                }
                Err(error) if error.kind() == ErrorKind::WouldBlock => break,
                Err(error) => return Err(error),
            }
        }
        while !self.outgoing.is_empty() {
            let sent = self.stream.write(&self.outgoing)?;
            self.outgoing.drain(..sent);
        }
        Ok(())
    }
}
