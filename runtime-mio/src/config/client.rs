//! The configuration of a client.

use super::address::take_address;
use super::error::{ConfigError, ConfigErrorKind};
use super::fields::HOST_FIELDS;
use super::file::{parse_root, read_config};
use super::json::ObjectFields;
use std::collections::BTreeSet;
use std::path::Path;

/// The configuration of a client: the addresses of the nodes, in the order of the file.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ClientConfig {
    /// The addresses at which nodes serve clients, as `host:port`. There is at least one.
    pub endpoints: Vec<String>,
    /// Number of nodes in the file that have no client address. A server's file need not contain
    /// the client addresses of other nodes.
    pub silent: usize,
}

impl ClientConfig {
    /// Reads a client's configuration file: `{"Peer": [{"RequestAddr": "host:port"}, ...]}`. A
    /// server's file is accepted, too.
    pub fn load(path: &Path) -> Result<Self, ConfigError> {
        Self::parse(&path.display().to_string(), &read_config(path)?)
    }

    /// Parses the text of a client's configuration file. `file` is its name in error messages. A
    /// server's configuration is accepted, too, even if some of its nodes have no client address.
    pub fn parse(file: &str, text: &str) -> Result<Self, ConfigError> {
        let mut root = parse_root(file, text)?;
        let host = root.take("Host");
        let is_server_file = host.is_some();
        let peers = root.take_list("Peer")?.unwrap_or_default();
        let peers = peers.into_iter().enumerate();
        let peers = peers.map(|(index, json)| (format!("Peer[{index}]"), json));
        let nodes = host.into_iter().map(|json| ("Host".to_owned(), json)).chain(peers);
        let missing_hint = "a client needs {\"Peer\": [{\"RequestAddr\": \"host:port\"}, ...]}";
        let mut endpoints = Vec::new();
        let mut nodes_without_address = 0;
        let mut listed = BTreeSet::new();
        for (json_path, json) in nodes {
            let mut node = ObjectFields::new(file, &json_path, json, &HOST_FIELDS)?;
            match take_address(&mut node, "RequestAddr")? {
                Some(addr) if !listed.insert(addr.clone()) => {}
                Some(addr) => endpoints.push(addr),
                None if is_server_file => nodes_without_address += 1,
                None => {
                    return Err(node.error("RequestAddr", ConfigErrorKind::Missing(missing_hint)));
                }
            }
        }
        if endpoints.is_empty() {
            Err(root.error("Peer", ConfigErrorKind::Missing(missing_hint)))
        } else {
            Ok(Self { endpoints, silent: nodes_without_address })
        }
    }
}
