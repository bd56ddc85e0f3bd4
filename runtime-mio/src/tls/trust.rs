//! Verifies the certificate of the other side, and determines its identity.

use super::error::TlsError;
use super::names::{AllowedIdentities, NamePolicy, normalize};
use rustls::crypto::WebPkiSupportedAlgorithms;
use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::server::WebPkiClientVerifier;
use rustls::server::danger::ClientCertVerifier;
use rustls::{AlertDescription, CertificateError, Error, OtherError, RootCertStore};
use std::fmt;
use std::sync::Arc;
use std::time::Duration;
use zabkeeper_client::parts::tls::{CertificateInfo, check_chain_length, describe_error, provider};
use zabkeeper_core::api::VerifiedIdentity;

pub(super) type Verdict = Result<VerifiedIdentity, Error>;

/// A set of CAs.
#[derive(Debug)]
pub(super) struct Issuers(Arc<dyn ClientCertVerifier>);

impl Issuers {
    /// `None` if `roots` is empty.
    pub(super) fn new(roots: RootCertStore) -> Option<Self> {
        let builder = WebPkiClientVerifier::builder_with_provider(Arc::new(roots), provider());
        builder.build().ok().map(Self)
    }

    /// Checks signatures, validity and the usage `clientAuth`, which nodes also need.
    pub(super) fn verify(&self, chain: &[CertificateDer<'_>], now: UnixTime) -> Result<(), Error> {
        let (holder, intermediates) = chain.split_first().ok_or(Error::NoCertificatesPresented)?;
        check_chain_length(intermediates)?;
        self.0.verify_client_cert(holder, intermediates, now).map(drop)
    }
}

#[derive(Debug)]
pub(super) struct Trust {
    pub(super) algorithms: WebPkiSupportedAlgorithms,
    pub(super) node_issuers: Issuers,
    /// The CAs that are only in `ClientCa`.
    client_only_issuers: Option<Issuers>,
    /// The CAs of `Ca` that also issue clients: all of them if there is no `ClientCa`.
    shared_issuers: SharedIssuers,
    names: NamePolicy,
}

#[derive(Debug)]
enum SharedIssuers {
    All,
    Only(Option<Issuers>),
}

impl Trust {
    pub(super) fn new(
        ca: &RootCertStore,
        client_ca: Option<&RootCertStore>,
        names: NamePolicy,
    ) -> Result<Self, TlsError> {
        let client_roots = |is_shared: bool| {
            let roots = client_ca?.roots.iter().filter(|it| ca.roots.contains(it) == is_shared);
            Issuers::new(roots.cloned().collect())
        };
        Ok(Self {
            algorithms: provider().signature_verification_algorithms,
            node_issuers: Issuers::new(ca.clone())
                .ok_or_else(|| TlsError::new("Tls.Ca", "the file contains no CA"))?,
            client_only_issuers: client_roots(false),
            shared_issuers: match client_ca {
                None => SharedIssuers::All,
                Some(_) => SharedIssuers::Only(client_roots(true)),
            },
            names,
        })
    }

    /// Never returns [`VerifiedIdentity::Anonymous`].
    pub(super) fn identify(&self, chain: &[CertificateDer<'_>], now: UnixTime) -> Verdict {
        let mut allowed = self.verify_issuer(chain, now)?;
        let holder = parse_holder(chain)?;
        allowed.may_be_node &= holder.allows_server_auth;
        self.names.classify(normalize(&holder.names), allowed).map_err(refuse_certificate)
    }

    /// True if the holder claims to be a user or a node of this ensemble. It verifies nothing.
    pub(super) fn names_user_or_node(&self, chain: &[CertificateDer<'_>]) -> bool {
        let names = parse_holder(chain).map(|holder| normalize(&holder.names));
        names.is_ok_and(|names| names.iter().any(|name| self.names.is_user_or_node(name)))
    }

    /// Refuses all certificates except those of nodes.
    pub(super) fn identify_node(&self, chain: &[CertificateDer<'_>], now: UnixTime) -> Verdict {
        let identity = self.identify(chain, now)?;
        if identity == VerifiedIdentity::Node {
            return Ok(identity);
        }
        let names = normalize(&parse_holder(chain)?.names);
        Err(refuse_certificate(self.names.describe_missing_node_name(&names)))
    }

    /// True if a node's chain is valid, or was until it expired. A node keeps its connections and
    /// keys after it has renewed its certificate, and closing them could cost a leader its quorum.
    pub(super) fn has_trusted_node_issuer(&self, chain: &[CertificateDer<'_>]) -> bool {
        let now = unix_time();
        let ends = chain.iter().filter_map(|der| CertificateInfo::parse(der));
        let ends = ends.filter_map(|info| u64::try_from(info.not_after).ok());
        std::iter::once(now).chain(ends.filter(|end| *end < now)).any(|seconds| {
            let time = UnixTime::since_unix_epoch(Duration::from_secs(seconds));
            self.identify_node(chain, time).is_ok()
        })
    }

    fn verify_issuer(
        &self,
        chain: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<AllowedIdentities, Error> {
        // `ClientCa` comes first, because `Ca` may have signed it as well.
        let client_error = match self.client_only_issuers.as_ref().map(|it| it.verify(chain, now)) {
            Some(Ok(())) => {
                return Ok(AllowedIdentities { may_be_node: false, has_client_issuer: true });
            }
            Some(Err(error)) => Some(error),
            None => None,
        };
        match (self.node_issuers.verify(chain, now), client_error) {
            (Ok(()), _) => {}
            (Err(Error::InvalidCertificate(CertificateError::UnknownIssuer)), Some(error))
            | (Err(error), _) => return Err(error),
        }
        let has_client_issuer = match &self.shared_issuers {
            SharedIssuers::All => true,
            SharedIssuers::Only(issuers) => {
                issuers.as_ref().is_some_and(|issuers| issuers.verify(chain, now).is_ok())
            }
        };
        Ok(AllowedIdentities { may_be_node: true, has_client_issuer })
    }
}

fn parse_holder(chain: &[CertificateDer<'_>]) -> Result<CertificateInfo, Error> {
    let holder = chain.first().and_then(|der| CertificateInfo::parse(der));
    holder.ok_or_else(|| CertificateError::BadEncoding.into())
}

/// The reason why a certificate is refused, where rustls has no error for it.
struct RefusalReason(String);

pub(super) fn refuse_certificate(reason: String) -> Error {
    CertificateError::Other(OtherError(Arc::new(RefusalReason(reason)))).into()
}

impl fmt::Display for RefusalReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// rustls displays such errors with `Debug`.
impl fmt::Debug for RefusalReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl std::error::Error for RefusalReason {}

/// The cause of a failed handshake, and its remedy.
pub(crate) fn describe_refusal(error: &Error) -> String {
    match error {
        Error::InvalidCertificate(CertificateError::Other(other))
            if other.0.is::<RefusalReason>() =>
        {
            other.0.to_string()
        }
        error => describe_error(error),
    }
}

/// True if either side has refused the other's certificate.
pub(super) const fn is_certificate_error(error: &Error) -> bool {
    matches!(
        error,
        Error::InvalidCertificate(_)
            | Error::NoCertificatesPresented
            | Error::AlertReceived(
                AlertDescription::UnknownCA
                    | AlertDescription::BadCertificate
                    | AlertDescription::CertificateExpired
                    | AlertDescription::CertificateUnknown
                    | AlertDescription::UnsupportedCertificate
                    | AlertDescription::DecryptError
            )
    )
}

/// The Unix time after which the next certificate of a verified chain is invalid. Those that have
/// already expired were not needed. `None` for an empty chain.
pub(super) fn chain_expires_at(chain: &[CertificateDer<'_>]) -> Option<u64> {
    let end_of = |der: &CertificateDer<'_>| {
        CertificateInfo::parse(der).and_then(|it| it.not_after.try_into().ok()).unwrap_or(0)
    };
    let (holder, intermediates) = chain.split_first()?;
    let now = unix_time();
    Some(intermediates.iter().map(end_of).filter(|end| *end >= now).fold(end_of(holder), u64::min))
}

pub(crate) fn unix_time() -> u64 {
    UnixTime::now().as_secs()
}
