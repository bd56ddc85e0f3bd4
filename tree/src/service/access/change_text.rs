//! Describes a change of users, roles or the access mode for the audit log, without its secrets.

use crate::api::{AccessCommand, AccessName, Grant};
use alloc::format;
use alloc::string::{String, ToString};
use alloc::vec::Vec;

const MAX_LISTED_ITEMS: usize = 32;
const MAX_ITEM_CHARS: usize = 256;

/// One line of text. Keys and certificate names are quoted and escaped.
pub(super) fn describe_change(command: &AccessCommand) -> String {
    match command {
        AccessCommand::AddUser { user, roles, certificate_names, token } => format!(
            "add user {user} with roles {}, certificate names {} and {} token",
            list(roles, AccessName::to_string),
            list(certificate_names, |name| quote(name)),
            if token.is_some() { "a" } else { "no" },
        ),
        AccessCommand::DeleteUser { user } => format!("delete user {user}"),
        AccessCommand::AddToken { user, .. } => format!("add a token to user {user}"),
        AccessCommand::RevokeToken { user, token_id } => {
            format!("revoke token {} of user {user}", token_id.get())
        }
        AccessCommand::SetCertificateNames { user, certificate_names } => {
            let names = list(certificate_names, |name| quote(name));
            format!("set the certificate names of user {user} to {names}")
        }
        AccessCommand::GrantRole { user, role } => format!("grant role {role} to user {user}"),
        AccessCommand::RevokeRole { user, role } => format!("revoke role {role} from user {user}"),
        AccessCommand::AddRole { role, grants } => {
            format!("add role {role} with grants {}", list(grants, describe_grant))
        }
        AccessCommand::DeleteRole { role } => format!("delete role {role}"),
        AccessCommand::AddGrants { role, grants } => {
            format!("add grants {} to role {role}", list(grants, describe_grant))
        }
        AccessCommand::RemoveGrants { role, grants } => {
            format!("remove grants {} from role {role}", list(grants, describe_grant))
        }
        AccessCommand::SetMode(mode) => format!("set access {mode}"),
    }
}

fn describe_grant(grant: &Grant) -> String {
    format!("{} {}", grant.permission, quote(&format!("/{}", grant.prefix.as_str())))
}

fn quote(text: &str) -> String {
    match text.char_indices().nth(MAX_ITEM_CHARS).and_then(|(end, _)| text.get(..end)) {
        Some(start) => format!("{start:?}..."),
        None => format!("{text:?}"),
    }
}

fn list<T>(items: &[T], describe: impl Fn(&T) -> String) -> String {
    let mut texts: Vec<String> = items.iter().take(MAX_LISTED_ITEMS).map(describe).collect();
    if items.len() > MAX_LISTED_ITEMS {
        texts.push(format!("and {} more", items.len() - MAX_LISTED_ITEMS));
    }
    format!("[{}]", texts.join(", "))
}
