//! A program that uses what the client library of 0.9.0 added. It must compile and run with every later version.
//! NEVER CHANGE THIS FILE. What a later release adds is used in a file of that release.

use std::error::Error;
use std::thread;
use std::time::{Duration, Instant};
use zabkeeper_client::kv::{Client, Options};

const TIMEOUT: Duration = Duration::from_secs(60);

pub fn run(nodes: &str) -> Result<(), Box<dyn Error + Send + Sync>> {
    let plain = Client::open(Options::new(nodes)?.timeout(TIMEOUT))?;
    let fair = Client::open(Options::new(nodes)?.timeout(TIMEOUT).fair_locks())?;
    let holder = plain.lock("jobs/a")?;
    let mut waiters = Vec::new();
    for count in 1..=3 {
        let waiter = fair.clone();
        waiters.push(thread::spawn(move || waiter.lock("jobs/a").map(|lock| lock.token())));
        let deadline = Instant::now() + TIMEOUT;
        while plain.list("jobs/a.lock-queue")?.count() < count {
            assert!(Instant::now() < deadline, "waiter {count} has no ticket");
            thread::sleep(Duration::from_millis(10));
        }
    }
    let mut tokens = vec![holder.token()];
    holder.release()?;
    for waiter in waiters {
        tokens.push(waiter.join().expect("no panic")?);
    }
    assert!(tokens.windows(2).all(|pair| pair[0] < pair[1]), "{tokens:?}");
    Ok(())
}
