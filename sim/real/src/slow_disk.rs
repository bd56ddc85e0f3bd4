//! Slow disks. A small library delays each flush by the time that is specified in a file. The
//! library is compiled at the start of a run, and preloaded into the daemons.

use crate::link_conditions::NODE_COUNT;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

const PRELOAD_LIBRARY_SOURCE: &str = include_str!("slow_disk.c");

/// The preloaded library, and the directory with a file for each node. Each file contains the delay
/// of the node's flushes.
pub(crate) struct SlowDisks {
    library: PathBuf,
    dir: PathBuf,
}

impl SlowDisks {
    /// Compiles the library in `dir`. If this fails, prints the reason and returns `None`.
    pub(crate) fn new(dir: &Path) -> Option<Self> {
        let source = dir.join("slow_disk.c");
        let library = dir.join("slow_disk.so");
        let compile = || {
            fs::write(&source, PRELOAD_LIBRARY_SOURCE).map_err(|error| error.to_string())?;
            let mut cc = Command::new("cc");
            cc.args(["-shared", "-fPIC", "-O1", "-o"]).arg(&library).arg(&source).arg("-ldl");
            let output = cc.output().map_err(|error| format!("cc cannot be run ({error})"))?;
            if output.status.success() {
                Ok(())
            } else {
                Err(String::from_utf8_lossy(&output.stderr).trim().to_string())
            }
        };
        match compile() {
            Ok(()) => Some(Self { library, dir: dir.to_path_buf() }),
            Err(reason) => {
                println!("without slow disks: {reason}");
                None
            }
        }
    }

    /// Sets environment variables of a daemon, so that its disk can be slowed down later.
    pub(crate) fn configure_command(&self, node: usize, command: &mut Command) {
        command.env("LD_PRELOAD", &self.library).env("SLOW_DISK", self.delay_file(node));
    }

    /// Delays each flush of a node by `delay`, until the delay is changed.
    pub(crate) fn set_delay(&self, node: usize, delay: Duration) -> std::io::Result<()> {
        fs::write(self.delay_file(node), delay.as_micros().to_string())
    }

    /// Returns the delay that is added to each flush on the slowest disk.
    pub(crate) fn max_delay(&self) -> Duration {
        let delay = |node| fs::read_to_string(self.delay_file(node)).ok()?.trim().parse().ok();
        Duration::from_micros((0..NODE_COUNT).filter_map(delay).max().unwrap_or(0))
    }

    /// Ends the slowdown of all disks.
    pub(crate) fn clear_delays(&self) {
        (0..NODE_COUNT).for_each(|node| _ = fs::remove_file(self.delay_file(node)));
    }

    fn delay_file(&self, node: usize) -> PathBuf {
        self.dir.join(format!("n{}.delay", node + 1))
    }
}
