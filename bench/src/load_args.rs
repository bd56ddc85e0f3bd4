//! Options for a load, and its measurement.

use clap::Args;
use serde_json::Value;
use std::error::Error;
use std::time::Duration;
use std::{fs, thread};
use zabkeeper_load::{Driver, Engine, MeasurementTiming, NodeProcess};

/// Result whose error is a message for the user.
pub(crate) type AnyResult<T> = Result<T, Box<dyn Error + Send + Sync>>;

/// Options for the load.
#[derive(Args, Clone, Debug)]
pub(crate) struct LoadArgs {
    /// Duration of the measurement
    #[arg(long, value_name = "SECONDS", default_value_t = 10.0)]
    seconds: f64,
    /// Measure longer if fewer requests have succeeded
    #[arg(long, value_name = "N", default_value_t = 0)]
    min_requests: u64,
    /// Duration of the load before the measurement
    #[arg(long, value_name = "SECONDS", default_value_t = 2.0)]
    warmup: f64,
    /// Processes of the nodes, whose CPU time, memory and disk writes are reported
    #[arg(long, value_name = "PID,...", value_delimiter = ',')]
    pids: Vec<u32>,
}

impl LoadArgs {
    pub(crate) fn measure<D: Driver>(
        &self,
        engine: &mut Engine<D>,
        requests_per_second: Option<u32>,
    ) -> AnyResult<Value> {
        let timing = MeasurementTiming {
            requests_per_second,
            warmup: Duration::try_from_secs_f64(self.warmup)?,
            duration: Duration::try_from_secs_f64(self.seconds)?,
        };
        let nodes = self.pids.iter().map(|&pid| NodeProcess { name: pid.to_string(), pid });
        let (pids, warmup) = (self.pids.clone(), timing.warmup);
        let after_warmup = thread::spawn(move || {
            thread::sleep(warmup);
            written_bytes(&pids)
        });
        let measurement = engine.measure_at_least(
            self.min_requests,
            &timing,
            &nodes.collect::<Vec<_>>(),
            &|_| (),
        )?;
        let mut fields = measurement.to_json();
        fields.insert("broken_connections".to_owned(), engine.broken_conn_count().into());
        if let (Ok(Some(before)), Some(after)) = (after_warmup.join(), written_bytes(&self.pids)) {
            fields.insert("disk_bytes".to_owned(), after.saturating_sub(before).into());
        }
        Ok(fields.into())
    }
}

/// The bytes that these processes have written to disks. `None` if the kernel does not tell.
fn written_bytes(pids: &[u32]) -> Option<u64> {
    let of_process = |pid| {
        let text = fs::read_to_string(format!("/proc/{pid}/io")).ok()?;
        text.lines().find_map(|line| line.strip_prefix("write_bytes: "))?.parse::<u64>().ok()
    };
    pids.iter().map(of_process).sum()
}
