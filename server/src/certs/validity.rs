//! The period in which a certificate is valid.

use super::error::CertsError;
use rcgen::CertificateParams;
use std::time::{Duration, SystemTime, UNIX_EPOCH};
use zabkeeper_client::parts::tls::CertificateInfo;

const YEAR: Duration = Duration::from_hours(365 * 24);
/// A machine whose clock is this far behind still accepts a new certificate.
const MAX_CLOCK_SKEW: Duration = Duration::from_hours(1);
/// X.509 cannot express a time after the year 9999.
const MAX_UNIX_TIME: Duration = Duration::from_secs(253_402_300_799);

/// The period in which a certificate is valid.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Validity {
    start: SystemTime,
    length: Duration,
}

impl Validity {
    /// Ends after `lifetime`, and began an hour ago, because clocks differ.
    pub fn from_now(lifetime: Duration) -> Self {
        let start = SystemTime::now() - MAX_CLOCK_SKEW;
        Self { start, length: lifetime.saturating_add(MAX_CLOCK_SKEW) }
    }

    /// Exactly this period, which may lie in the past or in the future.
    pub fn between(start: SystemTime, end: SystemTime) -> Self {
        Self { start, length: end.duration_since(start).unwrap_or_default() }
    }

    /// The default for a CA: ten years.
    pub fn authority() -> Self {
        Self::from_now(10 * YEAR)
    }

    /// The default for a node: five years.
    pub fn node() -> Self {
        Self::from_now(5 * YEAR)
    }

    /// The default for a client: one year.
    pub fn client() -> Self {
        Self::from_now(YEAR)
    }

    /// A period of the same length, for a certificate that is issued now.
    pub fn renewed(self) -> Self {
        let lifetime = self.length.checked_sub(MAX_CLOCK_SKEW).filter(|rest| !rest.is_zero());
        Self::from_now(lifetime.unwrap_or(self.length))
    }

    /// The time at which the certificate expires.
    pub fn end(self) -> SystemTime {
        self.start.checked_add(self.length).unwrap_or(UNIX_EPOCH + MAX_UNIX_TIME)
    }

    pub(super) fn of(certificate: &CertificateInfo) -> Self {
        let time = |seconds: i64| UNIX_EPOCH + Duration::from_secs(seconds.max(0).unsigned_abs());
        Self::between(time(certificate.not_before), time(certificate.not_after))
    }

    pub(super) fn apply(self, params: &mut CertificateParams) -> Result<(), CertsError> {
        let start = self.start.duration_since(UNIX_EPOCH).unwrap_or_default();
        let end = start.saturating_add(self.length);
        if end > MAX_UNIX_TIME {
            let problem = "a certificate must expire before the year 10000; choose a shorter time";
            return Err(CertsError::InvalidInput(problem.to_owned()));
        }
        let epoch = rcgen::date_time_ymd(1970, 1, 1);
        params.not_before = epoch + start;
        params.not_after = epoch + end;
        Ok(())
    }
}
