//! Proxy for votes, with a socket at each node's public address. To forward a datagram, the proxy
//! uses its socket at the sender's public address, so that the receiver sees this address.

use crate::link_conditions::{NODE_COUNT, NetworkConditions};
use std::collections::BTreeMap;
use std::net::{SocketAddr, UdpSocket};
use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender, channel};
use std::sync::{Arc, Mutex};
use std::thread;
use std::time::{Duration, Instant};
use zabkeeper_core::types::{Rng, RngExt};

const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// Maximum delay of a duplicate datagram, in microseconds.
const MAX_DUPLICATE_DELAY_MICROS: u64 = 4_000_000;

struct DelayedDatagram {
    deliver_at: Instant,
    from: usize,
    to: usize,
    bytes: Vec<u8>,
}

/// Starts the threads of the proxy. `public_sockets[n]` is bound to the public address of node `n`,
/// and `private_addrs[n]` is the address at which the node itself listens.
pub(crate) fn start_proxy(
    public_sockets: [UdpSocket; NODE_COUNT],
    private_addrs: [SocketAddr; NODE_COUNT],
    network: &Arc<NetworkConditions>,
    rng: Rng,
) -> std::io::Result<()> {
    let public_sockets = Arc::new(public_sockets);
    let rng = Arc::new(Mutex::new(rng));
    let (queue_sender, queue_receiver) = channel();
    for to in 0..NODE_COUNT {
        public_sockets[to].set_read_timeout(Some(POLL_INTERVAL))?;
        let public_sockets = Arc::clone(&public_sockets);
        let network = Arc::clone(network);
        let rng = Arc::clone(&rng);
        let queue_sender = queue_sender.clone();
        thread::spawn(move || {
            receive_loop(&public_sockets[to], to, &private_addrs, &network, &rng, &queue_sender);
        });
    }
    let network = Arc::clone(network);
    thread::spawn(move || deliver_loop(&queue_receiver, &public_sockets, &private_addrs, &network));
    Ok(())
}

fn receive_loop(
    socket: &UdpSocket,
    to: usize,
    private_addrs: &[SocketAddr; NODE_COUNT],
    network: &NetworkConditions,
    rng: &Mutex<Rng>,
    queue_sender: &Sender<DelayedDatagram>,
) {
    let mut buffer = vec![0; 64 << 10];
    while !network.is_stopped() {
        // Errors are harmless: either no datagram arrived before the timeout, or the system reports
        // that a datagram sent earlier was not delivered.
        let Ok((len, sender)) = socket.recv_from(&mut buffer) else { continue };
        let Some(from) = private_addrs.iter().position(|addr| *addr == sender) else { continue };
        let link = network.link(from, to);
        let Ok(mut rng) = rng.lock() else { return };
        if !link.is_open || rng.chance(link.loss_ppm) {
            continue;
        }
        let mut delays = vec![rng.between(0, link.max_delay_micros)];
        if rng.chance(link.duplicate_ppm) {
            delays.push(rng.log_uniform(1, MAX_DUPLICATE_DELAY_MICROS));
        }
        drop(rng);
        for delay in delays {
            let deliver_at = Instant::now() + Duration::from_micros(delay);
            let _ = queue_sender.send(DelayedDatagram {
                deliver_at,
                from,
                to,
                bytes: buffer[..len].to_vec(),
            });
        }
    }
}

fn deliver_loop(
    queue_receiver: &Receiver<DelayedDatagram>,
    public_sockets: &[UdpSocket; NODE_COUNT],
    private_addrs: &[SocketAddr; NODE_COUNT],
    network: &NetworkConditions,
) {
    let mut delayed = BTreeMap::new();
    let mut count = 0u64;
    while !network.is_stopped() {
        let earliest = delayed
            .first_key_value()
            .map(|((deliver_at, _), _): (&(Instant, u64), &DelayedDatagram)| *deliver_at);
        let timeout = earliest.map_or(POLL_INTERVAL, |deliver_at| {
            deliver_at.saturating_duration_since(Instant::now())
        });
        match queue_receiver.recv_timeout(timeout.min(POLL_INTERVAL)) {
            Ok(datagram) => {
                count += 1;
                delayed.insert((datagram.deliver_at, count), datagram);
            }
            Err(RecvTimeoutError::Timeout) => {}
            Err(RecvTimeoutError::Disconnected) => return,
        }
        while let Some(entry) = delayed.first_entry()
            && entry.key().0 <= Instant::now()
        {
            let DelayedDatagram { from, to, bytes, .. } = entry.remove();
            // If the node is down, sending fails and the datagram is lost.
            let _ = public_sockets[from].send_to(&bytes, private_addrs[to]);
        }
    }
}
