//! `leader`: transfers the leadership.

use super::admin::{NodeName, POLL_INTERVAL, admin_client, allow_already_done};
use crate::exit::{Failure, NOT_EXECUTED, OUTCOME_UNKNOWN};
use crate::options::ConnectOptions;
use crate::output::{self, OutputFormat};
use clap::{Args, Subcommand};
use serde_json::json;
use std::io::{self, Write};
use std::thread;
use std::time::Instant;
use zabkeeper_core::zab::{AdminRequest, ChangeError, Status};

#[derive(Args, Debug)]
pub(crate) struct LeaderArgs {
    #[command(subcommand)]
    pub(crate) command: LeaderCommand,
}

#[derive(Debug, Subcommand)]
pub(crate) enum LeaderCommand {
    /// Transfer the leadership without an election
    #[command(after_help = "Example:\n  zabkeeper leader move n2")]
    Move {
        /// The new leader, such as n2 or server.2 [default: any voter that is up to date]
        #[arg(value_name = "NODE", value_parser = NodeName::parse)]
        to: Option<NodeName>,
        #[command(flatten)]
        connect: ConnectOptions,
    },
}

pub(crate) fn run(args: &LeaderArgs) -> Result<(), Failure> {
    let LeaderCommand::Move { to, connect } = &args.command;
    let mut admin = admin_client(connect)?;
    let Status { node: old_leader, membership, .. } = admin.leader()?;
    let to = to.map(|name| name.resolve(&membership)).transpose()?;
    if to != Some(old_leader) {
        let request = AdminRequest::MoveLeader(to);
        let result = match to {
            Some(_) => admin.execute(&request),
            // Send the request only to the old leader. If another node has taken over meanwhile,
            // that node could transfer the leadership back to the old leader.
            None => admin.execute_at(old_leader, &request).map(drop),
        };
        allow_already_done(result, &ChangeError::NoEffect)?;
    }
    let deadline = Instant::now() + connect.timeout;
    loop {
        // The leadership may already have been transferred, so an error means that the result is
        // unknown.
        let status = admin.leader().map_err(|error| Failure::new(OUTCOME_UNKNOWN, error))?;
        let leader = status.node;
        if to.map_or(leader != old_leader, |to| leader == to) {
            let mut out = io::stdout().lock();
            match connect.output {
                OutputFormat::Text => writeln!(out, "{leader} leads")?,
                OutputFormat::Json => {
                    output::print_json(&mut out, json!({"leader": leader.to_string()}))?
                }
            }
            return Ok(());
        }
        if Instant::now() >= deadline {
            if status.membership.voters().all(|node| node == leader) {
                let text = format_args!("{leader} still leads, because it is the only voter");
                return Err(Failure::new(NOT_EXECUTED, text));
            }
            let text = format_args!("{leader} still leads, but another node may still take over");
            return Err(Failure::new(OUTCOME_UNKNOWN, text));
        }
        thread::sleep(POLL_INTERVAL / 10);
    }
}
