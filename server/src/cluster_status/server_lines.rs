//! What the nodes that run from `zoo.cfg` say about the lines `server.N`.

use super::reports::newest_status;
use super::summary::ClusterStatus;
use serde::Deserialize;
use std::time::Duration;
use zabkeeper_client::parts::Connector;
use zabkeeper_core::types::NodeId;
use zabkeeper_proto::client::{ClientRequest, encode_request};
use zabkeeper_proto::frame::Kind;
use zabkeeper_proto::{StatusDetails, decode_status_details};
use zabkeeper_tree::api::{Op, OperatorRequest};

/// The part of a node's report that is meant for operators.
#[derive(Deserialize, Default)]
struct Report {
    warnings: Vec<String>,
}

impl ClusterStatus {
    /// The name of a member in `zoo.cfg`, such as `server.2`.
    pub fn server_name(&self, node: NodeId) -> Option<&str> {
        let status = self.leader().or_else(|| newest_status(&self.reports))?;
        status.membership.members().get(&node)?.server_name()
    }
}

pub(super) fn warnings(details: &StatusDetails) -> Vec<String> {
    serde_json::from_str::<Report>(&details.takeover_report).unwrap_or_default().warnings
}

/// Why the node at `addr` has not been added yet, if it says so.
pub(super) fn ask_waiting_node(
    connector: &Connector,
    addr: &str,
    timeout: Duration,
) -> Option<String> {
    let mut request = Vec::new();
    let op = Op::Operator(Box::new(OperatorRequest::Identify));
    let timeout_ms = timeout.as_millis() as u32;
    encode_request(&ClientRequest { id: 1, timeout_ms, op }, &mut request);
    let mut conn = connector.connect(addr, timeout).ok()?;
    let (_, details) = conn.exchange(&request, Kind::Reply, timeout, decode_status_details).ok()?;
    warnings(&details).pop()
}
