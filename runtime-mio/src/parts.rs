//! The parts of the engine from which `zabkeeper-server` builds its node. They can change in any
//! release.
//!
//! A node is made in three steps: [`BoundNode`] has its sockets, [`prepare_node`] opens its disk and
//! builds its [`Frontend`], and [`spawn_node`] runs it.

pub use crate::engine::address_change::{read_addresses, save_addresses};
pub use crate::engine::bound_node::BoundNode;
pub use crate::engine::default_dir::check_default_dir;
pub use crate::engine::diagnostics::gate::ready_future_voters;
pub use crate::engine::frontend::{AppContext, Frontend};
pub use crate::engine::frontend_port::FrontendPort;
pub use crate::engine::handle::{EngineHandle, EngineRequest, INBOX_CAPACITY, NotRunningError};
pub use crate::engine::join::identity::remove_id_files;
pub use crate::engine::join::listener::{JoinListener, PING, PONG, Standby};
pub use crate::engine::join::{Admission, JoiningNode};
pub use crate::engine::monitoring::details::status_details;
pub use crate::engine::monitoring::disk_space::DiskSpace;
pub use crate::engine::monitoring::observation::{LogLine, Observation};
pub use crate::engine::monitoring::prometheus::{render_metrics, render_starting};
pub use crate::engine::monitoring::role_name::role_name;
pub use crate::engine::operator;
pub use crate::engine::operator::RejectionResult;
pub use crate::engine::peer_policy::PeerPolicy;
pub use crate::engine::port_handler::PortHandler;
pub use crate::engine::ports::Port;
pub use crate::engine::protocol_error::ProtocolError;
pub use crate::engine::resources::{default_tree_bytes, fit_log_to_host, max_tree_bytes};
pub use crate::engine::sockets::{ACCEPT_BACKLOG, Sockets, bind_listener, listen_dual_stack};
pub use crate::engine::start::{
    FrontendSetup, PreparedNode, StartOptions, bootstrap_config_for_data, check_first_start,
    load_state, prepare_node, spawn_node,
};
pub use crate::engine::thread::NodeThread;
pub use crate::event_log::audit_limiter::{AUDIT_SUMMARY_INTERVAL, AuditLimiter, Suppressed};
pub use crate::memory::{
    available_memory_bytes, client_share_bytes, default_budget_bytes, memory_limit_bytes,
    used_memory_bytes,
};
pub use crate::net::exchange_with_peer;
pub use crate::reload::{ReloadFailures, Reminder, spawn_reloader};
