//! Finds the client connections whose certificates no longer count, and keeps track of the clients
//! without TLS.

use crate::context::Context;
use rustls::pki_types::CertificateDer;
use std::collections::{BTreeMap, HashMap};
use std::net::IpAddr;
use zabkeeper_runtime_mio::parts::Port;
use zabkeeper_runtime_mio::tls::parts::{PortTls, unix_time};
use zabkeeper_tree::api::VerifiedIdentity;

/// Maximum number of addresses of plain-text clients in the status.
const MAX_REPORTED_ADDRS: usize = 8;

/// What the handshake has verified about a client's certificate.
pub(super) struct ClientCertificate {
    pub(super) identity: VerifiedIdentity,
    pub(super) generation: u64,
    /// The Unix time after which the certificate is invalid.
    pub(super) expires_at: u64,
}

impl ClientCertificate {
    pub(super) fn needs_check(&self, generation: u64, unix_time: u64) -> bool {
        self.generation != generation || self.expires_at < unix_time
    }
}

/// The TLS that verifies native clients, and the one for ZooKeeper's, which both its listeners share.
pub(super) fn verifiers(cx: &Context) -> [Option<PortTls>; 2] {
    [cx.port_tls(Port::Requests), cx.frontend_ports().find_map(|port| cx.port_tls(port))]
}

/// Verifies the certificates of open connections, each distinct one only once.
#[derive(Default)]
pub(super) struct CertificateChecker {
    /// The identity of a chain, and the generation of the credentials that have verified it.
    verdicts: HashMap<(bool, Vec<CertificateDer<'static>>), (VerifiedIdentity, u64)>,
}

impl CertificateChecker {
    /// The error is the reason why the connection must be closed.
    pub(super) fn check(
        &mut self,
        is_zookeeper: bool,
        tls: &PortTls,
        certificate: &mut ClientCertificate,
        chain: &[CertificateDer<'static>],
    ) -> Result<(), &'static str> {
        let (identity, generation) =
            self.verdicts.entry((is_zookeeper, chain.to_vec())).or_insert_with(|| {
                let generation = tls.generation();
                (tls.identify(chain).unwrap_or_default(), generation)
            });
        if *identity == certificate.identity {
            certificate.generation = *generation;
            return Ok(());
        }
        if certificate.expires_at < unix_time() {
            return Err("its certificate has expired; renew it");
        }
        if *identity != VerifiedIdentity::Anonymous {
            return Err(
                "the reloaded CA or names give its certificate another identity, which it \
                        gets when it connects again",
            );
        }
        Err("the reloaded CA or names no longer accept its certificate, or its CA has expired; \
             issue a new one")
    }
}

/// The number of open plain-text connections from each address.
#[derive(Default)]
pub(super) struct PlainTextClients {
    counts: BTreeMap<IpAddr, u64>,
    total: u64,
    zookeeper_total: u64,
}

impl PlainTextClients {
    pub(super) fn add(&mut self, addr: IpAddr, is_zookeeper: bool) {
        *self.counts.entry(addr).or_default() += 1;
        self.total += 1;
        self.zookeeper_total += u64::from(is_zookeeper);
    }

    pub(super) fn remove(&mut self, addr: IpAddr, is_zookeeper: bool) {
        let Some(count) = self.counts.get_mut(&addr) else { return };
        *count -= 1;
        self.total -= 1;
        self.zookeeper_total -= u64::from(is_zookeeper);
        if *count == 0 {
            self.counts.remove(&addr);
        }
    }

    pub(super) const fn total(&self) -> u64 {
        self.total
    }

    pub(super) const fn zookeeper_total(&self) -> u64 {
        self.zookeeper_total
    }

    pub(super) fn some_addrs(&self) -> Vec<String> {
        self.counts.keys().take(MAX_REPORTED_ADDRS).map(IpAddr::to_string).collect()
    }
}
