//! Finds out when a starting ensemble accepts writes.

use crate::exit::{Failure, OTHER_FAILURE};
use std::thread;
use std::time::{Duration, Instant};
use zabkeeper_client::{Client, ClientError, Operations, Options, Tls};
use zabkeeper_tree::api::{Path, RejectReason};

/// Time limit of an attempt to write while the ensemble starts. After each failed attempt, `dev`
/// reports the reason, so an attempt that is refused at once is not repeated any sooner.
const PROBE_TIMEOUT: Duration = Duration::from_secs(3);

/// The result of an attempt to write.
#[derive(Debug)]
pub(crate) enum ProbeResult {
    Succeeded {
        /// The leader's client address. Empty if it is not known.
        leader_addr: String,
    },
    Failed(String),
}

/// Starts a thread that repeats a write until it succeeds, or until `report` returns false.
pub(crate) fn spawn_write_probe(
    endpoints: Vec<String>,
    tls: Option<Tls>,
    report: impl Fn(ProbeResult) -> bool + Send + 'static,
) -> Result<(), Failure> {
    let mut options = Options::from_endpoints(endpoints).timeout(PROBE_TIMEOUT);
    if let Some(tls) = tls {
        options = options.tls(tls);
    }
    let probe = move || probe_until_writable(&options, report);
    match thread::Builder::new().name("probe".to_owned()).spawn(probe) {
        Ok(_) => Ok(()),
        Err(error) => {
            Err(Failure::new(OTHER_FAILURE, format_args!("cannot start a thread: {error}")))
        }
    }
}

fn probe_until_writable(options: &Options, report: impl Fn(ProbeResult) -> bool) {
    loop {
        let started_at = Instant::now();
        let result = Client::open(options.clone()).and_then(|mut client| {
            try_write(&mut client)?;
            Ok(client.status().map(|status| status.leader_addr))
        });
        match result {
            Ok(leader_addr) => {
                report(ProbeResult::Succeeded { leader_addr: leader_addr.unwrap_or_default() });
                return;
            }
            Err(error) => {
                if !report(ProbeResult::Failed(error.to_string())) {
                    return;
                }
                thread::sleep(PROBE_TIMEOUT.saturating_sub(started_at.elapsed()));
            }
        }
    }
}

/// Checks whether the ensemble can commit a write, without changing any key. The write is a request
/// to delete the root. It is committed like any other write, but has no effect, because the root
/// cannot be deleted.
fn try_write(client: &mut Client) -> Result<(), ClientError> {
    match client.delete(&Path::root(), false) {
        Ok(_) | Err(ClientError::Rejected(RejectReason::Root)) => Ok(()),
        Err(error) => Err(error),
    }
}
