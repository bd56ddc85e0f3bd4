//! The configuration of a [`Server`](crate::Server). It has the fields that
//! [every node](zabkeeper_runtime_mio::config) has, and these:
//!
//! - `AdminAddr`, `AdminTokenFile`, `AdminKeyApi` and `AdminHostNames`: see [`AdminConfig`].
//! - `ZooKeeperAddr` and `ZooKeeper`: see [`ZooKeeperConfig`].
//! - `History`, with `Hours`, `Bytes` and `Dir`: records all changes, for `zabkeeper history`.
//! - `AnonymousAccess`: whether a client without a certificate or token may use the keys.

mod admin;
mod anonymous;
mod history;
pub(crate) mod sasl_users;
mod server;
mod translated;
mod zookeeper;

pub use crate::tls::{ZooKeeperCertificate, ZooKeeperTlsConfig, other_hosts_warning};
pub use admin::{AdminConfig, parse_listen_address};
pub(crate) use anonymous::AnonymousAccess;
#[doc(hidden)]
pub use history::load_history_dir;
pub use server::{Settings, SettingsOverrides};
#[doc(hidden)]
pub use translated::TranslatedConfig;
pub use zabkeeper_zookeeper::words::{UnknownWord, Whitelist};
pub(crate) use zookeeper::MIN_WATCH_BYTES;
pub use zookeeper::ZooKeeperConfig;

#[cfg(test)]
mod tests;
