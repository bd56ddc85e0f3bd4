//! After the configured addresses of a node have changed, asks the leader to record the new ones in
//! the log. The other members connect to the addresses in the log, which only a membership change
//! can replace.
//!
//! The addresses in the log may differ from the configured ones on purpose, for example because of
//! address translation. So a difference does not show that the node has moved. Instead, a file in
//! the data directory contains the addresses that were configured at the previous start. Only
//! configured addresses that differ from those in the file replace the ones in the log.
//!
//! A node that runs from `zoo.cfg` uses only the file. The lines of a majority move it.

use super::handle::EngineHandle;
use crate::admin_client::{AdminClient, AdminError};
use crate::config::ServerConfig;
use crate::storage;
use crate::tls::node_connector;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};
use std::{fs, io, thread};
use zabkeeper_core::types::{ChangeId, ClusterId, Incarnation, NodeId};
use zabkeeper_core::zab::{
    Addresses, AdminRequest, ChangeRequest, ChangeStage, ChangeStep, Member, Membership,
    RoleStatus, Status,
};

/// The name of the file that stores the configured addresses for the next start.
const ADDRESSES_FILE: &str = "addresses";
/// The pause between two attempts to record the new addresses.
const RETRY_PAUSE: Duration = Duration::from_millis(500);
/// The maximum time for one attempt to record the new addresses.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(2);

/// A node whose configured addresses have changed.
pub(crate) struct AddressChange {
    node: NodeId,
    incarnation: Incarnation,
    /// The configured addresses.
    configured_addresses: Addresses,
    /// The addresses that were configured at the last start; empty if they are unknown.
    previous_addresses: Addresses,
    cluster: Option<ClusterId>,
    /// The addresses at which the members serve clients.
    endpoints: Vec<String>,
    /// Maximum time that the leader needs to notice the end of this node's previous process.
    duplicate_grace_period: Duration,
    data_dir: PathBuf,
}

impl AddressChange {
    /// Compares the configured addresses with those of the last start. `own` is this node's entry
    /// in the configured membership. `members` is the latest membership that this node knows.
    pub(super) fn detect(
        config: &ServerConfig,
        own: &Member,
        incarnation: Incarnation,
        members: &Membership,
    ) -> Option<Self> {
        let data_dir = config.data_dir.clone();
        let mut addresses = own.addresses.clone();
        addresses.set(Addresses::REQUEST, config.request_addr.clone());
        let is_recorded = match members.members().get(&config.node) {
            Some(recorded) => {
                matches_recorded_addresses(own, &config.request_addr, recorded, members)
            }
            // This node was added to the ensemble, but its addresses are not in its log yet.
            None if config.core.joined.is_some() => false,
            None => return None,
        };
        let previous = match read_addresses(&data_dir) {
            Some(previous) => previous,
            // Without the file, the previous configuration is unknown. Then compare with the log.
            None if is_recorded => addresses.clone(),
            None => Addresses::default(),
        };
        let has_formed = members.cluster().is_some() || config.core.joined.is_some();
        if addresses == previous || !has_formed {
            save_addresses(&data_dir, &addresses);
            return None;
        }
        let others = members.members().iter().filter(|(node, _)| **node != config.node);
        let others = others.map(|(_, member)| member.client_addr()).filter(|it| !it.is_empty());
        // The request must reach the leader, which may be this node. So include this node's own
        // address.
        let endpoints = others.chain([config.request_addr.as_str()]).map(str::to_owned).collect();
        let duplicate_grace_period = Duration::from_micros(config.core.timeouts.init.get()) * 2;
        let joined = config.core.joined.as_ref().map(|joined| joined.cluster);
        let cluster = members.cluster().or(joined);
        Some(Self {
            node: config.node,
            incarnation,
            configured_addresses: addresses,
            previous_addresses: previous,
            cluster,
            endpoints,
            duplicate_grace_period,
            data_dir,
        })
    }

    /// Starts a thread that asks the leader to record the new addresses, and tries again until they
    /// are recorded. `handle` belongs to this node.
    pub(super) fn spawn_recorder(self, handle: EngineHandle) -> io::Result<()> {
        let node = self.node;
        log::info!("{node}: its configured addresses have changed; the ensemble will record them");
        // Save only the unchanged addresses until the ensemble has confirmed the new ones. If the
        // node crashes before that, the log may contain either the old or the new addresses. So the
        // next start treats all addresses that are missing from the file as changed, even if the
        // old ones are configured again.
        let mut unchanged = Addresses::default();
        for (purpose, address) in self.configured_addresses.iter() {
            if self.previous_addresses.get(purpose) == address {
                unchanged.set(purpose, address);
            }
        }
        save_addresses(&self.data_dir, &unchanged);
        let builder = thread::Builder::new().name("address change".to_owned());
        builder.spawn(move || self.record_with_retries(&handle))?;
        Ok(())
    }

    fn record_with_retries(&self, handle: &EngineHandle) {
        let node = self.node;
        let mut last_logged_refusal = None;
        let mut duplicate_since = None;
        while handle.exit_reason().is_none() {
            match self.try_record_addresses(handle) {
                Ok(RecordProgress::Done) => {
                    log::info!("{node}: the ensemble knows its new addresses");
                    save_addresses(&self.data_dir, &self.configured_addresses);
                    return;
                }
                Ok(RecordProgress::NotMember) => return,
                Ok(RecordProgress::DuplicateProcess) => {
                    // The leader may not know yet that this node's previous process has ended.
                    let first_seen_at = duplicate_since.get_or_insert_with(Instant::now);
                    if first_seen_at.elapsed() > self.duplicate_grace_period {
                        log::error!(
                            "another process already runs as {node}: if {} is a copy of its data \
                             directory, stop this node and delete the copy",
                            self.data_dir.display()
                        );
                        return;
                    }
                }
                Err(error @ AdminError::Refused(_))
                    if last_logged_refusal.as_ref() != Some(&error) =>
                {
                    log::warn!("{node}: its new addresses are not recorded yet: {error}");
                    last_logged_refusal = Some(error);
                }
                Ok(RecordProgress::Requested) | Err(_) => {}
            }
            thread::sleep(RETRY_PAUSE);
        }
    }

    /// Asks the leader to record the new addresses, unless the committed members already contain
    /// them.
    fn try_record_addresses(&self, handle: &EngineHandle) -> Result<RecordProgress, AdminError> {
        let mut admin =
            AdminClient::for_cluster(self.cluster, self.endpoints.clone(), ATTEMPT_TIMEOUT)
                .with_connector(node_connector(handle.shared.tls.as_ref()));
        let leader = admin.leader()?;
        let members = leader.membership.clone();
        let recorded = members.members().get(&self.node);
        let Some(recorded) =
            recorded.filter(|recorded| recorded.incarnation == Some(self.incarnation))
        else {
            return Ok(RecordProgress::NotMember);
        };
        let node = self.node;
        let addresses = self.apply_to(&recorded.addresses);
        if addresses == recorded.addresses {
            return Ok(if is_membership_committed(&members) {
                RecordProgress::Done
            } else {
                RecordProgress::Requested
            });
        }
        // Get this node's own status from `handle`, not over the network: all nodes may share one
        // client address, so another node could answer.
        if is_running_elsewhere(node, &leader, handle.status().ok().as_ref()) {
            return Ok(RecordProgress::DuplicateProcess);
        }
        // If neither port answers, the leader would take this node for a stopped one, and accept
        // the addresses.
        if members.is_voter(node) && leader.node != node {
            admin.check_ports(node, addresses.clone())?;
        }
        let steps = vec![ChangeStep::SetAddresses { node, addresses }];
        let id = ChangeId::new(rand::random::<u64>() >> 16);
        let request = ChangeRequest { id, base: members.version(), steps };
        admin.execute(&AdminRequest::Change(request)).map(|()| RecordProgress::Requested)
    }

    /// Replaces each recorded address whose configured value has changed.
    fn apply_to(&self, recorded: &Addresses) -> Addresses {
        let mut updated = recorded.clone();
        for (purpose, address) in self.configured_addresses.iter() {
            if address != self.previous_addresses.get(purpose) {
                updated.set(purpose, address);
            }
        }
        updated
    }
}

/// True if this node's entry in the log, `recorded`, has the configured addresses.
fn matches_recorded_addresses(
    configured: &Member,
    request_addr: &str,
    recorded: &Member,
    members: &Membership,
) -> bool {
    // Until the first membership change, the log contains the address for clients that was
    // configured when the ensemble formed. Later, it may differ on purpose.
    let client_addr_matches = recorded.client_addr().is_empty()
        || recorded.client_addr() == request_addr
        || !members.changes().is_empty();
    client_addr_matches
        && recorded.election_addr() == configured.election_addr()
        && recorded.message_addr() == configured.message_addr()
}

/// False if the leader's log may contain an uncommitted membership, for example with addresses that
/// this node's previous process has requested.
fn is_membership_committed(members: &Membership) -> bool {
    members.changes().status.as_ref().is_none_or(|it| it.stage == ChangeStage::CatchingUp)
}

/// True if the leader is connected to another process with this node's id. Recording new addresses
/// would lock out that process. `own` is the status of this node, if known.
fn is_running_elsewhere(node: NodeId, leader: &Status, own: Option<&Status>) -> bool {
    let is_present = leader.node == node || leader.followers.iter().any(|it| it.node == node);
    is_present && own.is_some_and(|own| own.role == RoleStatus::Looking)
}

/// The progress of recording the new addresses.
enum RecordProgress {
    Done,
    Requested,
    /// Another process with this node's id already takes part in the ensemble.
    DuplicateProcess,
    /// The committed membership does not include this node with its current data directory, so
    /// there are no recorded addresses to replace.
    NotMember,
}

fn format_addresses(addresses: &Addresses) -> String {
    addresses.iter().map(|(purpose, address)| format!("{purpose} {address}\n")).collect()
}

/// The addresses that [`save_addresses`] has saved.
pub fn read_addresses(dir: &Path) -> Option<Addresses> {
    let text = fs::read_to_string(dir.join(ADDRESSES_FILE)).ok()?;
    let mut addresses = Addresses::default();
    for (purpose, address) in text.lines().filter_map(|line| line.split_once(' ')) {
        addresses.set(purpose, address);
    }
    Some(addresses)
}

/// Saves the configured addresses for the next start. Without the file, the next start compares its
/// configuration with the addresses in the log.
pub fn save_addresses(dir: &Path, addresses: &Addresses) {
    let file = dir.join(ADDRESSES_FILE);
    let text = format_addresses(addresses);
    if fs::read_to_string(&file).is_ok_and(|saved| saved == text) {
        return;
    }
    if let Err(error) = storage::replace_file(dir, ADDRESSES_FILE, &text) {
        log::warn!("cannot write {}: {error}", file.display());
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeMap;
    use std::sync::Arc;
    use zabkeeper_core::types::{ClusterId, Epoch, Txid};
    use zabkeeper_core::zab::{ChangeStatus, MemberChanges};

    #[test]
    fn recorded_addresses_are_not_final_while_a_change_is_being_committed() {
        let is_committed = |stage: Option<ChangeStage>| {
            let id = ChangeId::new(1);
            let status = stage.map(|stage| ChangeStatus { id, stage, waiting_for: Vec::new() });
            let changes = MemberChanges { status, ..MemberChanges::default() };
            is_membership_committed(&Membership::initial(BTreeMap::new()).with_changes(changes))
        };
        assert!(is_committed(None) && is_committed(Some(ChangeStage::CatchingUp)));
        assert!(
            !is_committed(Some(ChangeStage::Committing))
                && !is_committed(Some(ChangeStage::Activating))
        );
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
            let change = AddressChange::detect(&config, &own, Incarnation::new(1), &members)?;
            Some(format_addresses(&change.apply_to(&recorded.addresses)))
        };
        assert_eq!(start("a:2"), None);
        let expected = "election a:1\nmessage b:2\nrequest external:3\n";
        assert_eq!(start("b:2").as_deref(), Some(expected));
        // Without the file, the node does not know which addresses have changed, so it replaces all
        // of them.
        fs::remove_file(dir.path().join(ADDRESSES_FILE)).unwrap();
        let expected = "election a:1\nmessage b:2\nrequest a:3\n";
        assert_eq!(start("b:2").as_deref(), Some(expected));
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
            let (membership, data) = (Arc::new(members.clone()), dir.path().to_owned());
            let config = ServerConfig::new(node, membership, configured.to_owned(), data);
            AddressChange::detect(&config, &own, Incarnation::new(1), &members).is_some()
        };
        assert!(is_moved("a:3", "b:3"));
        assert!(!is_moved("a:3", "a:3"));
        assert!(!is_moved("", "a:3"), "the log contains no address for clients");
    }
}
