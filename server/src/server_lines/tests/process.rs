//! Performs the actions of the real start and the real reconciler on a simulated machine.

use super::machine::{Disk, Machine, NodeData, Process, usage_of};
use super::world::{Checked, Excuse, PlantedBug::*, STRANGER, TICKS_PER_SECOND, World};
use super::{initial_config, line};
use crate::server_lines::advice::ServerPaths;
use crate::server_lines::change::ChangeKind;
use crate::server_lines::effect::Effect;
use crate::server_lines::inventory::{NodeState, Standing};
use crate::server_lines::planner::{Planner, is_planned_change};
use crate::server_lines::poller::{PollResult, PollResults};
use crate::server_lines::reconciler;
use crate::server_lines::reconciler::Reconciler;
use crate::server_lines::report::{DataSize, Position, ServerList, Stage, StoredData};
use crate::server_lines::stored::{UNCONFIRMED_FILE, VOTERS_FILE};
use crate::server_lines::survey::Answer;
use crate::takeover::startup::{Action, Startup};
use rand::RngExt;
use std::collections::BTreeSet;
use std::mem;
use zabkeeper_core::Event;
use zabkeeper_core::types::{ChangeId, Incarnation};
use zabkeeper_core::zab::{Addresses, AdminRequest, ChangeRequest, HaltReason, Probe, RoleStatus};
use zabkeeper_runtime_mio::parts::ready_future_voters;

impl World {
    /// Does nothing if the machine runs, or if its file lacks its own line.
    pub(super) fn start(&mut self, id: u32) -> Checked {
        let (process_id, bug) = (self.next_id(), self.bug);
        let Machine { myid, file, disk, process, has_wildcard, .. } = self.machine(id);
        if process.is_some() || !file.contains_key(myid) {
            return Ok(());
        }
        if disk.data.is_none() {
            disk.files.remove(VOTERS_FILE);
        }
        if bug == Some(ForgetsSuspension) {
            disk.files.remove(UNCONFIRMED_FILE);
        }
        let mut servers = ServerList { own_id: *myid, lines: file.clone() };
        let (mut dir, mut is_trusted) = (disk.read_dir(), false);
        match (bug, &dir.member, &mut dir.promise) {
            (Some(CopyIsMember), Some(own), _) => {
                is_trusted = own.standing(&servers) == Standing::Copy
            }
            (Some(SoleVoterServes), Some(own), _) => is_trusted = own.is_sole_voter(),
            (Some(ForgetPromise), _, Some(promise)) => promise.position = None,
            (Some(PromiseWithoutFence), _, Some(_)) => dir.has_fence = true,
            _ => {}
        }
        if *has_wildcard && file.len() > 1 && !is_trusted {
            servers.lines.get_mut(myid).unwrap().host = None;
        }
        log::debug!(
            "machine {id} starts with the lines {:?} and {:?}",
            file.iter().map(|(id, line)| (id, &line.host)).collect::<Vec<_>>(),
            dir.member.as_ref().map(|own| (own.node, own.log))
        );
        let startup = Startup::new(servers, ServerPaths::default(), dir);
        *process = Some(Process { id: process_id, startup, ..Process::default() });
        if is_trusted { self.start_replica(id) } else { self.step(id) }
    }

    pub(super) fn step(&mut self, id: u32) -> Checked {
        let Some(process) = &self.machines[&id].process else { return self.start(id) };
        match process.starts_at {
            _ if process.replica.is_some() || process.has_exited => self.reconcile(id),
            Some(tick) if self.ticks < tick => Ok(()),
            Some(_) => self.start_replica(id),
            None => self.continue_start(id),
        }
    }

    /// Returns true if the machine has crashed, and was started again.
    fn maybe_crash(&mut self, id: u32) -> Checked<bool> {
        // Crashes matter most between two changes of the disk.
        let weight = if mem::take(&mut self.process(id).has_written) { 1.0 } else { 0.01 };
        if !self.rng.random_bool(weight * self.crash_odds) {
            return Ok(false);
        }
        self.restart(id).map(|()| true)
    }

    fn continue_start(&mut self, id: u32) -> Checked {
        let (bug, new_id, ticks) = (self.bug, Incarnation::new(self.next_id()), self.ticks);
        if self.process(id).is_listening {
            let startup = &self.machines[&id].process.as_ref().unwrap().startup;
            self.poll(id, &startup.servers.other_addresses(), &startup.probes());
            self.process(id).find_admission();
        }
        while self.machines[&id].process.is_some() && !self.maybe_crash(id)? {
            let Machine { disk, process, is_slow, .. } = self.machines.get_mut(&id).unwrap();
            let process = process.as_mut().unwrap();
            if bug == Some(ForgetsServingSource) {
                process.startup.serving_sources.clear();
            }
            let action = process.startup.next_action(process.age, &process.results);
            let Startup { servers, inputs, .. } = &mut process.startup;
            process.has_written = !matches!(action, Action::Effect(_) | Action::Poll { .. });
            match action {
                Action::Effect(effect) => self.perform_effect(id, effect),
                Action::BeginWaiting => process.results = PollResults::default(),
                Action::Listen => process.is_listening = true,
                Action::ListenWithIdentity => {
                    (inputs.identity, process.is_listening) = (Some(disk.identity(new_id)), true);
                }
                Action::StopListening => process.is_listening = false,
                Action::Poll { .. } => break,
                Action::ReadInventory => inputs.inventory = disk.inventory(servers),
                Action::ScanFiles => {
                    let (epoch, log) = disk.zookeeper.clone().unwrap_or_default();
                    let zxid = if bug == Some(IgnoreZxid) { log.first() } else { log.last() };
                    let position = zxid.map(|&zxid| Position { epoch, zxid });
                    inputs.scanned = Some(position.map_or(StoredData::Empty, StoredData::Complete));
                }
                Action::CreateFence => disk.has_fence = true,
                Action::Convert { voters, mut members, .. } => {
                    members.retain(|_, _| bug != Some(FounderVotesAlone));
                    let config = initial_config(servers, &members);
                    process.converted =
                        Some(NodeData::converted(config.node, disk.directory, &config.membership));
                    inputs.converted = Some((voters, DataSize::default()));
                }
                Action::FinishConversion => {
                    let data = disk.data.insert(process.converted.take().unwrap());
                    let members = data.journal.log.base().membership.clone();
                    if self.members.is_some() && self.has_clients && members.voters().count() > 1 {
                        return Err("two ensembles".into());
                    }
                    self.members.get_or_insert(members);
                    (_, self.converted_log) = disk.zookeeper.clone().unwrap_or_default();
                }
                Action::DiscardConversion => drop(disk.files.remove(VOTERS_FILE)),
                Action::SetDataAside => {
                    let kind = if disk.is_copy { "copying" } else { "yielding" };
                    let directory = disk.new_directory.unwrap().get();
                    self.set_aside(id, directory, kind)?;
                }
                Action::Join if *is_slow => process.starts_at = Some(ticks + 3 * TICKS_PER_SECOND),
                Action::Join => process.starts_at = Some(ticks),
                Action::Start if process.starts_at.is_none() => return self.start_replica(id),
                Action::Start => {
                    let (node, members) = process.admission.take().unwrap();
                    disk.data = Some(NodeData::joined(node, disk.directory, &members));
                    break;
                }
                Action::Fail(_) => self.stop(id),
                Action::UseOwnLine | Action::CheckFilesUnchanged | Action::AddLearner => {}
            }
        }
        Ok(())
    }

    fn perform_effect(&mut self, id: u32, effect: Effect) {
        let bug = self.bug;
        let Machine { disk, process, .. } = self.machine(id);
        let process = process.as_mut().unwrap();
        process.has_written = !matches!(effect, Effect::Publish(_) | Effect::SetReadiness(_));
        match effect {
            Effect::WriteFile(name, value) => drop(disk.files.insert(name, value)),
            Effect::RemoveFile(name) => drop(disk.files.remove(name)),
            Effect::SaveAddresses(own) => disk.last_addr = Some(own.get(Addresses::MESSAGE).into()),
            Effect::SetReadiness(readiness) => process.published.readiness = readiness,
            Effect::AwaitMajority(awaits) => process.awaits_majority = awaits,
            Effect::AllowAddresses(_) if bug == Some(ContactsOldHosts) => {}
            Effect::AllowAddresses(addresses) => process.allowed_addresses = addresses,
            Effect::Publish(report) => process.report = Some(report),
            Effect::Log(level, text) => {
                log::log!(level, "tick {}, machine {id}: {text}", self.ticks)
            }
        }
    }

    fn start_replica(&mut self, id: u32) -> Checked {
        let (seed, now, bug) = (self.next_id(), self.now(id), self.bug);
        let Machine { disk, process, .. } = self.machine(id);
        let process = process.as_mut().unwrap();
        let stored = disk.stored_member().unwrap();
        let (servers, start) = mem::take(&mut process.startup).finish(stored.members.clone());
        if disk.is_copy
            && let Some((line, member)) = servers.own_line().zip(stored.member())
            && member.server_id() != Some(servers.own_id)
        {
            disk.has_had_members_address |= line.has_quorum_addr_of(member);
        }
        process.required_txid = start.required_log.txid();
        process.reconciler = Reconciler::new(servers, ServerPaths::default(), start);
        (disk.new_directory, process.results, process.age) = Default::default();
        let data = disk.data.as_mut().unwrap();
        data.process = process.id;
        let (mut replica, outputs) = data.start(seed, now);
        if bug != Some(ElectsWithoutAnswers) {
            replica.require_txid(process.required_txid);
        }
        process.replica = Some(replica);
        self.perform(id, id, outputs)
    }

    pub(super) fn halt(&mut self, id: u32, reason: &HaltReason) -> Checked {
        log::debug!("machine {id} halts: {reason:?}");
        // This node has met a second history before its leader has committed anything to it.
        if matches!(reason, HaltReason::CommittedLost { .. }) {
            return Err("two histories".into());
        }
        if self.has_original(id) {
            return Err("an original has halted".into());
        }
        use HaltReason::{NotMember, OldDisk, WrongDisk};
        let is_old_copy = self.machines[&id].disk.is_copy && *reason == OldDisk;
        if let HaltReason::Diverged { at } = reason
            && self.lost_epoch == Some((id, at.epoch()))
        {
            // Its entries may have been acknowledged, so only the operator may give them up.
            self.excuses.insert(Excuse::ReusedEpoch);
            self.diverged_observer = Some(id);
        } else if !is_old_copy && !matches!(reason, NotMember | WrongDisk { .. }) {
            return Err(format!("server.{id} has halted: {reason:?}"));
        }
        self.end_replica(id);
        Ok(())
    }

    fn end_replica(&mut self, id: u32) {
        let reconciler = mem::take(&mut self.process(id).reconciler);
        self.stop(id);
        self.machine(id).process =
            Some(Process { reconciler, has_exited: true, ..Process::default() });
    }

    fn set_aside(&mut self, id: u32, new_directory: u64, kind: &str) -> Checked {
        // A new member that has received nothing yet may join a backup that has taken over.
        let may_leave =
            self.allows_other_ensembles && self.machines[&id].disk.last().txid.is_zero();
        if self.has_original(id) {
            if !may_leave {
                return Err("an original has given way".into());
            }
            self.excuses.insert(Excuse::EmptyMemberLeaves);
        }
        self.accepted_changes.insert(kind.into());
        let machine = self.machine(id);
        let empty = Disk { has_fence: true, ..Disk::empty(new_directory) };
        let old = mem::replace(&mut machine.disk, empty);
        machine.old_disks.push(Disk { new_directory: None, ..old });
        Ok(())
    }

    /// Renews some answers, so that the others are outdated.
    fn poll(&mut self, id: u32, addresses: &BTreeSet<String>, probes: &[Probe]) {
        let PollResults(mut old) = mem::take(&mut self.process(id).results);
        for addr in addresses {
            let mut last = old.remove(addr).flatten();
            if self.has_prompt_answers || self.rng.random_bool(0.6) {
                let answer = self.resolve(id, addr).and_then(|to| self.machines[&to].answer());
                let result = last.insert(PollResult { answer, ..PollResult::default() });
                // A member that does not know the sender's IP address yet answers only its probes.
                let is_unknown =
                    !probes.is_empty() && !self.has_prompt_answers && self.rng.random_bool(0.05);
                let is_refused =
                    |peer: &mut Answer| (is_unknown && peer.is_member()) || self.refuses(peer, id);
                if let Some(peer) = result.answer.take_if(is_refused).filter(Answer::is_member) {
                    let replies = probes.iter().map(|probe| probe.reply(&peer.status));
                    result.probe_replies = replies.collect();
                }
                if self.bug == Some(IgnoresServingSource)
                    && self.machines[&id].disk.files.contains_key(UNCONFIRMED_FILE)
                {
                    result.probe_replies.clear();
                }
                if self.bug == Some(IgnoresCompleteRestore)
                    && self.is_in_production(id)
                    && let Some(answer) = &mut result.answer
                    && answer.report.restore.is_some()
                {
                    answer.status.role = RoleStatus::Looking;
                }
                let stage = result.answer.as_mut().map(|answer| &mut answer.report.stage);
                if let (Some(CommitAlone), Some(Stage::Offering(offer))) = (self.bug, stage) {
                    offer.promise = self.machines[&id].disk.read_dir().promise;
                }
            }
            self.process(id).results.0.insert(addr.clone(), last);
        }
        if self.allows_other_ensembles && self.sees_production_serve(id) {
            self.machine(id).disk.has_seen_production = true;
        }
    }

    /// True if the server of this `answer` closes the connections of the machine `id`.
    fn refuses(&self, answer: &Answer, id: u32) -> bool {
        if !self.filters_hosts || answer.report.servers.own_id == id {
            return false;
        }
        let Machine { host, resolves_at, .. } = &self.machines[&id];
        let own = line(host);
        let is_listed = answer.report.servers.lines.values().any(|line| line.host == own.host);
        let mut members = answer.status.membership.members().values();
        let is_known = is_listed || members.any(|member| own.has_quorum_addr_of(member));
        !is_known || self.ticks < *resolves_at
    }

    fn reconcile(&mut self, id: u32) -> Checked {
        use reconciler::Action;
        let (bug, are_ports_closed, new_id) = (self.bug, self.are_ports_closed, self.next_id());
        let addresses = mem::take(&mut self.process(id).polled);
        self.poll(id, &addresses, &[]);
        let has_submitted =
            self.premature_request(id).is_some_and(|request| self.submit(id, request));
        let mut may_ask = self.do_followers_ask;
        let Process { replica, reconciler, results, age, has_served, .. } = self.process(id);
        let actions = match replica {
            Some(replica) => {
                let status = replica.status();
                may_ask |= status.role == RoleStatus::Leading { established: true }
                    || !reconciler.is_settled(&status);
                *has_served |= status.role.is_serving();
                let voters = ready_future_voters(&status).into_iter().filter(|_| !are_ports_closed);
                replica.report_reachable(status.membership.version(), voters);
                let mut outdated_members = replica.node().outdated_members();
                outdated_members.retain(|_| bug != Some(OldCopiesCountAsVoters));
                let pending_members = replica.node().ensemble().pending().cloned();
                let usage = usage_of(replica.app());
                let node = NodeState { status, usage, outdated_members, pending_members };
                reconciler.step(*age, &node, results)
            }
            None => reconciler.step_after_exit(results),
        };
        for action in actions {
            if self.maybe_crash(id)? {
                break;
            }
            match (action, &mut self.process(id).replica) {
                (Action::Effect(effect), _) => self.perform_effect(id, effect),
                (Action::SetDataAside, _) => self.set_aside(id, new_id, "rejoining")?,
                (Action::Locate(_), _) if bug == Some(NeverLocate) => {}
                (Action::Locate(members), Some(replica)) => replica.report_located(members),
                (Action::RequireTxid(_), _) if bug == Some(ElectsWithoutAnswers) => {}
                (Action::RequireTxid(txid), Some(replica)) => {
                    replica.require_txid(txid);
                    self.process(id).required_txid = txid;
                }
                (Action::Redirect(members), _) => self.send(id, id, Event::Redirected(members)),
                (Action::Submit(change), _) if !has_submitted => {
                    if self.submit(id, change.request.clone()) {
                        self.accepted_changes.insert(verb_of(&change.kind).into());
                    } else {
                        let Process { reconciler, age, .. } = self.process(id);
                        reconciler.on_refused(*age, change, String::new());
                    }
                }
                (Action::Poll(..), Some(_)) if !may_ask => {}
                (Action::Poll(addresses, _), _) => self.process(id).polled = addresses,
                (Action::Exit { .. }, Some(_)) => {
                    self.accepted_changes.insert("stepping".into());
                    self.end_replica(id);
                }
                (Action::Exit { must_restart: true }, None) => self.restart(id)?,
                (Action::Exit { must_restart: false }, None) => self.stop(id),
                // The simulated machines have fixed ports, and no sessions.
                _ => {}
            }
        }
        Ok(())
    }

    fn submit(&mut self, id: u32, request: AdminRequest) -> bool {
        let is_dropped =
            self.bug == Some(NeverCancel) && matches!(request, AdminRequest::Cancel(_));
        let node = self.machines[&id].replica().unwrap().node();
        let is_accepted = !is_dropped && node.check_admin(&request).is_ok();
        if is_accepted {
            self.send(id, id, Event::Administer(request));
        }
        is_accepted
    }

    /// A move without its delay, which rests on older answers, or the request of a planted bug.
    fn premature_request(&mut self, id: u32) -> Option<AdminRequest> {
        let machine = &self.machines[&id];
        let is_due = self.bug.is_some() || self.rng.random_bool(0.2);
        machine.replica().filter(|replica| is_due && replica.node().is_established())?;
        let (own, mut survey) = (machine.answer()?, machine.process.as_ref()?.results.survey());
        survey.answers.insert(own.report.servers.own_line()?.request_addr(), own.clone());
        let mut files = survey.answers.values().map(|answer| &answer.report.servers);
        let wrong =
            files.find(|file| file.own_id != STRANGER && file.lines.contains_key(&STRANGER));
        if let Some(file) = wrong.cloned().filter(|_| self.bug == Some(OneFileDecides)) {
            for answer in survey.answers.values_mut() {
                answer.report.servers.lines.clone_from(&file.lines);
            }
        }
        let planner = Planner::new(&own.status, &survey, false);
        let (members, mut changes) = (planner.members, planner.changes().into_iter());
        match (self.bug, members.changes().running().filter(|change| is_planned_change(change.id)))
        {
            (Some(OneFileDecides), _) => Some(changes.next()?.request),
            (Some(CancelsOnSilence), Some(running)) => {
                let mut awaited = members.changes().status.as_ref()?.waiting_for.iter();
                let is_silent = awaited.any(|node| !planner.runs(*node, &members.members()[node]));
                is_silent.then_some(AdminRequest::Cancel(running.id))
            }
            (Some(RecordsDuringChange), Some(running)) if running.added.is_none() => {
                let steps = planner.record.write(members, &planner.names, &[], &[]);
                let id = ChangeId::new(members.list_digest().get() >> 16);
                Some(AdminRequest::Change(ChangeRequest { id, base: members.version(), steps }))
            }
            _ => Some(
                changes.find(|change| matches!(change.kind, ChangeKind::SetAddresses(_)))?.request,
            ),
        }
    }
}

/// Groups the changes, for the check that a sweep has made each kind.
const fn verb_of(kind: &ChangeKind) -> &'static str {
    match kind {
        ChangeKind::RecordNewLines | ChangeKind::RecordMatchingMembers => "recording",
        ChangeKind::SetAddresses(_) => "setting",
        ChangeKind::Replace(_) => "replacing",
        ChangeKind::Add(_) => "adding",
        ChangeKind::SetRoles { promoted, .. } if !promoted.is_empty() => "promoting",
        ChangeKind::SetRoles { demoted, .. } if !demoted.is_empty() => "demoting",
        ChangeKind::SetRoles { .. } => "removing",
        ChangeKind::Cancel(..) => "cancelling",
    }
}
