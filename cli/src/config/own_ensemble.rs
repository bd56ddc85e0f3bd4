//! Recognises the nodes of the ensemble that a `zoo.cfg` describes.
//!
//! That file does not name the native port, so a node of another ensemble may have it.

use super::drop_in::{client_port_in, origin_of, read_members};
use super::server_config::{ZkServerConfig, is_zoo_cfg};
use crate::exit::Failure;
use crate::files::fence::Fence;
use std::path::Path;
use zabkeeper_client::parts::Connector;
use zabkeeper_core::zab::Status;
use zabkeeper_server::takeover;

#[derive(Clone)]
pub(crate) struct OwnEnsemble {
    file: String,
    origin: String,
    /// Empty for a single server, whose ports for other nodes are not in the file either.
    quorum_addrs: Vec<String>,
    /// False if this machine's directories show that no node has ever replaced the server.
    may_be_replaced: bool,
}

impl OwnEnsemble {
    /// `None` for JSON, which has the addresses that its author means.
    pub(crate) fn of(path: &Path) -> Result<Option<Self>, Failure> {
        if !is_zoo_cfg(path) {
            return Ok(None);
        }
        let server = ZkServerConfig::read(path).map_err(Failure::usage)?;
        let members = read_members(&server).map_err(Failure::usage)?;
        let layout = server.layout().map_err(Failure::usage)?;
        let lines = layout.servers.iter().filter(|_| layout.servers.len() > 1);
        let lines = lines.filter(|line| !line.host.is_wildcard());
        let fence = Fence::new(&layout.data_dir, &layout.log_dir);
        Ok(Some(Self {
            file: path.display().to_string(),
            origin: origin_of(&server, &members),
            quorum_addrs: lines.map(|it| format!("{}:{}", it.host, it.quorum_port)).collect(),
            may_be_replaced: fence.exists().unwrap_or(true)
                || layout.node_dir.try_exists().unwrap_or(true),
        }))
    }

    /// Makes the clients of `connector` skip all other nodes.
    pub(crate) fn restrict(self, connector: Connector) -> Connector {
        connector.with_node_filter(move |status, report| self.check(status, report))
    }

    /// The client port decides, because a command may see `dataDir` under another path. Nodes do
    /// not report a TLS port, so a server that has no other must show that it was replaced.
    fn has_origin(&self, origin: &str) -> bool {
        let port = client_port_in(origin);
        port == client_port_in(&self.origin)
            && (port.is_some() || self.may_be_replaced || origin == self.origin)
    }

    /// `report` is the node's report on its `zoo.cfg`.
    pub(crate) fn check(&self, status: &Status, report: &str) -> Result<(), String> {
        let origin = takeover::origin_in(report);
        let addrs = || status.membership.members().values().map(|member| member.message_addr());
        let is_own = origin.as_deref().is_some_and(|origin| self.has_origin(origin))
            || self.quorum_addrs.iter().any(|own| addrs().any(|it| it.eq_ignore_ascii_case(own)))
            // A node that runs from JSON reports no origin.
            || origin.is_none() && self.quorum_addrs.is_empty() && self.may_be_replaced;
        if is_own {
            return Ok(());
        }
        Err(format!(
            "the node there does not run from {}{}. Give each ensemble on a machine its own \
             zabkeeper.requestPort, or name the node with --endpoints or --admin",
            self.file,
            origin.map_or(String::new(), |origin| format!(", but has the {origin}"))
        ))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn data_dir_matters_only_without_a_plain_port_and_without_signs_of_a_node() {
        let matches = |own_port, may_be_replaced, origin| {
            let ensemble = OwnEnsemble {
                file: "zoo.cfg".to_owned(),
                origin: format!("client port {own_port} and dataDir /a"),
                quorum_addrs: Vec::new(),
                may_be_replaced,
            };
            ensemble.has_origin(origin)
        };
        assert!(matches("2181", false, "client port 2181 and dataDir /b"));
        assert!(!matches("2181", true, "client port 21810 and dataDir /a"));
        assert!(!matches("none", true, "client port 2181 and dataDir /a"));
        assert!(matches("none", true, "client port none and dataDir /b"));
        assert!(matches("none", false, "client port none and dataDir /a"));
        assert!(!matches("none", false, "client port none and dataDir /b"));
    }
}
