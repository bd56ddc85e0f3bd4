//! Writes the audit log: refused requests, recursive deletes, killed sessions, and changes of
//! users, roles and the access mode.
//!
//! The lines name keys, so they go only to the log, and never to the console.

use log::Level;
use std::collections::{BTreeMap, VecDeque};
use std::net::IpAddr;
use zabkeeper_core::types::Instant;
use zabkeeper_runtime_mio::metrics::{Counter, Metrics};
use zabkeeper_runtime_mio::parts::{AUDIT_SUMMARY_INTERVAL, AuditLimiter, Suppressed};
use zabkeeper_tree::api::{AccessName, CallerId, Grant, Path, Permission, Permissions};
use zabkeeper_tree::service::{AuditActor, AuditEvent, AuditKind};

/// Further addresses of clients without a user share one line.
const MAX_TRACKED_ADDRS: usize = 256;
/// Further users share one line.
const MAX_TRACKED_USERS: usize = 4096;
/// In `log-only`, this number of users get a line for each grant that they lack.
const MAX_USERS_WITH_MISSING_GRANTS: usize = 64;
const MAX_MISSING_GRANTS_PER_USER: usize = 64;
/// The many keys of one queue or directory must not hide a user's other missing grants.
const MAX_MISSING_GRANTS_PER_PARENT: usize = 8;

/// Whose refusals share a line.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
enum RefusalSource {
    User(AccessName),
    Addr(Option<IpAddr>),
    Others,
}

/// Refusals of one kind and source share their lines.
type WindowKey = (Counter, RefusalSource);

#[derive(PartialEq, Eq, Debug)]
pub(super) struct AuditLine {
    pub(super) level: Level,
    pub(super) text: String,
}

#[derive(Debug, Default)]
pub(super) struct AuditLog {
    windows: AuditLimiter<WindowKey, AuditEvent>,
    /// The end of each window, in order.
    window_ends: VecDeque<(Instant, WindowKey)>,
    tracked_user_count: usize,
    /// The grants that `log-only` has named for each user that has a window.
    missing_grants: BTreeMap<AccessName, Vec<Grant>>,
}

impl AuditLog {
    /// Counts an event, and returns its line unless it must wait for the next summary.
    pub(super) fn record(
        &mut self,
        now: Instant,
        event: AuditEvent,
        metrics: &Metrics,
    ) -> Option<AuditLine> {
        if matches!(event.kind, AuditKind::SessionKill { .. }) {
            return Some(AuditLine {
                level: Level::Info,
                text: format!("audit: {}", describe(&event)),
            });
        }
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
        let has_window = self.windows.contains(&key);
        if !has_window {
            self.tracked_user_count += usize::from(matches!(key.1, RefusalSource::User(_)));
            self.window_ends.push_back((now.after(AUDIT_SUMMARY_INTERVAL), key.clone()));
        }
        let event = if self.note_missing_grant(&key.1, &event.kind) && has_window {
            event
        } else {
            self.windows.admit(key, count, event)?
        };
        Some(AuditLine { level: level_of(&event), text: format!("audit: {}", describe(&event)) })
    }

    /// True if a refusal in `log-only` gets its own line, because it names a further grant that a
    /// user lacks. One run of a job should show all that its role needs.
    fn note_missing_grant(&mut self, source: &RefusalSource, kind: &AuditKind) -> bool {
        let AuditKind::Denied { missing: Some(grant), is_enforced: false, .. } = kind else {
            return false;
        };
        let RefusalSource::User(user) = source else { return false };
        if self.missing_grants.len() >= MAX_USERS_WITH_MISSING_GRANTS
            && !self.missing_grants.contains_key(user)
        {
            return false;
        }
        let named = self.missing_grants.entry(user.clone()).or_default();
        let is_same_permission = |other: &&Grant| other.permission == grant.permission;
        let others = named.iter().filter(is_same_permission).map(|other| &other.prefix);
        let siblings = others.filter(|other| are_siblings(other, &grant.prefix));
        let is_new = named.len() < MAX_MISSING_GRANTS_PER_USER
            && siblings.count() < MAX_MISSING_GRANTS_PER_PARENT
            && !named.contains(grant);
        if is_new {
            named.push(grant.clone());
        }
        is_new
    }

    /// Strangers with many addresses must not crowd out the lines of users.
    fn window_key(&self, counter: Counter, actor: &AuditActor) -> WindowKey {
        let tracked_addr_count = self.windows.len() - self.tracked_user_count;
        let (source, has_space) = match &actor.name {
            Some(name) => {
                (RefusalSource::User(name.clone()), self.tracked_user_count < MAX_TRACKED_USERS)
            }
            None => (RefusalSource::Addr(actor.addr), tracked_addr_count < MAX_TRACKED_ADDRS),
        };
        let key = (counter, source);
        if has_space || self.windows.contains(&key) {
            key
        } else {
            (counter, RefusalSource::Others)
        }
    }

    pub(super) fn next_summary_at(&self) -> Option<Instant> {
        self.window_ends.front().map(|(at, _)| *at)
    }

    /// Returns the summaries that are due, and forgets the sources that had no further refusal.
    pub(super) fn take_summaries(&mut self, now: Instant) -> Vec<AuditLine> {
        let mut lines = Vec::new();
        while let Some((_, key)) = self.window_ends.pop_front_if(|(at, _)| *at <= now) {
            let summary = self.windows.take_summary(&key);
            if let (counter, RefusalSource::User(user)) = &key {
                self.tracked_user_count -= usize::from(summary.is_none());
                // A user whose refusals never pause must not keep a full list forever.
                let is_full = |named: &Vec<Grant>| named.len() >= MAX_MISSING_GRANTS_PER_USER;
                if *counter == Counter::AuditUnenforced
                    && (summary.is_none() || self.missing_grants.get(user).is_some_and(is_full))
                {
                    self.missing_grants.remove(user);
                }
            }
            let Some(Suppressed { count, last }) = summary else { continue };
            let text = format!("audit: {count} more in a minute; the last: {}", describe(&last));
            lines.push(AuditLine { level: level_of(&last), text });
            self.window_ends.push_back((now.after(AUDIT_SUMMARY_INTERVAL), key));
        }
        lines
    }
}

/// Keys at the top level usually need a grant each, so they do not count as siblings.
fn are_siblings(a: &Path, b: &Path) -> bool {
    let [a, b] = [a, b].map(|path| path.as_str().rsplit_once('/').map(|(parent, _)| parent));
    a.is_some() && a == b
}

const fn level_of(event: &AuditEvent) -> Level {
    if matches!(event.kind, AuditKind::RecursiveDelete { .. }) { Level::Info } else { Level::Warn }
}

const fn counter_for(kind: &AuditKind) -> Counter {
    match kind {
        AuditKind::Denied { is_enforced: true, .. } | AuditKind::DeniedByAcl { .. } => {
            Counter::AuditDenied
        }
        AuditKind::Denied { is_enforced: false, .. } => Counter::AuditUnenforced,
        AuditKind::InvalidCredentials => Counter::AuditInvalidCredentials,
        AuditKind::MissingCredentials { .. } => Counter::AuditMissingCredentials,
        AuditKind::PlainText { .. } => Counter::AuditPlainText,
        AuditKind::Changed { .. } => Counter::AuditChanges,
        AuditKind::RecursiveDelete { .. } => Counter::AuditRecursiveDeletes,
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
        AuditKind::DeniedByAcl { operation, denial } => format!(
            "denied {operation} of {actor} at revision {revision}: the ACL of {:?} lacks {}",
            format!("/{}", denial.path.as_str()),
            describe_permissions(denial.permissions)
        ),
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
        AuditKind::RecursiveDelete { path } => format!(
            "recursive delete of {:?} requested by {actor} after revision {revision}",
            format!("/{}", path.as_str())
        ),
        AuditKind::SessionKill { session } => {
            let id = session.get();
            format!("kill of session {id} ({id:#x}) requested by {actor} after revision {revision}")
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

fn describe_permissions(permissions: Permissions) -> String {
    let names = [
        (Permissions::READ, "READ"),
        (Permissions::WRITE, "WRITE"),
        (Permissions::CREATE, "CREATE"),
        (Permissions::DELETE, "DELETE"),
        (Permissions::ADMIN, "ADMIN"),
    ];
    let needed = names.into_iter().filter(|(permission, _)| permissions.intersects(*permission));
    needed.map(|(_, name)| name).collect::<Vec<_>>().join(" or ")
}

pub(super) fn describe_actor(actor: &AuditActor) -> String {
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
    use zabkeeper_core::types::Revision;
    use zabkeeper_tree::api::AclDenial;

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

    #[test]
    fn refusal_by_an_acl_counts_as_denied_and_names_the_permission() {
        let denial = AclDenial::new(Path::parse("a/b").unwrap(), Permissions::CREATE);
        let event = event(None, 1, AuditKind::DeniedByAcl { operation: "set", denial });
        assert_eq!(counter_for(&event.kind), Counter::AuditDenied);
        assert!(describe(&event).ends_with(r#"at revision 7: the ACL of "/a/b" lacks CREATE"#));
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
    fn log_only_names_a_bounded_number_of_distinct_missing_grants() {
        let (mut log, metrics) = (AuditLog::default(), Metrics::default());
        let count_lines = |log: &mut AuditLog, at, user: &str, pattern: &str, count: usize| {
            let events = (0..count).map(|number| {
                let prefix = Path::parse(&pattern.replace('#', &number.to_string())).unwrap();
                let missing = Some(Grant { prefix, permission: Permission::Write });
                let kind = AuditKind::Denied { operation: "set", missing, is_enforced: false };
                event(Some(user), 1, kind)
            });
            events.filter_map(|event| log.record(second(at), event, &metrics)).count()
        };
        assert_eq!(count_lines(&mut log, 0, "job", "same", 100), 1);
        assert_eq!(count_lines(&mut log, 0, "job", "queue/#", 100), MAX_MISSING_GRANTS_PER_PARENT);
        assert_eq!(count_lines(&mut log, 0, "job", "top#", 20), 20);
        assert_eq!(count_lines(&mut log, 0, "scan", "a/#/b", 1000), MAX_MISSING_GRANTS_PER_USER);
        assert_eq!(log.take_summaries(second(60)).len(), 2);
        assert_eq!(count_lines(&mut log, 61, "job", "top#", 21), 1);
        assert_eq!(count_lines(&mut log, 61, "scan", "other", 2), 1);
        for user in 0..1000 {
            count_lines(&mut log, 61, &format!("user{user}"), "a", 1);
        }
        assert_eq!(log.missing_grants.len(), MAX_USERS_WITH_MISSING_GRANTS);
        for at in [121, 181] {
            log.take_summaries(second(at));
        }
        assert_eq!((log.missing_grants.len(), log.tracked_user_count), (0, 0));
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
