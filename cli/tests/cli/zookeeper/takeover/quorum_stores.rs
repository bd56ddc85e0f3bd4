//! The stores of `ssl.quorum.*` in PEM, and what the ports of a node do with a certificate.

use super::machine::Machine;
use crate::support::{Port, own_host};
use crate::zookeeper::tls::pki::{Dialer, KeyStore, SelfSigned};
use std::io::{Read, Write};
use zabkeeper_core::types::NodeId;
use zabkeeper_proto::authenticated::encode_key_exchange;
use zabkeeper_proto::client::{ClientRequest, encode_request};
use zabkeeper_tree::api::{Op, OperatorRequest};

pub(super) const KEY_STORE: &str = "quorum-key.pem";
pub(super) const TRUST_STORE: &str = "quorum-trust.pem";

/// A certificate for the host of the tests' servers. [`Dialer`] needs the second name.
pub(super) fn issue_server(ca: &SelfSigned) -> KeyStore {
    ca.issue("server", &[&own_host().to_string(), "localhost"])
}

pub(super) fn write_key_store(machine: &Machine, store: &KeyStore) {
    machine.node.write(KEY_STORE, &format!("{}{}", store.key, store.cert));
}

/// Writes both stores, and adds `sslQuorum` to `zoo.cfg`.
pub(super) fn secure_quorum(machine: &Machine, store: &KeyStore, trusted: &str) {
    write_key_store(machine, store);
    machine.node.write(TRUST_STORE, trusted);
    machine.append(&format!(
        "sslQuorum=true\nssl.quorum.keyStore.location={}\nssl.quorum.trustStore.location={}",
        machine.node.path(KEY_STORE).display(),
        machine.node.path(TRUST_STORE).display()
    ));
}

/// A port that gives nodes more than anonymous clients, and a request that it answers.
pub(super) struct NodePort {
    dialer: Dialer,
    request: Vec<u8>,
}

impl NodePort {
    /// The native port, the admin port, and the message port. On the last, the request begins the
    /// exchange of a key for the votes of the node `sender`.
    pub(super) fn all(machine: &Machine, ca: &SelfSigned, sender: u32) -> [Self; 3] {
        let mut key_exchange = Vec::new();
        encode_key_exchange(NodeId::new(sender), &mut key_exchange);
        let status = b"GET /v1/status HTTP/1.1\r\nHost: localhost\r\n\r\n".to_vec();
        [
            Self::native(machine, ca),
            Self::new(machine.node.admin_addr.clone(), ca, status),
            Self::new(machine.node.addr(Port::Message), ca, key_exchange),
        ]
    }

    /// The request asks for the node's identity, and for its report on a takeover.
    pub(super) fn native(machine: &Machine, ca: &SelfSigned) -> Self {
        let mut request = Vec::new();
        let op = Op::Operator(Box::new(OperatorRequest::Identify));
        encode_request(&ClientRequest { id: 1, timeout_ms: 0, op }, &mut request);
        Self::new(machine.node.endpoint.clone(), ca, request)
    }

    fn new(addr: String, ca: &SelfSigned, request: Vec<u8>) -> Self {
        Self { dialer: Dialer::new(addr, &ca.store.cert), request }
    }

    #[track_caller]
    pub(super) fn assert_accepts(&self, store: &KeyStore) {
        let mut stream = self.dialer.open(Some(store));
        let result = stream.write_all(&self.request).and_then(|()| stream.read_exact(&mut [0]));
        assert!(result.is_ok(), "{}: {result:?}", self.dialer.addr);
    }

    #[track_caller]
    pub(super) fn assert_refuses(&self, store: &KeyStore) {
        self.dialer.expect_alert(Some(store));
    }
}
