//! What the nodes say about TLS and access control.

use super::summary::ClusterStatus;
use crate::tls::TlsStatus;
use serde_json::{Value, json};
use std::time::{SystemTime, UNIX_EPOCH};
use zabkeeper_core::api::AccessMode;
use zabkeeper_core::types::NodeId;
use zabkeeper_core::zab::Status;

const SECS_PER_HOUR: u64 = 3600;

impl ClusterStatus {
    /// The access mode in the newest state. `None` if no node has reported it.
    pub fn access_mode(&self) -> Option<AccessMode> {
        let reported = self.statuses().filter_map(|status| {
            Some((status.applied, self.details.get(&status.incarnation)?.access_mode))
        });
        reported.max_by_key(|(applied, _)| *applied).map(|(_, mode)| mode)
    }

    /// A node's use of TLS. `None` if it has no certificate, or did not say.
    pub fn tls(&self, status: &Status) -> Option<&TlsStatus> {
        self.details.get(&status.incarnation)?.tls.as_ref()
    }

    /// Describes certificates of a node that expire soon, and its connections without TLS.
    pub fn tls_warnings(&self, status: &Status) -> Vec<String> {
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        self.tls(status).map(|tls| describe_problems(tls, now.as_secs())).unwrap_or_default()
    }

    pub(super) fn tls_json(&self, status: &Status) -> Option<Value> {
        let tls = self.tls(status)?;
        Some(json!({
            "mode": tls.mode.to_string(),
            "certificate_expires_at_ms": tls.certificate_expires_at.saturating_mul(1000),
            "ca_expires_at_ms": tls.ca_expires_at.saturating_mul(1000),
            "expires_soon": tls.is_expiry_near,
            "plain_text_members": member_names(tls),
            "plain_text_clients": tls.plain_text_clients,
            "plain_text_client_addresses": tls.plain_text_client_addrs,
            "warnings": self.tls_warnings(status),
        }))
    }
}

fn member_names(tls: &TlsStatus) -> Vec<String> {
    tls.plain_text_members.iter().map(NodeId::to_string).collect()
}

fn describe_problems(tls: &TlsStatus, now_secs: u64) -> Vec<String> {
    let mut problems = Vec::new();
    if tls.is_expiry_near {
        problems.push(describe_expiry(tls, now_secs));
    }
    if !tls.plain_text_members.is_empty() {
        let members = member_names(tls).join(", ");
        problems.push(format!("plain text with {members}: configure Tls there"));
    }
    if tls.plain_text_clients > 0 {
        let clients = match tls.plain_text_clients {
            1 => "1 client uses".to_owned(),
            count => format!("{count} clients use"),
        };
        let addresses = tls.plain_text_client_addrs.join(", ");
        problems.push(format!("{clients} plain text, from {addresses}: set ZABKEEPER_TLS there"));
    }
    problems
}

fn describe_expiry(tls: &TlsStatus, now_secs: u64) -> String {
    let (subject, expires_at, remedy) = if tls.ca_expires_at <= tls.certificate_expires_at {
        ("CA", tls.ca_expires_at, "replace it, see `zabkeeper certs replace-ca --help`")
    } else {
        ("certificate", tls.certificate_expires_at, "renew it, see `zabkeeper certs renew --help`")
    };
    let when = match expires_at.checked_sub(now_secs).map(|secs| secs / SECS_PER_HOUR) {
        None => "has expired".to_owned(),
        Some(0..2) => "expires within two hours".to_owned(),
        Some(hours @ 2..48) => format!("expires in {hours} hours"),
        Some(hours) => format!("expires in {} days", hours / 24),
    };
    format!("its {subject} {when}: {remedy}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_earlier_expiry_is_described() {
        let describe = |certificate_hour: u64, ca_hour: u64| {
            let mut tls = TlsStatus::default();
            tls.certificate_expires_at = certificate_hour * SECS_PER_HOUR;
            tls.ca_expires_at = ca_hour * SECS_PER_HOUR;
            assert_eq!(describe_problems(&tls, 100 * SECS_PER_HOUR), [""; 0]);
            tls.is_expiry_near = true;
            let text = describe_problems(&tls, 100 * SECS_PER_HOUR).concat();
            text.split(':').next().unwrap().to_owned()
        };
        assert_eq!(describe(99, 900), "its certificate has expired");
        assert_eq!(describe(101, 900), "its certificate expires within two hours");
        assert_eq!(describe(900, 147), "its CA expires in 47 hours");
        assert_eq!(describe(172, 900), "its certificate expires in 3 days");
    }

    #[test]
    fn members_and_clients_without_tls_are_named() {
        let mut tls = TlsStatus::default();
        tls.plain_text_members = vec![NodeId::new(2), NodeId::new(3)];
        tls.plain_text_clients = 5;
        tls.plain_text_client_addrs = vec!["10.0.0.7".to_owned()];
        let expected = [
            "plain text with n2, n3: configure Tls there",
            "5 clients use plain text, from 10.0.0.7: set ZABKEEPER_TLS there",
        ];
        assert_eq!(describe_problems(&tls, 0), expected);
    }
}
