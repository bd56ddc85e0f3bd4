//! Measures three embedded nodes with a counter, three daemons under the same load, and the
//! simulation of the counter. Run it with `cargo bench -p zabkeeper --bench embedded`.

use rustix::time::{ClockId, clock_gettime};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, VecDeque};
use std::error::Error;
use std::net::{TcpListener, UdpSocket};
use std::path::Path;
use std::process::Command;
use std::sync::Arc;
use std::thread;
use std::time::{Duration, Instant};
use zabkeeper_core::types::NodeId;
use zabkeeper_core::zab::{Member, Membership};
use zabkeeper_machine::{EntryMeta, Machine};
use zabkeeper_runtime_mio::Node;
use zabkeeper_runtime_mio::config::ServerOptions;
use zabkeeper_runtime_mio::embedded::NodeHandle;
use zabkeeper_sim::Simulation;

const DURATION: Duration = Duration::from_secs(3);
const CALLS_IN_FLIGHT_PER_NODE: usize = 340;

#[derive(Clone, Default, Debug, PartialEq, Serialize, Deserialize)]
struct Counter(u64);

impl Machine for Counter {
    const NAME: &'static str = "counter";
    type Command = u64;
    type Response = u64;

    fn apply(&mut self, _: EntryMeta, amount: u64) -> u64 {
        self.0 += amount;
        self.0
    }
}

fn start_nodes(dir: &Path) -> Result<Vec<Node<Counter>>, Box<dyn Error>> {
    let (mut members, mut sockets) = (BTreeMap::new(), Vec::new());
    for id in (1..=3).map(NodeId::new) {
        let (udp, tcp) = (UdpSocket::bind("127.0.0.1:0")?, TcpListener::bind("127.0.0.1:0")?);
        let (election, message) = (udp.local_addr()?.to_string(), tcp.local_addr()?.to_string());
        members.insert(id, Member::initial(election, message));
        sockets.push((udp, tcp));
    }
    let members = Arc::new(Membership::initial(members));
    drop(sockets);
    let start = |id: &NodeId| {
        let data_dir = dir.join(id.to_string());
        let options = ServerOptions::new(*id, Arc::clone(&members), "127.0.0.1:0".into(), data_dir);
        Ok(Node::start(options)?)
    };
    members.members().keys().map(start).collect()
}

fn propose_until(handle: &NodeHandle<Counter>, end: Instant) {
    let mut calls: VecDeque<_> = (0..CALLS_IN_FLIGHT_PER_NODE).map(|_| handle.propose(1)).collect();
    while let Some(call) = calls.pop_front() {
        call.wait().expect("the ensemble commits every proposal");
        if Instant::now() < end {
            calls.push_back(handle.propose(1));
        }
    }
}

/// The CPU time of this process: that of all nodes, and of the threads that call them.
fn cpu_time() -> Result<Duration, Box<dyn Error>> {
    Ok(clock_gettime(ClockId::ProcessCPUTime).try_into()?)
}

fn measure_embedded_nodes() -> Result<(), Box<dyn Error>> {
    let dir = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR"))?;
    let nodes = start_nodes(dir.path())?;
    for node in &nodes {
        node.handle().propose(0).wait()?;
    }
    let started_at = Instant::now();
    let cpu_time_before = cpu_time()?;
    thread::scope(|scope| {
        for handle in nodes.iter().map(Node::handle) {
            scope.spawn(move || propose_until(&handle, started_at + DURATION));
        }
    });
    let count = nodes[0].handle().read(|counter| counter.0).wait()?;
    let rate = count as f64 / started_at.elapsed().as_secs_f64();
    let cpu_micros = (cpu_time()? - cpu_time_before).as_secs_f64() * 1e6 / count as f64;
    println!("embedded nodes: {rate:.0} proposals per second, {cpu_micros:.1} µs of CPU time each");
    Ok(())
}

fn main() -> Result<(), Box<dyn Error>> {
    for _ in 0..3 {
        measure_embedded_nodes()?;
        let status = Command::new(env!("CARGO_BIN_EXE_zabkeeper"))
            .args(["bench", "--local=3", "--keys=100", "--value-size=8", "--connections=3"])
            .arg(format!("--outstanding={CALLS_IN_FLIGHT_PER_NODE}"))
            .arg(format!("--duration={}s", DURATION.as_secs()))
            .env("TMPDIR", env!("CARGO_TARGET_TMPDIR"))
            .status()?;
        assert!(status.success(), "the daemon's benchmark has failed");
    }
    let started_at = Instant::now();
    Simulation::<Counter>::new(|rng, _| rng.below(100)).run(0..100);
    println!("simulation of 100 seeds: {:.1?}", started_at.elapsed());
    Ok(())
}
