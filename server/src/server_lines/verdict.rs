//! Decides whether a node may run with its data if other listed servers have data too. These
//! decisions keep copies and servers that have run alone from forming a second ensemble.

use super::inventory::{Inventory, Standing};
use super::report::{ServerLine, ServerList, Stage};
use super::survey::{Answer, Survey};
use std::collections::BTreeSet;
use zabkeeper_core::zab::Status;

#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Verdict {
    /// Start the node with its data.
    Run,
    /// Act as an empty server. The data stays in place until an ensemble has added the server.
    Join,
    Wait(Obstacle),
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Obstacle {
    /// These voters have not said yet which data they have.
    Absent(Vec<u32>),
    /// The node has a copy, and the listed servers do not show that the whole ensemble has moved.
    MissingVoters,
    /// Another listed server has the data of another ensemble.
    OtherEnsemble,
    /// The node's own ensemble has never had a write, and this server has, or has had, other data.
    EarlierData(u32),
}

/// Another listed server that has data.
pub(super) struct Holder<'a> {
    pub(super) id: u32,
    pub(super) inventory: Inventory,
    answer: &'a Answer,
}

impl Holder<'_> {
    pub(super) fn is_serving(&self) -> bool {
        self.answer.status.role.is_serving()
    }

    fn runs_at_stored_address(&self, servers: &ServerList) -> bool {
        let Status { node, membership, .. } = &self.answer.status;
        let place = servers.lines.get(&self.id).zip(membership.members().get(node));
        self.answer.is_member() && place.is_some_and(|(line, it)| line.has_quorum_addr_of(it))
    }

    /// True if its directory is known to start with the `myid` or the address that it had before.
    fn is_original(&self) -> bool {
        if !self.answer.is_member() {
            return self.inventory.standing >= Standing::NewLines;
        }
        let Status { node, membership, .. } = &self.answer.status;
        membership.members().get(node).is_some_and(|member| member.server_id() == Some(self.id))
    }

    /// In a power cut, a sole voter can lose a change that it has proposed and a learner has stored.
    /// That change was never committed, so it does not count against the original.
    fn has_newer_members(&self, own: &Inventory) -> bool {
        let Inventory { members_version, committed, .. } = self.inventory;
        let [_, own_last @ ..] = own.log_end;
        // A directory without a log has the committed members with which it has joined.
        let is_proposal = committed
            .is_some_and(|txid| txid < members_version && txid != [0, 0] && txid <= own_last);
        members_version > own.members_version && (own.standing == Standing::Copy || !is_proposal)
    }

    /// True if the ensemble goes on without the directory `own`. A copy takes the place of its
    /// member only if the whole ensemble has moved, and cannot do without it.
    fn supersedes(&self, own: &Inventory, servers: &ServerList, survey: &Survey) -> bool {
        if self.inventory.directory == own.directory {
            return self.answer.is_member();
        }
        let members = &self.answer.status.membership;
        let is_outdated = own.is_sole_voter() && (self.is_serving() || self.has_newer_members(own));
        let has_other_name = members.members().values().any(|member| {
            member.incarnation.is_some_and(|directory| directory.get() == own.directory)
                && member.server_id().is_some_and(|id| id != servers.own_id)
        });
        let is_copy =
            own.standing == Standing::Copy || own.standing == Standing::Unnamed && has_other_name;
        let runs =
            |node| members.members().get(&node).and_then(|it| survey.of_member(it)).is_some();
        let has_quorum = self.is_serving() || self.answer.is_member() && members.is_quorum(runs);
        is_outdated || is_copy && (has_quorum || self.runs_at_stored_address(servers))
    }

    /// True if the directory `own`, which has no writes, gives way to this holder's ensemble. One of
    /// several voters may only be lagging, so another ensemble without writes does not displace it.
    fn displaces_unused(&self, own: &Inventory) -> bool {
        let is_alone = own.is_sole_voter() || own.standing == Standing::Copy;
        // If a backup of this node's ensemble has writes, the node has just not received them yet.
        let suspended = self.answer.report.suspended_restore.as_ref();
        let is_own_backup =
            suspended.is_some_and(|point| point.source_cluster == Some(own.cluster));
        (self.inventory.has_writes && !is_own_backup) || (is_alone && self.is_serving())
    }

    /// True if this holder of another ensemble's data keeps the directory `own` from running.
    fn blocks(&self, own: &Inventory) -> bool {
        let Inventory { has_writes, standing, .. } = self.inventory;
        if own.standing == Standing::Recorded {
            // What is left of an old ensemble must not stop the one that was restored from it.
            self.is_serving()
                || has_writes && self.inventory.is_sole_voter() && standing != Standing::Copy
        } else {
            self.is_serving() || has_writes
        }
    }
}

/// The other listed servers that have data. Of other ensembles, only voters count.
pub(super) struct Holders<'a> {
    same_ensemble: Vec<Holder<'a>>,
    pub(super) other_ensembles: Vec<Holder<'a>>,
    /// True if any directory of the node's own ensemble shows that a client has written to it.
    has_writes: bool,
}

impl<'a> Holders<'a> {
    pub(super) fn find(own: &Inventory, servers: &ServerList, survey: &'a Survey) -> Self {
        let (mut same_ensemble, mut other_ensembles) = (Vec::new(), Vec::new());
        for (id, line) in servers.others() {
            // A wrong host name can lead back to this server.
            let answer = survey.at_line(line);
            let answer = answer.filter(|it| it.report.servers.own_id != servers.own_id);
            let Some((answer, inventory)) = answer.and_then(|it| Some((it, it.inventory()?)))
            else {
                continue;
            };
            let has_diverged = inventory.directory == own.directory && conflict(own, &inventory);
            let holder = Holder { id, inventory, answer };
            if inventory.cluster == own.cluster && !has_diverged {
                same_ensemble.push(holder);
            } else if !line.is_observer && lists_server(answer, servers) {
                other_ensembles.push(holder);
            }
        }
        let has_writes = own.has_writes || same_ensemble.iter().any(|it| it.inventory.has_writes);
        Self { same_ensemble, other_ensembles, has_writes }
    }

    fn all(&self) -> impl Iterator<Item = &Holder<'a>> {
        self.same_ensemble.iter().chain(&self.other_ensembles)
    }
}

/// True if two copies of a directory may each have writes that the other lacks.
fn conflict(one: &Inventory, other: &Inventory) -> bool {
    let are_comparable = match (one.last_write, other.last_write) {
        (Some(one), Some(other)) => !one.conflicts_with(&other),
        // A node that runs has been judged before. A state that cannot be read has no known size.
        _ => [one, other]
            .iter()
            .all(|copy| copy.keys.is_some() || copy.standing == Standing::Recorded),
    };
    // Release 0.5.0 let the copies of a single server run, each with its own writes.
    !are_comparable || [one.standing, other.standing] == [Standing::Recorded; 2]
}

/// A line with a wrong host may lead to an ensemble that has nothing to do with this server.
pub(super) fn lists_server(answer: &Answer, servers: &ServerList) -> bool {
    let lines = answer.report.servers.lines.get(&servers.own_id).zip(servers.own_line());
    lines.is_some_and(|(there, here)| there.matches(here))
}

/// Judges the directory of a node that has not started yet. Only a possible copy or a sole voter can
/// do harm by starting: every other node needs the consent of its ensemble's voters.
pub(crate) fn judge(own: &Inventory, servers: &ServerList, survey: &Survey) -> Verdict {
    let holders = Holders::find(own, servers, survey);
    let Holders { same_ensemble, other_ensembles, has_writes } = &holders;
    if !has_writes && other_ensembles.iter().any(|holder| holder.displaces_unused(own)) {
        return Verdict::Join;
    }
    if matches!(own.standing, Standing::Copy | Standing::Unnamed) || own.is_sole_voter() {
        if same_ensemble.iter().any(|holder| holder.supersedes(own, servers, survey)) {
            return Verdict::Join;
        }
        if other_ensembles.iter().any(|holder| holder.blocks(own)) {
            return Verdict::Wait(Obstacle::OtherEnsemble);
        }
        if has_better_rival(own, servers, &holders) {
            return Verdict::Join;
        }
        if own.standing != Standing::Recorded
            && let Some(obstacle) = find_obstacle(own, servers, survey, &holders)
        {
            return Verdict::Wait(obstacle);
        }
    }
    if survey.is_complete { Verdict::Run } else { Verdict::Wait(Obstacle::Absent(Vec::new())) }
}

/// Of the copies of one directory, the newest runs. So does one of several unused ensembles.
fn has_better_rival(own: &Inventory, servers: &ServerList, holders: &Holders<'_>) -> bool {
    let copies = holders.same_ensemble.iter().filter(|it| it.inventory.directory == own.directory);
    let unused = holders.other_ensembles.iter().filter(|_| !holders.has_writes);
    let rank = |it: &Inventory, id| (it.last_write, it.standing, it.log_end, id);
    let mut waiting = copies.chain(unused).filter(|holder| !holder.answer.is_member());
    waiting.any(|holder| rank(&holder.inventory, holder.id) > rank(own, servers.own_id))
}

/// New lines need the answers of a majority. They need those of all voters if a silent one may well
/// have better data.
fn find_obstacle(
    own: &Inventory,
    servers: &ServerList,
    survey: &Survey,
    holders: &Holders<'_>,
) -> Option<Obstacle> {
    let shows_data = |answer: &Answer| {
        let has_writes = answer.inventory().is_some_and(|inventory| inventory.has_writes);
        has_writes || answer.report.has_zookeeper_data || answer.report.has_lost_data
    };
    let mut others = servers.others().filter(|_| !holders.has_writes);
    if let Some((id, _)) = others.find(|(_, line)| survey.at_line(line).is_some_and(shows_data)) {
        return Some(Obstacle::EarlierData(id));
    }
    let (mut absent, mut is_any_starting) = (Vec::new(), false);
    for (id, line) in servers.others() {
        // The original of a copy may be listed as an observer.
        if line.is_observer && own.standing != Standing::Copy {
            continue;
        }
        // If servers have swapped addresses, one that answers here says nothing about `server.id`.
        let answer = survey.at_line(line).filter(|it| it.report.servers.own_id == id);
        let is_holder = answer.is_some() && holders.all().any(|holder| holder.id == id);
        let is_starting = answer.is_some_and(|it| it.report.stage == Stage::Starting);
        let is_empty =
            !is_starting && answer.is_some_and(|it| !it.is_member() && it.inventory().is_none());
        if !is_holder && !is_empty {
            absent.push(id);
            is_any_starting |= is_starting;
        }
    }
    // Machines are cloned in order to add servers.
    let has_grown = !own.is_sole_voter() && own.voter_count != servers.voters().count();
    let is_twin = |it: &Holder<'_>| it.inventory.directory == own.directory;
    let needs_all = own.standing == Standing::Copy
        || has_grown
        || !holders.has_writes
        || is_any_starting
        || holders.same_ensemble.iter().any(is_twin);
    let has_enough = absent.is_empty() || !needs_all && 2 * absent.len() < servers.voters().count();
    if !has_enough {
        return Some(Obstacle::Absent(absent));
    }
    let may_be_clone = own.standing == Standing::Copy && !is_renumbered_ensemble(own, holders);
    may_be_clone.then_some(Obstacle::MissingVoters)
}

/// True if the directories of all voters are at the lines, and all under new numbers.
/// Otherwise, the original of a copy may be running, or may return. A copy that was made during a
/// change of the members does not know the voters.
fn is_renumbered_ensemble(own: &Inventory, holders: &Holders<'_>) -> bool {
    let mut voters = BTreeSet::new();
    if own.is_voter {
        voters.insert(own.directory);
    }
    for holder in &holders.same_ensemble {
        let Inventory { directory, is_voter, members_version, .. } = holder.inventory;
        // An older directory may be that of a voter that has been replaced since.
        if !is_voter || members_version < own.members_version {
            continue;
        }
        if holder.is_original() && directory != own.directory {
            return false;
        }
        voters.insert(directory);
    }
    !own.has_pending_lines && voters.len() >= own.voter_count
}

/// True if a running node must start again, so that [`judge`] decides about its directory.
pub(crate) fn must_step_back(own: &Inventory, servers: &ServerList, survey: &Survey) -> bool {
    let holders = Holders::find(own, servers, survey);
    holders.other_ensembles.iter().any(|other| {
        if holders.has_writes {
            own.is_sole_voter() && other.inventory.has_writes && other.is_serving()
        } else {
            other.displaces_unused(own)
        }
    })
}

/// True if a majority of the listed voters run, and vote in the ensemble of this node.
pub(crate) fn has_listed_majority(own: &Status, servers: &ServerList, survey: &Survey) -> bool {
    let members = &own.membership;
    // While `zabkeeper.requestPort` is being changed, a server answers only at its stored port.
    let is_at = |line: &ServerLine, node| {
        members.members().get(&node).is_some_and(|member| {
            survey.finds(member, &line.request_addr())
                || line.has_quorum_addr_of(member) && survey.finds(member, member.client_addr())
        })
    };
    // Counting members instead of lines counts a server once, even if several lines lead to it.
    let listed = members.voters().filter(|node| servers.voters().any(|line| is_at(line, *node)));
    2 * listed.count() > servers.voters().count()
}
