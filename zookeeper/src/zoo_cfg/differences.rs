//! The keys that have no equivalent, although clients or operators notice their effect.

use super::diagnostic::Diagnostic;
use super::properties::Properties;
use super::server::Server;

/// The beginnings of keys, and what differs without them.
const DIFFERENCES: [(&[&str], &str); 15] = [
    (
        &["jute.maxbuffer"],
        "ZooKeeper ignores this key in the file, and so does a node; to raise the limit, pass \
         -Djute.maxbuffer in SERVER_JVMFLAGS",
    ),
    (
        &["audit."],
        "there is no audit log file of writes; `zabkeeper history KEY` shows who has changed a znode \
         within History.Hours",
    ),
    (
        &["requireClientAuthScheme"],
        "ZooKeeper has no such setting; here too, clients may connect without logging in",
    ),
    (
        &["metricsProvider."],
        "only the port of PrometheusMetricsProvider carries over; further metrics are at /metrics \
         of AdminAddr",
    ),
    (
        &["admin.snapshot.", "admin.restore."],
        "these commands of the AdminServer fail; use `zabkeeper backup` and `zabkeeper restore`",
    ),
    (&["observerMasterPort"], "observers get the writes from the leader, at its quorum port"),
    (&["dataLogDir"], "the log is in DataDir, with the other data; put that on the faster disk"),
    (
        &["readonlymode."],
        "a node without a majority serves nobody, because read-only mode needs several servers, \
         localSessionsEnabled=true in the file, and -Dreadonlymode.enabled=true in SERVER_JVMFLAGS",
    ),
    (&["localSessions"], "there are no local sessions, so opening a session is always a write"),
    (
        &["reconfigEnabled"],
        "reconfig is disabled; use `zabkeeper member` instead. /zookeeper/config is empty, so \
         Curator does not learn of new servers",
    ),
    (&["ephemeralNodes."], "there are no quotas, apart from Limits.TreeBytes for all data"),
    (
        &["znode.container."],
        "a container is deleted only after its last child: a minute later, or as the flag \
         -Dznode.container.checkIntervalMs says",
    ),
    (&["letAnySaslUserDoX"], "an ACL entry with this id admits only the SASL user of that name"),
    (&["allowSaslFailedClients"], "a failed login closes the connection"),
    (
        &["ssl.ciphersuites", "ssl.enabledProtocols", "ssl.protocol"],
        "the TLS port offers TLS 1.3, and TLS 1.2 with ECDHE and AES-GCM or ChaCha20",
    ),
];

/// Keys that have an effect if they are turned off.
const OPT_OUTS: [(&str, &str); 2] = [
    ("forceSync", "every write is flushed to disk before its reply, which can take longer"),
    ("leaderServes", "the leader serves clients too"),
];

/// Curator follows the client addresses in `/zookeeper/config` even without `reconfigEnabled`.
pub(super) fn curator_remark(main: &Properties, servers: &[Server]) -> Option<Diagnostic> {
    // The remark on that key says the same.
    let has_reconfig = main.get("reconfigEnabled").is_some_and(|property| !property.is_off());
    if has_reconfig || servers.len() < 2 {
        return None;
    }
    let server = servers.iter().find(|server| server.client_port.is_some())?;
    Some(server.location.note(
        "/zookeeper/config is empty, so Curator does not learn of new servers from these lines; \
         list all servers in its connect string",
    ))
}

/// Replaces these keys with remarks, one for each topic.
pub(super) fn take_differences(main: &mut Properties) -> Vec<Diagnostic> {
    let mut remarks = Vec::new();
    let mut take = |prefixes: &[&str], matters_if_off: bool, text: &str| {
        let matches = main.iter().filter(|property| {
            property.is_off() == matters_if_off
                && prefixes.iter().any(|prefix| property.name().starts_with(prefix))
        });
        let matches: Vec<_> = matches.cloned().collect();
        let keys: Vec<_> = matches.iter().map(|property| property.key.as_str()).collect();
        if let Some(first) = matches.first() {
            remarks.push(first.location.diagnostic(format!("{}: {text}", keys.join(", "))));
        }
        for key in keys {
            main.take(key);
        }
    };
    for (prefixes, text) in DIFFERENCES {
        take(prefixes, false, text);
    }
    for (key, text) in OPT_OUTS {
        take(&[key], true, text);
    }
    remarks
}
