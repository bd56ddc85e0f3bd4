//! `role`: lists of permissions on prefixes.

use super::grants::{GrantList, format_grants, merge, parse_grants, role_json};
use super::requests::{AccessClient, list_cell};
use crate::exit::Failure;
use crate::options::ConnectOptions;
use crate::output::{self, OutputFormat};
use clap::{Args, Subcommand};
use serde_json::json;
use std::io;
use zabkeeper_client::{AccessOperations, Client};
use zabkeeper_tree::api::{AccessCommand, AccessName};

#[derive(Args, Debug)]
#[command(after_help = "\
Examples:
  zabkeeper role add billing read,write,watch:/billing read:/shared
  zabkeeper role grant billing watch:/shared
  zabkeeper role add operators admin:/

A grant is PERMISSIONS:PREFIX. The prefix /app covers /app and /app/x, but not /apple.
  read    get, list, and the conditions of cas and txn
  write   add, set and delete
  watch   watch, together with read
  admin   everything, including users, members and backups; only on /

These commands need admin.")]
pub(crate) struct RoleArgs {
    #[command(subcommand)]
    command: RoleCommand,
}

#[derive(Debug, Subcommand)]
enum RoleCommand {
    /// Create a role
    #[command(after_help = "Example:\n  zabkeeper role add billing read,write,watch:/billing")]
    Add {
        #[command(flatten)]
        target: RoleTarget,
        /// Such as read,write:/app
        #[arg(value_name = "PERMISSIONS:PREFIX", value_parser = parse_grants, help_heading = None)]
        grants: Vec<GrantList>,
    },
    /// List all roles with their grants
    List(ConnectOptions),
    /// Show the grants of a role, and the users who have it
    Show(RoleTarget),
    /// Delete a role; refused while a user has it
    Delete(RoleTarget),
    /// Add permissions to a role
    #[command(after_help = "Example:\n  zabkeeper role grant billing read,watch:/shared")]
    Grant(GrantArgs),
    /// Remove permissions from a role, by the prefix on which they were granted
    #[command(after_help = "Example:\n  zabkeeper role revoke billing write:/billing")]
    Revoke(GrantArgs),
}

#[derive(Args, Debug)]
struct RoleTarget {
    /// The name of the role
    role: AccessName,
    #[command(flatten)]
    connect: ConnectOptions,
}

#[derive(Args, Debug)]
struct GrantArgs {
    #[command(flatten)]
    target: RoleTarget,
    /// Such as read,write:/app
    #[arg(value_name = "PERMISSIONS:PREFIX", value_parser = parse_grants, required = true, help_heading = None)]
    grants: Vec<GrantList>,
}

impl RoleTarget {
    fn client(&self) -> Result<AccessClient, Failure> {
        AccessClient::open(&self.connect, format!("role {}", self.role))
    }

    fn change(&self, command: impl FnOnce(AccessName) -> AccessCommand) -> Result<(), Failure> {
        let fields = json!({"role": self.role.as_str()});
        self.client()?.change_and_print(command(self.role.clone()), fields)
    }
}

pub(crate) fn run(args: &RoleArgs) -> Result<(), Failure> {
    match &args.command {
        RoleCommand::Add { target, grants } => {
            target.change(|role| AccessCommand::AddRole { role, grants: merge(grants) })
        }
        RoleCommand::List(connect) => list(connect),
        RoleCommand::Show(target) => show(target),
        RoleCommand::Delete(target) => target.change(|role| AccessCommand::DeleteRole { role }),
        RoleCommand::Grant(GrantArgs { target, grants }) => {
            target.change(|role| AccessCommand::AddGrants { role, grants: merge(grants) })
        }
        RoleCommand::Revoke(GrantArgs { target, grants }) => {
            target.change(|role| AccessCommand::RemoveGrants { role, grants: merge(grants) })
        }
    }
}

fn list(connect: &ConnectOptions) -> Result<(), Failure> {
    let roles = AccessClient::open(connect, "roles".to_owned())?.call(Client::roles)?;
    let mut out = io::stdout().lock();
    if connect.output == OutputFormat::Json || roles.is_empty() {
        return Ok(roles
            .iter()
            .try_for_each(|role| output::print_json(&mut out, role_json(role)))?);
    }
    let mut rows = vec![vec!["role".to_owned(), "grants".to_owned()]];
    for role in &roles {
        rows.push(vec![role.name.to_string(), list_cell(format_grants(&role.grants))]);
    }
    Ok(output::print_table(&mut out, &rows)?)
}

fn show(target: &RoleTarget) -> Result<(), Failure> {
    let mut client = target.client()?;
    let role = client.role(&target.role)?;
    let users = client.call(Client::users)?;
    let holders = users.iter().filter(|user| user.roles.contains(&role.name));
    let names: Vec<_> = holders.map(|user| user.name.as_str()).collect();
    let mut out = io::stdout().lock();
    if target.connect.output == OutputFormat::Json {
        let mut fields = role_json(&role);
        fields["users"] = names.into();
        return Ok(output::print_json(&mut out, fields)?);
    }
    let rows = [
        ("role", role.name.to_string()),
        ("grants", list_cell(format_grants(&role.grants))),
        ("users", list_cell(names)),
    ];
    Ok(output::print_table(&mut out, &rows.map(|(name, value)| vec![name.to_owned(), value]))?)
}
