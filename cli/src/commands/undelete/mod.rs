//! `undelete`: brings back a subtree from a node's history or from a backup.

mod report;
mod writer;

use crate::admin_http::admin_port::{AdminPortArgs, AdminPorts};
use crate::admin_http::download::BackupStream;
use crate::commands::history::deletions::{DeletionRun, find_run_at};
use crate::commands::history::latest_run::LatestRun;
use crate::commands::history::past::PastArgs;
use crate::commands::history::point::format_time;
use crate::commands::history::source::find_dir;
use crate::exit::{Failure, INCOMPATIBLE, NOT_EXECUTED, REFUSED, ignore_broken_pipe};
use crate::keys::{parse_path, partial_failure_code, printable_path};
use crate::output::{self, OutputFormat};
use clap::Args;
use report::{Outcome, Report};
use serde_json::Value;
use std::io::Read;
use std::time::Duration;
use writer::BatchWriter;
use zabkeeper_core::types::Revision;
use zabkeeper_server::backup::BackupHeader;
use zabkeeper_server::recorder::Point;
use zabkeeper_tree::api::{Path, UNDELETE_FEATURE_LEVEL};
use zabkeeper_tree::store::{UndeletePlan, UndeleteStep};

const MAX_STATUS_BYTES: u64 = 16 << 20;

#[derive(Args, Debug)]
#[command(after_help = "\
Examples:
  zabkeeper undelete app --config zabkeeper.json                  # only a preview
  zabkeeper undelete app --at 1h --config zabkeeper.json
  zabkeeper undelete app --at 8229 --config zabkeeper.json --yes
  zabkeeper undelete app --from yesterday.zkb --admin 5004 --token-file token --yes

Without --at and a backup, it chooses the state before the latest run of deletions in the subtree.
It exits with 2 unless the history is complete from before that run until now.

Missing keys return with their values, ACLs, versions and sequence counters, and so do their missing
ancestors. Nothing is deleted, and ephemeral keys never return. Keys that were deleted on purpose
return too, such as finished jobs, so stop the application and read the preview first.

The keys are written in batches. If the command is interrupted, repeat it with the same revision.
It exits with 1 if it has left out keys that are too large, or that a client has changed meanwhile.

It needs an admin's credentials. Unless the node requires TLS or has access control on, --config is
enough for a user who can read the data directory.")]
#[command(mut_arg("admin", |arg| arg.help(
    "The admin port of any node (see AdminAddr): HOST:PORT, a URL, or a port of this machine. If you \
     list several, the first one that answers is used [default: that of `zabkeeper dev`]"
)))]
pub(crate) struct UndeleteArgs {
    /// The top of the subtree to bring back; / for all keys
    key: String,
    #[command(flatten)]
    past: PastArgs,
    /// Also give existing keys of the subtree their old value and ACL
    #[arg(long)]
    overwrite: bool,
    /// Make the changes, instead of only listing them
    #[arg(long)]
    yes: bool,
    #[command(flatten)]
    ports: AdminPortArgs,
    /// The output format
    #[arg(long, short, value_enum, default_value_t = OutputFormat::Text)]
    output: OutputFormat,
}

pub(crate) fn run(args: &UndeleteArgs) -> Result<(), Failure> {
    let top = parse_path(&args.key)?;
    let port_args = args.ports.with_default_config()?;
    let ports = AdminPorts::new(&port_args)?;
    let config = port_args.config()?;
    let latest = find_latest_run(&args.past, &top, config.as_deref(), &ports)?;
    let before_latest = latest.as_ref().map(|latest| Revision::new(latest.run.revision_before()));
    let at = args.past.at.or(before_latest.map(Point::Revision));
    let source = PastArgs { at, from: args.past.from.clone() };
    // The search only serves a warning, so damage after the point must not stop the command.
    let deletions = args.past.at.and_then(|at| {
        find_run_at(&find_dir(source.from.as_deref(), config.as_deref()).ok()?, &top, at).ok()?
    });
    let past = source.load(config.as_deref())?;
    let mut plan = UndeletePlan::new(&past.store, &top, args.overwrite)
        .ok_or_else(|| absent_key(&top, &past.header, deletions))?;
    // Only the ensemble that was compared may get the writes.
    let (address, mut current) = BackupStream::download_with_address(&ports)?;
    check_feature_level(current.header())?;
    compare(&mut plan, &mut current)?;
    if let Some(latest) = &latest {
        latest.check_is_current(&past.header, current.header())?;
        output::print_stderr(format_args!(
            "zabkeeper: clients last deleted {}; using --at {}",
            latest.run, past.header.revision
        ));
    }

    // An age selects a later state in each run, so the next run must name the revision.
    let at_revision = source.at.map(|_| past.header.revision);
    if let (true, Some(revision)) = (args.yes, at_revision) {
        output::print_stderr(format_args!(
            "zabkeeper: if interrupted, repeat with --at {revision}"
        ));
    }
    let mut report = Report::new(args.output, !args.yes, at_revision);
    let writer = args.yes.then(|| BatchWriter::new(&ports, &address));
    execute(&plan, writer, &mut report).map_err(|failure| Failure {
        code: partial_failure_code(report.written_count() as usize, failure.code),
        ..failure
    })?;
    let is_other_ensemble = past.header.cluster != current.header().cluster;
    ignore_broken_pipe(report.finish(&past.header, is_other_ensemble).map_err(Failure::from))?;
    if let Some(run) = deletions.filter(|run| run.contains(past.header.revision)) {
        output::print_stderr(format_args!(
            "zabkeeper: warning: revision {} lies inside a run of deletions, so it has only a part \
             of the keys. Clients deleted {run}; for all of them, use --at {}",
            past.header.revision,
            run.revision_before()
        ));
    }
    report.check_complete()
}

/// Returns `None` if the user has chosen a point or a backup.
fn find_latest_run(
    args: &PastArgs,
    top: &Path,
    config: Option<&std::path::Path>,
    ports: &AdminPorts,
) -> Result<Option<LatestRun>, Failure> {
    if args.at.is_some() || args.from.as_ref().is_some_and(|path| !path.is_dir()) {
        return Ok(None);
    }
    let dir = find_dir(args.from.as_deref(), config)?;
    LatestRun::find(&dir, top, query_revision(ports)?).map(Some)
}

/// The highest revision of any member, according to the first node that answers.
fn query_revision(ports: &AdminPorts) -> Result<Revision, Failure> {
    let query = |address| {
        let body = ports.get(address, "/v1/status", Duration::ZERO).map_err(|it| it.to_string())?;
        let status: Value = serde_json::from_reader(body.into_reader().take(MAX_STATUS_BYTES))
            .map_err(|error| format!("cannot read its answer: {error}"))?;
        let nodes = status["nodes"].as_array().into_iter().flatten();
        let revision = nodes.filter_map(|node| node["revision"].as_u64()).max();
        revision.ok_or_else(|| "no member has answered".to_owned())
    };
    let mut reasons = Vec::new();
    for address in ports.addresses() {
        match query(address) {
            Ok(revision) => return Ok(Revision::new(revision)),
            Err(reason) => reasons.push(format!("from {address}: {reason}")),
        }
    }
    let reasons = reasons.join("; nor ");
    Err(Failure::new(NOT_EXECUTED, format_args!("cannot get the current revision {reasons}")))
}

fn absent_key(top: &Path, source: &BackupHeader, deletions: Option<DeletionRun>) -> Failure {
    let remedy = match deletions.filter(|run| run.revision_before() < source.revision) {
        Some(run) => format!("clients had deleted {run}, so use --at {}", run.revision_before()),
        None => "without --at, the command finds the latest deletion".to_owned(),
    };
    let text = format!(
        "{} did not exist at revision {} ({}); {remedy}",
        printable_path(top),
        source.revision,
        format_time(source.time_ms)
    );
    Failure::new(REFUSED, text)
}

fn check_feature_level(current: &BackupHeader) -> Result<(), Failure> {
    let (level, needed) = (current.feature_level, u32::from(UNDELETE_FEATURE_LEVEL.get()));
    if level >= needed {
        return Ok(());
    }
    let text = format!(
        "undelete needs feature level {needed}, and the ensemble has level {level}; raise it with \
         `zabkeeper upgrade --raise`"
    );
    Err(Failure::new(REFUSED, text))
}

fn compare(plan: &mut UndeletePlan<'_>, current: &mut BackupStream) -> Result<(), Failure> {
    while let Some(items) = current.next_part()? {
        items.iter().try_for_each(|item| plan.compare(item)).map_err(|error| {
            let remedy = "use the release that the node runs";
            Failure::new(INCOMPATIBLE, format!("cannot read the node's data: {error}; {remedy}"))
        })?;
    }
    Ok(())
}

/// Without a writer, only reports the steps.
fn execute(
    plan: &UndeletePlan<'_>,
    mut writer: Option<BatchWriter<'_>>,
    report: &mut Report,
) -> Result<(), Failure> {
    for step in plan.steps() {
        match (step, &mut writer) {
            (UndeleteStep::Write(key), Some(writer)) => writer.push(key, report)?,
            (UndeleteStep::Write(key), None) => report.add(&key.path, Outcome::of(&key), None),
            (UndeleteStep::Keep(path), _) => report.add(&path, Outcome::Keep, None),
            (UndeleteStep::SkipEphemeral(path), _) => report.add(&path, Outcome::Ephemeral, None),
        }
    }
    writer.map_or(Ok(()), |mut writer| writer.flush(report))
}
