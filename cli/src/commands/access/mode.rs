//! `access`: shows or sets the access mode, and explains permissions.

use super::grants::{format_grants, parse_permission, role_json};
use super::requests::{AccessClient, list_cell};
use crate::exit::{Failure, NOT_EXECUTED, REFUSED, ignore_broken_pipe};
use crate::keys::{parse_path, printable_path};
use crate::options::ConnectOptions;
use crate::output::{self, OutputFormat, print_stderr};
use clap::{Args, Subcommand};
use serde_json::json;
use std::io::{self, IsTerminal, Write};
use zabkeeper_client::{AccessOperations, ClientError};
use zabkeeper_server::cluster_status::ClusterStatus;
use zabkeeper_tree::api::{
    AccessCommand, AccessMode, AccessName, Authentication, CallerId, Explanation, Path, Permission,
};

#[derive(Args, Debug)]
#[command(
    args_conflicts_with_subcommands = true,
    after_help = "\
Examples:
  zabkeeper access                         # the mode, and who you are
  zabkeeper access log-only                # the nodes log what they would refuse
  zabkeeper access explain billing write /billing/invoices
  zabkeeper access on"
)]
pub(crate) struct AccessArgs {
    #[command(subcommand)]
    command: Option<AccessSubcommand>,
    #[command(flatten)]
    connect: ConnectOptions,
}

#[derive(Debug, Subcommand)]
enum AccessSubcommand {
    /// Check no permissions. Managing users, roles and the mode still needs admin
    Off(ConnectOptions),
    /// Log requests that lack a permission, but execute them
    LogOnly(ConnectOptions),
    /// Log and refuse requests that lack a permission; needs an admin with a certificate
    On(ConnectOptions),
    /// Show which grant gives a user a permission; the exit code is 1 if none does
    #[command(after_help = "Example:\n  zabkeeper access explain billing write /billing/invoices")]
    Explain(ExplainArgs),
}

#[derive(Args, Debug)]
struct ExplainArgs {
    /// The name of the user. Only an admin can name another user
    user: AccessName,
    /// read, write, watch or admin
    #[arg(value_parser = parse_permission)]
    permission: Permission,
    /// The key, which need not exist
    key: String,
    #[command(flatten)]
    connect: ConnectOptions,
}

pub(crate) fn run(args: &AccessArgs) -> Result<(), Failure> {
    match &args.command {
        None => show(&args.connect),
        Some(AccessSubcommand::Off(connect)) => set_mode(connect, AccessMode::Off),
        Some(AccessSubcommand::LogOnly(connect)) => set_mode(connect, AccessMode::LogOnly),
        Some(AccessSubcommand::On(connect)) => {
            confirm_lockout(connect)?;
            set_mode(connect, AccessMode::On)
        }
        Some(AccessSubcommand::Explain(args)) => explain(args),
    }
}

fn set_mode(connect: &ConnectOptions, mode: AccessMode) -> Result<(), Failure> {
    let mut client = AccessClient::open(connect, format!("access {mode}"))?;
    client.change_and_print(AccessCommand::SetMode(mode), json!({"mode": mode.to_string()}))
}

/// Warns of connected clients that have no user. Only a terminal is asked whether to continue, so
/// that scripts keep working.
fn confirm_lockout(connect: &ConnectOptions) -> Result<(), Failure> {
    let cluster = ClusterStatus::query_with_options(&connect.options()?)?;
    if cluster.access_mode() == Some(AccessMode::On) {
        return Ok(());
    }
    let mut has_warned = false;
    for status in cluster.statuses() {
        for warning in cluster.lockout_warnings(status) {
            print_stderr(format_args!("zabkeeper: warning: {}: {warning}", status.node));
            has_warned = true;
        }
    }
    if !has_warned {
        return Ok(());
    }
    if !io::stdin().is_terminal() || !io::stderr().is_terminal() {
        print_stderr(format_args!("zabkeeper: `zabkeeper access log-only` lets them in again"));
        return Ok(());
    }
    io::stderr().write_all(b"Turn access on anyway? [y/N] ")?;
    let mut answer = String::new();
    io::stdin().read_line(&mut answer)?;
    match answer.trim().to_lowercase().as_str() {
        "y" | "yes" => Ok(()),
        _ => Err(Failure::new(NOT_EXECUTED, "nothing was changed")),
    }
}

fn show(connect: &ConnectOptions) -> Result<(), Failure> {
    let authentication = connect.client()?.whoami().map_err(|error| match error {
        ClientError::PermissionDenied => Failure::new(
            REFUSED,
            "permission denied: access is on, and your certificate belongs to no user; an admin \
             can run `zabkeeper user add NAME --no-token --role ROLE`",
        ),
        error => error.into(),
    })?;
    let mut out = io::stdout().lock();
    let Authentication { caller, name, is_admin, mode, .. } = &authentication;
    if connect.output == OutputFormat::Json {
        let kind = match caller {
            CallerId::Admin => "admin",
            CallerId::User(_) => "user",
            CallerId::Node => "node",
            _ => "anonymous",
        };
        let name = name.as_ref().map(AccessName::as_str);
        let fields =
            json!({"mode": mode.to_string(), "caller": kind, "user": name, "admin": is_admin});
        return Ok(output::print_json(&mut out, fields)?);
    }
    writeln!(out, "{}", describe_mode(*mode))?;
    Ok(writeln!(out, "you are {}", describe_caller(&authentication))?)
}

fn describe_mode(mode: AccessMode) -> String {
    let meaning = match mode {
        AccessMode::Off => "permissions are not checked",
        AccessMode::LogOnly => "requests without permission are logged, but executed",
        _ => "requests without permission are refused",
    };
    format!("access is {mode}: {meaning}")
}

fn describe_caller(authentication: &Authentication) -> String {
    match (authentication.caller, &authentication.name) {
        (CallerId::Admin, _) => "admin, with all permissions".to_owned(),
        (CallerId::Node, _) => "a node, with no permissions on keys".to_owned(),
        (CallerId::User(_), Some(name)) if authentication.is_admin => {
            format!("{name}, with all permissions")
        }
        (CallerId::User(_), Some(name)) => name.to_string(),
        (_, Some(name)) => format!(
            "{name}, with no permissions until an admin runs `zabkeeper user add {name} --no-token \
             --role ROLE`"
        ),
        (_, None) => "anonymous, with no permissions".to_owned(),
    }
}

fn explain(args: &ExplainArgs) -> Result<(), Failure> {
    let path = parse_path(&args.key)?;
    let mut client = AccessClient::open(&args.connect, format!("user {}", args.user))?;
    let explanation =
        client.call(|client| client.explain_access(&args.user, args.permission, &path))?;
    ignore_broken_pipe(print_explanation(args, &path, &explanation).map_err(Failure::from))?;
    if is_permitted(&explanation) { Ok(()) } else { Err(Failure::new(REFUSED, "")) }
}

const fn is_permitted(explanation: &Explanation) -> bool {
    explanation.is_allowed && explanation.refusing_acl.is_none()
}

fn print_explanation(args: &ExplainArgs, path: &Path, explanation: &Explanation) -> io::Result<()> {
    let ExplainArgs { user, permission, .. } = args;
    let mut out = io::stdout().lock();
    if args.connect.output == OutputFormat::Json {
        let fields = json!({
            "user": user.as_str(),
            "permission": permission.to_string(),
            "key": path.to_string(),
            "allowed": is_permitted(explanation),
            "refusing_acl": explanation.refusing_acl.as_ref().map(Path::to_string),
            "refusing_parent": explanation.refusing_parent.as_ref().map(Path::to_string),
            "mode": explanation.mode.to_string(),
            "roles": explanation.roles.iter().map(role_json).collect::<Vec<_>>(),
        });
        return output::print_json(&mut out, fields);
    }
    let key = printable_path(path);
    let (verdict, verb) = if explanation.is_allowed { ("yes", "has") } else { ("no", "lacks") };
    if let Some(protected) = &explanation.refusing_acl {
        let protected = printable_path(protected);
        writeln!(
            out,
            "no: {user} has the permission {permission} on {key}, but the ACL of {protected} refuses it"
        )?;
        writeln!(out, "  only admins, and ZooKeeper clients with an id from that ACL, pass it")?;
    } else if let Some(parent) = &explanation.refusing_parent {
        let parent = printable_path(parent);
        writeln!(
            out,
            "no: {user} has the permission {permission} on {key}, but not on its parent {parent}"
        )?;
        writeln!(
            out,
            "  that parent is missing or ephemeral; let an admin create it as a persistent key, \
             once no session owns it"
        )?;
    } else {
        writeln!(out, "{verdict}: {user} {verb} the permission {permission} on {key}")?;
    }
    for role in &explanation.roles {
        match format_grants(&role.grants) {
            grants if grants.is_empty() => {
                writeln!(out, "  role {}: no grant covers this key", role.name)?;
            }
            grants => writeln!(out, "  role {}: {}", role.name, list_cell(grants))?,
        }
    }
    match (explanation.roles.is_empty(), explanation.is_allowed) {
        (true, true) => writeln!(out, "  {user} has all permissions")?,
        (true, false) => writeln!(out, "  {user} has no roles; see `zabkeeper user grant --help`")?,
        (false, false) if *permission == Permission::Watch => {
            writeln!(out, "  a watch needs both read and watch")?;
        }
        (false, _) => {}
    }
    if explanation.mode != AccessMode::On {
        writeln!(out, "{}", describe_mode(explanation.mode))?;
    }
    Ok(())
}
