//! Random client requests.

use super::faults::random_times;
use super::swarm::SwarmConfig;
use crate::plan::fault::{Fault, PlannedFault};
use crate::plan::op::{FIRST_TXN_KEY, OpKind, PlannedOp};
use zabkeeper_core::types::{Rng, RngExt};

pub(super) fn generate_ops(rng: &Rng, swarm: &SwarmConfig) -> Vec<PlannedOp> {
    let mut ops = initial_state_ops(swarm);
    for client in 1..=swarm.client_count {
        let mut rng = rng.split(client);
        // A client usually keeps using the same node.
        let mut node = rng.between(1, u64::from(swarm.options.nodes)) as u32;
        for at in random_times(&mut rng, swarm.request_interval_micros, swarm.options.duration) {
            if rng.chance(100_000) {
                node = rng.between(1, u64::from(swarm.options.nodes)) as u32;
            }
            let kinds = [
                OpKind::Set,
                OpKind::Add,
                OpKind::Delete,
                OpKind::Get,
                OpKind::LocalGet,
                OpKind::List,
                OpKind::LocalList,
            ];
            let kind = kinds[rng.weighted_index(&swarm.op_weights)];
            let key = rng.between(1, swarm.key_count) as u32;
            // A separate stream of random numbers, so that its use does not affect the seed's other
            // random choices.
            let mut side_rng = rng.split(at);
            let prefers_txn = side_rng.chance(150_000);
            let kind = if prefers_txn && kind.is_write() { OpKind::Transact } else { kind };
            let reads_txn_key =
                matches!(kind, OpKind::Get | OpKind::LocalGet) && side_rng.chance(200_000);
            let key = if reads_txn_key || kind == OpKind::Transact {
                FIRST_TXN_KEY + side_rng.below(4) as u32
            } else {
                key
            };
            let size = match swarm.options.wide {
                Some(_) if rng.chance(900_000) => swarm.max_value_bytes as u32,
                _ => rng.between(0, swarm.max_value_bytes) as u32,
            };
            // Some requests come in bursts.
            let burst = if rng.chance(50_000) { rng.between(2, 12) } else { 1 };
            for _ in 0..burst {
                ops.push(PlannedOp {
                    at,
                    client: client as u32,
                    node,
                    kind,
                    key,
                    value_bytes: size,
                    timeout_micros: swarm.request_timeout_micros,
                });
            }
        }
    }
    ops
}

/// Creates requests that reveal whether a node wrongly considers its state recent after a
/// suspension. Before the suspension, one client sends linearizable reads to the node. During the
/// suspension, another client writes through another node. Just before the machine wakes, the first
/// client sends the suspended node a read with a limit on the age of the state. If the answer lacks
/// the other client's write, the state was too old.
pub(super) fn ops_around_suspensions(faults: &[PlannedFault], nodes: u32) -> Vec<PlannedOp> {
    const READER_CLIENT: u32 = 3;
    const WRITER_CLIENT: u32 = 2;
    let mut ops = Vec::new();
    for PlannedFault { at, fault, .. } in faults {
        let Fault::Suspend { node, duration } = *fault else { continue };
        if node == 0 || nodes < 3 || duration < 600_000 || *at < 10_000 || ops.len() >= 50 {
            continue;
        }
        let key = 1;
        let size = 10;
        let timeout = duration + 2_000_000;
        let op = |at, client, node, kind| PlannedOp {
            at,
            client,
            node,
            kind,
            key,
            value_bytes: size,
            timeout_micros: timeout,
        };
        // At least one linearizable read must end before the suspension, because it proves to the
        // node that its state is recent. Several are sent, because some may end too late.
        for lead_time in [100_000, 40_000, 10_000] {
            ops.push(op(at.saturating_sub(lead_time), READER_CLIENT, node, OpKind::Get));
        }
        ops.push(op(at + 100_000, WRITER_CLIENT, node % nodes + 1, OpKind::Set));
        ops.push(op(at + duration - 1_000, READER_CLIENT, node, OpKind::LocalGet));
    }
    ops
}

/// Writes of the large initial state of a run with limited bandwidth.
fn initial_state_ops(swarm: &SwarmConfig) -> Vec<PlannedOp> {
    let mut ops = Vec::new();
    let keys = if swarm.options.wide.is_some() { swarm.key_count } else { 0 };
    for key in 0..keys {
        // The initial state is written before bandwidth limits apply.
        ops.push(PlannedOp {
            at: 800_000 + key * 2_000,
            client: 1 + (key % swarm.client_count) as u32,
            node: 1 + (key % u64::from(swarm.options.nodes)) as u32,
            kind: OpKind::Set,
            key: 1 + key as u32,
            value_bytes: swarm.max_value_bytes as u32,
            timeout_micros: 5_000_000,
        });
    }
    ops
}
