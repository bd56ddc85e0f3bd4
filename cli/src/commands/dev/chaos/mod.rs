//! `dev --chaos`: injects faults that ZooKeeper's guarantees allow.
//!
//! A proxy takes the place of each node's ZooKeeper port. The proxies and the control port are
//! tasks of one thread, so no packet passes while a fault is being applied.

mod control;
mod ensemble;
mod error;
mod fault;
mod injector;
mod net;
mod proxy;
mod request;
mod rules;
mod sessions;
#[cfg(test)]
mod tests;

pub(super) use ensemble::ChaosEvent;
pub(super) use fault::FiredFault;

use crate::local_ensemble::layout::{EnsembleLayout, NodeSpec};
use ensemble::Ensemble;
use injector::Injector;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use std::net::{Ipv4Addr, SocketAddr, TcpListener};
use std::rc::Rc;
use std::sync::Arc;
use std::{io, thread};
use tokio::runtime::{Builder, Runtime};
use tokio::sync::Semaphore;
use tokio::task::{LocalSet, spawn_local};

/// The limit for all proxies together, and separately for the control port.
const MAX_CONNECTIONS: usize = 1000;
/// Distances from the base port, in the gaps between the usual ports of the nodes.
const CONTROL_PORT_OFFSET: u16 = 6;
const NODE_PORT_OFFSETS: [u16; 3] = [7, 17, 27];

/// The ports of the proxies and the control port. Connections wait until [`Self::start`].
pub(super) struct Chaos {
    /// The nodes, with the ZooKeeper ports that only the proxies use.
    pub(super) specs: Vec<NodeSpec>,
    pub(super) control_url: String,
    /// `None` in manual mode.
    pub(super) seed: Option<u64>,
    proxies: Vec<(tokio::net::TcpListener, SocketAddr)>,
    control: tokio::net::TcpListener,
    runtime: Runtime,
}

impl Chaos {
    pub(super) fn bind(
        layout: &EnsembleLayout,
        is_random: bool,
        seed: Option<u64>,
    ) -> io::Result<Self> {
        let runtime = Builder::new_current_thread().enable_all().build()?;
        let register = |listener: TcpListener| {
            let _context = runtime.enter();
            listener.set_nonblocking(true)?;
            tokio::net::TcpListener::from_std(listener)
        };
        let control = register(bind_preferred(layout.base_port + CONTROL_PORT_OFFSET)?)?;
        let control_url = format!("http://{}{}", control.local_addr()?, control::PATH);
        let mut specs = layout.specs.clone();
        let mut proxies = Vec::new();
        for (spec, offset) in specs.iter_mut().zip(NODE_PORT_OFFSETS) {
            let listener = register(TcpListener::bind(&spec.zookeeper_addr)?)?;
            let node_addr = bind_preferred(layout.base_port + offset)?.local_addr()?;
            spec.zookeeper_addr = node_addr.to_string();
            proxies.push((listener, node_addr));
        }
        let seed = is_random.then(|| seed.unwrap_or_else(fault::choose_seed));
        Ok(Self { specs, control_url, seed, proxies, control, runtime })
    }

    /// Starts the thread, which runs until the process ends.
    pub(super) fn start(self, on_event: impl Fn(ChaosEvent) + Send + 'static) -> io::Result<()> {
        raise_fd_limit();
        thread::Builder::new().name("chaos".to_owned()).spawn(move || self.run(on_event))?;
        Ok(())
    }

    fn run(self, on_event: impl Fn(ChaosEvent) + 'static) {
        let injector = Rc::new(Injector::new(Ensemble::new(&self.specs, on_event)));
        LocalSet::new().block_on(&self.runtime, async {
            if let Some(seed) = self.seed {
                injector.start_random(seed, fault::DEFAULT_RATE);
            }
            let slots = Arc::new(Semaphore::new(MAX_CONNECTIONS));
            for (listener, node_addr) in self.proxies {
                let injector = Rc::clone(&injector);
                let serve = move |client| proxy::serve(client, node_addr, Rc::clone(&injector));
                spawn_local(net::accept(listener, Arc::clone(&slots), serve));
            }
            spawn_local(Rc::clone(&injector).remove_ended_sessions());
            let serve = |client| control::serve(client, Rc::clone(&injector));
            net::accept(self.control, Arc::new(Semaphore::new(MAX_CONNECTIONS)), serve).await;
        });
    }
}

/// Takes any free port if `port` is in use.
fn bind_preferred(port: u16) -> io::Result<TcpListener> {
    TcpListener::bind((Ipv4Addr::LOCALHOST, port))
        .or_else(|_| TcpListener::bind((Ipv4Addr::LOCALHOST, 0)))
}

/// Each connection needs two descriptors, and the usual soft limit is 1,024.
fn raise_fd_limit() {
    let limit = getrlimit(Resource::Nofile);
    // After an error, fewer clients can connect.
    let _ = setrlimit(Resource::Nofile, Rlimit { current: limit.maximum, ..limit });
}
