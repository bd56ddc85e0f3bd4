//! List of all fuzz targets.

mod access_checks;
mod authenticated_datagrams;
mod compression;
mod connection_start;
mod decoders;
mod history_files;
mod jaas_files;
mod key_files;
mod key_stores;
mod state;
mod wire;
mod zookeeper;
mod zookeeper_files;

pub use crate::events::{node_events, reached_transitions};
pub use access_checks::access_checks;
pub use authenticated_datagrams::authenticated_datagrams;
pub use compression::compressed_values;
pub use connection_start::connection_start;
pub use decoders::{configuration, journal_files, journal_records};
pub use history_files::history_files;
pub use jaas_files::jaas_files;
pub use key_files::key_files;
pub use key_stores::key_stores;
pub use state::{snapshots, tree_commands};
pub use wire::{client_frames, datagrams, peer_frames};
pub use zookeeper::{zookeeper_config, zookeeper_packets};
pub use zookeeper_files::{load_zookeeper_files, zookeeper_files};

/// A fuzz target. It takes any bytes, and panics if it finds an error.
pub type FuzzTarget = fn(&[u8]);

/// All fuzz targets with their names.
pub const TARGETS: &[(&str, FuzzTarget)] = &[
    ("datagrams", datagrams),
    ("peer_frames", peer_frames),
    ("client_frames", client_frames),
    ("journal_records", journal_records),
    ("journal_files", journal_files),
    ("configuration", configuration),
    ("snapshots", snapshots),
    ("tree_commands", tree_commands),
    ("node_events", node_events),
    ("zookeeper_packets", zookeeper_packets),
    ("zookeeper_config", zookeeper_config),
    ("zookeeper_files", zookeeper_files),
    ("jaas_files", jaas_files),
    ("connection_start", connection_start),
    ("authenticated_datagrams", authenticated_datagrams),
    ("access_checks", access_checks),
    ("key_files", key_files),
    ("key_stores", key_stores),
    ("history_files", history_files),
    ("compressed_values", compressed_values),
];

/// Finds the fuzz target with this name.
pub fn find_by_name(name: &str) -> Option<FuzzTarget> {
    TARGETS.iter().find(|(target_name, _)| *target_name == name).map(|(_, target)| *target)
}
