//! Another source of a node's key and trust than PEM files. `zabkeeper-server` has one for Java's
//! key stores.

use super::error::TlsError;
use super::lifetime::Lifetime;
use super::server_hosts::ServerHosts;
use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::sign::CertifiedKey;
use rustls::{DistinguishedName, Error};
use std::any::Any;
use std::fmt;
use std::panic::RefUnwindSafe;
use std::sync::Arc;

/// Equality for trait objects.
pub trait DynEq: Any {
    fn dyn_eq(&self, other: &dyn Any) -> bool;
}

impl<T: Any + Eq> DynEq for T {
    fn dyn_eq(&self, other: &dyn Any) -> bool {
        other.downcast_ref() == Some(self)
    }
}

/// Knows where the files are.
pub trait CredentialSource: DynEq + fmt::Debug + Send + Sync + RefUnwindSafe {
    /// It is called for each reload, so it should leave all costly work to
    /// [`SourceFiles::decode`].
    fn read(&self) -> Result<Arc<dyn SourceFiles>, TlsError>;
}

/// The contents of the files at one moment.
pub trait SourceFiles: DynEq + Send + Sync {
    /// Fails if the other nodes would refuse this one, as far as its own files show. `previous` is
    /// the trust that the result replaces.
    fn decode(&self, previous: Option<&dyn NodeTrust>) -> Result<NodeIdentity, TlsError>;
}

/// The checked contents of the files.
pub struct NodeIdentity {
    pub key: CertifiedKey,
    pub trust: Box<dyn NodeTrust>,
    pub lifetime: Lifetime,
    /// The names in the certificate, for operators.
    pub names: Vec<String>,
    pub settings: SourceSettings,
}

/// The names of the settings that warnings point to.
#[derive(Clone, Copy, Debug)]
pub struct SourceSettings {
    pub key: &'static str,
    pub trust: &'static str,
}

/// Decides which certificates are those of nodes. It makes nobody a user or an admin.
pub trait NodeTrust: Any + fmt::Debug + Send + Sync {
    fn verify_node(&self, chain: &[CertificateDer<'_>], now: UnixTime) -> Result<(), Error>;

    fn verify_node_ignoring_ca_dates(
        &self,
        chain: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<(), Error>;

    /// The CAs that a certificate request names.
    fn ca_names(&self) -> &[DistinguishedName];

    /// True if a CA has expired or become valid between the two times.
    fn have_valid_cas_changed(&self, before: UnixTime, now: UnixTime) -> bool;

    /// `None` unless the hosts in certificates decide who is a node.
    fn server_hosts(&self) -> Option<&Arc<ServerHosts>>;
}

impl PartialEq for dyn CredentialSource {
    fn eq(&self, other: &Self) -> bool {
        self.dyn_eq(other)
    }
}

impl Eq for dyn CredentialSource {}

impl PartialEq for dyn SourceFiles {
    fn eq(&self, other: &Self) -> bool {
        self.dyn_eq(other)
    }
}

impl Eq for dyn SourceFiles {}
