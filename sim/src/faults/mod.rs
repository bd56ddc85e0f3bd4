//! Fault injection: carries out the planned faults in the simulated world.

mod again;
pub(crate) mod firewall;
pub(crate) mod floods;
mod members;
pub mod overheard;
pub(crate) mod twins;

use crate::check::quorum::{is_quorum, needed};
use crate::check::{Check, Violation};
use crate::run::plan::Fault;
use crate::world::dice::{Dice, Stream, stream};
use crate::world::disk::Disk;
use crate::world::host::Host;
use crate::world::{Occur, World, place};
use std::sync::Arc;
use zabkeeper_core::words::{ClusterId, End, Epoch, Life, NodeId, Txid, WallTime};
use zabkeeper_core::zab::{
    Body, Entry, Event, HaltReason, Lives, Membership, Position, Promise, Record, Recorded,
};

impl World {
    /// Injects a planned fault. If the fault must wait for a transition of a node, arms it instead
    /// of injecting it.
    pub(crate) fn strike(&mut self, index: usize) -> Check {
        if self.quiet.is_some() {
            return Ok(());
        }
        let planned = &self.plan.faults[index];
        if planned.on.is_some() {
            self.armed.push(index);
            return Ok(());
        }
        let fault = planned.fault.clone();
        let leader = self.checks.epochs.newest().map_or(NodeId::new(1), |(_, leader)| leader);
        self.inflict(fault, leader)
    }

    /// Triggers the first armed fault that waits for this transition of a node. A crash in the
    /// middle of a step takes effect in the current step. All other faults are injected after the
    /// current step, because they may begin a step of their own.
    pub(crate) fn spring(&mut self, node: NodeId, mark: &str) {
        if self.quiet.is_some() {
            return;
        }
        let faults = &self.plan.faults;
        let waits = |index: &usize| {
            faults.get(*index).and_then(|p| p.on.as_deref()).is_some_and(|on| mark.starts_with(on))
        };
        let Some(place) = self.armed.iter().position(waits) else { return };
        let index = self.armed.remove(place);
        let fault = self.plan.faults[index].fault.clone();
        self.tell(node.get(), || format!("{mark} springs {fault:?}"));
        self.mark("fault: ambush");
        match fault {
            Fault::CrashInStep { node: 0, actions, down } => {
                self.host_mut(node).crash_after = Some((actions, down));
            }
            fault => self.queue.push(self.now, Occur::Ambush { node, fault: Box::new(fault) }),
        }
    }

    /// Injects a fault immediately. If the fault names node 0, it affects `leader`.
    pub fn inflict(&mut self, fault: Fault, leader: NodeId) -> Check {
        let now = self.now;
        self.mark(&format!("fault: {}", fault.class()));
        self.tell(0, || format!("{fault:?}"));
        let who = |node: u32| if node == 0 { leader } else { NodeId::new(node) };
        match fault {
            Fault::Crash { node, down } => self.lose_power(who(node), down)?,
            Fault::CrashInStep { node, actions, down } => {
                let host = self.host_mut(who(node));
                if host.process.is_some() {
                    host.crash_after = Some((actions, down));
                }
            }
            Fault::Stop { node, drain, down } => self.ask_to_stop(who(node), drain, down)?,
            Fault::Transfer { node, to } => {
                let to = (to > 0).then(|| NodeId::new(to));
                self.deliver(who(node), Event::TransferLeadership(to))?;
            }
            Fault::PowerCut { down } => {
                let mut rng = stream(self.plan.seed, Stream::Faults).split(now);
                for id in 1..=self.hosts.len() as u32 {
                    let down = rng.between(1, down.max(1));
                    self.lose_power(NodeId::new(id), down)?;
                }
            }
            Fault::Pause { node, lasts } => self.pause(who(node), lasts),
            Fault::Isolate { node, inbound, outbound, lasts } => {
                let node = who(node);
                let others = self.hosts.iter().map(|host| host.id).filter(|id| *id != node);
                let links = others.flat_map(|other| {
                    let inbound = inbound.then_some((other, node));
                    inbound.into_iter().chain(outbound.then_some((node, other)))
                });
                let links = links.collect();
                self.cut(links, lasts);
            }
            Fault::Cut { links, lasts } => {
                self.cut(named(links), lasts);
            }
            Fault::Break { a, b } => {
                self.net.break_between(who(a), who(b), now, &mut self.queue);
            }
            Fault::DiskStall { node, lasts } => {
                let disk = &mut self.host_mut(who(node)).disk;
                disk.stalled_until = disk.stalled_until.max(now + lasts);
            }
            Fault::DiskFail { node, .. } => self.host_mut(who(node)).disk.failing = true,
            Fault::SetUpAgain { down } => self.set_up_again(down)?,
            Fault::Wipe { node, down } => self.wipe(who(node), down)?,
            Fault::ForeignDisk { node, down } => self.swap(who(node), down)?,
            Fault::OldDisk { node, down, after } => {
                let node = who(node);
                self.copy_disk(node, down)?;
                let fault = Box::new(Fault::PutBack { node: node.get(), down });
                self.queue.push(now + after, Occur::Ambush { node, fault });
            }
            Fault::PutBack { node, down } => self.put_back(who(node), down)?,
            Fault::Echo { node, back, lasts } => {
                let (to, until) = (who(node), now + lasts);
                self.queue.push(now, Occur::Echo { to, back, until });
            }
            Fault::CutStreams { links, lasts } => {
                let links = named(links);
                for (from, to) in &links {
                    self.net.cut_streams(*from, *to);
                }
                self.queue.push(now + lasts, Occur::HealStreams(links));
            }
            Fault::SlowLinks { links, rate, lasts } => {
                let rate = rate * self.plan.options.scale();
                for (from, to) in named(links) {
                    self.net.links.slow_down(from, to, now + lasts, rate);
                }
            }
            Fault::SlowDisk { node, latency, rate, lasts } => {
                // Convert the rate from simulated to real bytes per second. Use at least 2 MB per
                // second, because nodes would consider a slower disk hung.
                let rate = match self.plan.options.wide {
                    Some(_) => (rate * self.plan.options.scale()).max(2_000_000),
                    None => rate,
                };
                self.host_mut(who(node)).pace.slow_down(now + lasts, latency, rate);
            }
            Fault::FullDisk { node, reserve, lasts } => {
                self.fill_disk(who(node), reserve, lasts);
            }
            Fault::StoreStall { node, lasts } => {
                let disk = &mut self.host_mut(who(node)).disk;
                disk.store_stalled_until = disk.store_stalled_until.max(now + lasts);
            }
            Fault::Forge { to, from, forgery } => {
                let (to, from) = (NodeId::new(to), NodeId::new(from));
                self.queue.push(now, Occur::Forge { to, from, forgery });
            }
            Fault::Stranger { node, from, tale } => {
                let (node, from) = (who(node), NodeId::new(from));
                self.queue.push(now, Occur::Stranger { node, from, tale });
            }
            Fault::Guests { node, kind, count, requests, apart } => {
                self.guests(who(node), kind, (count, requests), apart)?;
            }
            Fault::Flood { node, kind, count, patience } => {
                let node = who(node);
                self.queue.push(now, Occur::Flood { node, kind, count, patience });
            }
            Fault::Suspend { node, lasts } => {
                let node = who(node);
                if self.host(node).is_awake() {
                    self.host_mut(node).fall_asleep(now);
                    self.pause(node, lasts);
                }
            }
            Fault::WallStep { node, millis } => self.host_mut(who(node)).wall_skew += millis,
            Fault::ChangeMembers { change, choice } => {
                self.change_members(leader, change, choice)?;
            }
        }
        Ok(())
    }

    /// Replays old votes to a node repeatedly, until the time `until`. Before the quiet period,
    /// replays the votes of the epoch that `back` selects. In the quiet period, replays only votes
    /// that must have no effect.
    pub(crate) fn echo(&mut self, to: NodeId, back: u32, until: u64) -> Check {
        let round = self.host(to).round();
        let votes = match &self.quiet {
            None => self.net.overheard.votes_of_reign(back),
            // Leave out votes from the nodes that must recover. The receiver would reply to them,
            // and the reply could hide that the receiver fails to resend a lost message.
            Some(quiet) if back > 0 => {
                self.net.overheard.harmless_votes(round, |from| !quiet.core.contains(&from))
            }
            Some(_) => self.net.overheard.harmless_votes(round, |_| true),
        };
        let mut rng = stream(self.plan.seed, Stream::Network).split(self.now);
        for vote in votes.into_iter().filter(|vote| vote.from != to) {
            let at = self.now + rng.between(0, 5_000);
            self.queue.push(at, Occur::Datagram { to, vote, sent: 0 });
        }
        if self.now < until {
            let pause = self.plan.options.timeouts.finalize.min(40_000) + 1_000;
            self.queue.push(self.now + pause, Occur::Echo { to, back, until });
        }
        Ok(())
    }

    fn cut(&mut self, links: Vec<(NodeId, NodeId)>, lasts: u64) {
        for (from, to) in &links {
            self.net.cut(*from, *to);
        }
        self.queue.push(self.now + lasts, Occur::Heal(links));
    }

    pub(crate) fn pause(&mut self, node: NodeId, lasts: u64) {
        let now = self.now;
        let host = self.host_mut(node);
        let boot = host.boots;
        let Some(process) = &mut host.process else { return };
        if process.paused.is_none() {
            process.paused = Some(Vec::new());
            host.pause(now);
            self.queue.push(now + lasts, Occur::Resume { node, boot });
            self.tell(node.get(), || "is paused".to_string());
        }
    }

    /// Asks a process to stop. The process then accepts no new requests, and is killed after
    /// `drain` microseconds.
    fn ask_to_stop(&mut self, node: NodeId, drain: u64, down: u64) -> Check {
        if drain == 0 {
            // The time for finishing requests is over, so kill the process. If the machine has
            // already restarted, leave its new process running.
            let asked = self.doors(node).is_some_and(|doors| doors.service.is_stopping());
            return if asked { self.lose_power(node, down) } else { Ok(()) };
        }
        self.deliver(node, Event::TransferLeadership(None))?;
        if let Some(doors) = self.doors(node) {
            doors.service.stop();
            let fault = Box::new(Fault::Stop { node: node.get(), drain: 0, down });
            self.queue.push(self.now + drain, Occur::Ambush { node, fault });
        }
        Ok(())
    }

    /// Cuts the power of a machine, so that unflushed data on its disk is lost. The machine
    /// restarts after `down` microseconds.
    pub(crate) fn lose_power(&mut self, node: NodeId, down: u64) -> Check {
        if self.host(node).process.is_none() {
            return Ok(());
        }
        self.tell(node.get(), || "crashes".to_string());
        self.mark("crash");
        self.kill(node)?;
        let boot = self.host(node).boots;
        self.queue.push(self.now + down, Occur::Start { node, boot });
        Ok(())
    }

    /// Ends a process and loses its unflushed data, as in a power cut. If the node had halted, also
    /// schedules a restart, unless the node was removed from the ensemble or its disk was replaced.
    pub(crate) fn kill(&mut self, node: NodeId) -> Check {
        let now = self.now;
        let seed = self.plan.seed;
        let host = self.host_mut(node);
        let Some(process) = host.process.take() else { return Ok(()) };
        let mut rng = stream(seed, Stream::Disk).split(u64::from(node.get())).split(host.boots);
        host.crash_after = None;
        self.trace.see(|view| view.down(now, node));
        let host = self.host_mut(node);
        host.disk
            .crash(&mut rng)
            .map_err(|what| Violation::new("storage rules", format!("{node}: {what}")))?;
        host.issued = host.disk.image.clone();
        self.net.lose_process(node, now, &mut self.queue);
        for call in process.doors.own(&process.tickets) {
            // For about half of the open requests, the client notices the end of the process
            // immediately. For the others, the client waits until the timeout.
            if rng.chance(500_000) {
                let ending = Box::new(End::Unknown);
                self.queue.push(now + 1_000, Occur::Answer { call, ending });
            }
        }
        let host = self.host(node);
        let returns = host.halted.as_ref().is_some_and(|why| *why != HaltReason::NotMember);
        if returns && !host.wiped {
            let (boot, down) = (self.host(node).boots, rng.magnitude(1_000, 4_000_000));
            self.queue.push(now + down, Occur::Start { node, boot });
        }
        self.checks.disk_changed(&self.hosts, &self.hosts[place(node)])
    }

    /// Restarts the machine with an empty disk. Does nothing if the disks of the other members are
    /// not enough for a quorum. Also does nothing before the ensemble has formed, because the nodes
    /// could not distinguish the new disk from the old one.
    fn wipe(&mut self, node: NodeId, down: u64) -> Check {
        if !self.others_know_it_formed(node) || !self.may_lose_disk(node) {
            return Ok(());
        }
        self.tell(node.get(), || "its disk is wiped".to_string());
        self.mark("disk wiped");
        let (identity, base) = self.blank_disk(node);
        self.replace_disk(node, Disk::new(identity, base), down)
    }

    /// Restarts the machine with the disk of another ensemble that uses the same addresses. The
    /// epoch on this disk is later than any epoch that the simulated ensemble reaches.
    fn swap(&mut self, node: NodeId, down: u64) -> Check {
        if !self.others_know_it_formed(node) || !self.may_lose_disk(node) {
            return Ok(());
        }
        self.tell(node.get(), || "it gets its disk of another ensemble".to_string());
        self.mark("disk of another ensemble");
        let disk = self.foreign_disk(node);
        self.replace_disk(node, disk, down)?;
        self.host_mut(node).foreign = true;
        Ok(())
    }

    fn foreign_disk(&mut self, node: NodeId) -> Disk {
        let epoch = Epoch::new(1 << 16);
        let at = Txid::first(epoch);
        let (identity, base) = self.blank_disk(node);
        let mut members = base.membership.members().clone();
        for (id, member) in &mut members {
            let disk = if *id == node { identity } else { self.blank_disk(*id).0 }.incarnation;
            member.incarnation = Some(disk);
            member.life = Some(Recorded { at, life: Life::new(disk.get()) });
        }
        let cluster = ClusterId::new(identity.incarnation.get());
        let formed = Body::Membership(Arc::new(Membership::new(at, cluster, members)));
        let entry = Entry::new(Position::ZERO, at, WallTime::default(), None, formed);
        let records = [
            Record::Begin(Lives::first(Life::new(identity.incarnation.get()))),
            Record::Promise(Promise { epoch, leader: node }),
            Record::Append { entries: vec![entry], commit: at },
            Record::Enter(epoch),
        ];
        Disk::used(identity, base, &records).expect("records as a node writes them")
    }

    /// Returns the machines of all committed members except `node`.
    fn others(&self, node: NodeId) -> impl Iterator<Item = &Host> {
        let members = self.checks.order.membership().members();
        self.hosts.iter().filter(move |host| host.id != node && members.contains_key(&host.id))
    }

    /// True if every member except `node` has stored on its disk that the ensemble has formed.
    fn others_know_it_formed(&self, node: NodeId) -> bool {
        self.others(node).all(|host| host.formed || host.config.joined.is_some())
    }

    /// True if the disks of the other members are enough for a quorum, both before and after the
    /// membership change in progress. Always false for a node that joined an existing ensemble,
    /// because with an empty disk, the node would wait to be added again.
    fn may_lose_disk(&self, node: NodeId) -> bool {
        let keeps = |id| id != node && !self.host(id).wiped;
        let is_safe = |known: &Arc<Membership>| is_quorum(known, true, keeps);
        let host = self.host(node);
        // A majority of the initial members must also keep their disks. Otherwise, the members with
        // empty disks could form another ensemble. A single founder does so, and becomes a twin.
        let initial =
            self.checks.order.memberships().first().filter(|_| self.plan.options.nodes > 1);
        !host.wiped
            && host.config.joined.is_none()
            && self.memberships_to_come().iter().chain(initial).all(is_safe)
    }

    /// Stops the machine, copies its disk and starts it again.
    fn copy_disk(&mut self, node: NodeId, down: u64) -> Check {
        self.lose_power(node, down)?;
        let host = self.host_mut(node);
        if host.process.is_none() && !host.wiped {
            host.copy = Some(host.disk.clone());
        }
        Ok(())
    }

    /// Replaces the machine's disk with an older copy of it. Does nothing if the disks of the other
    /// members are not enough for a quorum, or if the ensemble has not formed yet.
    ///
    /// Also does nothing if another member, or a former member that the copy still lists, cannot
    /// tell from its own disk that the copy is old. Such a member might accept the copy.
    fn put_back(&mut self, node: NodeId, down: u64) -> Check {
        if self.quiet.is_some() || !self.others_know_it_formed(node) || !self.may_lose_disk(node) {
            return Ok(());
        }
        let Some(copy) = self.host_mut(node).copy.take() else { return Ok(()) };
        let knows = |host: &Host| {
            let log = &host.disk.image.log;
            let member = log.membership_at(log.last().txid).members().get(&node)?.life;
            let shown = |recorded: &Recorded| self.checks.order.committed_at(recorded.at).is_some();
            member.filter(shown).filter(|recorded| !copy.image.lives.fit(*recorded))
        };
        let needed = needed(&copy.image, copy.state.at.txid);
        let is_needed = |host: &&Host| {
            host.id != node && needed.iter().any(|it| it.members().contains_key(&host.id))
        };
        let needed_hosts = self.hosts.iter().filter(is_needed);
        let known = self.others(node).chain(needed_hosts).all(|it| it.wiped || knows(it).is_some());
        if !known {
            self.mark("an old disk that somebody would not know");
            return Ok(());
        }
        self.tell(node.get(), || "an old copy of its disk is put back".to_string());
        self.mark("old disk put back");
        self.replace_disk(node, copy, down)
    }

    /// Replaces the disk of a member, and restarts the machine after `down` microseconds.
    fn replace_disk(&mut self, node: NodeId, disk: Disk, down: u64) -> Check {
        self.kill(node)?;
        let host = self.host_mut(node);
        host.halted = None;
        host.grave = Some(host.disk.image.clone());
        (host.wiped, host.foreign) = (true, false);
        host.formed = false;
        host.copy = None;
        let alone = |members: &Arc<Membership>| is_quorum(members, true, |voter| voter == node);
        host.twin = needed(&disk.image, disk.state.at.txid).iter().all(alone);
        host.disk = disk;
        host.issued = host.disk.image.clone();
        let boot = host.boots;
        if host.twin {
            self.mark("twin");
        }
        self.checks.wiped(node);
        self.queue.push(self.now + down, Occur::Start { node, boot });
        Ok(())
    }
}

/// Converts the node numbers of links to node ids. Leaves out links from a node to itself.
fn named(links: Vec<(u32, u32)>) -> Vec<(NodeId, NodeId)> {
    let links = links.into_iter().filter(|(a, b)| a != b);
    links.map(|(a, b)| (NodeId::new(a), NodeId::new(b))).collect()
}
