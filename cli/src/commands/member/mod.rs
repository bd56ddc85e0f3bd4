//! `member`: lists and changes the members of a running ensemble.

pub(crate) mod args;
mod change;
pub(crate) mod show;

use super::admin::admin_client;
use crate::exit::Failure;
use args::{MemberArgs, MemberCommand};
use change::{apply_change, cancel_change, show_change_status};
use std::io;
use zabkeeper_core::types::NodeId;
use zabkeeper_core::zab::{Addresses, MemberKind, TargetRole};
use zabkeeper_runtime_mio::admin_client::ChangeIntent;

pub(crate) fn run(args: &MemberArgs) -> Result<(), Failure> {
    match &args.command {
        MemberCommand::List { connect } => {
            let leader = admin_client(connect)?.leader()?;
            Ok(show::print_members(&leader, connect.output, &mut io::stdout().lock())?)
        }
        MemberCommand::Add { nodes, learner, change } => {
            let kind = if *learner { MemberKind::Learner } else { MemberKind::Voter };
            let add = |address: &String| ChangeIntent::Add(address.clone(), kind);
            apply_change(change, &nodes.iter().map(add).collect::<Vec<_>>())
        }
        MemberCommand::Remove { nodes, change } => {
            let remove = |node: &u32| set_role(*node, TargetRole::Removed);
            apply_change(change, &nodes.iter().map(remove).collect::<Vec<_>>())
        }
        MemberCommand::Replace { node, by, change } => {
            apply_change(change, &[ChangeIntent::Replace(NodeId::new(*node), by.clone())])
        }
        MemberCommand::Promote { node, change } => {
            apply_change(change, &[set_role(*node, TargetRole::Voter)])
        }
        MemberCommand::Demote { node, change } => {
            apply_change(change, &[set_role(*node, TargetRole::Learner)])
        }
        MemberCommand::SetAddress { node, election, message, request, change } => {
            let options = [
                (Addresses::ELECTION, election),
                (Addresses::MESSAGE, message),
                (Addresses::REQUEST, request),
            ];
            let mut addresses = Addresses::default();
            for (purpose, address) in options {
                if let Some(address) = address {
                    addresses.set(purpose, address.as_str());
                }
            }
            if addresses == Addresses::default() {
                let text = "name at least one of --election, --message and --request";
                return Err(Failure::usage(text));
            }
            apply_change(change, &[ChangeIntent::SetAddresses(NodeId::new(*node), addresses)])
        }
        MemberCommand::ChangeStatus { id, connect } => show_change_status(connect, *id),
        MemberCommand::CancelChange { id, connect } => cancel_change(connect, *id),
    }
}

fn set_role(node: u32, role: TargetRole) -> ChangeIntent {
    ChangeIntent::SetRole(NodeId::new(node), role)
}
