//! Random options of a run.

use crate::plan::options::{
    ClientOptions, DiskOptions, LimitOptions, NetOptions, SimOptions, TimeoutOptions,
};
use crate::plan::service::ServiceOptions;
use crate::rng::{RngStream, stream_rng};
use std::ops::RangeInclusive;
use zabkeeper_core::types::{Rng, RngExt};
use zabkeeper_core::zab::{Limits, Timeouts};

pub(super) fn random_options(seed: u64, rng: &mut Rng, service_rng: &mut Rng) -> SimOptions {
    let nodes = *rng.pick(&[1, 2, 3, 3, 3, 3, 3, 4, 5, 5, 5]);
    let duration = rng.log_uniform(2_000_000, 40_000_000);
    let timeouts = random_timeouts(rng);
    let net = random_net(rng, &timeouts);
    let clients = random_clients(&mut stream_rng(seed, RngStream::Clients), &net);
    SimOptions {
        nodes,
        duration,
        net,
        disk: random_disk(rng, &timeouts),
        drift_ppm: if rng.chance(500_000) { 50_000 } else { 0 },
        tick_late: if rng.chance(500_000) { rng.log_uniform(10, 20_000) } else { 0 },
        timeouts,
        limits: random_limits(rng),
        codec: rng.chance(250_000),
        clients,
        service: service_rng.chance(400_000).then(|| ServiceOptions::generate(service_rng)),
        wide: None,
        zookeeper: None,
        security: None,
    }
}

fn random_timeouts(rng: &mut Rng) -> TimeoutOptions {
    let default = TimeoutOptions::from(&Timeouts::default());
    match rng.weighted_index(&[4, 3, 2]) {
        0 => default,
        // Shorter timeouts, so that a run contains more elections.
        1 => shortened_timeouts(rng.between(2, 6)),
        _ => TimeoutOptions {
            finalize: rng.log_uniform(1_000, 200_000),
            init: rng.log_uniform(800_000, 6_000_000),
            disk: rng.log_uniform(1_000_000, 10_000_000),
            hold: rng.log_uniform(default.sync, 10_000_000),
            ..default
        },
    }
}

fn random_net(rng: &mut Rng, timeouts: &TimeoutOptions) -> NetOptions {
    let latency_min = rng.log_uniform(20, 1_000);
    // In some runs, the round-trip time is a large fraction of the timeouts.
    let latency_max = match rng.weighted_index(&[5, 2]) {
        0 => rng.log_uniform(latency_min, 8_000),
        _ => rng.log_uniform(latency_min, timeouts.sync / 6),
    };
    let mut rate = |chance_ppm: u32, high: u64| {
        if rng.chance(chance_ppm) { rng.log_uniform(100, high) as u32 } else { 0 }
    };
    NetOptions {
        latency_min,
        latency_max,
        slow: rate(400_000, 50_000),
        lose: rate(600_000, 400_000),
        twice: rate(500_000, 300_000),
        replay: rate(400_000, 300_000),
        corrupt: rate(300_000, 100_000),
        cut: rate(500_000, 20_000),
        half_open: rate(500_000, 1_000_000),
        refuse: rate(300_000, 500_000),
        slow_max: rng.log_uniform(50_000, 10_000_000),
    }
}

fn random_disk(rng: &mut Rng, timeouts: &TimeoutOptions) -> DiskOptions {
    let flush_min = rng.log_uniform(10, 2_000);
    DiskOptions {
        flush_min,
        flush_max: rng.log_uniform(flush_min, 40_000),
        slow: if rng.chance(400_000) { rng.log_uniform(100, 50_000) as u32 } else { 0 },
        slow_max: rng.log_uniform(50_000, timeouts.disk * 2),
        batch: rng.log_uniform(1, 1_000),
    }
}

fn random_clients(rng: &mut Rng, net: &NetOptions) -> Option<ClientOptions> {
    let default = ClientOptions::default();
    rng.chance(500_000).then(|| {
        let backoff_min = rng.log_uniform(1_000, 50_000);
        let colocated = rng.chance(500_000);
        // A separate stream of random numbers, so that its use does not affect the seed's other
        // random choices.
        let mut side_rng = rng.split(0);
        let session_timeout =
            if side_rng.chance(600_000) { side_rng.log_uniform(1_000_000, 6_000_000) } else { 0 };
        let watchers = if side_rng.chance(500_000) { side_rng.below(4) } else { 0 };
        match rng.weighted_index(&[2, 3]) {
            0 => ClientOptions { seated: colocated, session_timeout, watchers, ..default },
            // Shorter timeouts, so that a request tries more nodes before its deadline.
            _ => ClientOptions {
                // If the timeouts were shorter than a round trip, no attempt would ever succeed.
                connect_timeout: rng.log_uniform(5_000, 500_000).max(3 * net.latency_max),
                attempt_timeout: rng.log_uniform(20_000, 2_000_000).max(3 * net.latency_max),
                idle_timeout: rng.log_uniform(20_000, 2_000_000),
                backoff_min,
                backoff_max: rng.log_uniform(backoff_min, 500_000),
                margin: rng.log_uniform(1_000, 200_000),
                session_timeout,
                watchers,
                seated: colocated,
            },
        }
    })
}

fn random_limits(rng: &mut Rng) -> LimitOptions {
    let default = LimitOptions::from(&Limits::default());

    // A separate stream of random numbers, so that its use does not affect the seed's other random
    // choices.
    let mut side_rng = rng.split(0);
    LimitOptions {
        retain_entries: tiny_or_default_limit(
            rng,
            Rng::log_uniform,
            1..=60,
            default.retain_entries,
        ),
        retain_bytes: tiny_or_default_limit(
            rng,
            Rng::log_uniform,
            200..=20_000,
            default.retain_bytes,
        ),
        checkpoint_entries: tiny_or_default_limit(
            rng,
            Rng::log_uniform,
            1..=60,
            default.checkpoint_entries,
        ),
        checkpoint_bytes: tiny_or_default_limit(
            rng,
            Rng::log_uniform,
            200..=20_000,
            default.checkpoint_bytes,
        ),
        checkpoint_part: tiny_or_default_limit(rng, Rng::between, 1..=4, default.checkpoint_part),
        read_part: tiny_or_default_limit(&mut side_rng, Rng::between, 1..=3, default.read_part),
        apply_part: tiny_or_default_limit(
            &mut side_rng,
            Rng::log_uniform,
            1..=300,
            default.apply_part,
        ),
        message_bytes: tiny_or_default_limit(
            rng,
            Rng::log_uniform,
            100..=4_000,
            default.message_bytes,
        ),
        window_bytes: tiny_or_default_limit(
            rng,
            Rng::log_uniform,
            600..=8_000,
            default.window_bytes,
        ),
        window_chunks: if rng.chance(TINY_LIMIT_PPM) {
            rng.between(1, 3)
        } else {
            default.window_chunks
        },
        pending_requests: tiny_or_default_limit(rng, Rng::between, 2..=8, default.pending_requests),
        pending_bytes: default.pending_bytes,
        command_bytes: if rng.chance(TINY_LIMIT_PPM) { 300 } else { default.command_bytes },
        counter_max: if rng.chance(TINY_LIMIT_PPM) {
            rng.between(20, 80)
        } else {
            default.counter_max
        },
        journal_bytes: match side_rng.weighted_index(&[2, 1, 1]) {
            0 => 0,
            1 => side_rng.log_uniform(200, 20_000) as usize,
            _ => default.journal_bytes,
        },
        batch_bytes: match side_rng.weighted_index(&[2, 1, 1]) {
            0 => 0,
            1 => side_rng.log_uniform(50, 2_000) as usize,
            _ => default.batch_bytes,
        },
    }
}

/// The default timeouts divided by `divisor`.
pub(crate) fn shortened_timeouts(divisor: u64) -> TimeoutOptions {
    let default = TimeoutOptions::from(&Timeouts::default());
    TimeoutOptions {
        resend_min: default.resend_min / divisor,
        resend_max: default.resend_max / divisor,
        finalize: default.finalize / divisor,
        init: default.init / divisor,
        sync: default.sync / divisor,
        ping: default.ping / divisor,
        redial: default.redial / divisor,
        disk: default.disk / divisor,
        hold: default.hold,
    }
}

/// Chance, in parts per million, that a limit is so small that an ordinary run reaches it.
const TINY_LIMIT_PPM: u32 = 400_000;

/// Draws a limit from the range `tiny` for some seeds. Returns `default` for the others.
fn tiny_or_default_limit(
    rng: &mut Rng,
    draw: fn(&mut Rng, u64, u64) -> u64,
    tiny: RangeInclusive<u64>,
    default: usize,
) -> usize {
    if rng.chance(TINY_LIMIT_PPM) {
        draw(rng, *tiny.start(), *tiny.end()) as usize
    } else {
        default
    }
}
