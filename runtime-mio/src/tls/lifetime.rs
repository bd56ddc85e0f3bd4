//! When a node's certificate and its CA expire, and from when this is announced.

use super::trust::Issuers;
use rustls::pki_types::{CertificateDer, UnixTime};
use zabkeeper_client::parts::tls::{CertificateInfo, Roots};

const SECONDS_PER_DAY: u64 = 24 * 60 * 60;
/// A certificate with a short lifetime is announced only in its last quarter.
const MAX_NOTICE_SECONDS: u64 = 30 * SECONDS_PER_DAY;

/// Times are in seconds since 1970.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Expiry {
    pub(crate) certificate_at: u64,
    pub(crate) ca_at: u64,
    pub(crate) is_near: bool,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Deadline {
    pub(super) expires_at: u64,
    pub(super) announced_at: u64,
}

impl Deadline {
    const NEVER: Self = Self { expires_at: u64::MAX, announced_at: u64::MAX };

    pub(super) fn of(info: &CertificateInfo) -> Self {
        let [start, end] = [info.not_before, info.not_after].map(|it| it.try_into().unwrap_or(0));
        Self::between(start, end)
    }

    fn between(start: u64, end: u64) -> Self {
        let notice = (end.saturating_sub(start) / 4).min(MAX_NOTICE_SECONDS);
        Self { expires_at: end, announced_at: end - notice }
    }

    fn earliest(self, other: Self) -> Self {
        Self {
            expires_at: self.expires_at.min(other.expires_at),
            announced_at: self.announced_at.min(other.announced_at),
        }
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Lifetime {
    /// Includes the intermediate CAs.
    certificate: Deadline,
    ca: Deadline,
}

impl Lifetime {
    /// Considers only what the node needs of a verified chain and of the CAs. While a CA is being
    /// replaced, both contain more.
    pub(super) fn new(chain: &[CertificateDer<'_>], roots: &Roots, issuers: &Issuers) -> Self {
        let now = UnixTime::now();
        let mut prefixes = (1..chain.len()).filter_map(|len| chain.get(..len));
        let chain = prefixes.find(|prefix| issuers.verify(prefix, now).is_ok()).unwrap_or(chain);
        let infos = chain.iter().filter_map(|der| CertificateInfo::parse(der));
        let certificate = infos.map(|it| Deadline::of(&it)).reduce(Deadline::earliest);
        let own_roots = roots.store.roots.iter().zip(&roots.certificates).filter(|(root, _)| {
            let issuer = Issuers::new([(*root).clone()].into_iter().collect());
            issuer.is_some_and(|issuer| issuer.verify(chain, now).is_ok())
        });
        let ca = own_roots.map(|(_, info)| Deadline::of(info)).max_by_key(|it| it.expires_at);
        Self {
            certificate: certificate.unwrap_or(Deadline::NEVER),
            ca: ca.unwrap_or(Deadline::NEVER),
        }
    }

    pub(super) fn expiry(&self, now: u64) -> Expiry {
        Expiry {
            certificate_at: self.certificate.expires_at,
            ca_at: self.ca.expires_at,
            is_near: now >= self.certificate.earliest(self.ca).announced_at,
        }
    }

    /// `None` unless an expiry is near, or past.
    pub(super) fn warning(&self, now: u64) -> Option<String> {
        let (what, deadline, command) = if now >= self.certificate.announced_at {
            ("the certificate of this node", self.certificate, "renew")
        } else if now >= self.ca.announced_at {
            ("the CA of this node", self.ca, "replace-ca")
        } else {
            return None;
        };
        let when = describe_remaining(deadline.expires_at, now);
        Some(format!("{what} {when}; replace it, for example with `zabkeeper certs {command}`"))
    }
}

/// Changes at most once a day, since a warning is logged again whenever its text changes.
pub(super) fn describe_remaining(expires_at: u64, now: u64) -> String {
    match expires_at.checked_sub(now).map(|seconds| seconds / SECONDS_PER_DAY) {
        None => "has expired".to_owned(),
        Some(0) => "expires within a day".to_owned(),
        Some(1) => "expires in 1 day".to_owned(),
        Some(days) => format!("expires in {days} days"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const DAY: u64 = SECONDS_PER_DAY;

    fn lifetime(certificate_days: u64, ca_days: u64) -> Lifetime {
        let [certificate, ca] =
            [certificate_days, ca_days].map(|it| Deadline::between(0, it * DAY));
        Lifetime { certificate, ca }
    }

    #[test]
    fn expiry_is_announced_30_days_ahead_or_in_the_last_quarter() {
        for (lifetime, first_day) in
            [(lifetime(365, 3650), 335), (lifetime(8, 3650), 6), (lifetime(3650, 365), 335)]
        {
            for (now, is_near) in [(first_day * DAY - 1, false), (first_day * DAY, true)] {
                assert_eq!(lifetime.expiry(now).is_near, is_near);
                assert_eq!(lifetime.warning(now).is_some(), is_near);
            }
        }
        let warning = |day| lifetime(3650, 365).warning(day * DAY).unwrap();
        assert!(warning(340).starts_with("the CA of this node expires in 25 days"));
        assert!(warning(366).starts_with("the CA of this node has expired"));
    }
}
