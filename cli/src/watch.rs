//! `watch`: prints changes, or runs a command for each change.

use super::args::{Output, WatchArgs};
use super::exec::Runner;
use super::exit::{Failure, OTHER};
use super::output;
use super::tree::{path, path_to_read, shown};
use serde_json::{Map, Value, json};
use std::io::{self, Write};
use std::time::{Duration, Instant};
use zabkeeper_core::client::{Heard, Position};
use zabkeeper_core::store::{Effect, Found, Reach, Told, Watch};
use zabkeeper_core::words::{ReadLevel, Revision};
use zabkeeper_runtime_mio::client::{Calls, Watching};

/// If no message arrives for this time, the command checks whether the watch still works, and
/// reports any problem.
const QUIET: Duration = Duration::from_secs(1);

/// A change as it is printed or passed to a command.
struct Line {
    revision: Revision,
    event: &'static str,
    key: String,
    version: Option<u64>,
    value: Option<Vec<u8>>,
    /// The position from which another watch can continue without missing a change.
    resume: Position,
}

pub(super) fn run(args: &WatchArgs) -> Result<(), Failure> {
    let path = path_to_read(args.key.as_deref().unwrap_or("/"))?;
    let reach = match (args.only, args.children) {
        (true, _) => Reach::Node,
        (_, true) => Reach::Children,
        _ => Reach::Subtree,
    };
    let watch = Watch { path: path.clone(), reach, values: true };
    let options = args.connect.options()?;
    let mut watching = match args.from {
        Some(position) => Watching::resume(options, watch, position)?,
        None => Watching::new(options, watch, None)?,
    };
    let mut teller = Teller::new(args)?;
    let (mut set, mut told) = (false, false);
    let begun = Instant::now();
    while !teller.is_done() {
        let heard = watching.next_within(QUIET)?;
        if (heard.is_some() || watching.is_live()) && !std::mem::replace(&mut set, true) {
            output::say(format_args!("zabkeeper: watching {}", shown(&path)));
        }
        let Some(heard) = heard else {
            match watching.trouble() {
                Some(why) if !set && begun.elapsed() >= args.connect.timeout => {
                    return Err(args.from.and_then(|from| ahead(from, args)).unwrap_or(why.into()));
                }
                Some(why) if !std::mem::replace(&mut told, true) => {
                    let why = why.to_string();
                    output::say(format_args!("zabkeeper: still trying: {}", output::tame(&why)));
                }
                _ => {}
            }
            continue;
        };
        told = false;
        let at = Position::new(Revision::ZERO, watching.ensemble());
        teller.tell(heard, at)?;
    }
    teller.end()
}

/// Returns an error if the watch starts at a revision that does not exist yet. Such a watch would
/// wait without receiving any message.
fn ahead(from: Position, args: &WatchArgs) -> Option<Failure> {
    let root = path("/").ok()?;
    let at = args.connect.client().ok()?.get(&root, ReadLevel::Linearizable).ok()?.revision;
    let what = "there is no such revision yet: the ensemble is at";
    let then = "If it was set up again since then, leave out --from";
    (from.revision() > at)
        .then(|| Failure::usage(format_args!("--from {from}: {what} {at}. {then}")))
}

/// Prints the messages of a watch, or runs a command for each change.
///
/// If the watch has missed changes, it receives the current state instead: all watched keys with
/// their values.
struct Teller<'a> {
    args: &'a WatchArgs,
    exec: Option<(&'a str, Runner)>,
    lines: u64,
    failed: u64,
    /// The revision of the last printed line.
    last: Option<Revision>,
    /// With `--exec`: the latest line of the current state, whose command has not run yet. Only the
    /// command for the last line gets the position from which another watch can continue. So each
    /// command waits until it is known whether another line follows.
    held: Option<Line>,
    /// While the watch receives the current state: the position from which it continues afterwards.
    /// Otherwise `None`.
    reads: Option<Position>,
}

impl<'a> Teller<'a> {
    fn new(args: &'a WatchArgs) -> Result<Self, Failure> {
        let exec = match &args.exec {
            Some(command) => Some((command.as_str(), Runner::start()?)),
            None => None,
        };
        Ok(Self { args, exec, lines: 0, failed: 0, last: None, held: None, reads: None })
    }

    /// Returns true once the requested number of changes has arrived, except while the watch
    /// receives the current state: another watch could not resume in the middle of that state.
    fn is_done(&self) -> bool {
        self.args.count.is_some_and(|count| self.lines >= count) && self.reads.is_none()
    }

    /// Prints a message of the watch, or runs the command for its changes. `start` is the position
    /// at revision 0, from which a watch receives the whole state.
    fn tell(&mut self, heard: Heard, start: Position) -> Result<(), Failure> {
        let upto = |revision| Position::new(revision, start.ensemble());
        match heard {
            Heard::Changes(Told { revision, effects }) => {
                let reads = self.reads.is_some();
                for (index, effect) in effects.iter().enumerate() {
                    let last = index + 1 == effects.len();
                    let resume = match last {
                        // The current state has not arrived completely, so a watch that resumes
                        // here must read it again.
                        _ if reads => start,
                        true => upto(revision),
                        false => start.before(revision),
                    };
                    self.line(changed(revision, effect, resume))?;
                }
                self.reads = self.reads.map(|_| upto(revision));
            }
            Heard::State(nodes) => {
                // If the watch is interrupted here, the next watch must read the whole state again.
                // So print the start position with every key.
                nodes.into_iter().try_for_each(|found| self.line(present(found, start)))?;
            }
            Heard::Lost(revision) => {
                // A line that is still held back belongs to a state that will not arrive
                // completely. So its command gets the start position, from which another watch
                // reads the whole state again.
                if let Some(line) = self.held.take() {
                    self.tell_line(&line)?;
                }
                self.reads = Some(upto(revision));
                match self.args.connect.output {
                    Output::Text => output::say(format_args!(
                        "zabkeeper: changes are missing here; the present keys and values follow:"
                    )),
                    Output::Json => mark(&json!({"event": "lost"}))?,
                }
            }
            Heard::Whole => {
                let position = self.reads.take().unwrap_or(start);
                if let Some(line) = self.held.take() {
                    self.tell_line(&Line { resume: position, ..line })?;
                }
                let revision = position.revision();
                match self.args.connect.output {
                    Output::Json => {
                        mark(&json!({"event": "whole", "position": position.to_string()}))?;
                    }
                    Output::Text if self.exec.is_none() && self.last != Some(revision) => {
                        output::say(format_args!(
                            "zabkeeper: to continue from here later, use --from {revision}"
                        ));
                    }
                    Output::Text => {}
                }
            }
            Heard::Upto(revision) => {
                if self.args.connect.output == Output::Json {
                    let position = if self.reads.is_some() { start } else { upto(revision) };
                    let (position, revision) = (position.to_string(), revision.get());
                    mark(&json!({"event": "upto", "revision": revision, "position": position}))?;
                }
            }
        }
        Ok(())
    }

    /// Prints a line, or runs the command for it. While the watch receives the current state, runs
    /// the command for the previous line, and holds back the new one.
    fn line(&mut self, line: Line) -> Result<(), Failure> {
        let next = match self.exec.is_some() && self.reads.is_some() {
            true => self.held.replace(line),
            false => Some(line),
        };
        next.map_or(Ok(()), |line| self.tell_line(&line))
    }

    fn tell_line(&mut self, line: &Line) -> Result<(), Failure> {
        self.lines += 1;
        let Some((command, runner)) = &self.exec else {
            self.last = Some(line.revision);
            return print(line, self.args.connect.output);
        };
        let version = line.version.map(|version| version.to_string()).unwrap_or_default();
        let variables = [
            ("ZABKEEPER_EVENT", line.event.to_owned()),
            ("ZABKEEPER_KEY", line.key.clone()),
            ("ZABKEEPER_REVISION", line.resume.revision().to_string()),
            ("ZABKEEPER_POSITION", line.resume.to_string()),
            ("ZABKEEPER_VERSION", version),
        ];
        let status = runner.run(command, &variables, line.value.as_deref().unwrap_or_default())?;
        if !status.success() {
            self.failed += 1;
            let key = output::tame(&line.key);
            output::say(format_args!("zabkeeper: the command for {key} failed: {status}"));
        }
        Ok(())
    }

    fn end(self) -> Result<(), Failure> {
        let Self { lines, failed, .. } = self;
        match failed {
            0 => Ok(()),
            _ => Err(Failure::new(
                OTHER,
                format_args!("{failed} of {} failed", output::count(lines, "command")),
            )),
        }
    }
}

fn changed(revision: Revision, effect: &Effect, resume: Position) -> Line {
    let event = match (effect.before, effect.after) {
        (None, _) => "created",
        (_, None) => "deleted",
        _ => "set",
    };
    let value = effect.value.as_ref().map(|value| value.to_vec());
    let key = effect.path().to_string();
    Line { revision, event, key, version: effect.after, value, resume }
}

fn present(found: Found, resume: Position) -> Line {
    Line {
        revision: found.stat.modified,
        event: "present",
        key: found.path.to_string(),
        version: Some(found.stat.version),
        value: found.value.map(|value| value.to_vec()),
        resume,
    }
}

fn mark(fields: &Value) -> Result<(), Failure> {
    Ok(writeln!(io::stdout().lock(), "{fields}")?)
}

fn print(line: &Line, form: Output) -> Result<(), Failure> {
    let mut out = io::stdout().lock();
    let Line { revision, event, key, version, value, resume } = line;
    match form {
        Output::Text => {
            write!(out, "{revision} {event} {}", output::printable(key.as_bytes()))?;
            if let Some(value) = value.as_ref().filter(|value| !value.is_empty()) {
                write!(out, " {}", output::printable(value))?;
            }
            writeln!(out)?;
        }
        Output::Json => {
            let mut fields = Map::new();
            fields.insert("revision".to_owned(), revision.get().into());
            fields.insert("event".to_owned(), (*event).into());
            fields.insert("key".to_owned(), key.clone().into());
            fields.insert("version".to_owned(), json!(version));
            if let Some(value) = value {
                output::value(&mut fields, value);
            }
            fields.insert("position".to_owned(), resume.to_string().into());
            writeln!(out, "{}", Value::Object(fields))?;
        }
    }
    Ok(out.flush()?)
}
