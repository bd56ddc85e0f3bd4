//! `member`, `leader` and `upgrade`: changes of a running ensemble.

pub(super) mod args;
mod show;

pub(super) use show::running_change;

use super::args::Output;
use super::connect::Connect;
use super::exit::{Failure, INVALID, NOT_DONE, REFUSED, UNKNOWN};
use super::output;
use args::{ChangeArgs, LeaderArgs, LeaderCommand, MemberArgs, MemberCommand, UpgradeArgs};
use serde_json::json;
use std::io::{self, Write};
use std::thread;
use std::time::{Duration, Instant};
use zabkeeper_core::words::{ChangeId, NodeId, Version};
use zabkeeper_core::zab::{
    Addresses, AdminRequest, CHANGES_SINCE, ChangeError, ChangeOutcome, ChangeRequest, ChangeStage,
    MemberKind, Membership, TargetRole, VERSIONS,
};
use zabkeeper_runtime_mio::admin::{
    Admin, AdminError, Intent, check_repetition, explain_refusal, plan_change,
};
use zabkeeper_runtime_mio::survey;

/// Interval at which the progress of a change is read from the ensemble.
const LOOK: Duration = Duration::from_millis(100);
/// Interval at which the progress is reported to the user.
const TELL: Duration = Duration::from_secs(5);

impl From<AdminError> for Failure {
    fn from(error: AdminError) -> Self {
        let code = match error {
            AdminError::Refused(_) => REFUSED,
            AdminError::NoLeader(_) => NOT_DONE,
            AdminError::Unknown(_) => UNKNOWN,
            _ => INVALID,
        };
        match error {
            AdminError::NoLeader(_) => Self::new(
                code,
                format_args!(
                    "{error}. A leader needs a majority of the voters: check the addresses, and \
                     start the missing nodes. If their disks are lost, see `zabkeeper recover --help`"
                ),
            ),
            error => Self::new(code, error),
        }
    }
}

pub(super) fn run(args: &MemberArgs) -> Result<(), Failure> {
    match &args.command {
        MemberCommand::List { connect } => {
            let leader = admin(connect)?.leader()?;
            Ok(show::members(&leader, connect.output, &mut io::stdout().lock())?)
        }
        MemberCommand::Add { nodes, learner, change } => {
            let kind = if *learner { MemberKind::Learner } else { MemberKind::Voter };
            let add = |address: &String| Intent::Add(address.clone(), kind);
            apply(change, &nodes.iter().map(add).collect::<Vec<_>>())
        }
        MemberCommand::Remove { nodes, change } => {
            let remove = |node: &u32| set_role(*node, TargetRole::Removed);
            apply(change, &nodes.iter().map(remove).collect::<Vec<_>>())
        }
        MemberCommand::Replace { node, by, change } => {
            apply(change, &[Intent::Replace(NodeId::new(*node), by.clone())])
        }
        MemberCommand::Promote { node, change } => {
            apply(change, &[set_role(*node, TargetRole::Voter)])
        }
        MemberCommand::Demote { node, change } => {
            apply(change, &[set_role(*node, TargetRole::Learner)])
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
            apply(change, &[Intent::SetAddresses(NodeId::new(*node), addresses)])
        }
        MemberCommand::ChangeStatus { id, connect } => change_status(connect, *id),
        MemberCommand::CancelChange { id, connect } => cancel(connect, *id),
    }
}

fn admin(connect: &Connect) -> Result<Admin, Failure> {
    Ok(Admin::new(connect.endpoints()?, connect.timeout))
}

fn set_role(node: u32, role: TargetRole) -> Intent {
    Intent::SetRole(NodeId::new(node), role)
}

/// Requests a change, and waits until it is complete.
fn apply(change: &ChangeArgs, intents: &[Intent]) -> Result<(), Failure> {
    let connect = &change.connect;
    let mut admin = admin(connect)?;
    let leader = admin.leader()?;
    let present = &leader.membership;
    let id = ChangeId::new(change.change_id.unwrap_or_else(|| rand::random::<u64>() >> 16));
    if !matches!(progress(present, id), Progress::Missing) {
        // Do not plan the steps again, because the change may already have taken effect.
        check_repetition(present, id, intents)?;
        return wait(&mut admin, connect, id, None);
    }
    let steps = plan_change(present, intents, connect.timeout)?;
    let request = ChangeRequest { id, base: present.version(), steps: steps.clone() };
    let refused = |why: String| Failure::new(REFUSED, explain_refusal(why, present, &steps));
    if change.dry_run {
        let next = present.begin_change(present.version(), &request);
        let next = next.map_err(|error| refused(error.to_string()))?;
        // While another change is running, only addresses can be changed, and `next` already
        // contains the new ones. Do not call `finish_change`: it would apply the roles of the
        // running change.
        let next = match present.changes().running() {
            Some(_) => next,
            None => next.finish_change(present.version()),
        };
        let mut out = io::stdout().lock();
        return Ok(show::difference(&leader, &next, change.output(), &mut out)?);
    }
    let request = AdminRequest::Change(request);
    admin.execute(&request).map_err(|error| match error {
        AdminError::Refused(why) => refused(why),
        AdminError::Unknown(_) => unknown(id, &error),
        error => error.into(),
    })?;
    if connect.output == Output::Text {
        output::say(format_args!("zabkeeper: change {} has begun", id.get()));
    }
    let result = wait(&mut admin, connect, id, Some(&request));
    if result.is_ok()
        && let Some(advice) = show::advice(&leader, &steps)
    {
        output::say(format_args!("zabkeeper: {advice}"));
    }
    result
}

/// The id that the user has given, or else the id of the running change.
fn given_or_running(id: Option<u64>, members: &Membership) -> Result<ChangeId, Failure> {
    let running = show::incomplete_change(members);
    let id = id.map(ChangeId::new).or(running);
    id.ok_or_else(|| Failure::new(REFUSED, "no change is running"))
}

fn change_status(connect: &Connect, id: Option<u64>) -> Result<(), Failure> {
    let mut admin = admin(connect)?;
    let members = admin.members()?;
    let id = given_or_running(id, &members)?;
    match progress(&members, id) {
        Progress::Missing => {
            Err(Failure::new(REFUSED, format_args!("the ensemble knows no change {}", id.get())))
        }
        state => report(&mut admin, connect.output, id, &state, &members),
    }
}

/// The state of a change in words. If the change waits, names the addresses that were not reached.
fn describe(admin: &mut Admin, state: &Progress, members: &Membership) -> String {
    match state {
        Progress::Missing => "it has not begun".to_owned(),
        Progress::Done => "complete".to_owned(),
        Progress::Cancelled => "cancelled".to_owned(),
        Progress::Running(stage, waiting) => {
            let text = show::stage(*stage, waiting, members);
            match admin.unreachable_addresses() {
                Some(addresses) => format!("{text}: {addresses}"),
                None => text,
            }
        }
    }
}

/// The state of a membership change.
enum Progress {
    /// The log contains no change with this id.
    Missing,
    Running(ChangeStage, Vec<NodeId>),
    Done,
    Cancelled,
}

fn progress(members: &Membership, id: ChangeId) -> Progress {
    let changes = members.changes();
    if let Some(status) = changes.status.as_ref().filter(|status| status.id == id) {
        return Progress::Running(status.stage, status.waiting_for.clone());
    }
    match changes.recent.iter().find(|change| change.id == id).map(|change| change.outcome) {
        None => Progress::Missing,
        Some(ChangeOutcome::Running) => Progress::Running(ChangeStage::CatchingUp, Vec::new()),
        Some(ChangeOutcome::Applied(_)) => Progress::Done,
        Some(ChangeOutcome::Cancelled) => Progress::Cancelled,
    }
}

/// Waits until a change is complete. Sends `request` again if it was lost because the leader
/// failed.
fn wait(
    admin: &mut Admin,
    connect: &Connect,
    id: ChangeId,
    request: Option<&AdminRequest>,
) -> Result<(), Failure> {
    let begin = Instant::now();
    let mut told = begin;
    loop {
        let members = admin.members().map_err(|error| unknown(id, &error))?;
        let state = progress(&members, id);
        match &state {
            Progress::Done => return report(admin, connect.output, id, &state, &members),
            Progress::Cancelled => {
                if connect.output == Output::Json {
                    report(admin, connect.output, id, &state, &members)?;
                }
                let text = format_args!("change {} was cancelled", id.get());
                return Err(Failure::new(REFUSED, text));
            }
            Progress::Missing => match request {
                // The leader has failed, and the log of the new leader does not contain the change.
                // So request it again. If this fails, the result is unknown, because the log of the
                // failed leader may still contain the change.
                Some(request) => match admin.execute(request) {
                    Err(error @ (AdminError::NoLeader(_) | AdminError::Unknown(_))) => {
                        return Err(unknown(id, &error));
                    }
                    sent => sent?,
                },
                None => {
                    let text = "was lost when the leader failed: repeat the command";
                    return Err(Failure::new(NOT_DONE, format_args!("change {} {text}", id.get())));
                }
            },
            Progress::Running(..) if told.elapsed() >= TELL => {
                told = Instant::now();
                let text = describe(admin, &state, &members);
                output::say(format_args!("zabkeeper: {text}"));
            }
            Progress::Running(..) => {}
        }
        if begin.elapsed() >= connect.timeout {
            let text = describe(admin, &state, &members);
            let id = id.get();
            let text = format!(
                "change {id} is not complete yet ({text}), and continues: see `zabkeeper member \
                 change-status {id}`, or cancel it with `zabkeeper member cancel-change {id}`"
            );
            return Err(Failure::new(UNKNOWN, text));
        }
        thread::sleep(LOOK);
    }
}

/// The error for a change that was requested, but whose state is unknown.
fn unknown(id: ChangeId, error: &AdminError) -> Failure {
    let id = id.get();
    let text = format_args!(
        "the state of change {id} is unknown ({error}): see `zabkeeper member change-status {id}`, \
         or repeat the command with --change-id {id}"
    );
    Failure::new(UNKNOWN, text)
}

/// Cancels a change, and waits until the cancellation is committed. Repeats the request, because a
/// new leader may not have received it.
fn cancel(connect: &Connect, id: Option<u64>) -> Result<(), Failure> {
    let mut admin = admin(connect)?;
    let id = given_or_running(id, &*admin.members()?)?;
    let until = Instant::now() + connect.timeout;
    let mut sent = false;
    loop {
        let asked = admin.execute(&AdminRequest::Cancel(id));
        sent |= !matches!(asked, Err(AdminError::NoLeader(_)));
        if !sent {
            return asked.map_err(Failure::from);
        }
        let members = admin.members().map_err(|error| {
            let id = id.get();
            let text = "see `zabkeeper member change-status";
            let text = format!("change {id} may have been cancelled ({error}): {text} {id}`");
            Failure::new(UNKNOWN, text)
        })?;
        let state = progress(&members, id);
        match state {
            Progress::Cancelled => return report(&mut admin, connect.output, id, &state, &members),
            Progress::Done => {
                let text = format_args!("change {} is complete, and was not cancelled", id.get());
                return Err(Failure::new(REFUSED, text));
            }
            Progress::Missing | Progress::Running(ChangeStage::CatchingUp, _) => asked?,
            // The change or its cancellation is already being committed. Wait for the result.
            Progress::Running(..) => {}
        }
        if Instant::now() >= until {
            let text = format_args!("change {} is not cancelled yet; try again", id.get());
            return Err(Failure::new(UNKNOWN, text));
        }
        thread::sleep(LOOK);
    }
}

fn report(
    admin: &mut Admin,
    output: Output,
    id: ChangeId,
    state: &Progress,
    members: &Membership,
) -> Result<(), Failure> {
    let id = id.get();
    let word = match state {
        Progress::Missing => "missing",
        Progress::Running(..) => "running",
        Progress::Done => "done",
        Progress::Cancelled => "cancelled",
    };
    let mut out = io::stdout().lock();
    match output {
        Output::Text => writeln!(out, "change {id}: {}", describe(admin, state, members))?,
        Output::Json => {
            let members = survey::members(members);
            writeln!(out, "{}", json!({"change": id, "state": word, "members": members}))?;
        }
    }
    Ok(())
}

/// Treats the error `reached` as success, because it means that the goal is already reached. This
/// happens if somebody else has sent the same request, or if the request is repeated because its
/// first answer was lost.
fn or_reached(result: Result<(), AdminError>, reached: &ChangeError) -> Result<(), Failure> {
    match result {
        Err(AdminError::Refused(why)) if why == reached.to_string() => Ok(()),
        result => result.map_err(Failure::from),
    }
}

pub(super) fn leader(args: &LeaderArgs) -> Result<(), Failure> {
    let LeaderCommand::Move { to, connect } = &args.command;
    let mut admin = admin(connect)?;
    let old = admin.leader()?.node;
    let to = to.map(NodeId::new);
    if to != Some(old) {
        let request = AdminRequest::MoveLeader(to);
        let result = match to {
            Some(_) => admin.execute(&request),
            // Send the request only to the old leader. If another node has taken over meanwhile,
            // that node could transfer the leadership back to the old leader.
            None => admin.execute_at(old, &request).map(drop),
        };
        or_reached(result, &ChangeError::NoEffect)?;
    }
    let until = Instant::now() + connect.timeout;
    loop {
        // The leadership may already have been transferred, so an error means that the result is
        // unknown.
        let status = admin.leader().map_err(|error| Failure::new(UNKNOWN, error))?;
        let leader = status.node;
        if to.map_or(leader != old, |to| leader == to) {
            let mut out = io::stdout().lock();
            match connect.output {
                Output::Text => writeln!(out, "{leader} leads")?,
                Output::Json => writeln!(out, "{}", json!({"leader": leader.to_string()}))?,
            }
            return Ok(());
        }
        if Instant::now() >= until {
            if status.membership.voters().all(|node| node == leader) {
                let text = format_args!("{leader} still leads, because it is the only voter");
                return Err(Failure::new(NOT_DONE, text));
            }
            let text = format_args!("{leader} still leads, but another node may still take over");
            return Err(Failure::new(UNKNOWN, text));
        }
        thread::sleep(LOOK / 10);
    }
}

pub(super) fn upgrade(args: &UpgradeArgs) -> Result<(), Failure> {
    let mut admin = admin(&args.connect)?;
    let leader = admin.leader()?;
    let (level, newest) = (leader.membership.level(), VERSIONS.newest());
    if args.raise && level < newest {
        let absent: Vec<String> = leader.absent().iter().map(NodeId::to_string).collect();
        if !absent.is_empty() && !args.allow_absent {
            let text = format_args!(
                "absent: {}. Start these nodes with this release first. If they are lost for good, add \
                 --allow-absent, and replace them afterwards",
                absent.join(", ")
            );
            return Err(Failure::new(REFUSED, text));
        }
        let reached = ChangeError::NotHigher(newest);
        or_reached(admin.execute(&AdminRequest::RaiseLevel(newest)), &reached)?;
        let until = Instant::now() + args.connect.timeout;
        let level = |admin: &mut Admin| {
            let members = admin.members().map_err(|error| Failure::new(UNKNOWN, error))?;
            Ok::<_, Failure>(members.level())
        };
        while level(&mut admin)? < newest {
            if Instant::now() >= until {
                let text = "the feature level was not raised in time, but may still be raised";
                return Err(Failure::new(UNKNOWN, text));
            }
            thread::sleep(LOOK);
        }
    }
    let level = if args.raise { level.max(newest) } else { level };
    let mut out = io::stdout().lock();
    match args.connect.output {
        Output::Text => {
            writeln!(out, "feature level {}: {}", level.get(), meaning(level))?;
            if level < newest {
                let newest = newest.get();
                writeln!(
                    out,
                    "this release supports level {newest}: see `zabkeeper upgrade --help`"
                )?;
            }
        }
        Output::Json => {
            let json = json!({"feature_level": level.get(), "newest": newest.get()});
            writeln!(out, "{json}")?;
        }
    }
    Ok(())
}

fn meaning(level: Version) -> &'static str {
    match level < CHANGES_SINCE {
        true => "the members cannot change",
        false => "all features of this release",
    }
}
