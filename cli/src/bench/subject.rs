//! Connects the load generator to the measured ensemble.

use super::args::{Load, LoadArgs};
use super::driver::Zabkeeper;
use super::frames::Frames;
use super::local::Local;
use crate::exit::Failure;
use crate::output::{count, say};
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;
use zabkeeper_core::words::Revision;
use zabkeeper_load::{Engine, Node, Outcome, Plan, Timing};

/// Number of connections that create the keys before a measurement.
const FILL_CONNECTIONS: u32 = 8;
/// Maximum number of unanswered requests on each of these connections.
const FILL_OUTSTANDING: u32 = 64;

/// The parameters of one measurement.
#[derive(Clone, Copy, Debug)]
pub(super) struct Step {
    pub(super) connections: u32,
    /// Requests per second, sent on schedule even if replies are late (open loop). `None` if each
    /// request waits for an earlier reply (closed loop).
    pub(super) rate: Option<u32>,
}

/// The ensemble that is measured.
#[derive(Debug)]
pub(super) struct Subject<'a> {
    /// The addresses of the nodes. The connections are distributed over them in turn.
    pub(super) addrs: Vec<SocketAddr>,
    /// The nodes, if this process has started them.
    pub(super) local: Option<&'a Local>,
    /// The timeout of each request.
    pub(super) timeout: Duration,
    pub(super) stop: Arc<AtomicBool>,
}

impl Subject<'_> {
    /// Writes every key of the load once, as fast as possible.
    pub(super) fn fill(&self, load: &LoadArgs) -> Result<(), Failure> {
        say(format_args!(
            "Writing {} of {} ...",
            count(load.keys, "key"),
            count(load.value_size, "byte")
        ));
        let writes = LoadArgs { load: Load::Write, outstanding: FILL_OUTSTANDING, ..load.clone() };
        Ok(self.engine(&writes, FILL_CONNECTIONS, Revision::ZERO)?.fill()?)
    }

    /// Runs a measurement. All keys must exist at the revision `seen`.
    pub(super) fn run(
        &self,
        load: &LoadArgs,
        step: Step,
        seen: Revision,
    ) -> Result<Outcome, Failure> {
        let own = self.local.iter().flat_map(|local| &local.nodes);
        let nodes: Vec<_> =
            own.map(|node| Node { name: node.place.name.clone(), pid: node.pid }).collect();
        let timing = Timing { rate: step.rate, warmup: load.warmup, duration: load.duration };
        Ok(self.engine(load, step.connections, seen)?.measure(&timing, &nodes, &say)?)
    }

    fn engine(
        &self,
        load: &LoadArgs,
        connections: u32,
        seen: Revision,
    ) -> Result<Engine<Zabkeeper>, Failure> {
        let told = u32::try_from(self.timeout.as_millis()).unwrap_or(u32::MAX);
        let frames = Frames::new(load.load, load.keys, load.value_size, seen, told);
        let plan = Plan {
            endpoints: self.addrs.clone(),
            connections,
            outstanding: load.outstanding,
            keys: load.keys,
            write_share: write_share(load),
            // A working node may use the whole timeout of a request before it replies. Wait a
            // second longer, so that the reply can still arrive.
            patience: self.timeout + Duration::from_secs(1),
            stop: Arc::clone(&self.stop),
        };
        Ok(Engine::new(plan, Zabkeeper::new(frames))?)
    }
}

fn write_share(load: &LoadArgs) -> f64 {
    match load.load {
        Load::Write => 1.0,
        Load::Read | Load::LocalRead => 0.0,
        Load::Mixed => load.write_share,
    }
}
