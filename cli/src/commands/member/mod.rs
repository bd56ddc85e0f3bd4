//! `member`: lists and changes the members of a running ensemble.

pub(crate) mod args;
mod change;
mod preflight;
pub(crate) mod show;

use super::admin::{NodeName, admin_client};
use crate::exit::Failure;
use args::{ChangeArgs, MemberArgs, MemberCommand};
use change::{apply_change, cancel_change, show_change_status};
use std::io;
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
            apply_change(change, |_| Ok(nodes.iter().map(add).collect()))
        }
        MemberCommand::Remove { nodes, change } => set_roles(change, nodes, TargetRole::Removed),
        MemberCommand::Replace { node, by, change } => apply_change(change, |members| {
            Ok(vec![ChangeIntent::Replace(node.resolve(members)?, by.clone())])
        }),
        MemberCommand::Promote { node, change } => set_roles(change, &[*node], TargetRole::Voter),
        MemberCommand::Demote { node, change } => set_roles(change, &[*node], TargetRole::Learner),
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
            apply_change(change, |members| {
                Ok(vec![ChangeIntent::SetAddresses(node.resolve(members)?, addresses)])
            })
        }
        MemberCommand::ChangeStatus { id, connect } => show_change_status(connect, *id),
        MemberCommand::CancelChange { id, connect } => cancel_change(connect, *id),
    }
}

fn set_roles(change: &ChangeArgs, nodes: &[NodeName], role: TargetRole) -> Result<(), Failure> {
    apply_change(change, |members| {
        nodes.iter().map(|name| Ok(ChangeIntent::SetRole(name.resolve(members)?, role))).collect()
    })
}
