//! Invariants that are checked in every state. Each entry has the same result on all replicas, each
//! command has one answer, and keys exist as long as their session. In addition, the search uses
//! the checks of [`crate::check::sessions`].

use super::world::{Proposal, Replica, World};
use crate::check::sessions::{AppliedEntry, SessionChecker};
use crate::check::{CheckResult, ensure};
use std::collections::BTreeMap;
use std::sync::Arc;
use zabkeeper_core::api::{
    Attachment, Command, Effect, Owner, Path, Query, Response, SessionCommand, SessionError,
    SessionSeq,
};
use zabkeeper_core::replica::application::Application;
use zabkeeper_core::store::Store;
use zabkeeper_core::types::{Digest, Epoch, Revision, SessionId, Txid, WallTime};
use zabkeeper_core::zab::{Entry, EntryBody, Position};

/// Results of committed entries, recorded when the first replica applies them.
#[derive(Clone, Debug, Default)]
pub(super) struct History {
    outcomes: Vec<ApplyOutcome>,
    /// Attachments of the session in order, each with the number of commands that were executed
    /// before it. A client gets a new attachment each time it attaches the session.
    attachments: Vec<(Attachment, u64)>,
    /// Answer to each command of the session, and the revision of the entry that executed the
    /// command.
    first_results: BTreeMap<(SessionId, u64), (Revision, Response)>,
    session_checker: SessionChecker,
}

/// Result of an entry.
#[derive(Clone, PartialEq, Debug)]
struct ApplyOutcome {
    answer: Response,
    /// Revision of the entry that executed the command. This is an earlier entry if the command had
    /// already been executed.
    executed_at: Revision,
    /// Digest of the state after the entry.
    digest: Digest,
}

impl History {
    /// Attachments of the session in order, each with the number of commands that were executed
    /// before the client attached the session.
    pub(super) fn attachments(&self) -> &[(Attachment, u64)] {
        &self.attachments
    }

    /// Number of the session's commands whose answers a client may have received.
    pub(super) fn answered_count(&self) -> u64 {
        self.first_results.len() as u64
    }

    /// Records the result of an entry. Call this only when the first replica applies the entry.
    fn record(
        &mut self,
        proposal: &Proposal,
        applied: &AppliedEntry<'_>,
        outcome: ApplyOutcome,
    ) -> CheckResult {
        match (&proposal.command, applied.answer) {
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
        let result = (outcome.executed_at, outcome.answer.clone());
        let first = self.first_results.entry(key).or_insert_with(|| result.clone());
        ensure!(
            first.0 == result.0,
            "SessionExactlyOnce (24)",
            "command {} was done by entry {}, and again by entry {}",
            seq.sequence,
            first.0,
            result.0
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

impl World {
    /// Applies the next entry to a replica. The result must be the same as on all other replicas.
    pub(super) fn apply(&mut self, node: u8) -> CheckResult {
        let mut replica = self.replica(node).clone();
        let proposal = self.log[replica.applied].clone();
        let entry = make_entry(replica.applied, &proposal);
        let answer = replica.tree.apply(entry.position().meta(), &proposal.bytes);
        let effects: Vec<Effect> = replica.tree.drain_effects().collect();
        let executed_at = replica.tree.original_revision().unwrap_or(entry.revision);
        let outcome = ApplyOutcome { answer, executed_at, digest: replica.tree.digest() };
        if let Some(first) = self.history.outcomes.get(replica.applied) {
            ensure!(
                *first == outcome,
                "equal positions have equal states (21)",
                "entry {} led to {first:?}, and at n{} to {outcome:?}",
                entry.revision,
                node + 1
            );
        } else {
            let answer = outcome.answer.clone();
            let tree = &replica.tree;
            let applied = AppliedEntry { entry: &entry, answer: &answer, effects: &effects, tree };
            Arc::make_mut(&mut self.history).record(&proposal, &applied, outcome)?;
        }
        replica.applied += 1;
        self.replicas[usize::from(node)] = Arc::new(replica);
        Ok(())
    }

    pub(super) fn check_invariants(&self) -> CheckResult {
        self.replicas.iter().try_for_each(|replica| {
            check_ephemeral_keys(&replica.tree)?;
            self.log.iter().try_for_each(|proposal| self.check_cached_answer(replica, proposal))
        })
    }

    /// Checks that a replica that remembers a command returns the command's first answer.
    fn check_cached_answer(&self, replica: &Replica, proposal: &Proposal) -> CheckResult {
        let Command::Sequenced(seq, _) = &proposal.command else { return Ok(()) };
        let Some(result) = replica.tree.known_response(&proposal.bytes, |_| false) else {
            return Ok(());
        };
        let first = self.history.first_results.get(&(seq.attachment.session, seq.sequence));
        ensure!(
            Some(&result) == first || result.1 == Response::Session(Err(SessionError::Gap)),
            "SessionExactlyOnce (24)",
            "command {} led to {first:?}, and who asks for it after entry {} is told {result:?}",
            seq.sequence,
            replica.applied
        );
        Ok(())
    }
}

/// Checks that each open session has one key for each command that it has executed, and that ended
/// sessions have no keys.
fn check_ephemeral_keys(tree: &Store) -> CheckResult {
    let list_all = Query::List {
        path: Path::root(),
        recursive: true,
        after: None,
        limit: u32::MAX,
        with_values: false,
    };
    let mut keys: BTreeMap<SessionId, u64> = BTreeMap::new();
    if let Response::List(Some(page)) = tree.query(&list_all) {
        for entry in page.nodes {
            if let Owner::Session(session) = entry.stat.owner {
                *keys.entry(session).or_default() += 1;
            }
        }
    }
    let mut executed = BTreeMap::new();
    if let Response::Sessions { sessions, .. } =
        tree.query(&Query::Sessions { after: None, limit: 9 })
    {
        let sessions = sessions.iter().filter(|info| info.last > 0);
        executed.extend(sessions.map(|info| (info.attachment.session, info.last)));
    }
    ensure!(
        keys == executed,
        "keys live as long as their session",
        "of the commands that sessions have done, {executed:?}, there are the keys {keys:?}"
    );
    Ok(())
}

/// Returns the revision of the last entry in a log of `entries` entries.
pub(super) fn last_revision(entries: usize) -> Revision {
    Revision::new(entries as u64)
}

/// Creates the entry that follows the first `preceding` entries. Its epoch is always 1, because the
/// trees do not depend on the epoch.
fn make_entry(preceding: usize, proposal: &Proposal) -> Entry {
    let after = Position { revision: last_revision(preceding), ..Position::ZERO };
    let txid = Txid::new(Epoch::new(1), preceding as u64 + 1).unwrap_or_default();
    Entry::new(after, txid, WallTime::default(), None, EntryBody::Command(proposal.bytes.clone()))
}
