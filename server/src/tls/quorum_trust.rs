//! Decides which certificates are those of nodes, for a node that uses `ssl.quorum.*`.
//!
//! The trust store often accepts ZooKeeper's clients too. So it makes nobody a user or an admin,
//! whatever names a certificate has.

use super::host_names::HostNames;
use super::own_trust::{OwnTrust, check_validity};
use super::quorum_settings::{KEY_STORE, TRUST_STORE};
use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::{CertificateError, DistinguishedName, Error};
use std::sync::Arc;
use zabkeeper_client::parts::tls::CertificateInfo;
use zabkeeper_runtime_mio::tls::parts::Deadline;
use zabkeeper_runtime_mio::tls::parts::NodeTrust;
use zabkeeper_runtime_mio::tls::parts::ServerHosts;
use zabkeeper_runtime_mio::tls::parts::{refuse_certificate, refuse_unlisted};

#[derive(Debug)]
pub(super) struct QuorumTrust {
    pub(super) store: OwnTrust,
    /// Commands use it too. It counts even if the trust store lists only the other servers, or if
    /// the node's own line has `0.0.0.0`.
    pub(super) own_certificate: CertificateDer<'static>,
    pub(super) own_names: HostNames,
    /// False if the own certificate counts because trust stores list it.
    pub(super) checks_own_dates: bool,
    /// False if the trust store accepts only the other servers.
    pub(super) accepts_own_chain: bool,
    /// The deadline of the CA of this node's own certificate.
    pub(super) own_ca: Deadline,
    /// `None` with `ssl.quorum.hostnameVerification=false`.
    pub(super) server_hosts: Option<Arc<ServerHosts>>,
}

impl NodeTrust for QuorumTrust {
    fn verify_node(&self, chain: &[CertificateDer<'_>], now: UnixTime) -> Result<(), Error> {
        self.verify_node_ignoring_ca_dates(chain, now)?;
        // The end of the nodes' own CA must not break up the ensemble. Java does not check it.
        if chain.first() != Some(&self.own_certificate) && self.own_ca.is_valid(now.as_secs()) {
            self.store.verify(chain, now)?;
        }
        Ok(())
    }

    fn verify_node_ignoring_ca_dates(
        &self,
        chain: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<(), Error> {
        let certificate = chain.first().ok_or(Error::NoCertificatesPresented)?;
        let holder = CertificateInfo::parse(certificate).ok_or(CertificateError::BadEncoding)?;
        if *certificate == self.own_certificate {
            return if self.checks_own_dates { check_validity(&holder, now) } else { Ok(()) };
        }
        let names = HostNames::of(certificate, &holder);
        let verified = self.store.verify_ignoring_ca_dates(chain, now);
        verified.map_err(|error| with_remedy_for_stores(error, &holder, &names))?;
        if !holder.allows_server_auth || !holder.allows_client_auth {
            return Err(refuse_certificate(format!(
                "the certificate for {names} is not a server's, which needs the extended key usages \
                 serverAuth and clientAuth"
            )));
        }
        if !self.names_a_server(&names) {
            return Err(refuse_unlisted(names.to_string()));
        }
        Ok(())
    }

    fn ca_names(&self) -> &[DistinguishedName] {
        &self.store.ca_names
    }

    fn have_valid_cas_changed(&self, before: UnixTime, now: UnixTime) -> bool {
        self.store.have_valid_cas_changed(before, now)
    }

    fn server_hosts(&self) -> Option<&Arc<ServerHosts>> {
        self.server_hosts.as_ref()
    }
}

impl QuorumTrust {
    pub(super) fn names_a_server(&self, names: &HostNames) -> bool {
        let Some(server_hosts) = &self.server_hosts else { return true };
        server_hosts.all().iter().any(|host| names.covers(host))
    }
}

/// The usual remedies for these errors name the files of `zabkeeper certs`.
pub(super) fn with_remedy_for_stores(
    error: Error,
    holder: &CertificateInfo,
    names: &HostNames,
) -> Error {
    let Error::InvalidCertificate(cause) = &error else { return error };
    let untrusted = || {
        refuse_certificate(format!(
            "the certificate for {names} is not trusted; if it is a server's, add it or its CA to {} \
             on all servers",
            TRUST_STORE.location
        ))
    };
    match cause {
        CertificateError::ExpiredContext { .. } => refuse_certificate(format!(
            "the certificate for {names}, or one in its chain, has expired; renew it in {}",
            KEY_STORE.location
        )),
        CertificateError::UnknownIssuer | CertificateError::BadSignature => untrusted(),
        // The certificate of a CA stands for its holder only if the trust store lists it.
        CertificateError::Other(_) if holder.is_ca => untrusted(),
        _ => error,
    }
}
