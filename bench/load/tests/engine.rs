//! Tests of the engine with small servers that imitate the behaviour of real servers, including
//! their failures.

use std::collections::BTreeSet;
use std::io::{Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::{self, JoinHandle};
use std::time::Duration;
use zabkeeper_load::{
    ConnError, Driver, Engine, ErrorCounts, LoadPlan, MeasurementTiming, Op, OpMix, RequestOutcome,
    ServerMessage,
};

/// Maximum number of unanswered requests that the servers accept.
const MAX_IN_FLIGHT: u8 = 4;

/// A protocol of byte pairs. A request contains its slot and its key. An answer contains the slot,
/// and then 1 if the request was executed or 0 if it was refused. Before the first answer, the
/// server sends a zero byte to show that it is ready.
#[derive(Clone, Debug, Default)]
struct BytePairDriver {
    is_ready: bool,
    in_flight: u8,
}

impl Driver for BytePairDriver {
    fn start_handshake(&mut self, _out: &mut Vec<u8>) -> bool {
        false
    }

    fn encode_request(&mut self, slot: u32, _op: Op, key: u32, out: &mut Vec<u8>) {
        self.in_flight += 1;
        out.extend([slot, key].map(|number| u8::try_from(number).unwrap()));
    }

    fn receive(
        &mut self,
        input: &[u8],
        _out: &mut Vec<u8>,
        on_message: &mut impl FnMut(ServerMessage),
    ) -> Result<usize, ConnError> {
        let handshake_len = usize::from(!self.is_ready);
        if handshake_len == 1 {
            self.is_ready = true;
            on_message(ServerMessage::Ready);
        }
        let (answers, remainder) = input[handshake_len..].as_chunks::<2>();
        let consumed = input.len() - remainder.len();
        for answer in answers {
            self.in_flight -= 1;
            let outcome =
                if answer[1] == 1 { RequestOutcome::Success } else { RequestOutcome::Refused };
            on_message(ServerMessage::Reply(answer[0].into(), outcome));
        }
        Ok(consumed)
    }

    fn has_send_window(&self) -> bool {
        self.in_flight < MAX_IN_FLIGHT
    }
}

/// Starts a server for one connection. Returns its address and its thread.
fn start_server<T: Send + 'static>(
    serve: impl FnOnce(TcpStream) -> T + Send + 'static,
) -> (SocketAddr, JoinHandle<T>) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let addr = listener.local_addr().unwrap();
    let server_thread = thread::spawn(move || {
        let (mut stream, _) = listener.accept().unwrap();
        stream.write_all(&[0]).unwrap();
        serve(stream)
    });
    (addr, server_thread)
}

fn engine(
    endpoints: Vec<SocketAddr>,
    outstanding: u32,
    stop_flag: Arc<AtomicBool>,
) -> Engine<BytePairDriver> {
    let plan = LoadPlan {
        endpoints,
        connections: 1,
        max_in_flight: outstanding,
        key_count: 100,
        mix: OpMix::only(Op::Write),
        request_timeout: Duration::from_secs(10),
        stop_flag,
    };
    Engine::new(plan, BytePairDriver::default()).unwrap()
}

#[test]
fn all_keys_are_created_despite_reordered_and_refused_replies() {
    let (addr, server_thread) = start_server(|mut stream| {
        let (mut created_keys, mut max_batch, mut request_count) = (BTreeSet::new(), 0, 0);
        let mut buffer = [0; 64];
        while let Ok(len @ 1..) = stream.read(&mut buffer) {
            assert_eq!(len % 2, 0, "small writes over loopback come whole");
            max_batch = max_batch.max(len / 2);
            for request in buffer[..len].chunks(2).rev() {
                request_count += 1;
                let is_executed = request_count % 3 != 0;
                if is_executed {
                    created_keys.insert(request[1]);
                }
                stream.write_all(&[request[0], is_executed.into()]).unwrap();
            }
        }
        (created_keys, max_batch)
    });
    let mut engine = engine(vec![addr], 8, Arc::default());
    engine.create_keys().unwrap();
    drop(engine);
    let (created_keys, max_batch) = server_thread.join().unwrap();
    assert_eq!(created_keys, (0..100).collect());
    assert_eq!(max_batch, usize::from(MAX_IN_FLIGHT), "flow control sets how many are under way");
}

/// Answers `reply_count` requests, reads one more, and closes the connection without answering it.
fn reply_then_close(mut stream: TcpStream, reply_count: u64) {
    let mut request = [0; 2];
    for _ in 0..reply_count {
        if stream.read_exact(&mut request).is_err() {
            return;
        }
        // An error means that the client has closed the connection.
        let _ = stream.write_all(&[request[0], 1]);
    }
    stream.read_exact(&mut request).unwrap();
}

#[test]
fn closed_connection_counts_in_flight_requests_as_lost() {
    let (first, first_thread) = start_server(|stream| reply_then_close(stream, 10));
    let stop_flag = Arc::new(AtomicBool::new(false));
    let server_stop_flag = Arc::clone(&stop_flag);
    let (second, second_thread) = start_server(move |stream| {
        // The second request shows that the engine has counted the first reply.
        reply_then_close(stream.try_clone().unwrap(), 1);
        server_stop_flag.store(true, Ordering::Relaxed);
        // The connection stays open, so that no further request is lost.
        stream
    });
    let mut engine = engine(vec![first, second], 1, stop_flag);
    let timing = MeasurementTiming {
        requests_per_second: None,
        warmup: Duration::ZERO,
        duration: Duration::from_secs(60),
    };
    let measurement = engine.measure(&timing, &[], &|_| ()).unwrap();
    drop(engine);
    first_thread.join().unwrap();
    second_thread.join().unwrap();
    assert_eq!(measurement.stats.errors, ErrorCounts { lost: 1, ..ErrorCounts::default() });
    assert!(measurement.stats.success_count() > 10, "the next server goes on");
}
