//! When certificates and CAs are valid, and from when their expiry is announced.

use super::error::TlsError;
use zabkeeper_client::parts::tls::CertificateInfo;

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
pub struct Deadline {
    valid_from: u64,
    pub expires_at: u64,
    announced_at: u64,
}

impl Deadline {
    pub const NEVER: Self = Self { valid_from: 0, expires_at: u64::MAX, announced_at: u64::MAX };

    pub fn of(info: &CertificateInfo) -> Self {
        let [start, end] = [info.not_before, info.not_after].map(|it| it.try_into().unwrap_or(0));
        Self::between(start, end)
    }

    fn between(start: u64, end: u64) -> Self {
        let notice = (end.saturating_sub(start) / 4).min(MAX_NOTICE_SECONDS);
        Self { valid_from: start, expires_at: end, announced_at: end - notice }
    }

    /// The period in which both are valid.
    pub fn earliest(self, other: Self) -> Self {
        Self {
            valid_from: self.valid_from.max(other.valid_from),
            expires_at: self.expires_at.min(other.expires_at),
            announced_at: self.announced_at.min(other.announced_at),
        }
    }

    /// The period from the first start to the last expiry.
    pub fn latest(deadlines: impl Iterator<Item = Self>) -> Self {
        let combine = |a: Self, b: Self| Self {
            valid_from: a.valid_from.min(b.valid_from),
            ..if a.expires_at > b.expires_at { a } else { b }
        };
        deadlines.reduce(combine).unwrap_or(Self::NEVER)
    }

    pub const fn is_valid(&self, now: u64) -> bool {
        self.valid_from <= now && now <= self.expires_at
    }

    /// Such as "expires in 3 days". `None` while nobody needs to act.
    pub fn describe_problem(&self, now: u64) -> Option<String> {
        if now < self.valid_from {
            return Some("is not valid yet".to_owned());
        }
        (now >= self.announced_at).then(|| describe_remaining(self.expires_at, now))
    }

    /// A reload must not replace a valid certificate with one that is not. `subject` names it.
    pub fn check_replaces(
        &self,
        current: &Self,
        field: &'static str,
        subject: &str,
        now: u64,
    ) -> Result<(), TlsError> {
        match self.describe_problem(now) {
            Some(problem) if !self.is_valid(now) && current.is_valid(now) => Err(TlsError::new(
                field,
                format_args!("{subject} {problem}; check its dates and the clocks"),
            )),
            _ => Ok(()),
        }
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Lifetime {
    /// Includes the intermediate CAs.
    pub certificate: Deadline,
    pub ca: Deadline,
}

impl Lifetime {
    pub(super) fn expiry(&self, now: u64) -> Expiry {
        Expiry {
            certificate_at: self.certificate.expires_at,
            ca_at: self.ca.expires_at,
            is_near: now >= self.certificate.earliest(self.ca).announced_at,
        }
    }

    /// `None` unless an expiry is near, or past.
    pub(super) fn warning(&self, now: u64) -> Option<String> {
        let (what, when, command) = match self.certificate.describe_problem(now) {
            Some(when) => ("the certificate of this node", when, "renew"),
            None => ("the CA of this node", self.ca.describe_problem(now)?, "replace-ca"),
        };
        Some(format!("{what} {when}; replace it, for example with `zabkeeper certs {command}`"))
    }
}

/// Changes at most once a day, since a warning is logged again whenever its text changes.
pub fn describe_remaining(expires_at: u64, now: u64) -> String {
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
