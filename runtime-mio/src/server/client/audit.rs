//! Writes the audit log: refused requests, and changes of users, roles and the access mode.
//!
//! The lines name keys, so they go only to the log, and never to the console.

use crate::metrics::{Counter, Metrics};
use log::Level;
use std::collections::BTreeMap;
use std::net::IpAddr;
use zabkeeper_core::api::{AccessName, CallerId, Grant, Permission};
use zabkeeper_core::service::{AuditActor, AuditEvent, AuditKind};
use zabkeeper_core::types::{Instant, Micros};

/// After the first refusal of a source, further ones are only counted for this time.
const SUMMARY_INTERVAL: Micros = Micros::millis(60_000);
/// Further addresses of clients without a user share one line.
const MAX_TRACKED_ADDRS: usize = 256;
/// Further users share one line.
const MAX_TRACKED_USERS: usize = 4096;

/// Whose refusals share a line.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
enum RefusalSource {
    User(AccessName),
    Addr(Option<IpAddr>),
    Others,
}

/// The refusals of one kind and source since its last line.
#[derive(Debug)]
struct RefusalWindow {
    ends_at: Instant,
    count: u64,
    last_event: Option<AuditEvent>,
}

#[derive(PartialEq, Eq, Debug)]
pub(super) struct AuditLine {
    pub(super) level: Level,
    pub(super) text: String,
}

#[derive(Debug, Default)]
pub(super) struct AuditLog {
    windows: BTreeMap<(Counter, RefusalSource), RefusalWindow>,
    tracked_user_count: usize,
    next_summary_at: Option<Instant>,
}

impl AuditLog {
    /// Counts an event, and returns its line unless it must wait for the next summary.
    pub(super) fn record(
        &mut self,
        now: Instant,
        event: AuditEvent,
        metrics: &Metrics,
    ) -> Option<AuditLine> {
        let counter = counter_for(&event.kind);
        let count = if let AuditKind::Dropped { count } = event.kind { count } else { 1 };
        metrics.add(counter, count);
        if counter == Counter::AuditChanges {
            return Some(AuditLine {
                level: Level::Info,
                text: format!("audit: {}", describe(&event)),
            });
        }
        let key = self.window_key(counter, &event.actor);
        if let Some(window) = self.windows.get_mut(&key) {
            window.count += count;
            window.last_event = Some(event);
            return None;
        }
        let ends_at = now.after(SUMMARY_INTERVAL);
        self.tracked_user_count += usize::from(matches!(key.1, RefusalSource::User(_)));
        self.windows.insert(key, RefusalWindow { ends_at, count: 0, last_event: None });
        self.next_summary_at.get_or_insert(ends_at);
        Some(AuditLine { level: Level::Warn, text: format!("audit: {}", describe(&event)) })
    }

    /// Strangers with many addresses must not crowd out the lines of users.
    fn window_key(&self, counter: Counter, actor: &AuditActor) -> (Counter, RefusalSource) {
        let tracked_addr_count = self.windows.len() - self.tracked_user_count;
        let (source, has_space) = match &actor.name {
            Some(name) => {
                (RefusalSource::User(name.clone()), self.tracked_user_count < MAX_TRACKED_USERS)
            }
            None => (RefusalSource::Addr(actor.addr), tracked_addr_count < MAX_TRACKED_ADDRS),
        };
        let key = (counter, source);
        if has_space || self.windows.contains_key(&key) {
            key
        } else {
            (counter, RefusalSource::Others)
        }
    }

    pub(super) const fn next_summary_at(&self) -> Option<Instant> {
        self.next_summary_at
    }

    /// Returns the summaries that are due, and forgets the sources that had no further refusal.
    pub(super) fn take_summaries(&mut self, now: Instant) -> Vec<AuditLine> {
        let mut lines = Vec::new();
        if self.next_summary_at.is_none_or(|at| now < at) {
            return lines;
        }
        self.windows.retain(|_, window| {
            if now < window.ends_at {
                return true;
            }
            let Some(event) = window.last_event.take() else { return false };
            let text =
                format!("audit: {} more in a minute; the last: {}", window.count, describe(&event));
            lines.push(AuditLine { level: Level::Warn, text });
            window.count = 0;
            window.ends_at = now.after(SUMMARY_INTERVAL);
            true
        });
        let users =
            self.windows.keys().filter(|(_, source)| matches!(source, RefusalSource::User(_)));
        self.tracked_user_count = users.count();
        self.next_summary_at = self.windows.values().map(|window| window.ends_at).min();
        lines
    }
}

const fn counter_for(kind: &AuditKind) -> Counter {
    match kind {
        AuditKind::Denied { is_enforced: true, .. } => Counter::AuditDenied,
        AuditKind::Denied { is_enforced: false, .. } => Counter::AuditUnenforced,
        AuditKind::InvalidCredentials => Counter::AuditInvalidCredentials,
        AuditKind::MissingCredentials { .. } => Counter::AuditMissingCredentials,
        AuditKind::PlainText { .. } => Counter::AuditPlainText,
        AuditKind::Changed { .. } => Counter::AuditChanges,
        _ => Counter::AuditDropped,
    }
}

fn describe(event: &AuditEvent) -> String {
    let actor = describe_actor(&event.actor);
    let revision = event.revision.get();
    match &event.kind {
        AuditKind::Denied { operation, missing, is_enforced } => {
            let verb = if *is_enforced { "denied" } else { "would deny" };
            let reason = describe_missing(missing.as_ref());
            format!("{verb} {operation} of {actor} at revision {revision}: {reason}")
        }
        AuditKind::InvalidCredentials => format!(
            "refused {actor} at revision {revision}: its token or certificate belongs to no user, \
             or to several; see `zabkeeper user list`"
        ),
        AuditKind::MissingCredentials { operation } => format!(
            "refused {operation} of {actor}: it needs a certificate or token, or ZooKeeper.User on \
             the ZooKeeper port"
        ),
        AuditKind::PlainText { operation } => {
            format!("refused {operation} of {actor}: it needs TLS; set ZABKEEPER_TLS on the client")
        }
        AuditKind::Changed { description, is_confirmed: true } => {
            format!("change by {actor} at revision {revision}: {description}")
        }
        AuditKind::Changed { description, is_confirmed: false } => {
            format!("change by {actor} with an unknown result: {description}")
        }
        AuditKind::Dropped { count } => format!("{count} events came too fast to be logged"),
        kind => format!("{kind:?} of {actor}"),
    }
}

fn describe_missing(missing: Option<&Grant>) -> String {
    match missing {
        None => "it has no user; see `zabkeeper user add`".to_owned(),
        Some(Grant { permission: Permission::Admin, .. }) => "it lacks admin".to_owned(),
        Some(Grant { prefix, permission }) => {
            format!("it lacks {permission} on {:?}", format!("/{}", prefix.as_str()))
        }
    }
}

fn describe_actor(actor: &AuditActor) -> String {
    let Some(addr) = actor.addr else { return "this process".to_owned() };
    match (&actor.name, actor.caller) {
        (Some(name), _) => format!("user {name} from {addr}"),
        (None, CallerId::Node) => format!("a node from {addr}"),
        (None, _) => format!("a client from {addr}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use zabkeeper_core::api::Path;
    use zabkeeper_core::types::Revision;

    fn second(second: u64) -> Instant {
        Instant::from_micros(second * 1_000_000)
    }

    fn event(user: Option<&str>, host: u16, kind: AuditKind) -> AuditEvent {
        let mut actor = AuditActor::default();
        actor.name = user.map(|name| AccessName::parse(name).unwrap());
        let [high, low] = host.to_be_bytes();
        actor.addr = Some(IpAddr::from([10, 0, high, low]));
        AuditEvent::new(kind, actor, Revision::new(7))
    }

    fn denial(user: &str, key: &str) -> AuditEvent {
        let missing = Grant { prefix: Path::parse(key).unwrap(), permission: Permission::Write };
        let kind =
            AuditKind::Denied { operation: "set", missing: Some(missing), is_enforced: true };
        event(Some(user), 1, kind)
    }

    #[test]
    fn first_refusal_is_logged_at_once_and_further_ones_once_a_minute() {
        let (mut log, metrics) = (AuditLog::default(), Metrics::default());
        let first = log.record(second(0), denial("ann", "a\n\"b"), &metrics).unwrap();
        let expected = r#"audit: denied set of user ann from 10.0.0.1 at revision 7: it lacks write on "/a\n\"b""#;
        assert_eq!(first, AuditLine { level: Level::Warn, text: expected.to_owned() });
        for key in ["b", "c"] {
            assert_eq!(log.record(second(1), denial("ann", key), &metrics), None);
        }
        assert!(log.record(second(2), denial("bob", "a"), &metrics).is_some());
        assert_eq!(metrics.count(Counter::AuditDenied), 4);

        assert_eq!(log.next_summary_at(), Some(second(60)));
        assert_eq!(log.take_summaries(second(59)), []);
        let [summary] = log.take_summaries(second(62)).try_into().unwrap();
        assert!(
            summary.text.starts_with("audit: 2 more in a minute; the last: denied set of user ann")
        );
        assert!(summary.text.ends_with("\"/c\""));
        assert_eq!(log.take_summaries(second(122)), []);
        assert_eq!(log.next_summary_at(), None);
        assert!(log.record(second(123), denial("ann", "a"), &metrics).is_some());
    }

    #[test]
    fn strangers_cannot_fill_the_log_or_hide_users_and_changes() {
        let (mut log, metrics) = (AuditLog::default(), Metrics::default());
        let events = (0..5_000).map(|host| event(None, host, AuditKind::InvalidCredentials));
        let line_count = events.filter_map(|event| log.record(second(0), event, &metrics)).count();
        assert_eq!((line_count, log.windows.len()), (MAX_TRACKED_ADDRS + 1, MAX_TRACKED_ADDRS + 1));
        assert_eq!(metrics.count(Counter::AuditInvalidCredentials), 5_000);
        assert!(log.record(second(0), denial("ann", "a"), &metrics).is_some());
        for _ in 0..2 {
            let kind =
                AuditKind::Changed { description: "set access on".into(), is_confirmed: true };
            let line = log.record(second(0), event(Some("admin"), 1, kind), &metrics).unwrap();
            let text = "audit: change by user admin from 10.0.0.1 at revision 7: set access on";
            assert_eq!(line, AuditLine { level: Level::Info, text: text.to_owned() });
        }
    }
}
