//! Keeps an ensemble from starting to serve without the writes of a listed server that answers.

use super::inventory::{LogSummary, to_txid};
use super::poller::PollResults;
use super::report::{Report, ServerLine, ServerList};
use super::survey::{Answer, Survey};
use super::verdict::lists_server;
use crate::published::RequiredLog;
use zabkeeper_core::types::{NodeId, Txid};
use zabkeeper_runtime_mio::recovery::parts::{EpochSummary, RestorePoint};

/// Another listed server that has data.
pub(crate) struct ListedLog<'a> {
    pub(crate) id: u32,
    pub(crate) log: LogSummary,
    pub(crate) answer: &'a Answer,
}

impl ListedLog<'_> {
    /// True if this server shows that its ensemble has not been shut down. Operators often forget
    /// to stop an observer, so that counts only while it serves.
    fn is_up(&self) -> bool {
        self.answer.status.role.is_serving() || (self.log.is_voter && self.answer.report.has_served)
    }

    /// True if a majority of this server's lines serves its ensemble, and the line of the server
    /// `id` is still vacant. A complete ensemble for tests has no such line, even with the same host
    /// names. One without writes gives way itself, so both would stop.
    pub(crate) fn serves_with_majority_without(&self, id: u32) -> bool {
        let Answer { status, report } = self.answer;
        let members = &status.membership;
        let has_joined = |line: &ServerLine| {
            let mut voters = members.members().iter().filter(|(node, _)| members.is_voter(**node));
            voters.any(|(_, member)| line.has_quorum_addr_of(member))
        };
        let joined = report.servers.lines.iter().filter(|(_, line)| has_joined(line));
        let joined_ids: Vec<u32> = joined.map(|(id, _)| *id).collect();
        status.role.is_serving()
            && self.answer.inventory().is_some_and(|data| data.has_writes)
            && joined_ids.len() > 1
            && report.servers.voter(id).is_some()
            && !joined_ids.contains(&id)
            && report.servers.is_majority(joined_ids.into_iter())
    }
}

/// The answers of the listed servers, compared with the node's own log.
pub(crate) struct ListedLogs<'a> {
    own: LogSummary,
    own_id: u32,
    own_restore: Option<RestorePoint>,
    has_served: bool,
    is_complete: bool,
    pub(crate) same_ensemble: Vec<ListedLog<'a>>,
    /// Only servers that list this one, so that a wrong host in a line stops nobody.
    pub(crate) other_ensembles: Vec<ListedLog<'a>>,
}

impl<'a> ListedLogs<'a> {
    pub(crate) fn find(own: LogSummary, report: Report, survey: &'a Survey) -> Self {
        let servers = &report.servers;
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
        Self {
            own,
            own_id: servers.own_id,
            own_restore: report.restore,
            has_served: own.is_voter && report.has_served,
            is_complete: survey.is_complete,
            same_ensemble,
            other_ensembles,
        }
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

    /// `recover` always replaces its source. A backup does only if that is down, or if a majority has
    /// joined the backup, since somebody may have restored it in order to repair one server.
    pub(crate) fn gives_way_to(&self, point: &RestorePoint, has_majority: bool) -> bool {
        point.source_cluster == Some(self.own.cluster)
            && (!point.is_from_backup() || has_majority || !self.is_up())
    }

    pub(crate) fn is_up(&self) -> bool {
        self.has_served || self.same_ensemble.iter().any(ListedLog::is_up)
    }

    /// A server of the ensemble with which an operator has replaced that of this node.
    pub(crate) fn successor(&self) -> Option<&ListedLog<'a>> {
        let successors = self.other_ensembles.iter().filter(|server| {
            let report = &server.answer.report;
            // A learner does not know whether its voter has been suspended.
            let has_taken_over = report.is_restore_active && server.log.is_voter;
            report.restore.as_ref().is_some_and(|point| {
                self.gives_way_to(point, server.serves_with_majority_without(self.own_id))
                    && (has_taken_over || !point.is_from_backup())
            })
        });
        successors.max_by_key(|server| (server.answer.report.is_restore_active, server.log.last))
    }

    /// True if a running node must give way to a successor.
    pub(crate) fn is_replaced(&self) -> bool {
        self.successor().is_some_and(|server| self.final_restore(&server.answer.report).is_some())
    }

    /// The restore point in the `report` of a successor, if that has run, and no outstanding answer
    /// can overrule it.
    fn final_restore<'r>(&self, report: &'r Report) -> Option<&'r RestorePoint> {
        let point = report.restore.as_ref().filter(|_| report.is_restore_active)?;
        (self.is_complete || !point.is_from_backup()).then_some(point)
    }

    /// True if the successor with this `report` runs, and its source was neither behind this node
    /// nor on the other side of a split.
    pub(crate) fn may_join(&self, report: &Report) -> bool {
        let Some(restore) = self.final_restore(report) else { return false };
        let [epoch, last_counter] = self.own.last;
        let last_entries =
            EpochSummary { epoch, last_counter, first_digest: self.own.epoch_digest };
        // A later epoch alone proves nothing, because old copies may have elected its leader.
        restore.source_cluster == Some(self.own.cluster)
            && restore.source_epoch >= self.own.epoch
            && restore.source_revision >= self.own.revision
            && !restore.source_lacks(last_entries)
    }

    /// True if other ensembles answer, and all will give way.
    pub(crate) fn prevails(&self) -> bool {
        let Some(point) = &self.own_restore else { return false };
        let gives_way = |server: &ListedLog<'_>| {
            server.answer.report.log.is_some()
                && point.source_cluster == Some(server.log.cluster)
                && !(point.is_from_backup() && server.is_up())
        };
        !self.other_ensembles.is_empty() && self.other_ensembles.iter().all(gives_way)
    }

    /// A listed voter that serves another ensemble with writes, while this one is down. A majority
    /// of the listed voters waits only for an ensemble that an operator has restored.
    pub(crate) fn serving_rival(&self, servers: &ServerList) -> Option<&ListedLog<'a>> {
        let ids = self.same_ensemble.iter().map(|server| server.id);
        let has_majority = servers.is_majority(ids.chain([servers.own_id]));
        let is_rival = |ListedLog { id, log, answer }: &ListedLog<'_>| {
            let serves = answer.status.role.is_serving() && !answer.report.awaits_majority;
            let has_writes = answer.inventory().is_some_and(|data| data.has_writes);
            let is_restored = log.is_voter && answer.report.restore.is_some();
            serves && has_writes && servers.voter(*id).is_some() && (is_restored || !has_majority)
        };
        self.other_ensembles.iter().find(|server| is_rival(server) && !self.is_up())
    }
}

/// True if the sole voter of a restored ensemble must serve no client until a majority of its listed
/// voters has joined it. `has_run` is false until it has first served alone.
pub(crate) fn must_suspend(
    point: &RestorePoint,
    has_run: bool,
    servers: &ServerList,
    results: &PollResults,
) -> bool {
    !suspending_voters(point, has_run, servers, results).is_empty()
}

/// The listed voters because of which [`must_suspend`] is true.
pub(crate) fn suspending_voters(
    point: &RestorePoint,
    has_run: bool,
    servers: &ServerList,
    results: &PollResults,
) -> Vec<u32> {
    // The steps of a restore stop all servers, so a new backup beside a running one is a mistake.
    let is_new_backup = point.is_from_backup() && !has_run;
    let yields_to_source = point.is_from_backup() || !has_run;
    let objects = |cluster: u64, serves: bool| {
        (is_new_backup && cluster != point.cluster)
            || (yields_to_source && serves && point.source_cluster == Some(cluster))
    };
    let voters = servers.other_voters().filter_map(|(id, line)| {
        let result = results.get(&line.request_addr())?;
        let suspends = match (&result.answer, result.probe_replies.first()) {
            (Some(answer), _) if answer.inventory().is_some_and(|data| !data.has_writes) => false,
            (Some(answer), _) => answer
                .log()
                .is_some_and(|log| objects(log.cluster, answer.status.role.is_serving())),
            // A member refuses a new address, but that shows that it runs.
            (None, Some(reply)) => reply.cluster.is_some_and(|id| objects(id.get(), reply.serving)),
            (None, None) => is_new_backup && result.is_unlisted,
        };
        suspends.then_some(id)
    });
    voters.collect()
}
