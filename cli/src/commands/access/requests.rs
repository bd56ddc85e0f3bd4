//! Requests about users and roles, and their errors.

use crate::exit::{Failure, OUTCOME_UNKNOWN, REFUSED};
use crate::options::ConnectOptions;
use crate::output::{self, OutputFormat};
use serde_json::Value;
use std::io;
use zabkeeper_client::{AccessOperations, Client, ClientError};
use zabkeeper_core::types::{RefuseReason, Revision};
use zabkeeper_tree::api::{AccessCommand, AccessError, AccessName, RoleInfo, UserInfo};

/// A client for requests about one subject, which its errors name.
pub(super) struct AccessClient {
    client: Client,
    /// Such as `user billing`.
    pub(super) subject: String,
    output: OutputFormat,
}

impl AccessClient {
    pub(super) fn open(connect: &ConnectOptions, subject: String) -> Result<Self, Failure> {
        Ok(Self { client: connect.client()?, subject, output: connect.output })
    }

    pub(super) fn change(&mut self, command: AccessCommand) -> Result<Revision, Failure> {
        self.call(|client| client.change_access(command))
    }

    /// Like other writes, a change prints something only as JSON: `fields` and the revision.
    pub(super) fn change_and_print(
        &mut self,
        command: AccessCommand,
        mut fields: Value,
    ) -> Result<(), Failure> {
        fields["revision"] = self.change(command)?.get().into();
        if self.output == OutputFormat::Json {
            output::print_json(&mut io::stdout().lock(), fields)?;
        }
        Ok(())
    }

    pub(super) fn call<T>(
        &mut self,
        request: impl FnOnce(&mut Client) -> Result<T, ClientError>,
    ) -> Result<T, Failure> {
        request(&mut self.client).map_err(|error| self.failure(error))
    }

    pub(super) fn user(&mut self, name: &AccessName) -> Result<UserInfo, Failure> {
        let user = self.call(Client::users)?.into_iter().find(|user| user.name == *name);
        let is_admin = name.as_str() == AccessName::ADMIN;
        let error = if is_admin { AccessError::ReservedName } else { AccessError::UserNotFound };
        user.ok_or_else(|| self.refusal(error))
    }

    pub(super) fn role(&mut self, name: &AccessName) -> Result<RoleInfo, Failure> {
        let role = self.call(Client::roles)?.into_iter().find(|role| role.name == *name);
        role.ok_or_else(|| self.refusal(AccessError::RoleNotFound))
    }

    fn failure(&self, error: ClientError) -> Failure {
        let (code, text) = match error {
            ClientError::PermissionDenied => (
                REFUSED,
                "permission denied: this needs admin, in every access mode. Use --tls with the \
                 directory from `zabkeeper certs client admin`; `zabkeeper access` shows who you are",
            ),
            ClientError::Unknown => (
                OUTCOME_UNKNOWN,
                "unknown: the change was sent, but not answered; it may have been made, or may \
                 still be. Check with `zabkeeper user show`, `role show` or `access`",
            ),
            ClientError::Refused(RefuseReason::Unsupported) => (
                Failure::from(error).code,
                "certainly not done: users and roles need a higher feature level; install this \
                 release on all nodes, and run `zabkeeper upgrade --raise`",
            ),
            ClientError::Access(error) => return self.refusal(error),
            error => return error.into(),
        };
        Failure::new(code, format_args!("{}: {text}", self.subject))
    }

    fn refusal(&self, error: AccessError) -> Failure {
        let remedy = match error {
            AccessError::UserExists => "; `zabkeeper user token add` gives it another token",
            AccessError::UserNotFound => "; create it with `zabkeeper user add`",
            AccessError::RoleExists => "; `zabkeeper role grant` adds permissions to it",
            AccessError::RoleNotFound => "; create it with `zabkeeper role add`",
            AccessError::RoleInUse | AccessError::GrantNotFound => " (see `zabkeeper role show`)",
            AccessError::RoleNotGranted
            | AccessError::TokenNotFound
            | AccessError::TooManyTokens => " (see `zabkeeper user show`)",
            AccessError::CredentialInUse => " (see `zabkeeper user list`)",
            AccessError::ReservedName | AccessError::CertificateRequired => {
                "; issue one with `zabkeeper certs client admin`"
            }
            _ => "",
        };
        Failure::new(REFUSED, format_args!("{}: {error}{remedy}", self.subject))
    }
}

/// The cell of a table for a list of names.
pub(super) fn list_cell<T: ToString>(items: impl IntoIterator<Item = T>) -> String {
    let items: Vec<_> = items.into_iter().map(|item| item.to_string()).collect();
    if items.is_empty() { "-".to_owned() } else { items.join(" ") }
}
