//! The entries of the log, and their results.

use crate::check::sessions::{AppliedEntry, SessionChecker};
use crate::violation::{CheckResult, ensure};
use std::collections::BTreeMap;
use std::fmt::Debug;
use std::hash::Hash;
use std::sync::Arc;
use zabkeeper_core::types::{Digest, Payload, Revision, SessionId};
use zabkeeper_tree::api::{Attachment, Command, Response, SessionCommand, SessionSeq};

#[derive(PartialEq, Eq, Hash, Debug)]
pub(super) struct Proposal {
    pub(super) command: Command,
    pub(super) bytes: Payload,
    /// Time at which the command was proposed, in microseconds since the session was opened.
    pub(super) proposed_at: u64,
}

impl Proposal {
    pub(super) fn new(command: Command, proposed_at: u64) -> Arc<Self> {
        Arc::new(Self { bytes: command.encode(), command, proposed_at })
    }
}

/// Results of committed entries, recorded when the first replica applies them.
#[derive(Clone, Debug, Default)]
pub(super) struct History {
    pub(super) outcomes: Vec<ApplyOutcome>,
    /// Attachments of the session in order, each with the number of commands that were executed
    /// before it. A client gets a new attachment each time it attaches the session.
    attachments: Vec<(Attachment, u64)>,
    /// Answer to each command of the session, and the revision of the entry that executed the
    /// command.
    pub(super) first_results: BTreeMap<(SessionId, u64), (Revision, Response)>,
    session_checker: SessionChecker,
}

/// Result of an entry.
#[derive(Clone, PartialEq, Debug)]
pub(super) struct ApplyOutcome {
    pub(super) response: Response,
    /// Revision of the entry that executed the command. This is an earlier entry if the command had
    /// already been executed.
    pub(super) executed_at: Revision,
    /// Digest of the state after the entry.
    pub(super) digest: Digest,
}

impl History {
    /// Attachments of the session in order, each with the number of commands that were executed
    /// before the client attached the session.
    pub(super) fn attachments(&self) -> &[(Attachment, u64)] {
        &self.attachments
    }

    /// Number of the session's commands whose answers a client may have received.
    pub(super) fn executed_command_count(&self) -> u64 {
        self.first_results.len() as u64
    }

    /// Records the result of an entry. Call this only when the first replica applies the entry.
    pub(super) fn record(
        &mut self,
        proposal: &Proposal,
        applied: &AppliedEntry<'_>,
        outcome: ApplyOutcome,
    ) -> CheckResult {
        match (&proposal.command, applied.response) {
            (Command::Session(SessionCommand::End(attachment)), Response::Session(Ok(_))) => {
                self.check_session_end(*attachment, applied.entry.revision)?;
            }
            (_, Response::Session(Ok(info))) => self.attachments.push((info.attachment, info.last)),
            (_, Response::Session(Err(_))) => {}
            (Command::Sequenced(seq, _), _) => self.check_exactly_once(seq, &outcome)?,
            _ => {}
        }
        self.session_checker.on_proposed(applied.entry.txid, proposal.proposed_at);
        self.session_checker.apply(&proposal.command, applied)?;
        self.outcomes.push(outcome);
        Ok(())
    }

    /// Checks that a successful request to end a session names the session's latest attachment.
    fn check_session_end(&self, attachment: Attachment, at: Revision) -> CheckResult {
        let last = self.attachments.last().map_or(attachment, |(last, _)| *last);
        ensure!(
            last == attachment,
            "a session that was attached lives on",
            "entry {at} ends {} as attached by entry {}, but entry {} has attached it since",
            attachment.session,
            attachment.since,
            last.since
        );
        Ok(())
    }

    /// Checks that only one entry executes a command, and that repetitions of the command get the
    /// same answer.
    fn check_exactly_once(&mut self, seq: &SessionSeq, outcome: &ApplyOutcome) -> CheckResult {
        let key = (seq.attachment.session, seq.sequence);
        let result = (outcome.executed_at, outcome.response.clone());
        let first = self.first_results.entry(key).or_insert_with(|| result.clone());
        let (first_executed_at, _) = *first;
        ensure!(
            first_executed_at == outcome.executed_at,
            "SessionExactlyOnce (24)",
            "command {} was done by entry {}, and again by entry {}",
            seq.sequence,
            first_executed_at,
            outcome.executed_at
        );
        ensure!(
            *first == result,
            "SessionExactlyOnce (24)",
            "command {} was answered {first:?}, and now {result:?}",
            seq.sequence
        );
        Ok(())
    }
}
