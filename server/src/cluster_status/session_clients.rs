//! Asks all nodes which of their connections use some sessions.

use super::query::MAX_NODE_TIMEOUT;
use super::reports::{NO_ADDRESS_ERROR, is_same_ensemble};
use super::summary::ClusterStatus;
use std::collections::BTreeMap;
use zabkeeper_client::ClientError;
use zabkeeper_client::parts::Connector;
use zabkeeper_core::types::{NodeId, SessionId};
use zabkeeper_tree::api::{MAX_SESSIONS_PER_LOOKUP, Op, RequestResult, Response, SessionClient};

/// The clients of sessions, as far as their nodes have answered.
#[derive(Debug, Default)]
pub struct SessionClients {
    clients: BTreeMap<SessionId, SessionClient>,
    warnings: Vec<String>,
}

impl SessionClients {
    /// Asks each node of `cluster`, except `own_node`.
    pub fn query(
        cluster: &ClusterStatus,
        connector: &Connector,
        sessions: &[SessionId],
        own_node: Option<NodeId>,
    ) -> Self {
        let mut found = Self::default();
        // Each ensemble uses the same ids for its own sessions.
        if cluster.statuses().any(|a| cluster.statuses().any(|b| !is_same_ensemble(a, b))) {
            found.warn("the nodes", "they belong to different ensembles; see `zabkeeper status`");
            return found;
        }
        for report in cluster.reports() {
            let addr = &report.addr;
            let (node, result) = match &report.said {
                Ok(status) if Some(status.node) == own_node => continue,
                Ok(status) => (Some(status.node), found.query_node(connector, addr, sessions)),
                Err(reason) => (cluster.node_at(addr), Err(reason.clone())),
            };
            if let Err(reason) = result {
                let name = node.map_or_else(|| addr.clone(), |node| format!("{node} ({addr})"));
                found.warn(&name, &reason);
            }
        }
        for node in cluster.missing_members() {
            found.warn(&node.to_string(), NO_ADDRESS_ERROR);
        }
        found
    }

    fn query_node(
        &mut self,
        connector: &Connector,
        addr: &str,
        sessions: &[SessionId],
    ) -> Result<(), String> {
        for chunk in sessions.chunks(MAX_SESSIONS_PER_LOOKUP) {
            let reply =
                connector.request_once(addr, Op::SessionClients(chunk.into()), MAX_NODE_TIMEOUT);
            match reply.map_err(|error| error.to_string())? {
                RequestResult::Done { response: Response::SessionClients(clients), .. } => {
                    self.add(clients);
                }
                RequestResult::Invalid(reason) => return Err(reason),
                RequestResult::Refused(reason) => return Err(ClientError::from(reason).to_string()),
                _ => return Err("its reply makes no sense".into()),
            }
        }
        Ok(())
    }

    /// Of two connections with the same session, keeps the one that was used last.
    pub(crate) fn add(&mut self, clients: Vec<SessionClient>) {
        for client in clients {
            if self.get(client.session).is_none_or(|other| client.idle < other.idle) {
                self.clients.insert(client.session, client);
            }
        }
    }

    pub(crate) fn warn(&mut self, nodes: &str, reason: &str) {
        self.warnings.push(format!("the clients of {nodes} are not shown: {reason}"));
    }

    /// `None` if the client is not connected to a node that has answered.
    pub fn get(&self, session: SessionId) -> Option<&SessionClient> {
        self.clients.get(&session)
    }

    /// One sentence for each node whose clients are unknown.
    pub fn warnings(&self) -> &[String] {
        &self.warnings
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use zabkeeper_core::types::Micros;

    #[test]
    fn the_connection_that_was_used_last_counts() {
        let session = SessionId::new(7);
        let mut found = SessionClients::default();
        for (node, idle_millis) in [(1, 9_000), (2, 20), (3, 4_000)] {
            let mut client =
                SessionClient::new(session, NodeId::new(node), ([10, 0, 0, 7], 1).into());
            client.idle = Micros::millis(idle_millis);
            found.add(vec![client]);
        }
        assert_eq!(found.get(session).unwrap().node, NodeId::new(2));
    }
}
