//! The parser of configuration files, with which `zabkeeper-server` reads its own fields.

pub use super::file::{
    parse_json, parse_patched_root, parse_root, read_config, resolve_path_field,
};
pub use super::json::{JsonValue, ObjectFields};
pub use super::request_hosts::{HostPattern, take_request_hosts};
pub use super::server::ParsedNode;
pub use super::settings::MIN_CLIENT_MEMORY_BYTES;
pub use super::tls::{RELOAD_MILLIS, take_path, take_tls};
