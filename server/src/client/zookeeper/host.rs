//! What the four-letter words report about the machine and the process.

use rustix::process::{Resource, getrlimit};
use std::cell::Cell;
use std::ffi::CStr;
use std::{env, fs};
use zabkeeper_core::types::{Instant, Micros};
use zabkeeper_zookeeper::words::Environment;

/// Counting 10,000 descriptors takes milliseconds, so a count is reused for this time.
const DESCRIPTOR_COUNT_TTL: Micros = Micros::millis(1_000);

pub(super) struct Host {
    pub(super) environment: Environment,
    pub(super) max_descriptors: u64,
    last_descriptor_count: Cell<Option<(Instant, usize)>>,
}

impl Host {
    pub(super) fn inspect() -> Self {
        let system = rustix::system::uname();
        let to_text = |text: &CStr| text.to_string_lossy().into_owned();
        let environment = Environment {
            host_name: to_text(system.nodename()),
            os_name: to_text(system.sysname()),
            os_arch: to_text(system.machine()),
            os_version: to_text(system.release()),
            user_name: env::var("USER").unwrap_or_default(),
            user_home: env::var("HOME").unwrap_or_default(),
            working_dir: env::current_dir().unwrap_or_default().display().to_string(),
        };
        // Agents parse the limit as a signed number.
        let max_descriptors = getrlimit(Resource::Nofile).current.unwrap_or(i64::MAX as u64);
        Self { environment, max_descriptors, last_descriptor_count: Cell::new(None) }
    }

    pub(super) fn open_descriptors(&self, now: Instant) -> usize {
        if let Some((counted_at, count)) = self.last_descriptor_count.get()
            && now.since(counted_at) < DESCRIPTOR_COUNT_TTL
        {
            return count;
        }
        let count = match fs::read_dir("/dev/fd") {
            // One of the entries is the directory itself.
            Ok(entries) => entries.count().saturating_sub(1),
            Err(error) if error.raw_os_error() == Some(libc::EMFILE) => {
                usize::try_from(self.max_descriptors).unwrap_or(usize::MAX)
            }
            Err(_) => 0,
        };
        self.last_descriptor_count.set(Some((now, count)));
        count
    }
}
