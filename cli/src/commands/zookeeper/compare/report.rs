//! Prints findings, progress and the summary, and decides the exit code.

use super::finding::{Finding, SIDE_NAMES};
use crate::commands::zookeeper::remote::CREDENTIALS_REMEDY;
use crate::exit::{Failure, NOT_EXECUTED, REFUSED, ignore_broken_pipe};
use crate::output::{self, OutputFormat, PROGRESS_INTERVAL, pluralize};
use serde_json::json;
use std::io::{self, Write};
use std::time::Instant;

const TREES_DIFFER: u8 = REFUSED;

pub(super) struct Report {
    format: OutputFormat,
    nodes: u64,
    differences: u64,
    unreadable_nodes: u64,
    needs_credentials: bool,
    last_progress_at: Instant,
}

impl Report {
    pub(super) fn new(format: OutputFormat) -> Self {
        Self {
            format,
            nodes: 0,
            differences: 0,
            unreadable_nodes: 0,
            needs_credentials: false,
            last_progress_at: Instant::now(),
        }
    }

    pub(super) fn add_node(&mut self, findings: &[Finding]) -> Result<(), Failure> {
        self.nodes += 1;
        if findings.iter().any(|finding| matches!(finding, Finding::Unreadable { .. })) {
            self.unreadable_nodes += 1;
        }
        for finding in findings {
            match finding {
                Finding::Difference { .. } => self.differences += 1,
                Finding::Unreadable { reason, .. } => {
                    self.needs_credentials |= reason.needs_credentials();
                }
            }
            self.print_line(&match self.format {
                OutputFormat::Text => finding.to_text(),
                OutputFormat::Json => output::escape_json(finding.to_json()),
            })?;
        }
        if self.last_progress_at.elapsed() >= PROGRESS_INTERVAL {
            self.last_progress_at = Instant::now();
            output::print_stderr(format_args!("zabkeeper: so far {}", self.counts()));
        }
        Ok(())
    }

    pub(super) fn finish(&self, ignored: u64, has_changed: [bool; 2]) -> Result<(), Failure> {
        let changed_sides = SIDE_NAMES.into_iter().zip(has_changed).filter(|(_, changed)| *changed);
        let changed_sides: Vec<_> = changed_sides.map(|(name, _)| name).collect();
        for side in &changed_sides {
            output::print_stderr(format_args!(
                "zabkeeper: {} changed during the comparison: a client wrote, or a session began \
                 or ended. For a reliable result, stop the clients and compare again",
                side.to_uppercase()
            ));
        }
        let summary = match self.format {
            OutputFormat::Text if ignored > 0 => format!("{}, {ignored} ignored", self.counts()),
            OutputFormat::Text => self.counts(),
            OutputFormat::Json => json!({
                "event": "summary",
                "equal": self.result().is_ok(),
                "nodes": self.nodes,
                "differences": self.differences,
                "unreadable": self.unreadable_nodes,
                "ignored": ignored,
                "changed": changed_sides,
            })
            .to_string(),
        };
        self.print_line(&summary)?;
        self.result()
    }

    fn counts(&self) -> String {
        let nodes = pluralize(self.nodes, "node");
        let differences = pluralize(self.differences, "difference");
        match self.unreadable_nodes {
            0 => format!("{nodes}, {differences}"),
            unreadable => format!("{nodes}, {differences}, {unreadable} unreadable"),
        }
    }

    fn result(&self) -> Result<(), Failure> {
        if self.unreadable_nodes > 0 {
            let nodes = pluralize(self.unreadable_nodes, "node");
            let remedy =
                if self.needs_credentials { CREDENTIALS_REMEDY } else { "see the servers' logs" };
            let text = format!("{nodes} could not be compared; {remedy}");
            return Err(Failure::new(NOT_EXECUTED, text));
        }
        if self.differences > 0 {
            return Err(Failure::new(TREES_DIFFER, ""));
        }
        Ok(())
    }

    /// A closed pipe, as in `compare A B | head`, ends the command with the result so far.
    fn print_line(&self, line: &str) -> Result<(), Failure> {
        let Err(error) = writeln!(io::stdout(), "{line}") else { return Ok(()) };
        ignore_broken_pipe(Err(error.into()))?;
        self.result()
    }
}
