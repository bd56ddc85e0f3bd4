//! The author of a logged command.

use crate::output::quote_login;
use serde_json::{Value, json};
use std::fmt;
use zabkeeper_core::types::SessionId;
use zabkeeper_tree::api::{AclScheme, CallerId, Command, SessionCommand, ZkCommand};
use zabkeeper_tree::store::Store;
use zabkeeper_zookeeper::login_name;

#[derive(Default)]
pub(super) struct Author {
    /// Present unless a client has asked for the change.
    cause: Option<&'static str>,
    /// True if the leader has ended the session. Otherwise, a client has closed or killed it.
    has_timed_out: bool,
    session: Option<SessionId>,
    /// Only the commands of ZooKeeper's clients contain an address and logins.
    address: Option<String>,
    logins: Vec<String>,
    user: Option<String>,
}

impl Author {
    pub(super) fn of(command: &Command, store: &Store) -> Self {
        // The node proposes some commands itself, with all permissions.
        let caller = Some(command.split_caller().0).filter(|caller| *caller != CallerId::Process);
        let user = caller.and_then(|it| store.access().name_of(it)).map(|name| name.to_string());
        let (session, command) = split_session(command);
        let mut author = Self { session, user, ..Self::default() };
        match command {
            Command::ZooKeeper(ZkCommand::Write { ids, .. }) => {
                let address = ids.as_slice().iter().find(|id| id.scheme == AclScheme::Ip);
                author.address = address.map(|id| id.id.clone());
                author.logins = ids.as_slice().iter().filter_map(login_name).collect();
            }
            Command::Session(SessionCommand::End(attachment)) => {
                author.cause = Some("session ended");
                author.has_timed_out = caller.is_none();
                author.session = Some(attachment.session);
            }
            Command::Expiry(_) | Command::DeleteExpired { .. } => author.cause = Some("expired"),
            Command::Undelete(_) => author.cause = Some("undelete"),
            _ => {}
        }
        author
    }

    pub(super) fn to_json(&self) -> Value {
        let mut json = json!({
            "cause": self.cause,
            "session": self.session.map(SessionId::get),
            "session_id": self.session.map(|id| id.get().to_string()),
            "address": self.address,
            "logins": self.logins,
            "user": self.user,
        });
        if self.has_timed_out {
            json["timed_out"] = true.into();
        }
        json
    }
}

impl fmt::Display for Author {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let cause = if self.has_timed_out { Some("session expired") } else { self.cause };
        let mut parts: Vec<_> = cause.map(str::to_owned).into_iter().collect();
        parts.extend(self.session.map(|session| format!("session {:#x}", session.get())));
        parts.extend(self.address.clone());
        parts.extend(self.logins.iter().map(|login| quote_login(login)));
        parts.extend(self.user.as_ref().map(|name| format!("user {name}")));
        if parts.is_empty() { f.write_str("anonymous") } else { f.write_str(&parts.join(", ")) }
    }
}

/// The session of a command, and the command without its sender.
pub(super) fn split_session(command: &Command) -> (Option<SessionId>, &Command) {
    match command.split_caller().1 {
        Command::Sequenced(seq, command) => (Some(seq.attachment.session), command),
        command => (None, command),
    }
}
