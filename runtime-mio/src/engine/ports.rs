//! The ports on which a node listens: the three in [`PORT_SPECS`], which every node has, and those
//! that its frontend adds.

use crate::config::ServerConfig;
use crate::net::PortClass;
use mio::Token;
use zabkeeper_core::types::ConnId;
use zabkeeper_core::zab::Member;

/// The ports of every node, in the order in which each loop iteration serves them.
pub(crate) static PORT_SPECS: [PortSpec; 3] = [
    PortSpec {
        port: Port::Election,
        config_key: "ElectionAddr",
        purpose: "election, UDP",
        configured_addr: |_, own| own.election_addr(),
        class: PortClass::Nodes,
        max_accepts_per_iteration: 0,
    },
    PortSpec {
        port: Port::Messages,
        config_key: "MessageAddr",
        purpose: "messages",
        configured_addr: |_, own| own.message_addr(),
        class: PortClass::Nodes,
        // The number of unidentified connections is limited: beyond the limit, each new connection
        // displaces an older one. Accept only a quarter of the limit per loop iteration, so that a
        // new peer has several loop iterations to identify itself.
        max_accepts_per_iteration: 16,
    },
    PortSpec {
        port: Port::Requests,
        config_key: "RequestAddr",
        purpose: "requests",
        configured_addr: |config, _| &config.request_addr,
        class: PortClass::Clients,
        max_accepts_per_iteration: 64,
    },
];

#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum Port {
    Election,
    Messages,
    Requests,
    /// A [`FrontendPort`](super::frontend_port::FrontendPort), with its index in the frontend's list.
    Frontend(u8),
}

/// Returns a port's address as `host:port`, from the configuration or from the node's own entry in
/// the membership.
type AddressGetter = for<'a> fn(&'a ServerConfig, &'a Member) -> &'a str;

/// The properties of a port.
pub(crate) struct PortSpec {
    pub(crate) port: Port,
    /// The key of the port's address in the configuration.
    pub(crate) config_key: &'static str,
    /// The purpose of the port, as shown in the log.
    pub(crate) purpose: &'static str,
    pub(crate) configured_addr: AddressGetter,
    pub(crate) class: PortClass,
    /// Maximum number of connections accepted per loop iteration. 0 for UDP, which has no
    /// connections.
    pub(crate) max_accepts_per_iteration: usize,
}

/// The connection id that stands for the port itself.
pub(crate) const LISTENER_CONN_ID: ConnId = ConnId::new(0);
/// The token of the waker, with which other threads wake the event loop.
pub(crate) const WAKER_TOKEN: Token = Token(usize::MAX);
/// Number of low bits in a token that contain the connection id. The higher bits contain the port.
const CONN_ID_BITS: u32 = usize::BITS - 3;

/// The last number that these bits can have is the waker's.
pub(super) const MAX_FRONTEND_PORTS: usize = (WAKER_TOKEN.0 >> CONN_ID_BITS) - PORT_SPECS.len();

impl Port {
    /// A frontend's port has the handler and the limits of the native port.
    pub(crate) fn spec(self) -> &'static PortSpec {
        let [election, messages, requests] = &PORT_SPECS;
        match self {
            Self::Election => election,
            Self::Messages => messages,
            Self::Requests | Self::Frontend(_) => requests,
        }
    }

    pub const fn is_frontend(self) -> bool {
        matches!(self, Self::Frontend(_))
    }

    /// The token of a connection, or of the port itself.
    #[allow(clippy::cast_possible_truncation, reason = "connections are numbered far below 2^61")]
    pub const fn token(self, conn: ConnId) -> Token {
        let index = match self {
            Self::Election => 0,
            Self::Messages => 1,
            Self::Requests => 2,
            Self::Frontend(index) => PORT_SPECS.len() + index as usize,
        };
        Token(index << CONN_ID_BITS | conn.get() as usize)
    }
}

/// The port and the connection to which a token belongs. `None` for the waker.
#[allow(clippy::cast_possible_truncation, reason = "the port has three bits")]
pub(crate) fn decode_token(token: Token) -> Option<(Port, ConnId)> {
    let (index, conn) = (token.0 >> CONN_ID_BITS, token.0 & !(usize::MAX << CONN_ID_BITS));
    let port = match index.checked_sub(PORT_SPECS.len()) {
        None => PORT_SPECS.get(index)?.port,
        Some(MAX_FRONTEND_PORTS..) => return None,
        Some(index) => Port::Frontend(index as u8),
    };
    Some((port, ConnId::new(conn as u64)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn token_round_trips_port_and_connection() {
        let frontend_ports = (0..).take(MAX_FRONTEND_PORTS).map(Port::Frontend);
        for port in PORT_SPECS.iter().map(|spec| spec.port).chain(frontend_ports) {
            for conn in [0, 1, (1 << 61) - 1].map(ConnId::new) {
                assert_eq!(decode_token(port.token(conn)), Some((port, conn)));
            }
        }
        assert!(decode_token(WAKER_TOKEN).is_none());
    }
}
