//! Addresses that no other test uses, even while their node is stopped.

use crate::cli_support::wait_until;
use serde_json::{Value, json};
use std::net::{Ipv4Addr, UdpSocket};
use std::process;
use std::sync::Arc;
use std::sync::atomic::{AtomicU16, Ordering};

/// Above the blocks that `dev` chooses. The last block is below the ports that the system assigns.
const FIRST_BASE_PORT: u16 = 10_000;
const BLOCK_COUNT: u16 = 550;
/// Enough for the three nodes of `dev --base-port`.
const PORTS_PER_BLOCK: u16 = 40;
const RECORDED_BASE_PORT: u16 = 4300;

/// The distance from the base port. `dev` and `server --join` assume this order too.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Port {
    Election = 1,
    Message,
    Request,
    Admin,
    ZooKeeper,
    ZooKeeperTls,
}

/// The addresses of one node.
#[derive(Clone, Debug)]
pub(crate) struct Addresses {
    host: Ipv4Addr,
    pub(crate) base_port: u16,
    /// The UDP port, because `dev` locks the TCP port with this number while it runs.
    _lock: Arc<UdpSocket>,
}

impl Addresses {
    /// Reserves a block of ports on all loopback addresses, and uses it on [`own_host`].
    pub(crate) fn reserve() -> Self {
        static NEXT_BLOCK: AtomicU16 = AtomicU16::new(0);
        loop {
            let block = NEXT_BLOCK.fetch_add(1, Ordering::Relaxed) % BLOCK_COUNT;
            let base_port = FIRST_BASE_PORT + block * PORTS_PER_BLOCK;
            if let Ok(lock) = UdpSocket::bind((Ipv4Addr::LOCALHOST, base_port)) {
                return Self { host: own_host(), base_port, _lock: Arc::new(lock) };
            }
        }
    }

    /// The addresses that the recorded logs of releases contain for this host.
    pub(crate) fn recorded(host: Ipv4Addr) -> Self {
        let mut lock = None;
        wait_until("no other test uses the addresses in the logs", || {
            lock = UdpSocket::bind((host, RECORDED_BASE_PORT)).ok();
            lock.is_some()
        });
        Self { host, base_port: RECORDED_BASE_PORT, _lock: Arc::new(lock.unwrap()) }
    }

    /// The same ports on another host.
    pub(crate) fn on(&self, host: &str) -> Self {
        Self { host: host.parse().expect("an IP address"), ..self.clone() }
    }

    pub(crate) fn port(&self, port: Port) -> u16 {
        self.base_port + port as u16
    }

    pub(crate) fn get(&self, port: Port) -> String {
        format!("{}:{}", self.host, self.port(port))
    }

    /// The entry for `Peer` in a configuration.
    pub(crate) fn peer(&self) -> Value {
        json!({"ElectionAddr": self.get(Port::Election), "MessageAddr": self.get(Port::Message)})
    }
}

/// An address at which nothing listens.
pub(crate) fn unused_addr() -> String {
    Addresses::reserve().get(Port::Request)
}

/// A loopback address that only this process uses, so that no client of another test run reaches
/// its nodes.
pub(crate) fn own_host() -> Ipv4Addr {
    host_of_process(128)
}

/// A second address of this process, for scripts that have fixed ports.
pub(crate) fn spare_host() -> Ipv4Addr {
    host_of_process(192)
}

/// The last 24 bits consist of the process id, which has at most 22 bits, and two bits of `block`.
fn host_of_process(block: u8) -> Ipv4Addr {
    let [_, high, middle, low] = process::id().to_be_bytes();
    Ipv4Addr::new(127, block | high, middle, low)
}
