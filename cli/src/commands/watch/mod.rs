//! `watch`: prints changes, or runs a command for each change.

mod deletion_check;
mod exec;
mod handler;
mod reported_keys;

use crate::exit::Failure;
use crate::keys::{parse_list_path, parse_path, printable_path, read_failure};
use crate::options::ConnectOptions;
use crate::output::{self, OutputFormat};
use clap::Args;
use deletion_check::DeletionCheck;
use handler::ExecHandler;
use reported_keys::ReportedKeys;
use serde_json::Value;
use std::collections::BTreeMap;
use std::io::{self, Write};
use std::time::{Duration, Instant};
use zabkeeper_client::{ClientError, MemberCache, Operations, WatchStream};
use zabkeeper_core::types::{ClusterId, ReadLevel, Revision};
use zabkeeper_server::formats::watch::{ChangeRecord, lost_json, upto_json, whole_json};
use zabkeeper_tree::api::{Path, RevisionChanges, Watch, WatchScope};
use zabkeeper_tree::client::{Position, WatchEvent};

/// If no message arrives for this time, the command checks whether the watch still works, and
/// reports any problem.
const IDLE_CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// No ensemble has the id 0, and a watch that comes from another ensemble begins with the current
/// state.
const FOREIGN_POSITION: Position = Position::new(Revision::ZERO, Some(ClusterId::new(0)));

#[derive(Args, Debug)]
#[command(after_help = "\
Examples:
  zabkeeper watch app                      # app and all keys below it
  zabkeeper watch app --initial            # the current keys and values, then the changes
  zabkeeper watch app --from 17            # begins with the changes after revision 17
  zabkeeper watch leader --only --exec 'echo \"$ZABKEEPER_KEY is now: $(cat)\"'
  zabkeeper watch config --initial --batch --exec ./reload    # once for each transaction

Each line has the revision, the kind of change (created, set or deleted), the key and its value. No
change is omitted, even if nodes or connections fail. If the changes since --from are no longer
known, the watch first prints the current keys as `present`.

The command of --exec gets the value on stdin, and the variables ZABKEEPER_EVENT, ZABKEEPER_KEY and
ZABKEEPER_VERSION. To continue later without missing a change, save ZABKEEPER_REVISION for --from.
ZABKEEPER_POSITION also reveals if the ensemble was set up again meanwhile. The command receives a
signal that ends the watch. If a command failed, the watch ends with exit code 1 after --count.

With --batch, the command runs once for each transaction, with the event `changed`, and once after
the current keys, with the event `present`. It gets their lines of `--output json` on stdin. In both
modes, it also gets the endpoints and the TLS settings, so that it can run `zabkeeper` itself,
unless ZABKEEPER_ENDPOINTS or ZABKEEPER_CONFIG already names another ensemble.

If changes are missing, the command gets `present` for the current keys, and `deleted` for those
that have disappeared while the watch ran. If another ensemble answers, as after a restore, the
watch warns, and reports no such deletions.")]
pub(crate) struct WatchArgs {
    /// The key: names joined by / [default: all keys]
    pub(crate) key: Option<String>,
    /// Watch only the key itself, not the keys below it
    #[arg(long, conflicts_with = "children")]
    pub(crate) only: bool,
    /// Watch only the children of the key
    #[arg(long)]
    pub(crate) children: bool,
    /// First report the current keys and values, as `present`. With --count 0, report only these
    #[arg(long, conflicts_with = "from")]
    pub(crate) initial: bool,
    /// Begin after this revision, or after a position from ZABKEEPER_POSITION or the JSON field
    /// `position`. With 0, the watch also reports the keys that already exist
    #[arg(long, value_name = "REVISION")]
    pub(crate) from: Option<Position>,
    /// Run this shell command for each change, instead of printing the change
    #[arg(long, value_name = "COMMAND")]
    pub(crate) exec: Option<String>,
    /// With --exec: run the command once for each transaction, and once after the current keys of
    /// --initial or of a gap, even if there are none
    #[arg(long, requires = "exec")]
    pub(crate) batch: bool,
    /// Stop after N changes or current keys, but only at the end of a transaction or of the keys
    #[arg(long, value_name = "N")]
    pub(crate) count: Option<u64>,
    #[command(flatten)]
    pub(crate) connect: ConnectOptions,
}

pub(crate) fn run(args: &WatchArgs) -> Result<(), Failure> {
    let path = parse_list_path(args.key.as_deref().unwrap_or("/"))?;
    let scope = match (args.only, args.children) {
        (true, _) => WatchScope::Node,
        (_, true) => WatchScope::Children,
        _ => WatchScope::Subtree,
    };
    let watch = Watch { path: path.clone(), scope, values: true };
    let from = if args.initial { Some(FOREIGN_POSITION) } else { args.from };
    let endpoints = args.connect.endpoints()?;
    let options = args.connect.options_for(endpoints.clone())?;
    let members = MemberCache::new();
    let mut stream = WatchStream::start_with(options.clone(), watch, from, &members)?;
    if args.exec.is_some() && !args.initial {
        stream.list_names_first();
    }
    let exec = args.exec.as_ref().map(|command| {
        let variables = args.connect.child_variables(&endpoints)?;
        ExecHandler::start(command, &path, args.batch, variables)
    });
    let mut handler =
        WatchHandler::new(args, exec.transpose()?, DeletionCheck::new(options, members));
    let mut is_established = false;
    let mut has_warned = false;
    let started_at = Instant::now();
    while !handler.is_done() {
        let event = stream.next_within(IDLE_CHECK_INTERVAL);
        let event = event.map_err(|error| watch_failure(args, &path, error))?;
        if !is_established && (event.is_some() || stream.is_live()) {
            is_established = true;
            output::print_stderr(format_args!("zabkeeper: watching {}", printable_path(&path)));
        }
        let Some(event) = event else {
            match stream.failure() {
                Some(reason) if !is_established && started_at.elapsed() >= args.connect.timeout => {
                    return Err(args
                        .from
                        .and_then(|from| future_revision_error(from, args))
                        .unwrap_or(reason.into()));
                }
                Some(reason) if !has_warned => {
                    has_warned = true;
                    let reason = reason.to_string();
                    output::print_stderr(format_args!(
                        "zabkeeper: still trying: {}",
                        output::escape_controls(&reason)
                    ));
                }
                _ => {}
            }
            continue;
        };
        has_warned = false;
        let start = Position::new(Revision::ZERO, stream.ensemble());
        handler.on_event(event, start, &stream)?;
    }
    handler.exec.map_or(Ok(()), ExecHandler::check_commands_succeeded)
}

fn watch_failure(args: &WatchArgs, path: &Path, error: ClientError) -> Failure {
    if error == ClientError::PermissionDenied
        && let Ok(mut client) = args.connect.client()
    {
        return read_failure(&mut client, path, ReadLevel::Local(Revision::ZERO), error);
    }
    error.into()
}

/// Returns an error if the watch starts at a revision that does not exist yet. Such a watch would
/// wait without receiving any message.
fn future_revision_error(from: Position, args: &WatchArgs) -> Option<Failure> {
    let root = parse_path("/").ok()?;
    let current = args.connect.client().ok()?.get(&root, ReadLevel::Linearizable).ok()?.revision;
    let message = "there is no such revision yet: the ensemble is at";
    let remedy = "If it was set up again since then, leave out --from";
    (from.revision() > current)
        .then(|| Failure::usage(format_args!("--from {from}: {message} {current}. {remedy}")))
}

/// Prints the messages of a watch, or runs a command for each change.
///
/// If the watch has missed changes, it receives the current state instead: all watched keys with
/// their values.
struct WatchHandler<'a> {
    args: &'a WatchArgs,
    exec: Option<ExecHandler>,
    emitted_record_count: u64,
    /// The revision of the last printed line.
    last_revision: Option<Revision>,
    /// With `--exec`: the latest line of the current state, whose command has not run yet. Only the
    /// command for the last line gets the position from which another watch can continue. So each
    /// command waits until it is known whether another line follows.
    deferred_record: Option<ChangeRecord>,
    /// While the watch receives the current state: the position from which it continues afterwards.
    /// Otherwise `None`.
    resync_position: Option<Position>,
    /// With `--initial`: true until the current state has arrived completely for the first time.
    is_initial_state_pending: bool,
    /// The changes that were reported while the watch receives the current state. A later part of
    /// the state may contain their values again.
    changes_during_resync: BTreeMap<Path, Revision>,
    /// Stays empty without `--exec`, because printed output shows the gap itself.
    reported_keys: ReportedKeys,
    deletion_check: DeletionCheck,
}

impl<'a> WatchHandler<'a> {
    fn new(args: &'a WatchArgs, exec: Option<ExecHandler>, deletion_check: DeletionCheck) -> Self {
        Self {
            args,
            exec,
            emitted_record_count: 0,
            last_revision: None,
            deferred_record: None,
            resync_position: None,
            is_initial_state_pending: args.initial,
            changes_during_resync: BTreeMap::new(),
            reported_keys: ReportedKeys::new(args.from.and_then(|from| from.ensemble())),
            deletion_check,
        }
    }

    /// Returns true once the requested number of changes has arrived, except while the watch
    /// receives the current state: another watch could not resume in the middle of that state.
    fn is_done(&self) -> bool {
        self.args.count.is_some_and(|count| self.emitted_record_count >= count)
            && self.resync_position.is_none()
            && !self.is_initial_state_pending
    }

    /// Prints a message of the watch, or runs the command for its changes. `start` is the position
    /// at revision 0, from which a watch receives the whole state.
    fn on_event(
        &mut self,
        event: WatchEvent,
        start: Position,
        stream: &WatchStream,
    ) -> Result<(), Failure> {
        if self.reported_keys.set_ensemble(start.ensemble()) {
            self.report_other_ensemble();
        }
        let position_at = |revision| Position::new(revision, start.ensemble());
        match event {
            WatchEvent::Changes(changes) => self.on_changes(changes, start)?,
            // Outside a gap, these two events belong to the listing of the names.
            WatchEvent::State(entries) if self.resync_position.is_none() => {
                entries.into_iter().for_each(|entry| self.remember(entry.path));
            }
            WatchEvent::Whole if self.resync_position.is_none() => {}
            WatchEvent::State(entries) => {
                // If the watch is interrupted here, the next watch must read the whole state again.
                // So print the start position with every key.
                for entry in entries {
                    let reported_at = self.changes_during_resync.get(&entry.path);
                    if reported_at != Some(&entry.stat.modified) {
                        self.remember(entry.path.clone());
                        self.emit_or_defer(ChangeRecord::from_state(entry, start))?;
                    }
                }
            }
            WatchEvent::Lost(revision) => self.on_lost(position_at(revision))?,
            WatchEvent::Whole => self.on_state_complete(start, stream)?,
            WatchEvent::Upto(revision) => {
                if self.args.connect.output == OutputFormat::Json {
                    let position =
                        if self.resync_position.is_some() { start } else { position_at(revision) };
                    print_json_marker(&upto_json(revision, position))?;
                }
            }
        }
        Ok(())
    }

    fn report_other_ensemble(&self) {
        let remedy = if self.exec.is_some() {
            ". The command gets no `deleted` for the keys that it lacks. If this ensemble is the \
             right one, empty the command's copy of the keys, and watch again with --initial"
        } else {
            ""
        };
        output::print_stderr(format_args!(
            "zabkeeper: another ensemble answers now, as after a restore or an empty start{remedy}"
        ));
    }

    fn on_lost(&mut self, position: Position) -> Result<(), Failure> {
        // A line that is still deferred belongs to a state that will not arrive completely. So its
        // command gets the start position, from which another watch reads the whole state again.
        if let Some(record) = self.deferred_record.take() {
            self.emit(record)?;
        }
        self.exec.iter_mut().for_each(ExecHandler::on_gap);
        self.resync_position = Some(position);
        self.reported_keys.on_gap();
        self.changes_during_resync.clear();
        if self.is_initial_state_pending && self.emitted_record_count == 0 {
            // The user has asked for the state, and has nothing to discard.
            return Ok(());
        }
        match self.args.connect.output {
            OutputFormat::Text => output::print_stderr(format_args!(
                "zabkeeper: changes are missing here; the present keys and values follow:"
            )),
            OutputFormat::Json => print_json_marker(&lost_json())?,
        }
        Ok(())
    }

    fn on_changes(&mut self, changes: RevisionChanges, start: Position) -> Result<(), Failure> {
        let RevisionChanges { revision, effects } = changes;
        let position_after = Position::new(revision, start.ensemble());
        let is_resyncing = self.resync_position.is_some();
        for (index, effect) in effects.iter().enumerate() {
            let key = effect.path();
            if effect.after.is_some() {
                self.remember(key);
            } else {
                // Keys that are missing since a gap must not outlive their parent.
                let children = self.reported_keys.missing_below(&key);
                let resume_at = if is_resyncing { start } else { start.before(revision) };
                self.emit_deletions(&children, revision, resume_at)?;
                self.reported_keys.remove(&key);
            }
            let resume_at = if is_resyncing {
                // The current state has not arrived completely, so a watch that resumes here must
                // read it again.
                start
            } else if index + 1 == effects.len() {
                position_after
            } else {
                start.before(revision)
            };
            self.emit_or_defer(ChangeRecord::from_effect(revision, effect, resume_at))?;
        }
        if is_resyncing {
            self.resync_position = Some(position_after);
            self.changes_during_resync.extend(effects.iter().map(|it| (it.path(), revision)));
        } else if let Some(exec) = self.exec.as_mut().filter(|_| !effects.is_empty()) {
            exec.end_batch("changed", position_after)?;
        }
        Ok(())
    }

    fn on_state_complete(&mut self, start: Position, stream: &WatchStream) -> Result<(), Failure> {
        let protected_keys = stream.protected_keys();
        let position = self.resync_position.unwrap_or(start);
        let missing = self.reported_keys.missing_outside(&protected_keys);
        let deleted = self.deletion_check.deleted_among(missing, stream)?;
        self.emit_deletions(&deleted, position.revision(), start)?;
        self.resync_position = None;
        if let Some(record) = self.deferred_record.take() {
            self.emit(ChangeRecord { resume_at: position, ..record })?;
        }
        if let Some(exec) = &mut self.exec {
            exec.end_batch("present", position)?;
        }
        self.changes_during_resync.clear();
        for key in &protected_keys {
            output::print_stderr(format_args!(
                "zabkeeper: {}: left out, because its ZooKeeper ACL forbids reading it",
                printable_path(key)
            ));
        }
        let needs_position = !self.is_initial_state_pending || self.args.count.is_some();
        self.is_initial_state_pending = false;
        let revision = position.revision();
        if self.args.connect.output == OutputFormat::Json {
            print_json_marker(&whole_json(position, &protected_keys))?;
        } else if needs_position && self.exec.is_none() && self.last_revision != Some(revision) {
            output::print_stderr(format_args!(
                "zabkeeper: to continue from here later, use --from {revision}"
            ));
        }
        Ok(())
    }

    fn remember(&mut self, key: Path) {
        if self.exec.is_some() {
            self.reported_keys.insert(key);
        }
    }

    /// Reports deletions that the watch has missed, and has noticed at `revision`.
    fn emit_deletions(
        &mut self,
        keys: &[Path],
        revision: Revision,
        resume_at: Position,
    ) -> Result<(), Failure> {
        for key in keys {
            self.reported_keys.remove(key);
            self.emit_or_defer(ChangeRecord {
                revision,
                event: "deleted",
                key: key.to_string(),
                version: None,
                value: None,
                resume_at,
            })?;
        }
        Ok(())
    }

    /// Prints a line, or runs the command for it. While the watch receives the current state, runs
    /// the command for the previous line, and defers the new one.
    fn emit_or_defer(&mut self, record: ChangeRecord) -> Result<(), Failure> {
        if self.exec.is_none() || self.resync_position.is_none() {
            return self.emit(record);
        }
        match self.deferred_record.replace(record) {
            Some(previous) => self.emit(previous),
            None => Ok(()),
        }
    }

    fn emit(&mut self, record: ChangeRecord) -> Result<(), Failure> {
        self.emitted_record_count += 1;
        if let Some(exec) = &mut self.exec {
            return exec.on_record(record);
        }
        self.last_revision = Some(record.revision);
        print_record(&record, self.args.connect.output)
    }
}

fn print_json_marker(fields: &Value) -> Result<(), Failure> {
    Ok(output::print_json(&mut io::stdout().lock(), fields)?)
}

fn print_record(record: &ChangeRecord, format: OutputFormat) -> Result<(), Failure> {
    let mut out = io::stdout().lock();
    let ChangeRecord { revision, event, key, value, .. } = record;
    match format {
        OutputFormat::Text => {
            write!(out, "{revision} {event} {}", output::printable(key.as_bytes()))?;
            if let Some(value) = value.as_ref().filter(|value| !value.is_empty()) {
                write!(out, " {}", output::printable(value))?;
            }
            writeln!(out)?;
        }
        OutputFormat::Json => output::print_json(&mut out, record.to_json())?,
    }
    Ok(out.flush()?)
}
