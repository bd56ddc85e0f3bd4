//! Finds out from the listener's own files which clients only Java would admit.

use rustls::pki_types::CertificateDer;
use x509_parser::oid_registry::{
    OID_PKCS1_RSASSAPSS, OID_PKCS1_SHA1WITHRSA, OID_SIG_ECDSA_WITH_SHA512,
};
use x509_parser::parse_x509_certificate;
use x509_parser::public_key::PublicKey;
use zabkeeper_client::parts::tls::CertificateInfo;
use zabkeeper_runtime_mio::tls::parts::Deadline;
use zabkeeper_runtime_mio::tls::parts::{MIN_RSA_KEY_BITS, check_supported, significant_bits};

const MAX_CURVE_BITS: usize = 384;
/// Java's own trust store has more than a hundred entries.
const MAX_NAMED_ENTRIES: usize = 10;

#[derive(Clone, Debug, Default)]
pub(super) struct RefusedClients {
    /// Reasons for which the node would refuse all clients that present a certificate.
    pub(super) of_all: Vec<String>,
    pub(super) of_some: Vec<String>,
}

impl RefusedClients {
    /// `own` is the server's certificate, and `setting` names the store with these `entries`.
    pub(super) fn find(
        own: &CertificateDer<'_>,
        entries: &[(CertificateDer<'_>, CertificateInfo)],
        setting: &str,
        now: u64,
    ) -> Self {
        let (mut refused, mut unusable, mut has_usable_entry) =
            (Self::default(), Vec::new(), false);
        for (der, info) in entries {
            let problem = if has_unsupported_key(der) {
                "has an unsupported key"
            } else if !info.is_ca && check_supported(der).is_err() {
                "is not X.509 version 3"
            } else if info.is_ca && !Deadline::of(info).is_valid(now) {
                // A self-signed certificate of a host still admits its own holder.
                has_usable_entry |= der == own || !info.dns_names.is_empty();
                "is a CA that has expired, or is not valid yet"
            } else {
                has_usable_entry = true;
                continue;
            };
            unusable.push(format!("{} {problem}", info.subject));
        }
        if !unusable.is_empty() {
            let count = unusable.len();
            unusable.truncate(MAX_NAMED_ENTRIES);
            let list = if has_usable_entry { &mut refused.of_some } else { &mut refused.of_all };
            list.push(format!(
                "unlike ZooKeeper, the node refuses the clients of {count} of the {} entries in \
                 {setting}: {}. Replace these first",
                entries.len(),
                unusable.join("; ")
            ));
        }
        let consequence =
            "The node refuses such certificates from clients, so issue all again first";
        if check_supported(own).is_err() {
            refused
                .of_all
                .push(format!("the server's certificate is not X.509 version 3. {consequence}"));
        } else if has_doubtful_signature(own) {
            refused.of_some.push(
                "the server's certificate is signed with SHA-1, RSA-PSS, or ECDSA with SHA-512. The \
                 node may refuse clients whose certificates are signed in the same way".to_owned());
        }
        refused
    }
}

fn has_unsupported_key(der: &CertificateDer<'_>) -> bool {
    let Ok((_, parsed)) = parse_x509_certificate(der) else { return true };
    match parsed.public_key().parsed() {
        Ok(PublicKey::RSA(key)) => significant_bits(key.modulus) < MIN_RSA_KEY_BITS,
        Ok(PublicKey::EC(point)) => point.key_size() > MAX_CURVE_BITS,
        Ok(PublicKey::DSA(_)) => true,
        _ => parsed.public_key().algorithm.algorithm == OID_PKCS1_RSASSAPSS,
    }
}

fn has_doubtful_signature(der: &CertificateDer<'_>) -> bool {
    let doubtful = [OID_PKCS1_SHA1WITHRSA, OID_PKCS1_RSASSAPSS, OID_SIG_ECDSA_WITH_SHA512];
    parse_x509_certificate(der)
        .is_ok_and(|(_, parsed)| doubtful.contains(&parsed.signature_algorithm.algorithm))
}

#[cfg(test)]
mod tests {
    use super::*;
    use rcgen::{BasicConstraints, CertificateParams, IsCa, KeyPair, date_time_ymd};
    use zabkeeper_runtime_mio::tls::parts::unix_time;

    fn entry(is_ca: bool, last_year: i32) -> (CertificateDer<'static>, CertificateInfo) {
        let mut params = CertificateParams::default();
        params.is_ca =
            if is_ca { IsCa::Ca(BasicConstraints::Unconstrained) } else { IsCa::ExplicitNoCa };
        params.not_after = date_time_ymd(last_year, 1, 1);
        let der = CertificateDer::from(params.self_signed(&KeyPair::generate().unwrap()).unwrap());
        let info = CertificateInfo::parse(&der).unwrap();
        (der, info)
    }

    #[test]
    fn expired_ca_locks_out_all_clients_only_if_no_other_entry_is_usable() {
        let own = entry(true, 2001);
        let counts = |entries: &[_]| {
            let refused = RefusedClients::find(&own.0, entries, "store", unix_time());
            (refused.of_all.len(), refused.of_some.len())
        };
        assert_eq!(counts(&[entry(true, 2001)]), (1, 0));
        assert_eq!(counts(&[entry(true, 2001), entry(true, 3000)]), (0, 1));
        assert_eq!(counts(std::slice::from_ref(&own)), (0, 1));
        assert_eq!(counts(&[entry(false, 2001)]), (0, 0));
    }
}
