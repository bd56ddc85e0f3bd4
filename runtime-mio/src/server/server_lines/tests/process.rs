//! What a simulated process does beside its replica: it starts, asks the others, and plans.

use super::initial_config;
use super::machine::{Disk, Machine, NodeData, Process, Role};
use super::world::{Checked, PlantedBug, STRANGER, TICKS_PER_SECOND, World};
use crate::engine::diagnostics::gate::ready_future_voters;
use crate::server::server_lines::inventory::Standing;
use crate::server::server_lines::planner::{Change, Planner, is_planned_change};
use crate::server::server_lines::readiness::{is_becoming_voter, may_rejoin, replaces_voter};
use crate::server::server_lines::report::{
    DataSize, Peer, ServerLine, ServerList, Stage, StoredData,
};
use crate::server::server_lines::standing::lists_all_members;
use crate::server::server_lines::survey::Survey;
use crate::server::server_lines::verdict::{Verdict, has_listed_majority, judge, must_step_back};
use crate::server::takeover::decision::{Action as TakeoverAction, Takeover};
use rand::RngExt;
use std::collections::BTreeMap;
use std::mem;
use std::time::Duration;
use zabkeeper_core::Event;
use zabkeeper_core::types::{ChangeId, Incarnation};
use zabkeeper_core::zab::{AdminRequest, ChangeRequest, HaltReason, Status};

impl World {
    /// Does nothing if the machine runs, or if its file lacks its own line.
    pub(super) fn start(&mut self, id: u32) -> Checked {
        let (process_id, bug) = (self.next_id(), self.bug);
        let Machine { myid, file, disk, process, .. } = self.machine(id);
        if process.is_some() || !file.contains_key(myid) {
            return Ok(());
        }
        let servers = ServerList { own_id: *myid, lines: file.clone() };
        let Disk { directory, has_fence, promise, .. } = *disk;
        let Some(member) = disk.stored_member() else {
            let role = if servers.voter(*myid).is_some() && Takeover::may_offer(has_fence, promise)
            {
                let data = StoredData::Empty;
                let takeover =
                    Takeover::new(servers.clone(), directory.get(), data, has_fence, promise);
                Role::Offering(takeover.into())
            } else {
                Role::Joining
            };
            *process = Some(Process::new(process_id, role, servers));
            return Ok(());
        };
        let standing = member.standing(&servers);
        let is_trusted = match standing {
            Standing::Copy => bug == Some(PlantedBug::CopyIsMember),
            _ => bug == Some(PlantedBug::SoleVoterServes),
        };
        let must_be_judged = member.must_be_judged(&servers) && !is_trusted;
        let role = Role::Judged {
            inventory: disk.inventory(standing).into(),
            stage: Stage::Starting,
            new_directory: *disk.new_directory.get_or_insert(Incarnation::new(process_id)),
        };
        *process = Some(Process::new(process_id, role, servers));
        if must_be_judged { Ok(()) } else { self.resume(id) }
    }

    /// Starts the replica with the data that the disk had at the start of the process.
    fn resume(&mut self, id: u32) -> Checked {
        let bug = self.bug;
        let Machine { disk, process, .. } = self.machine(id);
        let (member, process) = (disk.stored_member().unwrap(), process.as_mut().unwrap());
        let servers = &process.servers;
        if member.must_be_judged(servers) {
            process.has_writes = disk.inventory(Standing::Recorded).has_writes;
        }
        process.awaits_majority =
            member.awaits_majority(servers) && bug != Some(PlantedBug::SoleVoterServes);
        disk.is_unconfirmed =
            process.awaits_majority && (disk.is_unconfirmed || member.is_sole_voter());
        process.has_moved = member.has_moved(servers) && bug != Some(PlantedBug::ContactsOldHosts);
        self.start_replica(id)
    }

    fn start_replica(&mut self, id: u32) -> Checked {
        let (seed, now) = (self.next_id(), self.now());
        let Machine { disk, process, .. } = self.machine(id);
        let process = process.as_mut().unwrap();
        (disk.has_fence, disk.promise, disk.new_directory) = (true, None, None);
        if process.has_moved {
            disk.last_addr.get_or_insert_default();
        } else {
            disk.last_addr = process.servers.own_line().map(ServerLine::quorum_addr);
        }
        let (replica, outputs) = disk.data.as_mut().unwrap().start(seed, now);
        (process.role, process.results) = (Role::Member(replica.into()), BTreeMap::new());
        self.perform(id, id, outputs)
    }

    pub(super) fn halt(&mut self, id: u32, reason: &HaltReason) -> Checked {
        if self.has_original(id) {
            return Err("an original has halted".into());
        }
        use HaltReason::{NotMember, OldDisk, WrongDisk};
        let is_old_copy = self.machines[&id].disk.is_copy && *reason == OldDisk;
        if !is_old_copy && !matches!(reason, NotMember | WrongDisk { .. }) {
            return Err(format!("server.{id} has halted: {reason:?}"));
        }
        let Process { servers, has_served, .. } = self.machine(id).process.take().unwrap();
        self.stop(id);
        let answers = servers.others().filter_map(|(_, line)| {
            let addr = line.request_addr();
            Some((addr.clone(), self.machines[&self.resolve(id, &addr)?].answer()?))
        });
        let survey = Survey { answers: answers.collect(), is_complete: true };
        if !may_rejoin(&survey, &servers, has_served) {
            return Ok(());
        }
        let directory = self.next_id();
        self.set_aside(id, directory);
        self.accepted_changes.insert("rejoining".into());
        self.start(id)
    }

    fn set_aside(&mut self, id: u32, new_directory: u64) {
        let machine = self.machine(id);
        let empty = Disk { has_fence: true, ..Disk::empty(new_directory) };
        let old = mem::replace(&mut machine.disk, empty);
        machine.old_disks.push(Disk { new_directory: None, ..old });
    }

    /// Renews some answers, so that the others are outdated.
    fn ask(&mut self, id: u32) -> Survey {
        let own = self.machines[&id].answer().unwrap();
        let process = self.process(id);
        let own_addr = process.servers.own_line().unwrap().request_addr();
        let mut addresses = if own.is_member() {
            process.survey.addresses_to_ask(&own.status.membership, &process.servers)
        } else {
            process.servers.others().map(|(_, line)| line.request_addr()).collect()
        };
        addresses.retain(|addr| *addr != own_addr && process.may_contact(addr));
        process.results.retain(|addr, _| addresses.contains(addr));
        for addr in &addresses {
            if self.rng.random_bool(0.6) {
                let answer = self.resolve(id, addr).and_then(|to| self.machines[&to].answer());
                self.process(id).results.insert(addr.clone(), answer);
            }
        }
        let Process { survey, results, .. } = self.process(id);
        let answers = results.iter().filter_map(|(addr, it)| Some((addr.clone(), it.clone()?)));
        let is_complete = results.len() == addresses.len();
        *survey = Survey { answers: answers.chain([(own_addr, own)]).collect(), is_complete };
        survey.clone()
    }

    pub(super) fn step(&mut self, id: u32) -> Checked {
        if let Role::Creating { until_tick } = self.process(id).role {
            return if self.ticks < until_tick { Ok(()) } else { self.start_replica(id) };
        }
        let survey = self.ask(id);
        let Machine { disk, process, .. } = self.machine(id);
        let process = process.as_mut().unwrap();
        let directory = match process.role {
            Role::Member(_) => return self.reconcile(id, &survey),
            Role::Judged { new_directory, .. } => new_directory,
            _ => disk.directory,
        };
        let replaces_voter = replaces_voter(&survey, &process.servers, Some(directory));
        process.is_ready = replaces_voter == Some(false);
        if replaces_voter.is_some() && !disk.has_fence {
            (disk.has_fence, process.role) = (true, Role::Joining);
        }
        let (is_offering, has_promised) =
            (matches!(process.role, Role::Offering(_)), disk.promise.is_some());
        if (!is_offering || has_promised) && self.maybe_join(id, directory, &survey)? {
            return Ok(());
        }
        if is_offering {
            return if survey.is_complete { self.negotiate(id, &survey) } else { Ok(()) };
        }
        let Process { role: Role::Judged { inventory, stage, .. }, servers, .. } = self.process(id)
        else {
            return Ok(());
        };
        match judge(inventory, servers, &survey) {
            Verdict::Run => return self.resume(id),
            Verdict::Join => *stage = Stage::Joining,
            Verdict::Wait(_) => *stage = Stage::Starting,
        }
        Ok(())
    }

    /// Returns true if an ensemble has added this `directory`.
    fn maybe_join(&mut self, id: u32, directory: Incarnation, survey: &Survey) -> Checked<bool> {
        let admission = survey.memberships().find_map(|members| {
            let mut all = members.members().iter();
            let (node, _) = all.find(|(_, member)| member.incarnation == Some(directory))?;
            Some((*node, members))
        });
        let Some((node, members)) = admission else { return Ok(false) };
        if self.has_original(id) {
            return Err("an original has given way".into());
        }
        if self.machines[&id].disk.data.is_some() {
            let kind = if self.machines[&id].disk.is_copy { "copying" } else { "yielding" };
            self.accepted_changes.insert(kind.into());
            self.set_aside(id, directory.get());
        }
        let pause = if self.machines[&id].is_slow { 3 * TICKS_PER_SECOND } else { 0 };
        let until_tick = self.ticks + pause;
        self.machine(id).disk.data = Some(NodeData::joined(node, directory, members));
        let process = self.process(id);
        (process.role, process.has_moved) = (Role::Creating { until_tick }, survey.has_moved());
        if process.has_moved {
            self.machine(id).disk.last_addr = Some(String::new());
        }
        Ok(true)
    }

    fn negotiate(&mut self, id: u32, survey: &Survey) -> Checked {
        let (has_ensemble, bug) = (self.members.is_some() && self.has_clients, self.bug);
        let Machine { disk, process, .. } = self.machine(id);
        let Process { role, servers, .. } = process.as_mut().unwrap();
        let Role::Offering(takeover) = role else { return Ok(()) };
        let peer = |line: &ServerLine| Peer {
            report: survey.at_line(line).map(|answer| answer.report.clone()),
            failures: Vec::new(),
        };
        match takeover.step(&servers.others().map(|(id, line)| (id, peer(line))).collect()) {
            TakeoverAction::Wait(_) => {}
            TakeoverAction::Fail(_) => *process = None,
            TakeoverAction::Join => *role = Role::Joining,
            TakeoverAction::Convert(voters) => takeover.on_converted(voters, DataSize::default()),
            TakeoverAction::Promise(ballot) => {
                (disk.has_fence, disk.promise) = (true, Some(ballot));
                takeover.on_promised(ballot);
            }
            TakeoverAction::Commit(voters) if has_ensemble && !voters.is_empty() => {
                return Err("two ensembles".into());
            }
            TakeoverAction::Commit(mut voters) => {
                if bug == Some(PlantedBug::FounderVotesAlone) {
                    voters.clear();
                }
                let config = initial_config(servers, &voters);
                let data = NodeData::converted(config.node, disk.directory, &config.membership);
                let members = data.journal.log.base().membership.clone();
                disk.data = Some(data);
                self.members.get_or_insert(members);
                return self.start_replica(id);
            }
        }
        Ok(())
    }

    fn reconcile(&mut self, id: u32, survey: &Survey) -> Checked {
        let (bug, are_ports_closed) = (self.bug, self.are_ports_closed);
        let own = self.machines[&id].answer().unwrap();
        let (status, is_serving) = (&own.status, own.status.role.is_serving());
        let Machine { disk, process, .. } = self.machine(id);
        let process = process.as_mut().unwrap();
        let Process { role: Role::Member(replica), servers, .. } = process else { return Ok(()) };
        if own.inventory().is_some_and(|it| must_step_back(&it, servers, survey)) {
            disk.is_unconfirmed = true;
            self.accepted_changes.insert("stepping".into());
            self.stop(id);
            return self.start(id);
        }
        if is_serving && has_listed_majority(status, servers, survey) {
            (process.awaits_majority, disk.is_unconfirmed) = (false, false);
        }
        if is_serving && lists_all_members(servers, &status.membership) {
            process.has_moved = false;
            disk.last_addr = servers.own_line().map(ServerLine::quorum_addr);
        }
        process.is_ready =
            bug == Some(PlantedBug::ReadyAsLearner) || !is_becoming_voter(status, servers);
        if bug != Some(PlantedBug::NeverLocate) {
            replica.report_located(survey.locate(status, servers));
        }
        if !replica.node().is_established() {
            process.due_since.clear();
            if let Some(newer) =
                own.inventory().and_then(|it| survey.newer_members(status, &it, servers))
            {
                self.send(id, id, Event::Redirected(newer));
            }
            return Ok(());
        }
        let reachable = ready_future_voters(status).into_iter().filter(|_| !are_ports_closed);
        replica.report_reachable(status.membership.version(), reachable);
        self.make_change(id, plan(status, survey, bug));
        Ok(())
    }

    fn make_change(&mut self, id: u32, changes: Vec<Change>) {
        let ticks = self.ticks;
        let Process { role: Role::Member(replica), due_since, .. } = self.process(id) else {
            return;
        };
        due_since.retain(|text, _| changes.iter().any(|change| change.text == *text));
        let change = changes.into_iter().find(|change| {
            let waited = ticks - *due_since.entry(change.text.clone()).or_insert(ticks);
            // A move without its delay is the harder case, since it rests on older answers.
            let is_due = !matches!(change.request, AdminRequest::Cancel(_))
                || u64::from(waited / TICKS_PER_SECOND) >= change.delay.as_secs();
            is_due && replica.node().check_admin(&change.request).is_ok()
        });
        if let Some(change) = change {
            self.accepted_changes.extend(change.text.split(' ').next().map(str::to_owned));
            self.send(id, id, Event::Administer(change.request));
        }
    }
}

/// The planner's changes, as the planted bug alters them.
fn plan(leader: &Status, survey: &Survey, bug: Option<PlantedBug>) -> Vec<Change> {
    let mut survey = survey.clone();
    let mut files = survey.answers.values().map(|it| &it.report.servers);
    let wrong_file = files.find(|it| it.own_id != STRANGER && it.lines.contains_key(&STRANGER));
    if let Some(file) = wrong_file.cloned().filter(|_| bug == Some(PlantedBug::OneFileDecides)) {
        for answer in survey.answers.values_mut() {
            answer.report.servers.lines.clone_from(&file.lines);
        }
    }
    let planner = Planner::new(leader, &survey, false);
    let mut changes = planner.changes();
    let members = planner.members;
    let Some(running) = members.changes().running().filter(|it| is_planned_change(it.id)) else {
        return changes;
    };
    let planted = |request| Change { request, text: "planted".into(), delay: Duration::ZERO };
    match bug {
        Some(PlantedBug::NeverCancel) => {
            changes.retain(|change| !matches!(change.request, AdminRequest::Cancel(_)));
        }
        Some(PlantedBug::CancelsOnSilence) => {
            let mut awaited = members.changes().status.iter().flat_map(|it| &it.waiting_for);
            if awaited.any(|node| !planner.runs(*node, &members.members()[node])) {
                changes.insert(0, planted(AdminRequest::Cancel(running.id)));
            }
        }
        Some(PlantedBug::RecordsDuringChange) if running.added.is_none() => {
            let steps = planner.record.write(members, &planner.names, &[], &[]);
            let id = ChangeId::new(members.list_digest().get() >> 16);
            let request = ChangeRequest { id, base: members.version(), steps };
            changes.insert(0, planted(AdminRequest::Change(request)));
        }
        _ => {}
    }
    changes
}
