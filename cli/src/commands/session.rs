//! `session`: lists the sessions of clients, and ends them.

use crate::exit::{Failure, OUTCOME_UNKNOWN, REFUSED};
use crate::keys::printable_path;
use crate::options::ConnectOptions;
use crate::output::{self, OutputFormat};
use clap::{Args, Subcommand};
use serde_json::Value;
use std::io::{self, Write};
use std::num::ParseIntError;
use std::time::{Duration, SystemTime, UNIX_EPOCH};
use zabkeeper_core::api::{
    Command, Op, Owner, Path, Response, SessionCommand, SessionError, SessionInfo,
};
use zabkeeper_core::types::{ReadLevel, SessionId};
use zabkeeper_runtime_mio::client::{Client, ClientError, Listing, Operations};
use zabkeeper_runtime_mio::formats::json::session_json;

/// Maximum number of attempts to end a session. An attempt fails if another client takes over the
/// session at the same time.
const MAX_KILL_ATTEMPTS: u32 = 5;

/// The arguments of `session`.
#[derive(Args, Debug)]
#[command(after_help = "\
Examples:
  zabkeeper session list
  zabkeeper session show 17                # including its temporary keys
  zabkeeper session kill 17                # the next request of its client fails")]
pub(crate) struct SessionArgs {
    #[command(subcommand)]
    pub(crate) command: SessionSubcommand,
}

#[derive(Debug, Subcommand)]
pub(crate) enum SessionSubcommand {
    /// List all sessions by id: the oldest first, apart from those imported from ZooKeeper
    List {
        #[command(flatten)]
        connect: ConnectOptions,
    },
    /// Show a session and its temporary keys
    Show {
        /// The number of the session, or 0x and hexadecimal digits as in ZooKeeper's clients
        #[arg(value_parser = parse_session_id)]
        id: u64,
        #[command(flatten)]
        connect: ConnectOptions,
    },
    /// End a session, and delete its temporary keys
    Kill {
        /// The number of the session, or 0x and hexadecimal digits as in ZooKeeper's clients
        #[arg(value_parser = parse_session_id)]
        id: u64,
        #[command(flatten)]
        connect: ConnectOptions,
    },
}

fn parse_session_id(text: &str) -> Result<u64, ParseIntError> {
    match text.strip_prefix("0x") {
        Some(digits) => u64::from_str_radix(digits, 16),
        None => text.parse(),
    }
}

pub(crate) fn run(args: &SessionArgs) -> Result<(), Failure> {
    match &args.command {
        SessionSubcommand::List { connect } => list(connect),
        SessionSubcommand::Show { id, connect } => show(connect, *id),
        SessionSubcommand::Kill { id, connect } => kill(connect, *id),
    }
}

fn list(connect: &ConnectOptions) -> Result<(), Failure> {
    let mut client = connect.client()?;
    let mut rows = Vec::new();
    let mut after = None;
    loop {
        let (sessions, has_more) = client.sessions(after)?;
        after = sessions.last().map(|info| info.attachment.session);
        match connect.output {
            OutputFormat::Text => rows.extend(sessions.iter().map(table_row)),
            OutputFormat::Json => {
                let mut out = io::stdout().lock();
                sessions
                    .iter()
                    .try_for_each(|info| output::print_json(&mut out, session_json(info)))?;
            }
        }
        if !has_more {
            break;
        }
    }
    if !rows.is_empty() {
        rows.insert(0, table_header());
        output::print_table(&mut io::stdout().lock(), &rows)?;
    }
    Ok(())
}

fn table_header() -> Vec<String> {
    ["id", "timeout", "keys", "commands", "age"].map(str::to_owned).to_vec()
}

fn table_row(info: &SessionInfo) -> Vec<String> {
    // The age of a session is approximate, because the ensemble's clock and this machine's clock
    // may differ.
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    let age = now.saturating_sub(Duration::from_millis(info.opened_at.as_millis()));
    vec![
        info.attachment.session.get().to_string(),
        format!("{:?}", Duration::from_millis(info.timeout)),
        info.keys.to_string(),
        info.last.to_string(),
        format!("{:?}", Duration::from_secs(age.as_secs())),
    ]
}

fn find_session(client: &mut Client, id: u64) -> Result<Option<SessionInfo>, Failure> {
    let before = SessionId::new(id.saturating_sub(1));
    let (sessions, _) = client.sessions((id > 1).then_some(before))?;
    Ok(sessions.into_iter().find(|info| info.attachment.session.get() == id))
}

fn no_such_session(id: u64) -> Failure {
    Failure::new(REFUSED, format_args!("there is no session {id}"))
}

fn show(connect: &ConnectOptions, id: u64) -> Result<(), Failure> {
    let mut client = connect.client()?;
    let info = find_session(&mut client, id)?.ok_or_else(|| no_such_session(id))?;
    let keys = match ephemeral_keys(&mut client, info.attachment.session) {
        Err(ClientError::Invalid(_)) => scan_for_keys(&mut client, info.attachment.session)?,
        keys => keys?,
    };
    if (keys.len() as u64) < info.keys {
        output::print_stderr(format_args!(
            "zabkeeper: {} not shown: deleted just now, or hidden by your roles or an ACL; an \
             admin sees all keys, and so does the four-letter word `dump`",
            output::pluralize(info.keys - keys.len() as u64, "key")
        ));
    }
    let mut out = io::stdout().lock();
    if connect.output == OutputFormat::Json {
        let mut fields = session_json(&info);
        fields["owned"] = keys.iter().map(|path| Value::from(path.to_string())).collect();
        return Ok(output::print_json(&mut out, fields)?);
    }
    output::print_table(&mut out, &[table_header(), table_row(&info)])?;
    keys.iter().try_for_each(|path| writeln!(out, "{}", printable_path(path)))?;
    Ok(())
}

/// The keys that are deleted when a session ends.
fn ephemeral_keys(client: &mut Client, session: SessionId) -> Result<Vec<Path>, ClientError> {
    let mut keys: Vec<Path> = Vec::new();
    while let Some(page) = client.session_keys(session, keys.last().cloned())?.answer {
        keys.extend(page.nodes.into_iter().map(|entry| entry.path));
        if !page.more {
            break;
        }
    }
    Ok(keys)
}

/// Like [`ephemeral_keys`], for nodes before release 0.4.0. Ends at the first refusal.
fn scan_for_keys(client: &mut Client, session: SessionId) -> Result<Vec<Path>, ClientError> {
    let listing = Listing { recursive: true, ..Listing::below(Path::root()) };
    let mut keys = Vec::new();
    for entry in client.list_iter(listing, ReadLevel::Linearizable) {
        if entry == Err(ClientError::PermissionDenied) {
            break;
        }
        let entry = entry?;
        if entry.stat.owner == Owner::Session(session) {
            keys.push(entry.path);
        }
    }
    Ok(keys)
}

/// Ends a session. Tries again if another client takes over the session at the same time.
fn kill(connect: &ConnectOptions, id: u64) -> Result<(), Failure> {
    let mut client = connect.client()?;
    let mut info = find_session(&mut client, id)?.ok_or_else(|| no_such_session(id))?;
    for _ in 0..MAX_KILL_ATTEMPTS {
        let end = Command::Session(SessionCommand::End(info.attachment));
        let response = client.execute(Op::Write(end)).map(|completion| completion.response);
        match response {
            // `Gone` also means success: if a reply is lost, the client library repeats the
            // command, and the first execution may have ended the session.
            Ok(Response::Session(Ok(_) | Err(SessionError::Gone))) => return Ok(()),
            Ok(Response::Session(Err(SessionError::Moved))) => {}
            Ok(Response::Session(Err(reason))) => {
                return Err(Failure::new(REFUSED, format_args!("session {id}: {reason}")));
            }
            Ok(_) | Err(ClientError::Unknown) => {
                let message = "no answer came, so the session may have ended, or may end later";
                let remedy = "check with `zabkeeper session show`, or repeat the command";
                return Err(Failure::new(
                    OUTCOME_UNKNOWN,
                    format_args!("unknown: {message}; {remedy}"),
                ));
            }
            Err(error) => return Err(error.into()),
        }
        match find_session(&mut client, id)? {
            Some(attached) => info = attached,
            None => return Ok(()),
        }
    }
    let message = "its client keeps reconnecting to it; stop the client first";
    Err(Failure::new(REFUSED, format_args!("session {id} has not ended: {message}")))
}
