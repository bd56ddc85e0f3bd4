//! Accepts the server certificates that ZooKeeper's Java client accepts. rustls alone refuses a name
//! that is only in the CN, as ZooKeeper's guide has it, a self-signed CA, and X.509 version 1.

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{verify_server_cert_signed_by_trust_anchor, verify_server_name};
use rustls::crypto::{
    WebPkiSupportedAlgorithms, verify_tls12_signature, verify_tls13_signature_with_raw_key,
};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::{CertificateError, DigitallySignedStruct, Error, RootCertStore, SignatureScheme};
use x509_parser::prelude::{X509Certificate, X509Version};
use zabkeeper_client::parts::tls::CertificateInfo;

#[derive(Debug)]
pub(super) struct ServerTrust {
    /// Each of these stands for itself, as in a Java trust store.
    listed: Vec<CertificateDer<'static>>,
    roots: RootCertStore,
    algorithms: WebPkiSupportedAlgorithms,
}

impl ServerTrust {
    pub(super) fn new(
        listed: Vec<CertificateDer<'static>>,
        algorithms: WebPkiSupportedAlgorithms,
    ) -> Result<Self, Error> {
        let mut roots = RootCertStore::empty();
        listed.iter().try_for_each(|certificate| roots.add(certificate.clone()))?;
        Ok(Self { listed, roots, algorithms })
    }

    /// Version 1 has no extensions, so only the signature and the dates are left to check.
    fn has_issued_version_1(&self, holder: &X509Certificate<'_>) -> bool {
        let is_issuer = |der: &CertificateDer<'_>| {
            let Ok(issuer) = parse(der) else { return false };
            CertificateInfo::parse(der).is_some_and(|info| info.is_ca)
                && matches!(issuer.name_constraints(), Ok(None))
                && issuer.subject() == holder.issuer()
                && holder.verify_signature(Some(issuer.public_key())).is_ok()
        };
        self.listed.iter().any(is_issuer)
    }
}

impl ServerCertVerifier for ServerTrust {
    fn verify_server_cert(
        &self,
        holder: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        _ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let info = CertificateInfo::parse(holder).ok_or(CertificateError::BadEncoding)?;
        let parsed = parse(holder)?;
        if self.listed.contains(holder) {
            // Java checks neither the issuer nor the dates of a listed certificate.
        } else if parsed.version() == X509Version::V1 {
            if !self.has_issued_version_1(&parsed) {
                return Err(CertificateError::UnknownIssuer.into());
            }
            check_dates(&info, now)?;
        } else {
            let (holder, all) = (ParsedCertificate::try_from(holder)?, self.algorithms.all);
            verify_server_cert_signed_by_trust_anchor(
                &holder,
                &self.roots,
                intermediates,
                now,
                all,
            )?;
        }
        if info.dns_names.is_empty() && info.ip_addresses.is_empty() {
            // Name constraints are checked only against the alternative names.
            let is_constrained =
                |der| parse(der).is_ok_and(|it| !matches!(it.name_constraints(), Ok(None)));
            if !self.listed.contains(holder)
                && (self.listed.iter().any(is_constrained)
                    || intermediates.iter().any(is_constrained))
            {
                return Err(CertificateError::NotValidForName.into());
            }
            check_common_name(info.common_name, name)?;
        } else {
            verify_server_name(&ParsedCertificate::try_from(holder)?, name)?;
        }
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        holder: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let parsed = parse(holder)?;
        if parsed.version() != X509Version::V1 {
            return verify_tls12_signature(message, holder, signed, &self.algorithms);
        }
        let key = &parsed.public_key().subject_public_key.data;
        let schemes = self.algorithms.mapping.iter().filter(|(scheme, _)| *scheme == signed.scheme);
        let mut algorithms = schemes.flat_map(|(_, algorithms)| *algorithms);
        if algorithms.any(|it| it.verify_signature(key, message, signed.signature()).is_ok()) {
            return Ok(HandshakeSignatureValid::assertion());
        }
        Err(CertificateError::BadSignature.into())
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        holder: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let parsed = parse(holder)?;
        let key = parsed.public_key().raw.into();
        verify_tls13_signature_with_raw_key(message, &key, signed, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}

pub(super) fn parse<'a>(der: &'a CertificateDer<'_>) -> Result<X509Certificate<'a>, Error> {
    let parsed = x509_parser::parse_x509_certificate(der);
    Ok(parsed.map_err(|_| CertificateError::BadEncoding)?.1)
}

fn check_dates(info: &CertificateInfo, now: UnixTime) -> Result<(), CertificateError> {
    match i64::try_from(now.as_secs()).unwrap_or(i64::MAX) {
        now if now < info.not_before => Err(CertificateError::NotValidYet),
        now if now > info.not_after => Err(CertificateError::Expired),
        _ => Ok(()),
    }
}

fn check_common_name(
    common_name: Option<String>,
    expected: &ServerName<'_>,
) -> Result<(), CertificateError> {
    let host = expected.to_str();
    let is_match = |name: &str| match (name.strip_prefix("*."), expected) {
        (Some(domain), ServerName::DnsName(_)) => {
            host.split_once('.').is_some_and(|(_, rest)| rest.eq_ignore_ascii_case(domain))
        }
        _ => name.eq_ignore_ascii_case(&host),
    };
    if common_name.as_deref().is_some_and(is_match) {
        return Ok(());
    }
    let presented = Vec::from_iter(common_name);
    Err(CertificateError::NotValidForNameContext { expected: expected.to_owned(), presented })
}

#[cfg(test)]
mod tests {
    use super::*;
    use rcgen::{
        BasicConstraints, CertificateParams, DnType, IsCa, Issuer, KeyPair, date_time_ymd,
    };
    use zabkeeper_client::parts::tls::provider;

    fn params(common_name: &str, names: &[&str]) -> CertificateParams {
        let names: Vec<_> = names.iter().map(|name| (*name).to_owned()).collect();
        let mut params = CertificateParams::new(names).unwrap();
        params.distinguished_name.push(DnType::CommonName, common_name);
        params
    }

    fn self_signed(params: &CertificateParams) -> CertificateDer<'static> {
        params.self_signed(&KeyPair::generate().unwrap()).unwrap().into()
    }

    fn accepts(trusted: &CertificateDer<'static>, holder: &CertificateDer<'_>, host: &str) -> bool {
        let algorithms = provider().signature_verification_algorithms;
        let trust = ServerTrust::new(vec![trusted.clone()], algorithms).unwrap();
        let name = host.try_into().unwrap();
        trust.verify_server_cert(holder, &[], &name, &[], UnixTime::now()).is_ok()
    }

    #[test]
    fn the_common_name_counts_only_without_alternative_names() {
        let mut ca = params("ca", &[]);
        ca.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let [ca_key, key] = [(); 2].map(|()| KeyPair::generate().unwrap());
        let trusted = ca.self_signed(&ca_key).unwrap().into();
        let issuer = Issuer::new(ca, ca_key);
        for (common_name, names, host, expected) in [
            ("ZK1.example", &[][..], "zk1.example", true),
            ("zk1.example", &[], "zk2.example", false),
            ("*.example", &[], "zk1.example", true),
            ("*.example", &[], "a.zk1.example", false),
            ("127.0.0.1", &[], "127.0.0.1", true),
            ("*.0.0.1", &[], "127.0.0.1", false),
            ("zk1.example", &["other"], "zk1.example", false),
            ("zk1.example", &["other"], "other", true),
        ] {
            let holder = params(common_name, names).signed_by(&key, &issuer).unwrap().into();
            assert_eq!(accepts(&trusted, &holder, host), expected, "{common_name} for {host}");
        }
    }

    #[test]
    fn the_common_name_does_not_bypass_name_constraints() {
        let mut ca = params("ca", &[]);
        ca.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        ca.name_constraints = Some(rcgen::NameConstraints {
            permitted_subtrees: vec![rcgen::GeneralSubtree::DnsName("other".to_owned())],
            excluded_subtrees: Vec::new(),
        });
        let [ca_key, key] = [(); 2].map(|()| KeyPair::generate().unwrap());
        let trusted = ca.self_signed(&ca_key).unwrap().into();
        let issuer = Issuer::new(ca, ca_key);
        let holder = |names| params("zk1", names).signed_by(&key, &issuer).unwrap().into();
        assert!(accepts(&trusted, &holder(&["other"]), "other"));
        assert!(!accepts(&trusted, &holder(&[]), "zk1"));
    }

    #[test]
    fn a_self_signed_certificate_must_be_listed_but_may_have_expired() {
        let mut params = params("zk1", &[]);
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let [listed, other] = [(); 2].map(|()| self_signed(&params));
        assert!(accepts(&listed, &listed, "zk1"));
        assert!(!accepts(&listed, &listed, "zk2") && !accepts(&listed, &other, "zk1"));
        params.not_after = date_time_ymd(2020, 1, 1);
        let expired = self_signed(&params);
        assert!(accepts(&expired, &expired, "zk1") && !accepts(&listed, &expired, "zk1"));
    }
}
