//! Start of a process, which recovers the data on its disk and restores its replica.

use crate::clients::access::credentials::{ZOOKEEPER_USER, access_name};
use crate::clients::connections::ClientConnections;
use crate::model::codec;
use crate::model::host::{Process, host_index};
use crate::plan::fault::Fault;
use crate::rng::{RngStream, stream_rng};
use crate::violation::{CheckResult, Violation};
use crate::world::World;
use zabkeeper_core::replica::{Outputs, Replica};
use zabkeeper_core::types::{BootToken, Micros, NodeId, Version, VersionRange};
use zabkeeper_core::zab::{HaltReason, MIN_RECONFIG_LEVEL};
use zabkeeper_tree::api::{DERIVED_PASSWORDS_FEATURE_LEVEL, ZOOKEEPER_FEATURE_LEVEL};

impl World {
    /// Starts the process of a node. Does nothing if the machine has been started since this start
    /// was scheduled, if the node halted after its disk was lost or replaced, or if it is not a
    /// member.
    pub(crate) fn start_process(&mut self, node: NodeId, boot: u64) -> CheckResult {
        let now = self.now;
        let seed = stream_rng(self.plan.seed, RngStream::Boot)
            .split(u64::from(node.get()))
            .split(boot)
            .next_u64();
        let connections = self.new_client_connections(node, boot);
        let versions = self.choose_versions(node, boot);
        let host = self.host_mut(node);
        let is_outside = host.is_spare || host.halt_reason == Some(HaltReason::NotMember);
        if host.process.is_some()
            || host.boot_count != boot
            || host.disk_replaced && host.halt_reason.is_some()
            || is_outside
        {
            return Ok(());
        }
        host.boot_count += 1;
        host.free_space.clear_expected_refusals();
        if let Some(versions) = versions {
            host.config.versions = versions;
        }
        host.resume(now);
        host.halt_reason = None;
        host.planned_crash = None;
        let boot_token = BootToken::new(seed);
        let boot_record = host.disk.journal_state.boot_record(node, boot_token);
        host.disk.journal_state.apply(&boot_record).map_err(|detail| {
            Violation::new("storage rules", format!("{node} cannot begin a life: {detail}"))
        })?;
        host.issued_journal = host.disk.journal_state.clone();
        let (config, clock) = (host.config.clone(), host.clock(now));
        let (process, out) = if let Some(reference) = &self.checks.log.machine {
            let disk = &mut self.hosts[host_index(node)].disk;
            let recovered = disk.recover_for_machine();
            let (replica, actions) =
                reference.start_replica(config, recovered, &disk.state, seed, clock)?;
            (Process::with_machine(replica, connections), Outputs { actions, ..Outputs::new() })
        } else {
            let recovered = self.host(node).disk.recover();
            let (recovered, tree) = recovered.map_err(|it| Violation::new("state store", it))?;
            let (mut replica, out) = Replica::restore(config, recovered, tree, seed, clock)
                .map_err(|error| {
                    Violation::new("recovery", format!("{node} cannot start: {error}"))
                })?;
            replica.share_step_limits();
            // Such a node stands for an earlier release, so that runs mix both kinds of nodes.
            if versions.is_some_and(|versions| versions.newest() == Version::FIRST) {
                replica.disable_early_commit();
            }
            (Process::new(replica, connections), out)
        };
        let status = process.status.clone();
        self.host_mut(node).process = Some(process);
        self.checks.on_start(&self.hosts[host_index(node)], &status)?;
        self.trace_event(node.get(), || "starts".to_string());
        self.after_step(node, out)
    }

    fn new_client_connections(&self, node: NodeId, boot: u64) -> ClientConnections {
        let options = &self.plan.options;
        let mut connections = ClientConnections::new(options.service_limits(), node, boot);
        if options.security.is_some() {
            connections.service.set_requires_authentication(options.requires_authentication());
            connections.service.set_authenticates_members(true);
            connections.service.set_zookeeper_user(Some(access_name(ZOOKEEPER_USER)));
        }
        // Every second run treats ZooKeeper's clients like a node that runs from `zoo.cfg`.
        if let Some(zookeeper) = &options.zookeeper
            && self.plan.seed.is_multiple_of(2)
        {
            // With this limit, only the session timeout ends the wait for a leader.
            connections.service.set_zookeeper_sync_limit(Micros::new(zookeeper.session_timeout));
        }
        if self.plan.has_read_only_mode() {
            connections.service.allow_zookeeper_read_only_mode();
        }
        // A new ensemble reuses the ids of sessions, so only random passwords keep old clients out.
        let mut faults = self.plan.faults.iter();
        let is_recreated = faults.any(|it| matches!(it.fault, Fault::RecreateEnsemble { .. }));
        // The setting differs between the nodes, and changes with each restart.
        let derives_passwords = (u64::from(node.get()) + boot).is_multiple_of(2);
        connections.service.set_derives_session_passwords(derives_passwords && !is_recreated);
        connections
    }

    /// In a run with mixed releases, the level of the release that serves ZooKeeper's clients.
    pub(crate) fn upgraded_level(&self) -> Version {
        if self.plan.seed.is_multiple_of(2) {
            DERIVED_PASSWORDS_FEATURE_LEVEL
        } else {
            ZOOKEEPER_FEATURE_LEVEL
        }
    }

    /// Protocol versions of the release that a new process runs, or `None` if the run does not vary
    /// the releases.
    fn choose_versions(&self, node: NodeId, boot: u64) -> Option<VersionRange> {
        if !self.plan.options.codec {
            return None;
        }
        // Until the ensemble has formed, a node restarts with the same software release. The first
        // log entry records a feature level that all nodes support. A node that restarted with an
        // older release might never be able to accept that entry.
        let formed = self.hosts.iter().any(|host| host.formation_is_durable);
        let release_boot = if formed { boot + 1 } else { 1 };
        let zookeeper = self.plan.options.zookeeper.as_ref();
        // Users need the same feature level as ZooKeeper's clients.
        let has_users = self.plan.options.security.is_some();
        let release = if zookeeper.map_or(has_users, |options| self.now >= options.upgrade_at) {
            VersionRange::upto(self.upgraded_level())
        } else if formed && self.has_spare_machines() {
            // The members can change only if all nodes support this feature level.
            VersionRange::upto(MIN_RECONFIG_LEVEL)
        } else {
            codec::random_versions(self.plan.seed, node, release_boot)
        };
        // A node cannot take part if its release does not support the highest proposed feature
        // level. In that case, the process starts with a release that supports it.
        let levels = self.hosts.iter().map(|host| {
            let log = &host.issued_journal.log;
            log.membership_at(log.last().txid).level()
        });
        let level = levels.max().unwrap_or(Version::FIRST);
        Some(if release.contains(level) { release } else { VersionRange::upto(level) })
    }
}
