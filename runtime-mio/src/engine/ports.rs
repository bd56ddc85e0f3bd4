//! The ports on which a node listens. A new port needs a row in [`PORT_SPECS`], an address in the
//! configuration, and a handler in the event loop's `PortHandlers`.

use crate::config::ServerConfig;
use crate::net::PortClass;
use mio::Token;
use zabkeeper_core::types::ConnId;
use zabkeeper_core::zab::Member;

/// All ports, in the order in which each loop iteration serves them.
pub(crate) static PORT_SPECS: [PortSpec; 5] = [
    PortSpec {
        port: Port::Election,
        config_key: "ElectionAddr",
        purpose: "election, UDP",
        configured_addr: Some(|_, own| own.election_addr()),
        has_own_handler: true,
        class: PortClass::Nodes,
        max_accepts_per_iteration: 0,
    },
    PortSpec {
        port: Port::Messages,
        config_key: "MessageAddr",
        purpose: "messages",
        configured_addr: Some(|_, own| own.message_addr()),
        has_own_handler: true,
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
        configured_addr: Some(|config, _| &config.request_addr),
        has_own_handler: true,
        class: PortClass::Clients,
        max_accepts_per_iteration: 64,
    },
    PortSpec {
        port: Port::ZooKeeper,
        config_key: "ZooKeeperAddr",
        purpose: "ZooKeeper",
        configured_addr: None,
        has_own_handler: false,
        class: PortClass::Clients,
        max_accepts_per_iteration: 64,
    },
    PortSpec {
        port: Port::ZooKeeperTls,
        config_key: "ZooKeeper.Tls.Addr",
        purpose: "ZooKeeper with TLS",
        configured_addr: None,
        has_own_handler: false,
        class: PortClass::Clients,
        max_accepts_per_iteration: 64,
    },
];

/// A port. The value is its index in [`PORT_SPECS`].
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub(crate) enum Port {
    Election,
    Messages,
    Requests,
    ZooKeeper,
    ZooKeeperTls,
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
    /// `None` for an optional port, which has a configuration of its own.
    pub(crate) configured_addr: Option<AddressGetter>,
    /// False if the port passes its connections to the handler of another port.
    pub(crate) has_own_handler: bool,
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

const _: () =
    assert!(PORT_SPECS.len() < WAKER_TOKEN.0 >> CONN_ID_BITS, "the last number is the waker's");

impl Port {
    pub(crate) fn spec(self) -> &'static PortSpec {
        let [election, messages, requests, zookeeper, zookeeper_tls] = &PORT_SPECS;
        match self {
            Self::Election => election,
            Self::Messages => messages,
            Self::Requests => requests,
            Self::ZooKeeper => zookeeper,
            Self::ZooKeeperTls => zookeeper_tls,
        }
    }

    pub(crate) const fn is_zookeeper(self) -> bool {
        matches!(self, Self::ZooKeeper | Self::ZooKeeperTls)
    }

    /// The token of a connection, or of the port itself.
    #[allow(clippy::cast_possible_truncation, reason = "connections are numbered far below 2^61")]
    pub(crate) const fn token(self, conn: ConnId) -> Token {
        Token((self as usize) << CONN_ID_BITS | conn.get() as usize)
    }
}

/// One port for each handler, so that each handler is served once per loop iteration.
pub(crate) fn handler_specs() -> impl Iterator<Item = &'static PortSpec> {
    PORT_SPECS.iter().filter(|spec| spec.has_own_handler)
}

/// The port and the connection to which a token belongs. `None` for the waker.
pub(crate) fn decode_token(token: Token) -> Option<(&'static PortSpec, ConnId)> {
    let conn = token.0 & !(usize::MAX << CONN_ID_BITS);
    Some((PORT_SPECS.get(token.0 >> CONN_ID_BITS)?, ConnId::new(conn as u64)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn token_round_trips_port_and_connection() {
        for (index, spec) in PORT_SPECS.iter().enumerate() {
            assert_eq!(spec.port as usize, index, "{}", spec.config_key);
            for conn in [0, 1, (1 << 61) - 1].map(ConnId::new) {
                let (decoded_spec, decoded_conn) = decode_token(spec.port.token(conn)).unwrap();
                assert_eq!((decoded_spec.port, decoded_conn), (spec.port, conn));
            }
        }
        assert!(decode_token(WAKER_TOKEN).is_none());
    }
}
