//! After the configured addresses of a node have changed, asks the leader to record the new ones in
//! the log. The other members connect to the addresses in the log, which only a membership change
//! can replace.
//!
//! The addresses in the log may differ from the configured ones on purpose, for example because of
//! address translation. So a difference does not show that the node has moved. Instead, a file in
//! the data directory contains the addresses that were configured at the previous start. Only
//! configured addresses that differ from those in the file replace the ones in the log.

use super::Handle;
use crate::admin::{Admin, AdminError};
use crate::config::ServerConfig;
use crate::storage;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};
use std::{fs, io, thread};
use zabkeeper_core::words::{ChangeId, ClusterId, Incarnation, NodeId};
use zabkeeper_core::zab::{
    Addresses, AdminRequest, ChangeRequest, ChangeStage, ChangeStep, Member, Membership,
    RoleStatus, Status,
};

/// The name of the file that stores the configured addresses for the next start.
const FILE: &str = "addresses";
/// The pause between two attempts to record the new addresses.
const PAUSE: Duration = Duration::from_millis(500);
/// The maximum time for one attempt to record the new addresses.
const PATIENCE: Duration = Duration::from_secs(2);

/// A node whose configured addresses have changed.
pub(super) struct Moved {
    node: NodeId,
    directory: Incarnation,
    /// The configured addresses.
    addresses: Addresses,
    /// The addresses that were configured at the last start; empty if they are unknown.
    previous: Addresses,
    cluster: Option<ClusterId>,
    /// The addresses at which the members serve clients.
    endpoints: Vec<String>,
    /// Maximum time that the leader needs to notice the end of this node's previous process.
    patience: Duration,
    dir: PathBuf,
}

impl Moved {
    /// Compares the configured addresses with those of the last start. `own` is this node's entry
    /// in the configured membership. `members` is the latest membership that this node knows.
    pub(super) fn detect(
        config: &ServerConfig,
        own: &Member,
        directory: Incarnation,
        members: &Membership,
    ) -> Option<Self> {
        let dir = config.data_dir.clone();
        let mut addresses = own.addresses.clone();
        addresses.set(Addresses::REQUEST, config.request_addr.clone());
        let is_recorded = match members.members().get(&config.node) {
            Some(known) => {
                // Until the first membership change, the log contains the address for clients that
                // was configured when the ensemble formed. Later, it may differ on purpose.
                let is_same = known.request().is_empty()
                    || known.request() == config.request_addr
                    || !members.changes().is_empty();
                is_same && known.election() == own.election() && known.message() == own.message()
            }
            // This node was added to the ensemble, but its addresses are not in its log yet.
            None if config.core.joined.is_some() => false,
            None => return None,
        };
        let previous = match fs::read_to_string(dir.join(FILE)) {
            Ok(text) => parse(&text),
            // Without the file, the previous configuration is unknown. Then compare with the log.
            Err(_) if is_recorded => addresses.clone(),
            Err(_) => Addresses::default(),
        };
        let has_formed = members.cluster().is_some() || config.core.joined.is_some();
        if addresses == previous || !has_formed {
            save(&dir, &addresses);
            return None;
        }
        let others = members.members().iter().filter(|(node, _)| **node != config.node);
        let others = others.map(|(_, member)| member.request()).filter(|it| !it.is_empty());
        // The request must reach the leader, which may be this node. So include this node's own
        // address.
        let endpoints = others.chain([config.request_addr.as_str()]).map(str::to_owned).collect();
        let patience = Duration::from_micros(config.core.timeouts.init.get()) * 2;
        let joined = config.core.joined.as_ref().map(|joined| joined.cluster);
        let cluster = members.cluster().or(joined);
        Some(Self {
            node: config.node,
            directory,
            addresses,
            previous,
            cluster,
            endpoints,
            patience,
            dir,
        })
    }

    /// Starts a thread that asks the leader to record the new addresses, and tries again until they
    /// are recorded. `handle` belongs to this node.
    pub(super) fn record(self, handle: Handle) -> io::Result<()> {
        let node = self.node;
        log::info!("{node}: its configured addresses have changed; the ensemble will record them");
        // Save only the unchanged addresses until the ensemble has confirmed the new ones. If the
        // node crashes before that, the log may contain either the old or the new addresses. So the
        // next start treats all addresses that are missing from the file as changed, even if the
        // old ones are configured again.
        let mut unchanged = Addresses::default();
        let same = self.addresses.iter().filter(|(it, address)| self.previous.get(it) == *address);
        same.for_each(|(purpose, address)| unchanged.set(purpose, address));
        save(&self.dir, &unchanged);
        let work = move || {
            let (mut told, mut copy_since) = (None, None);
            while handle.exited().is_none() {
                match self.request(&handle) {
                    Ok(Recording::Done) => {
                        log::info!("{node}: the ensemble knows its new addresses");
                        return save(&self.dir, &self.addresses);
                    }
                    Ok(Recording::NotMember) => return,
                    // The leader may not know yet that this node's previous process has ended, so
                    // try again until `patience` has passed.
                    Ok(Recording::Copy)
                        if copy_since.get_or_insert_with(Instant::now).elapsed()
                            > self.patience =>
                    {
                        log::error!(
                            "another process already runs as {node}: if {} is a copy of its data \
                             directory, stop this node and delete the copy",
                            self.dir.display()
                        );
                        return;
                    }
                    Err(error @ AdminError::Refused(_)) if told.as_ref() != Some(&error) => {
                        log::warn!("{node}: its new addresses are not recorded yet: {error}");
                        told = Some(error);
                    }
                    Ok(Recording::Copy | Recording::Requested) | Err(_) => {}
                }
                thread::sleep(PAUSE);
            }
        };
        thread::Builder::new().name("moved".to_owned()).spawn(work).map(drop)
    }

    /// Asks the leader to record the new addresses, unless the committed members already contain
    /// them.
    fn request(&self, handle: &Handle) -> Result<Recording, AdminError> {
        let mut admin = Admin::within(self.cluster, self.endpoints.clone(), PATIENCE);
        let leader = admin.leader()?;
        let members = leader.membership.clone();
        let known = members.members().get(&self.node);
        let Some(known) = known.filter(|known| known.incarnation == Some(self.directory)) else {
            return Ok(Recording::NotMember);
        };
        let (node, addresses) = (self.node, self.update(&known.addresses));
        if addresses == known.addresses {
            return Ok(if is_settled(&members) { Recording::Done } else { Recording::Requested });
        }
        // Get this node's own status from `handle`, not over the network: all nodes may share one
        // client address, so another node could answer.
        if is_elsewhere(node, &leader, handle.status().ok().as_ref()) {
            return Ok(Recording::Copy);
        }
        // If neither port answers, the leader would take this node for a stopped one, and accept
        // the addresses.
        if members.is_voter(node) && leader.node != node {
            admin.check_ports(node, addresses.clone())?;
        }
        let steps = vec![ChangeStep::SetAddresses { node, addresses }];
        let id = ChangeId::new(rand::random::<u64>() >> 16);
        let request = ChangeRequest { id, base: members.version(), steps };
        admin.execute(&AdminRequest::Change(request)).map(|()| Recording::Requested)
    }

    /// Replaces each recorded address whose configured value has changed.
    fn update(&self, recorded: &Addresses) -> Addresses {
        let mut updated = recorded.clone();
        for (purpose, address) in self.addresses.iter() {
            if address != self.previous.get(purpose) {
                updated.set(purpose, address);
            }
        }
        updated
    }
}

/// False if the leader's log may contain an uncommitted membership, for example with addresses that
/// this node's previous process has requested.
fn is_settled(members: &Membership) -> bool {
    members.changes().status.as_ref().is_none_or(|it| it.stage == ChangeStage::CatchingUp)
}

/// True if the leader is connected to another process with this node's id. Recording new addresses
/// would lock out that process. `own` is the status of this node, if known.
fn is_elsewhere(node: NodeId, leader: &Status, own: Option<&Status>) -> bool {
    let is_present = leader.node == node || leader.followers.iter().any(|it| it.node == node);
    is_present && own.is_some_and(|own| own.role == RoleStatus::Looking)
}

/// The progress of recording the new addresses.
enum Recording {
    Done,
    Requested,
    /// Another process with this node's id already takes part in the ensemble.
    Copy,
    /// The committed membership does not include this node with its current data directory, so
    /// there are no recorded addresses to replace.
    NotMember,
}

fn lines(addresses: &Addresses) -> String {
    addresses.iter().map(|(purpose, address)| format!("{purpose} {address}\n")).collect()
}

/// Parses text in the format that [`lines`] returns.
fn parse(text: &str) -> Addresses {
    let mut addresses = Addresses::default();
    for (purpose, address) in text.lines().filter_map(|line| line.split_once(' ')) {
        addresses.set(purpose, address);
    }
    addresses
}

/// Saves the configured addresses for the next start. Without the file, the next start compares its
/// configuration with the addresses in the log.
fn save(dir: &Path, addresses: &Addresses) {
    let (file, text) = (dir.join(FILE), lines(addresses));
    if fs::read_to_string(&file).is_ok_and(|known| known == text) {
        return;
    }
    if let Err(error) = storage::replace_file(dir, FILE, &text) {
        log::warn!("cannot write {}: {error}", file.display());
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeMap;
    use std::sync::Arc;
    use zabkeeper_core::words::{ClusterId, Epoch, Txid};
    use zabkeeper_core::zab::{ChangeStatus, MemberChanges};

    #[test]
    fn recorded_addresses_are_not_final_while_a_change_is_being_committed() {
        let settled = |stage: Option<ChangeStage>| {
            let id = ChangeId::new(1);
            let status = stage.map(|stage| ChangeStatus { id, stage, waiting_for: Vec::new() });
            let changes = MemberChanges { status, ..MemberChanges::default() };
            is_settled(&Membership::initial(BTreeMap::new()).with_changes(changes))
        };
        assert!(settled(None) && settled(Some(ChangeStage::CatchingUp)));
        assert!(!settled(Some(ChangeStage::Committing)) && !settled(Some(ChangeStage::Activating)));
    }

    #[test]
    fn only_changed_addresses_replace_the_recorded_ones() {
        let dir = tempfile::tempdir().unwrap();
        let node = NodeId::new(1);
        let mut recorded = Member::initial("a:1", "a:2");
        recorded.addresses.set(Addresses::REQUEST, "external:3");
        let members = BTreeMap::from([(node, recorded.clone())]);
        let members = Membership::new(Txid::first(Epoch::new(1)), ClusterId::new(1), members);
        // Only a membership change can record an external address.
        let changes = MemberChanges { last_id: node, ..MemberChanges::default() };
        let members = members.with_changes(changes);
        // Simulates a start with the configured message address `message`. Returns the addresses to
        // record, if any address has changed.
        let start = |message: &str| {
            let (own, data) = (Member::initial("a:1", message), dir.path().to_owned());
            let config = ServerConfig::new(node, Arc::new(members.clone()), "a:3".to_owned(), data);
            let moved = Moved::detect(&config, &own, Incarnation::new(1), &members)?;
            Some(lines(&moved.update(&recorded.addresses)))
        };
        assert_eq!(start("a:2"), None);
        let wanted = "election a:1\nmessage b:2\nrequest external:3\n";
        assert_eq!(start("b:2").as_deref(), Some(wanted));
        // Without the file, the node does not know which addresses have changed, so it replaces all
        // of them.
        fs::remove_file(dir.path().join(FILE)).unwrap();
        let wanted = "election a:1\nmessage b:2\nrequest a:3\n";
        assert_eq!(start("b:2").as_deref(), Some(wanted));
    }

    #[test]
    fn the_first_start_after_an_upgrade_notices_a_new_client_address() {
        // Release 0.1.0 did not save the configured addresses. `recorded` is the client address in
        // the log, and `configured` is the one in the configuration.
        let is_moved = |recorded: &str, configured: &str| {
            let (dir, node) = (tempfile::tempdir().unwrap(), NodeId::new(1));
            let own = Member::initial("a:1", "a:2");
            let mut known = own.clone();
            known.addresses.set(Addresses::REQUEST, recorded);
            let members = BTreeMap::from([(node, known)]);
            let members = Membership::new(Txid::first(Epoch::new(1)), ClusterId::new(1), members);
            let (list, data) = (Arc::new(members.clone()), dir.path().to_owned());
            let config = ServerConfig::new(node, list, configured.to_owned(), data);
            Moved::detect(&config, &own, Incarnation::new(1), &members).is_some()
        };
        assert!(is_moved("a:3", "b:3"));
        assert!(!is_moved("a:3", "a:3"));
        assert!(!is_moved("", "a:3"), "the log contains no address for clients");
    }
}
