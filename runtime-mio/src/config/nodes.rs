//! The fields `Host` and `Peer` of a server's configuration file.

use super::address::{take_address, take_request_addr};
use super::error::{ConfigError, ConfigErrorKind};
use super::fields::{HOST_FIELDS, PEER_FIELDS};
use super::json::{JsonValue, ObjectFields};
use std::collections::BTreeMap;
use std::net::IpAddr;
use zabkeeper_core::types::NodeId;
use zabkeeper_core::zab::{MAX_MEMBERS, Member, Membership};

/// A node in the configuration file.
pub(super) struct NodeEntry {
    json_path: String,
    id: Option<u64>,
    election_addr: String,
    message_addr: String,
    pub request_addr: Option<String>,
    pub(super) has_wildcard_request_addr: bool,
}

impl NodeEntry {
    pub(super) fn parse_host(
        file: &str,
        json: JsonValue,
    ) -> Result<(Self, Option<IpAddr>), ConfigError> {
        let mut fields = ObjectFields::new(file, "Host", json, &HOST_FIELDS)?;
        let listen_ip = match fields.take_string("ListenIp")? {
            None => None,
            Some(text) => Some(text.parse().map_err(|_| {
                let why = "it must be an IP address, such as \"0.0.0.0\"";
                fields.error("ListenIp", ConfigErrorKind::Address { text, why })
            })?),
        };
        Ok((Self::from_fields("Host", fields)?, listen_ip))
    }

    fn parse_peer(file: &str, index: usize, json: JsonValue) -> Result<Self, ConfigError> {
        let json_path = format!("Peer[{index}]");
        let fields = ObjectFields::new(file, &json_path, json, &PEER_FIELDS)?;
        Self::from_fields(&json_path, fields)
    }

    fn from_fields(json_path: &str, mut fields: ObjectFields<'_>) -> Result<Self, ConfigError> {
        let election_addr = take_address(&mut fields, "ElectionAddr")?.ok_or_else(|| {
            fields.error(
                "ElectionAddr",
                ConfigErrorKind::Missing("it is the UDP address for elections"),
            )
        })?;
        // The field stays, because a wildcard in `RequestAddr` needs its host.
        let message_addr = take_address(&mut fields.clone(), "MessageAddr")?.ok_or_else(|| {
            fields.error(
                "MessageAddr",
                ConfigErrorKind::Missing("it is the TCP address for messages between nodes"),
            )
        })?;
        let request_addr = take_request_addr(&mut fields)?;
        let has_wildcard_request_addr = request_addr.as_ref().is_some_and(|addr| addr.is_wildcard);
        let request_addr = request_addr.map(|addr| addr.advertised);
        if request_addr.as_ref() == Some(&message_addr) {
            let message =
                format!("{message_addr} is the MessageAddr too; every port needs its own number");
            return Err(fields.error("RequestAddr", ConfigErrorKind::Contradiction(message)));
        }
        Ok(Self {
            json_path: json_path.to_owned(),
            id: fields.take_number("Id", 1..=u64::from(u32::MAX))?,
            election_addr,
            message_addr,
            request_addr,
            has_wildcard_request_addr,
        })
    }
}

/// Determines the members of the ensemble, and which of them is this node.
pub(super) fn build_membership(
    file: &str,
    host: NodeEntry,
    peers: Vec<JsonValue>,
) -> Result<(NodeId, Membership), ConfigError> {
    let own_election_addr = host.election_addr.clone();
    let mut nodes = vec![host];
    for (index, json) in peers.into_iter().enumerate() {
        add_node(file, &mut nodes, NodeEntry::parse_peer(file, index, json)?)?;
        if nodes.len() > MAX_MEMBERS {
            let message = format!("an ensemble has at most {MAX_MEMBERS} nodes; list 3 or 5");
            return Err(ConfigError::new(file, "Peer", ConfigErrorKind::Contradiction(message)));
        }
    }
    let count_with_id = nodes.iter().filter(|node| node.id.is_some()).count();
    if count_with_id != 0 && count_with_id != nodes.len() {
        let without_id = nodes.iter().find(|node| node.id.is_none());
        let field = without_id.map_or_else(String::new, |node| format!("{}.Id", node.json_path));
        let message =
            ConfigErrorKind::Missing("give an Id to Host and to every Peer, or to none of them");
        return Err(ConfigError::new(file, &field, message));
    }
    nodes.sort_by(|a, b| (a.id, &a.election_addr).cmp(&(b.id, &b.election_addr)));
    let mut members = BTreeMap::new();
    let mut node = None;
    for (index, host) in nodes.into_iter().enumerate() {
        let raw_id = match host.id {
            Some(id) => id,
            None => index as u64 + 1,
        };
        let id = NodeId::new(u32::try_from(raw_id).unwrap_or(u32::MAX));
        if host.election_addr == own_election_addr {
            node = Some(id);
        }
        let member = Member::initial(host.election_addr, host.message_addr);
        if members.insert(id, member).is_some() {
            let message = format!("another node has the Id {id} too; every node needs its own");
            let field = format!("{}.Id", host.json_path);
            return Err(ConfigError::new(file, &field, ConfigErrorKind::Contradiction(message)));
        }
    }
    // `node` is always set here, because `nodes` contains this node.
    let node = node.unwrap_or_default();
    Ok((node, Membership::initial(members)))
}

/// Adds a node, unless the list already contains it. Fails if the node conflicts with one in the
/// list, for example because both have the same id.
fn add_node(file: &str, nodes: &mut Vec<NodeEntry>, peer: NodeEntry) -> Result<(), ConfigError> {
    let conflict = |field: &str, message: String| {
        let field = format!("{}.{field}", peer.json_path);
        Err(ConfigError::new(file, &field, ConfigErrorKind::Contradiction(message)))
    };
    for node in nodes.iter_mut() {
        let same_election = node.election_addr == peer.election_addr;
        let same_message = node.message_addr == peer.message_addr;
        if same_election && same_message {
            if node.id.is_some() && peer.id.is_some() && node.id != peer.id {
                let message = format!("{} gives the same node another Id", node.json_path);
                return conflict("Id", message);
            }
            if let (Some(a), Some(b)) = (&node.request_addr, &peer.request_addr)
                && a != b
            {
                let message = format!("{} gives the same node the RequestAddr {a}", node.json_path);
                return conflict("RequestAddr", message);
            }
            node.id = node.id.or(peer.id);
            return Ok(());
        }
        if same_election {
            let json_path = &node.json_path;
            let addr = &node.message_addr;
            let message =
                format!("{json_path} has the same ElectionAddr, but the MessageAddr {addr}");
            return conflict("MessageAddr", message);
        }
        if same_message {
            let json_path = &node.json_path;
            let addr = &node.election_addr;
            let message =
                format!("{json_path} has the same MessageAddr, but the ElectionAddr {addr}");
            return conflict("ElectionAddr", message);
        }
        if peer.id.is_some() && node.id == peer.id {
            let message = format!("{} has the same Id; every node needs its own", node.json_path);
            return conflict("Id", message);
        }
    }
    nodes.push(peer);
    Ok(())
}
