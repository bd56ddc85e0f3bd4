//! What the nodes say about TLS and access control.

use super::responses::describe_dropped_state;
use super::server_lines;
use super::summary::ClusterStatus;
use serde_json::{Value, json};
use std::time::{SystemTime, UNIX_EPOCH};
use zabkeeper_core::types::NodeId;
use zabkeeper_core::zab::Status;
use zabkeeper_runtime_mio::build_info::describe_outdated_release;
use zabkeeper_runtime_mio::tls::TlsStatus;
use zabkeeper_tree::api::AccessMode;

const SECS_PER_HOUR: u64 = 3600;
const TO_ZOOKEEPER_TLS: &str = "to ZooKeeper.Tls, and then remove ZooKeeperAddr";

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
        let details = self.details.get(&status.incarnation);
        let has_zoo_cfg = details.is_some_and(|details| !details.takeover_report.is_empty());
        self.tls(status)
            .map(|tls| describe_problems(tls, now.as_secs(), has_zoo_cfg))
            .unwrap_or_default()
    }

    /// Describes the problems of a node that [`Self::tls_warnings`] does not, such as files that
    /// it refuses to reload. A node without `Tls` can have them too.
    pub fn warnings(&self, status: &Status) -> Vec<String> {
        let Some(details) = self.details.get(&status.incarnation) else { return Vec::new() };
        let reloads = self.refused_reloads(status).iter().map(|problem| {
            format!("{problem}. The node may not start again: run `zabkeeper server --check` there")
        });
        let mut warnings: Vec<_> = reloads.chain(details.expiry_warnings.clone()).collect();
        warnings.extend(describe_outdated_release(&details.release));
        warnings.extend(server_lines::warnings(details));
        warnings.extend(details.port_warnings.clone());
        if !details.old_copy_warning.is_empty() {
            warnings.push(details.old_copy_warning.clone());
        }
        if !details.checkpoint_error.is_empty() {
            warnings.push(details.checkpoint_error.clone());
        }
        if details.is_read_only {
            let text = "read-only mode: until the node finds a leader, ZooKeeper's clients can read \
                        its data, which may be old";
            warnings.push(text.to_owned());
        }
        if details.slow_flush_millis > 0 {
            warnings.push(format!(
                "slow disk: a flush takes {} ms. Writes wait for it if the other nodes are no fast \
                 majority",
                details.slow_flush_millis
            ));
        }
        warnings.extend(self.response_warning(status));
        warnings.extend(describe_dropped_state(details.dropped_state_bytes));
        if details.access_mode == AccessMode::LogOnly {
            warnings.extend(describe_zookeeper_lockout(details.zookeeper_clients_without_user));
        }
        warnings
    }

    /// Describes the connected clients of a node that `access on` would lock out for certain.
    pub fn lockout_warnings(&self, status: &Status) -> Vec<String> {
        let Some(details) = self.details.get(&status.incarnation) else { return Vec::new() };
        let mut warnings = Vec::new();
        warnings.extend(describe_zookeeper_lockout(details.zookeeper_clients_without_user));
        let others = details.tls.as_ref().map_or(0, |tls| {
            tls.plain_text_clients.saturating_sub(tls.plain_text_zookeeper_clients)
        });
        if others > 0 {
            warnings.push(format!(
                "`access on` locks out {} in plain text: see `zabkeeper status`",
                count_clients(others, "")
            ));
        }
        warnings
    }

    pub(super) fn refused_reloads(&self, status: &Status) -> &[String] {
        self.details.get(&status.incarnation).map_or(&[], |details| &details.refused_reloads)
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

fn count_clients(count: u64, kind: &str) -> String {
    format!("{count} {kind}{}", if count == 1 { "client" } else { "clients" })
}

fn describe_zookeeper_lockout(count: u64) -> Option<String> {
    (count > 0).then(|| {
        format!(
            "`access on` disconnects {} without a user, whose sessions and locks then expire: add \
             a user with roles, name it in ZooKeeper.User, and restart the node",
            count_clients(count, "ZooKeeper ")
        )
    })
}

fn describe_problems(tls: &TlsStatus, now_secs: u64, has_zoo_cfg: bool) -> Vec<String> {
    let mut problems = Vec::new();
    if tls.is_expiry_near {
        problems.push(describe_expiry(tls, now_secs, has_zoo_cfg));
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
        let remedy = match tls.plain_text_zookeeper_clients {
            0 if has_zoo_cfg => {
                "give them a certificate with --tls, or run them with --config".to_owned()
            }
            _ if has_zoo_cfg => "move ZooKeeper's clients to secureClientPort".to_owned(),
            0 => "set ZABKEEPER_TLS there".to_owned(),
            count if count == tls.plain_text_clients => {
                format!("move ZooKeeper's clients {TO_ZOOKEEPER_TLS}")
            }
            count => format!(
                "move {} {TO_ZOOKEEPER_TLS}; set ZABKEEPER_TLS for the others",
                count_clients(count, "ZooKeeper ")
            ),
        };
        problems.push(format!("{clients} plain text, from {addresses}: {remedy}"));
    }
    problems
}

fn describe_expiry(tls: &TlsStatus, now_secs: u64, has_zoo_cfg: bool) -> String {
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
    // The commands `certs` cannot renew what is in Java's stores.
    let remedy = if has_zoo_cfg { "renew it, and replace the file" } else { remedy };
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
            assert_eq!(describe_problems(&tls, 100 * SECS_PER_HOUR, false), [""; 0]);
            tls.is_expiry_near = true;
            let text = describe_problems(&tls, 100 * SECS_PER_HOUR, false).concat();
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
        assert_eq!(describe_problems(&tls, 0, false), expected);
        for (count, has_other_clients) in [(2, true), (5, false)] {
            tls.plain_text_zookeeper_clients = count;
            let text = describe_problems(&tls, 0, false).concat();
            assert!(text.contains(TO_ZOOKEEPER_TLS), "{text}");
            assert_eq!(text.contains("ZABKEEPER_TLS"), has_other_clients, "{text}");
        }
    }
}
