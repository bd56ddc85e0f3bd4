//! `user`: users, with their roles, tokens and certificate names.

use super::requests::{AccessClient, list_cell};
use super::token::{self, TokenOutput};
use crate::exit::{Failure, ignore_broken_pipe};
use crate::keys::partial_failure_code;
use crate::options::ConnectOptions;
use crate::output::{self, OutputFormat};
use clap::{Args, Subcommand};
use serde_json::{Value, json};
use std::io;
use zabkeeper_client::{AccessOperations, Client};
use zabkeeper_core::types::Revision;
use zabkeeper_tree::api::{AccessCommand, AccessName, UserInfo};

const COLUMNS: [&str; 4] = ["user", "roles", "tokens", "certificate names"];

#[derive(Args, Debug)]
#[command(after_help = "\
Examples:
  zabkeeper user add billing --role billing --out certs/billing    # a directory with a token
  zabkeeper user add reports --role reader --no-token              # uses `certs client reports`
  zabkeeper user grant billing reader
  zabkeeper user token add billing

These commands need admin. The user admin is built in, and has a certificate instead of a record.")]
pub(crate) struct UserArgs {
    #[command(subcommand)]
    command: UserCommand,
}

#[derive(Debug, Subcommand)]
enum UserCommand {
    /// Create a user, and print its token once
    #[command(
        after_help = "Example:\n  zabkeeper user add billing --role billing --out certs/billing"
    )]
    Add(AddArgs),
    /// List all users
    List(ConnectOptions),
    /// Show the roles, the ids of the tokens and the certificate names of a user
    Show(UserTarget),
    /// Delete a user with its tokens. Its certificates are refused only while access is on
    Delete(UserTarget),
    /// Give roles to a user
    #[command(after_help = "Example:\n  zabkeeper user grant billing reader")]
    Grant(RolesArgs),
    /// Take roles from a user
    #[command(after_help = "Example:\n  zabkeeper user revoke billing reader")]
    Revoke(RolesArgs),
    /// Add or revoke a token
    #[command(
        subcommand,
        after_help = "\
A user can have four tokens. To replace one without an interruption:
  zabkeeper user token add billing --out certs/billing --force
  (copy the new token to the clients)
  zabkeeper user show billing              # the ids of the tokens, the oldest first
  zabkeeper user token revoke billing 17"
    )]
    Token(TokenCommand),
    /// Set the names by which certificates of another CA identify a user
    #[command(after_help = "\
Example:
  zabkeeper user certificate-names billing spiffe://example.com/billing")]
    CertificateNames {
        #[command(flatten)]
        target: UserTarget,
        /// Exact DNS or URI names. They replace the present ones
        #[arg(value_name = "CERTIFICATE_NAME", required_unless_present = "clear", help_heading = None)]
        names: Vec<String>,
        /// Remove all names
        #[arg(long, conflicts_with = "names", help_heading = None)]
        clear: bool,
    },
}

#[derive(Debug, Subcommand)]
enum TokenCommand {
    /// Give a user another token, and print it once
    Add {
        #[command(flatten)]
        token: TokenOutput,
        #[command(flatten)]
        target: UserTarget,
    },
    /// Make a token invalid, also on open connections
    Revoke {
        #[command(flatten)]
        target: UserTarget,
        /// The id of the token, from `zabkeeper user show`
        // A token that is typed here by mistake must not be repeated in the parser's error.
        #[arg(help_heading = None)]
        id: String,
    },
}

#[derive(Args, Debug)]
struct UserTarget {
    /// The name of the user
    name: AccessName,
    #[command(flatten)]
    connect: ConnectOptions,
}

#[derive(Args, Debug)]
struct AddArgs {
    /// A role of the user. May be repeated
    #[arg(long = "role", value_name = "ROLE", value_delimiter = ',')]
    roles: Vec<AccessName>,
    /// An exact DNS or URI name in the user's certificate from another CA. May be repeated
    #[arg(long = "certificate-name", value_name = "NAME")]
    certificate_names: Vec<String>,
    /// Create no token, because the user has a certificate
    #[arg(long, conflicts_with = "out")]
    no_token: bool,
    #[command(flatten)]
    token: TokenOutput,
    #[command(flatten)]
    target: UserTarget,
}

#[derive(Args, Debug)]
struct RolesArgs {
    #[command(flatten)]
    target: UserTarget,
    /// The names of the roles
    #[arg(value_name = "ROLE", required = true, help_heading = None)]
    roles: Vec<AccessName>,
}

impl UserTarget {
    fn client(&self) -> Result<AccessClient, Failure> {
        AccessClient::open(&self.connect, format!("user {}", self.name))
    }

    fn change(&self, command: impl FnOnce(AccessName) -> AccessCommand) -> Result<(), Failure> {
        let fields = json!({"user": self.name.as_str()});
        self.client()?.change_and_print(command(self.name.clone()), fields)
    }
}

pub(crate) fn run(args: &UserArgs) -> Result<(), Failure> {
    match &args.command {
        UserCommand::Add(args) => add(args),
        UserCommand::List(connect) => list(connect),
        UserCommand::Show(target) => show(target),
        UserCommand::Delete(target) => target.change(|user| AccessCommand::DeleteUser { user }),
        UserCommand::Grant(args) => {
            change_roles(args, |user, role| AccessCommand::GrantRole { user, role })
        }
        UserCommand::Revoke(args) => {
            change_roles(args, |user, role| AccessCommand::RevokeRole { user, role })
        }
        UserCommand::Token(TokenCommand::Add { token, target }) => {
            let command = |token| AccessCommand::AddToken { user: target.name.clone(), token };
            let register = |digest| target.client()?.change(command(digest));
            token::issue(&target.name, token, &target.connect, register)
        }
        UserCommand::Token(TokenCommand::Revoke { target, id }) => {
            let token_id = id.parse().map(Revision::new).map_err(|_| {
                Failure::usage(
                    "name the token by its id, a number that `zabkeeper user show` prints",
                )
            })?;
            target.change(|user| AccessCommand::RevokeToken { user, token_id })
        }
        UserCommand::CertificateNames { target, names, clear: _ } => target.change(|user| {
            AccessCommand::SetCertificateNames { user, certificate_names: names.clone() }
        }),
    }
}

fn add(args: &AddArgs) -> Result<(), Failure> {
    let target = &args.target;
    let command = |token| AccessCommand::AddUser {
        user: target.name.clone(),
        roles: args.roles.clone(),
        certificate_names: args.certificate_names.clone(),
        token,
    };
    if args.no_token {
        return target.change(|_| command(None));
    }
    let register = |digest| target.client()?.change(command(Some(digest)));
    token::issue(&target.name, &args.token, &target.connect, register)
}

/// Sends one command for each role, and stops at the first that fails.
fn change_roles(
    args: &RolesArgs,
    command: fn(AccessName, AccessName) -> AccessCommand,
) -> Result<(), Failure> {
    let user = &args.target.name;
    let mut client = args.target.client()?;
    for (done, role) in args.roles.iter().enumerate() {
        client.subject = format!("user {user}, role {role}");
        let fields = json!({"user": user.as_str(), "role": role.as_str()});
        let result = client.change_and_print(command(user.clone(), role.clone()), fields);
        ignore_broken_pipe(result).map_err(|failure| match done {
            0 => failure,
            _ => Failure::new(
                partial_failure_code(done, failure.code),
                format_args!(
                    "{}. Done before: {}",
                    failure.message,
                    list_cell(&args.roles[..done])
                ),
            ),
        })?;
    }
    Ok(())
}

fn list(connect: &ConnectOptions) -> Result<(), Failure> {
    let users = AccessClient::open(connect, "users".to_owned())?.call(Client::users)?;
    let mut out = io::stdout().lock();
    if connect.output == OutputFormat::Json || users.is_empty() {
        return Ok(users
            .iter()
            .try_for_each(|user| output::print_json(&mut out, user_json(user)))?);
    }
    let mut rows = vec![COLUMNS.map(str::to_owned).to_vec()];
    rows.extend(users.iter().map(table_row));
    Ok(output::print_table(&mut out, &rows)?)
}

fn show(target: &UserTarget) -> Result<(), Failure> {
    let user = target.client()?.user(&target.name)?;
    let mut out = io::stdout().lock();
    if target.connect.output == OutputFormat::Json {
        return Ok(output::print_json(&mut out, user_json(&user))?);
    }
    let cells = COLUMNS.into_iter().zip(table_row(&user));
    let rows: Vec<_> = cells.map(|(name, value)| vec![name.to_owned(), value]).collect();
    Ok(output::print_table(&mut out, &rows)?)
}

fn table_row(user: &UserInfo) -> Vec<String> {
    vec![
        user.name.to_string(),
        list_cell(&user.roles),
        list_cell(user.token_ids.iter().map(|id| id.get())),
        list_cell(&user.certificate_names),
    ]
}

fn user_json(user: &UserInfo) -> Value {
    json!({
        "user": user.name.as_str(),
        "id": user.id.0.get(),
        "roles": user.roles.iter().map(AccessName::as_str).collect::<Vec<_>>(),
        "token_ids": user.token_ids.iter().map(|id| id.get()).collect::<Vec<_>>(),
        "certificate_names": user.certificate_names,
    })
}
