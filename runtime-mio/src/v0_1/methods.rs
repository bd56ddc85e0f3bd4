//! The former names of public methods.

use crate::backup::{
    BackupHeader, BackupReader, BackupWriter, EnsembleRecovery, RecoveryError, RestoredEnsemble,
    StoppedNode, StoppedNodeError, StoredKeys,
};
use crate::config::{AdminConfig, ConfigError, ServerConfig};
use crate::engine::start_error::StartError;
use crate::metrics::{Counter, DurationHistogram, Gauge, MetricInfo, Metrics, Timer};
use crate::storage::fs::JournalFs;
use crate::storage::{
    DiskStorage, Generations, Journal, StorageCompletion, StorageFailure, StorageHandle,
};
use std::io::{self, Read};
use std::path::Path;
use zabkeeper_core::types::{Digest, NodeId, Revision};
use zabkeeper_core::zab::{Position, Retention, SnapshotItem};

impl AdminConfig {
    #[doc(hidden)]
    #[deprecated = "renamed to `load_with_default_addr`"]
    pub fn load_with(path: &Path, addr: Option<&str>) -> Result<Option<Self>, ConfigError> {
        Self::load_with_default_addr(path, addr)
    }
}

impl BackupHeader {
    #[doc(hidden)]
    #[deprecated = "renamed to `for_stopped_node`"]
    pub fn of_stopped(node: &StoppedNode, digest: Digest) -> Self {
        Self::for_stopped_node(node, digest)
    }
}

impl<R: Read> BackupReader<R> {
    #[doc(hidden)]
    #[deprecated = "renamed to `header`"]
    pub const fn head(&self) -> &BackupHeader {
        self.header()
    }
}

impl BackupWriter {
    #[doc(hidden)]
    #[deprecated = "renamed to `encode_header`"]
    pub fn head(&mut self, header: &BackupHeader) -> Vec<u8> {
        self.encode_header(header)
    }

    #[doc(hidden)]
    #[deprecated = "renamed to `encode_elements`"]
    pub fn elements(&mut self, items: &[SnapshotItem]) -> Vec<u8> {
        self.encode_elements(items)
    }

    #[doc(hidden)]
    #[deprecated = "renamed to `encode_trailer`"]
    pub fn end(&mut self) -> Vec<u8> {
        self.encode_trailer()
    }
}

impl<F: JournalFs> DiskStorage<F> {
    #[doc(hidden)]
    #[deprecated = "renamed to `generations`"]
    pub fn states(&mut self) -> &mut Generations {
        self.generations()
    }
}

impl EnsembleRecovery {
    #[doc(hidden)]
    #[deprecated = "renamed to `from_dirs`"]
    pub fn compare<P: AsRef<Path>>(dirs: &[P]) -> Result<Self, RecoveryError> {
        Self::from_dirs(dirs)
    }

    #[doc(hidden)]
    #[deprecated = "renamed to `committed_revision`"]
    pub fn committed(&self) -> Revision {
        self.committed_revision()
    }

    #[doc(hidden)]
    #[deprecated = "renamed to `missing_nodes`"]
    pub fn missing(&self) -> Vec<NodeId> {
        self.missing_nodes()
    }

    #[doc(hidden)]
    #[deprecated = "renamed to `newest_node`"]
    pub const fn newest(&self) -> &StoppedNode {
        self.newest_node()
    }

    #[doc(hidden)]
    #[deprecated = "renamed to `check_preconditions`"]
    pub fn check(&self, config: &ServerConfig) -> Result<(), RecoveryError> {
        self.check_preconditions(config)
    }

    #[doc(hidden)]
    #[deprecated = "renamed to `create_data_dir`"]
    pub fn create(&self, config: &ServerConfig) -> Result<RestoredEnsemble, RecoveryError> {
        self.create_data_dir(config)
    }
}

impl Generations {
    #[doc(hidden)]
    #[deprecated = "renamed to `stage_part`"]
    pub fn stage(&mut self, snapshot_id: u64, items: &[SnapshotItem]) -> Result<u64, String> {
        self.stage_part(snapshot_id, items)
    }

    #[doc(hidden)]
    #[deprecated = "renamed to `begin_snapshot`"]
    pub fn stage_open(&mut self, snapshot_id: u64) -> Result<(), String> {
        self.begin_snapshot(snapshot_id)
    }

    #[doc(hidden)]
    #[deprecated = "renamed to `discard_snapshot`"]
    pub fn stage_drop(&mut self, snapshot_id: u64) {
        self.discard_snapshot(snapshot_id)
    }

    #[doc(hidden)]
    #[deprecated = "renamed to `seal_snapshot`"]
    pub fn seal(&mut self, snapshot_id: u64, at: Position, digest: Digest) -> Result<(), String> {
        self.seal_snapshot(snapshot_id, at, digest)
    }

    #[doc(hidden)]
    #[deprecated = "renamed to `adopt_snapshot`"]
    pub fn adopt(&mut self, snapshot_id: u64) -> Result<u64, String> {
        self.adopt_snapshot(snapshot_id)
    }

    #[doc(hidden)]
    #[deprecated = "renamed to `remove_older_than`"]
    pub fn retire(&mut self, current: u64) {
        self.remove_older_than(current)
    }

    #[doc(hidden)]
    #[deprecated = "renamed to `compact_step`"]
    pub fn fold(&mut self) -> Result<bool, StorageFailure> {
        self.compact_step()
    }
}

impl<F: JournalFs> Journal<F> {
    #[doc(hidden)]
    #[deprecated = "renamed to `set_retention`"]
    pub fn keep(&mut self, retention: Retention) {
        self.set_retention(retention)
    }

    #[doc(hidden)]
    #[deprecated = "renamed to `archive_old_segments`"]
    pub fn trim(&mut self) -> io::Result<()> {
        self.archive_old_segments()
    }

    #[doc(hidden)]
    #[deprecated = "renamed to `unflushed_bytes`"]
    pub fn unflushed(&self) -> usize {
        self.unflushed_bytes()
    }
}

impl Metrics {
    #[doc(hidden)]
    #[deprecated = "renamed to `histogram`"]
    pub fn spans(&self, span: Timer) -> DurationHistogram {
        self.histogram(span)
    }

    #[doc(hidden)]
    #[deprecated = "renamed to `record_dropped_log_lines`"]
    pub fn lost_lines(&self, lines: u64) {
        self.record_dropped_log_lines(lines)
    }
}

impl ServerConfig {
    #[doc(hidden)]
    #[deprecated = "renamed to `normalize_node_address`"]
    pub fn node_address(text: &str) -> Result<String, &'static str> {
        Self::normalize_node_address(text)
    }
}

impl StartError {
    #[doc(hidden)]
    #[deprecated = "renamed to `is_transient`"]
    pub fn may_pass(&self) -> bool {
        self.is_transient()
    }
}

impl StoppedNode {
    #[doc(hidden)]
    #[deprecated = "renamed to `committed_revision`"]
    pub fn committed(&self) -> Revision {
        self.committed_revision()
    }

    #[doc(hidden)]
    #[deprecated = "renamed to `read_keys`"]
    pub fn keys(&self) -> Result<StoredKeys, StoppedNodeError> {
        self.read_keys()
    }

    #[doc(hidden)]
    #[deprecated = "renamed to `last_position`"]
    pub fn last(&self) -> Position {
        self.last_position()
    }
}

impl StorageHandle {
    #[doc(hidden)]
    #[deprecated = "renamed to `take_completions`"]
    pub fn completions(&self) -> Vec<StorageCompletion> {
        self.take_completions()
    }
}

impl Counter {
    #[doc(hidden)]
    #[deprecated = "renamed to `info`"]
    pub const fn meaning(self) -> &'static MetricInfo {
        self.info()
    }
}

impl Gauge {
    #[doc(hidden)]
    #[deprecated = "renamed to `info`"]
    pub const fn meaning(self) -> &'static MetricInfo {
        self.info()
    }
}

impl Timer {
    #[doc(hidden)]
    #[deprecated = "renamed to `info`"]
    pub const fn meaning(self) -> &'static MetricInfo {
        self.info()
    }
}
