//! Invariants that are checked in every state. Each entry has the same result on all replicas, each
//! command has one answer, and keys exist as long as their session. In addition, the search uses
//! the checks of [`crate::check::sessions`].

use super::history::{ApplyOutcome, Proposal};
use super::world::{Replica, World};
use crate::check::sessions::AppliedEntry;
use crate::violation::{CheckResult, ensure};
use std::collections::BTreeMap;
use std::sync::Arc;
use zabkeeper_core::replica::application::Application;
use zabkeeper_core::types::{Epoch, Revision, SessionId, Txid, WallTime};
use zabkeeper_core::zab::{Entry, EntryBody, Position};
use zabkeeper_tree::api::{Command, Effect, Owner, Path, Query, Response, SessionError};
use zabkeeper_tree::store::Store;

impl World {
    /// Applies the next entry to a replica. The result must be the same as on all other replicas.
    pub(super) fn apply(&mut self, node: u8) -> CheckResult {
        let mut replica = self.replica(node).clone();
        let proposal = self.log[replica.applied_count].clone();
        let entry = make_entry(replica.applied_count, &proposal);
        let response = replica.tree.apply(entry.position().meta(), &proposal.bytes);
        let effects: Vec<Effect> = replica.tree.drain_effects().collect();
        let executed_at = replica.tree.original_revision().unwrap_or(entry.revision);
        let outcome = ApplyOutcome { response, executed_at, digest: replica.tree.digest() };
        if let Some(first) = self.history.outcomes.get(replica.applied_count) {
            ensure!(
                *first == outcome,
                "equal positions have equal states (21)",
                "entry {} led to {first:?}, and at n{} to {outcome:?}",
                entry.revision,
                node + 1
            );
        } else {
            let response = outcome.response.clone();
            let tree = &replica.tree;
            let applied =
                AppliedEntry { entry: &entry, response: &response, effects: &effects, tree };
            Arc::make_mut(&mut self.history).record(&proposal, &applied, outcome)?;
        }
        replica.applied_count += 1;
        self.replicas[usize::from(node)] = Arc::new(replica);
        Ok(())
    }

    pub(super) fn check_invariants(&self) -> CheckResult {
        self.replicas.iter().try_for_each(|replica| {
            check_ephemeral_keys(&replica.tree)?;
            self.log.iter().try_for_each(|proposal| self.check_cached_response(replica, proposal))
        })
    }

    /// Checks that a replica that remembers a command returns the command's first answer.
    fn check_cached_response(&self, replica: &Replica, proposal: &Proposal) -> CheckResult {
        let Command::Sequenced(seq, _) = &proposal.command else { return Ok(()) };
        let Some(result) = replica.tree.known_response(&proposal.bytes, |_| false) else {
            return Ok(());
        };
        let first = self.history.first_results.get(&(seq.attachment.session, seq.sequence));
        ensure!(
            Some(&result) == first || result.1 == Response::Session(Err(SessionError::Gap)),
            "SessionExactlyOnce (24)",
            "command {} led to {first:?}, but a retry after entry {} receives {result:?}",
            seq.sequence,
            replica.applied_count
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
        tree.query(&Query::Sessions { after: None, limit: u32::MAX })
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
