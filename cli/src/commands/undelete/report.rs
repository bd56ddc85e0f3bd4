//! Prints what happens to each key, and a summary.

use crate::commands::history::point::format_time;
use crate::exit::{Failure, REFUSED};
use crate::keys::printable_path;
use crate::output::{self, OutputFormat, PROGRESS_INTERVAL, escape_controls, pluralize};
use serde_json::json;
use std::collections::BTreeMap;
use std::io::{self, BufWriter, StdoutLock, Write};
use std::time::Instant;
use zabkeeper_server::backup::BackupHeader;
use zabkeeper_tree::api::{Path, UndeleteAction, UndeleteKey};

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Outcome {
    Create,
    Overwrite,
    RaiseCounter,
    Keep,
    Ephemeral,
    Conflict,
    TooLarge,
}

impl Outcome {
    pub(super) const fn of(key: &UndeleteKey) -> Self {
        match key.action {
            UndeleteAction::Create { .. } => Self::Create,
            UndeleteAction::Overwrite { .. } => Self::Overwrite,
            UndeleteAction::Keep => Self::RaiseCounter,
        }
    }

    const fn name(self) -> &'static str {
        match self {
            Self::Create => "create",
            Self::Overwrite => "overwrite",
            Self::RaiseCounter => "counter",
            Self::Keep => "keep",
            Self::Ephemeral => "skip",
            Self::Conflict => "conflict",
            Self::TooLarge => "too_large",
        }
    }
}

pub(super) struct Report {
    format: OutputFormat,
    is_preview: bool,
    /// The revision that `--at` has selected.
    at_revision: Option<u64>,
    counts: BTreeMap<Outcome, u64>,
    out: BufWriter<StdoutLock<'static>>,
    /// Reported at the end, because a closed pipe must not leave the subtree incomplete.
    output_error: Option<io::Error>,
    last_progress_at: Instant,
}

impl Report {
    pub(super) fn new(format: OutputFormat, is_preview: bool, at_revision: Option<u64>) -> Self {
        Self {
            format,
            is_preview,
            at_revision,
            counts: BTreeMap::new(),
            out: BufWriter::new(io::stdout().lock()),
            output_error: None,
            last_progress_at: Instant::now(),
        }
    }

    pub(super) fn add(&mut self, path: &Path, outcome: Outcome, reason: Option<&str>) {
        *self.counts.entry(outcome).or_default() += 1;
        if self.output_error.is_none() {
            self.output_error = self.print_key(path, outcome, reason).err();
        }
    }

    fn count(&self, outcome: Outcome) -> u64 {
        self.counts.get(&outcome).copied().unwrap_or_default()
    }

    /// The keys that were changed so far.
    pub(super) fn written_count(&self) -> u64 {
        [Outcome::Create, Outcome::Overwrite, Outcome::RaiseCounter]
            .map(|it| self.count(it))
            .iter()
            .sum()
    }

    fn print_key(&mut self, path: &Path, outcome: Outcome, reason: Option<&str>) -> io::Result<()> {
        let has_failed = matches!(outcome, Outcome::Conflict | Outcome::TooLarge);
        match self.format {
            OutputFormat::Json => {
                let line =
                    json!({"key": path.to_string(), "action": outcome.name(), "reason": reason});
                output::print_json(&mut self.out, line)
            }
            OutputFormat::Text if self.is_preview || has_failed => {
                let reason =
                    reason.map_or(String::new(), |it| format!(": {}", escape_controls(it)));
                writeln!(self.out, "{:<9}  {}{reason}", outcome.name(), printable_path(path))
            }
            OutputFormat::Text => Ok(()),
        }
    }

    pub(super) fn show_progress(&mut self) {
        if self.last_progress_at.elapsed() >= PROGRESS_INTERVAL {
            self.last_progress_at = Instant::now();
            let count = self.count(Outcome::Create) + self.count(Outcome::Overwrite);
            output::print_stderr(format_args!("zabkeeper: wrote {}", pluralize(count, "key")));
        }
    }

    pub(super) fn finish(
        &mut self,
        source: &BackupHeader,
        is_other_ensemble: bool,
    ) -> io::Result<()> {
        self.output_error.take().map_or(Ok(()), Err)?;
        match self.format {
            OutputFormat::Text => self.print_summary(source, is_other_ensemble)?,
            OutputFormat::Json => {
                let summary = json!({
                    "preview": self.is_preview,
                    "revision": source.revision,
                    "time_ms": source.time_ms,
                    "other_ensemble": is_other_ensemble,
                    "created": self.count(Outcome::Create),
                    "overwritten": self.count(Outcome::Overwrite),
                    "counters": self.count(Outcome::RaiseCounter),
                    "kept": self.count(Outcome::Keep),
                    "skipped": self.count(Outcome::Ephemeral),
                    "conflicts": self.count(Outcome::Conflict),
                    "too_large": self.count(Outcome::TooLarge),
                });
                output::print_json(&mut self.out, summary)?;
            }
        }
        self.out.flush()
    }

    fn print_summary(&mut self, source: &BackupHeader, is_other_ensemble: bool) -> io::Result<()> {
        let as_of =
            format!(" as of revision {} ({})", source.revision, format_time(source.time_ms));
        let differing = " with another value or ACL (see --overwrite)";
        for (outcome, planned, done, noun, rest) in [
            (Outcome::Create, "Would create", "Created", "key", as_of.as_str()),
            (Outcome::Overwrite, "Would overwrite", "Overwrote", "key", ""),
            (Outcome::RaiseCounter, "Would raise", "Raised", "sequence counter", ""),
            (Outcome::Ephemeral, "Would skip", "Skipped", "ephemeral key", ""),
            (Outcome::Keep, "Would keep", "Kept", "existing key", differing),
        ] {
            let count = self.count(outcome);
            if count > 0 || outcome == Outcome::Create {
                let verb = if self.is_preview { planned } else { done };
                writeln!(self.out, "{verb} {}{rest}.", pluralize(count, noun))?;
            }
        }
        if is_other_ensemble {
            writeln!(self.out, "The source is from another ensemble, or from before a restore.")?;
        }
        if self.is_preview {
            let at = self.at_revision.map_or(String::new(), |revision| format!("--at {revision} "));
            writeln!(self.out, "Nothing was changed. To proceed, repeat with {at}--yes.")?;
        }
        Ok(())
    }

    /// Fails if a key could not be written.
    pub(super) fn check_complete(&self) -> Result<(), Failure> {
        let mut problems = Vec::new();
        for (outcome, reason) in [
            (Outcome::TooLarge, "above the size limit: raise Limits.ValueBytes on all nodes"),
            (Outcome::Conflict, "with a conflict: repeat the command to compare again"),
        ] {
            if self.count(outcome) > 0 {
                problems
                    .push(format!("left out {} {reason}", pluralize(self.count(outcome), "key")));
            }
        }
        if problems.is_empty() { Ok(()) } else { Err(Failure::new(REFUSED, problems.join("; "))) }
    }
}
