//! Keeps an ensemble from starting to serve without the writes of a listed server that answers.

use super::inventory::{LogSummary, to_txid};
use super::report::{Report, ServerList};
use super::survey::{Answer, Survey};
use super::verdict::lists_server;
use crate::backup::{EpochSummary, RestorePoint};
use crate::engine::published::RequiredLog;
use zabkeeper_core::types::{NodeId, Txid};

/// Another listed server that has data.
pub(crate) struct ListedLog<'a> {
    pub(crate) id: u32,
    pub(crate) log: LogSummary,
    pub(crate) answer: &'a Answer,
}

/// The answers of the listed servers, compared with the node's own log.
pub(crate) struct ListedLogs<'a> {
    own: LogSummary,
    own_restore: Option<RestorePoint>,
    is_complete: bool,
    pub(crate) same_ensemble: Vec<ListedLog<'a>>,
    /// Only servers that list this one, so that a wrong host in a line stops nobody.
    pub(crate) other_ensembles: Vec<ListedLog<'a>>,
}

impl<'a> ListedLogs<'a> {
    pub(crate) fn find(
        own: LogSummary,
        own_restore: Option<RestorePoint>,
        servers: &ServerList,
        survey: &'a Survey,
    ) -> Self {
        let (mut same_ensemble, mut other_ensembles) = (Vec::new(), Vec::new());
        for (id, line) in servers.others() {
            let Some(answer) = survey.at_line(line) else { continue };
            // `judge` compares the copies of one directory, whose epochs say nothing.
            let Some(log) = answer.log().filter(|log| log.directory != own.directory) else {
                continue;
            };
            if log.cluster == own.cluster {
                same_ensemble.push(ListedLog { id, log, answer });
            } else if lists_server(answer, servers) {
                other_ensembles.push(ListedLog { id, log, answer });
            }
        }
        Self { own, own_restore, is_complete: survey.is_complete, same_ensemble, other_ensembles }
    }

    /// Adds these answers to what the member `node` requires of a new leader.
    pub(crate) fn update(&self, node: NodeId, required: &mut RequiredLog) {
        let mut newest = self.own;
        for ListedLog { id, log, answer } in &self.same_ensemble {
            // An old copy may have acknowledged any entry that it has forgotten since.
            let is_refused = answer.report.outdated_members.contains(&node.get());
            let committed = to_txid(if is_refused { log.last } else { log.committed });
            if committed > required.committed {
                (required.committed, required.server_id) = (committed, *id);
            }
            if log.is_voter && (log.epoch, log.last) > (newest.epoch, newest.last) {
                newest = *log;
            }
        }
        let last = if newest == self.own { Txid::ZERO } else { to_txid(newest.last) };
        required.last = if self.is_complete { last } else { last.max(required.last) };
    }

    /// True if neither this server nor one that answers has the entry.
    pub(crate) fn lack(&self, txid: Txid) -> bool {
        let others = self.same_ensemble.iter().map(|server| server.log);
        others.chain([self.own]).all(|log| to_txid(log.last) < txid)
    }

    /// A server of the ensemble with which an operator has replaced that of this node.
    pub(crate) fn successor(&self) -> Option<&ListedLog<'a>> {
        let successors = self.other_ensembles.iter().filter(|server| {
            replaces(server.answer.report.restore.as_ref(), &self.own, self.own_restore.as_ref())
        });
        successors.max_by_key(|server| (server.answer.report.is_restore_active, server.log.last))
    }

    /// True if the successor with this `report` runs, and its source was neither behind this node
    /// nor on the other side of a split.
    pub(crate) fn may_join(&self, report: &Report) -> bool {
        let Some(restore) = report.restore.as_ref().filter(|_| report.is_restore_active) else {
            return false;
        };
        let [epoch, last_counter] = self.own.last;
        let last_entries =
            EpochSummary { epoch, last_counter, first_digest: self.own.epoch_digest };
        // A later epoch alone proves nothing, because old copies may have elected its leader.
        restore.source_cluster == Some(self.own.cluster)
            && restore.source_epoch >= self.own.epoch
            && restore.source_revision >= self.own.revision
            && !restore.source_lacks(last_entries)
    }

    /// True if other ensembles answer, and all will give way. Nodes of release 0.6.0 do not.
    pub(crate) fn prevails(&self) -> bool {
        let gives_way = |ListedLog { log, answer, .. }: &ListedLog<'_>| {
            answer.report.log.is_some()
                && replaces(self.own_restore.as_ref(), log, answer.report.restore.as_ref())
        };
        !self.other_ensembles.is_empty() && self.other_ensembles.iter().all(gives_way)
    }

    /// True if a listed voter serves another ensemble with writes, and nobody serves this one.
    pub(crate) fn has_serving_rival(&self, servers: &ServerList) -> bool {
        let is_serving = |server: &ListedLog<'_>| server.answer.status.role.is_serving();
        let is_rival = |server: &ListedLog<'_>| {
            let has_writes = server.answer.inventory().is_some_and(|data| data.has_writes);
            is_serving(server) && has_writes && servers.voter(server.id).is_some()
        };
        self.other_ensembles.iter().any(is_rival) && !self.same_ensemble.iter().any(is_serving)
    }
}

/// A restored ensemble replaces its source, and any older one. Two ensembles from the same source
/// are a mistake, which only the operator can resolve.
fn replaces(
    new: Option<&RestorePoint>,
    old: &LogSummary,
    old_restore: Option<&RestorePoint>,
) -> bool {
    match (new, old_restore) {
        (None, _) => false,
        (Some(new), _) if new.source_cluster == Some(old.cluster) => true,
        (Some(new), Some(old)) => {
            new.source_cluster != old.source_cluster && new.first_revision > old.first_revision
        }
        // A node that has not received the log yet does not know the age of its ensemble.
        (Some(new), None) => (1..new.first_revision).contains(&old.revision),
    }
}
