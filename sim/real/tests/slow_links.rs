//! Tests of this build's daemon over slow links. They take a few seconds. The figures in
//! docs/internals/benchmarks.md were measured with these environment variables:
//! `STATE=300000 RATE=8000 CUT=5` for the first test, and `VALUE=1048576 LINK=250000` for the
//! second.

use std::time::Duration;
use zabkeeper_sim_real::{daemon_of_this_build, measure_catch_up, measure_large_write};

fn env_number(name: &str, default: u64) -> u64 {
    std::env::var(name).map_or(default, |text| text.parse().expect("a number"))
}

#[test]
#[ignore = "needs time"]
fn a_late_node_catches_up_over_a_slow_and_unreliable_link() {
    let binary = daemon_of_this_build();
    let state = env_number("STATE", 160_000);
    let rate = env_number("RATE", 40_000);
    let cut_interval = Duration::from_secs(env_number("CUT", 1));
    let elapsed = measure_catch_up(&binary, state, rate, cut_interval).expect("it gets there");
    let transfer_time = Duration::from_secs_f64(state as f64 / rate as f64);
    println!(
        "{state} bytes at {rate} a second, cut every {cut_interval:?}: {elapsed:.1?}, {transfer_time:.1?} on the wire"
    );
    assert!(
        elapsed < transfer_time * 3,
        "{elapsed:?} for what takes {transfer_time:?} on the wire"
    );
}

#[test]
#[ignore = "needs time"]
fn a_large_value_on_slow_links_causes_no_election() {
    let binary = daemon_of_this_build();
    let bytes = env_number("VALUE", 1 << 20);
    let rate = env_number("LINK", 250_000);
    let (elapsed, epochs) = measure_large_write(&binary, bytes, rate).expect("it is written");
    println!("{bytes} bytes at {rate} a second: {elapsed:.1?}, {epochs} changes of the leader");
    assert_eq!(epochs, 0);
}
