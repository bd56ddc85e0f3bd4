//! The state of the admin port.

use super::access::AccessControl;
use super::budget::KeyBudget;
use super::handshake::HandshakeThread;
use super::history::RateHistory;
use super::lookup::SharedLookup;
use super::node::NodeMonitor;
use super::streams::StreamLimits;
use crate::cluster_status::ClusterStatus;
use std::sync::{Arc, OnceLock};
use tokio::sync::Semaphore;
use zabkeeper_core::zab::Membership;

/// The data that all requests share.
#[derive(Debug)]
pub(super) struct AdminPortState {
    pub node: NodeMonitor,
    pub history: RateHistory,
    pub access: AccessControl,
    /// Empty if neither the configuration nor the attached node has a certificate.
    pub handshakes: OnceLock<HandshakeThread>,
    pub cluster_status: SharedLookup<ClusterStatus>,
    pub leader_members: SharedLookup<Arc<Membership>>,
    pub has_key_api: bool,
    /// One for each connection that sends requests for keys. Without the key API, one for each
    /// running read.
    pub key_slots: Arc<Semaphore>,
    pub key_budget: KeyBudget,
    pub streams: StreamLimits,
}
