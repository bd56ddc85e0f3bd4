//! Joins a running ensemble. A node without data waits until an operator adds it with `zabkeeper
//! member add`. Until then, it answers only requests for its addresses and the id of its data
//! directory. A learner can add itself, because learners do not count towards a quorum.

pub(crate) mod identity;
pub(crate) mod listener;
mod polling;

pub(super) use identity::read_pending_id;
pub(crate) use identity::remove_id_files;

use super::bound_node::BoundNode;
use super::sockets::Sockets;
use super::start_error::StartError;
use crate::admin_client::{AdminClient, AdminError, explain_refusal};
use crate::config::{ServerConfig, ServerOptions};
use crate::net::Connector;
use crate::storage;
use crate::tls::node_connector;
use identity::DirectoryIds;
use listener::JoinListener;
use polling::{JoinPoller, REQUEST_TIMEOUT};
use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::time::Duration;
use zabkeeper_core::types::{ChangeId, ClusterId, Incarnation, NodeId};
use zabkeeper_core::zab::{
    Addresses, AdminRequest, ChangeRequest, ChangeStep, Member, MemberKind, Membership, Status,
    TargetRole,
};

/// Time limit for finding out whether another node runs at a former address of this one.
const FORMER_ADDRESS_TIMEOUT: Duration = Duration::from_secs(2);

/// A node that waits to be added to an ensemble. Its sockets are bound.
#[derive(Debug)]
pub struct JoiningNode {
    config: ServerConfig,
    bound: BoundNode,
    endpoints: Vec<String>,
    ids: DirectoryIds,
    /// True if the node adds itself as a learner.
    is_learner: bool,
    /// Prevents other nodes from using the data directory.
    lock: Option<storage::DirLock>,
}

impl JoiningNode {
    /// Binds the ports of a node whose options name an ensemble. `None` if they name none, or if
    /// the node has already joined.
    pub fn bind(options: &ServerOptions) -> Result<Option<Self>, StartError> {
        let mut config = options.node().clone();
        config.data_dir = storage::absolute_path(config.data_dir);
        if options.join_endpoints().is_empty()
            || storage::clear_dir_if_never_joined(
                &config.data_dir,
                config.membership.application(),
            )?
        {
            return Ok(None);
        }
        let bound = BoundNode::new(Sockets::bind_for(options)?, options)?;
        let node = Self::new(config, bound, options.join_endpoints().to_vec())?;
        Ok(Some(Self { is_learner: options.is_learner(), ..node }))
    }

    /// `config` must contain the node as its only member, and its directory must have no data.
    pub fn new(
        config: ServerConfig,
        bound: BoundNode,
        endpoints: Vec<String>,
    ) -> Result<Self, StartError> {
        let dir = &config.data_dir;
        let stored_id = read_pending_id(dir)?;
        if stored_id.is_none() {
            storage::create_private_dir(dir).map_err(directory_error)?;
        }
        let lock = storage::DirLock::acquire_exclusive(dir)?;
        let address =
            config.membership.members().get(&config.node).map_or("", Member::message_addr);
        let ids = DirectoryIds::load_or_create(dir, stored_id, address).map_err(directory_error)?;
        Ok(Self { config, bound, endpoints, ids, is_learner: false, lock: Some(lock) })
    }

    pub fn listener(&self) -> Result<JoinListener, StartError> {
        JoinListener::new(&self.bound, self.identity_status())
    }

    /// For work that locks the data directory itself.
    pub fn unlocked(
        &mut self,
        work: impl FnOnce(&ServerConfig) -> Result<(), StartError>,
    ) -> Result<(), StartError> {
        self.lock = None;
        work(&self.config)?;
        self.lock = Some(storage::DirLock::acquire_exclusive(&self.config.data_dir)?);
        Ok(())
    }

    /// The node's address for clients, at which `zabkeeper member add` finds the node.
    pub fn request_addr(&self) -> &str {
        &self.config.request_addr
    }

    /// Gives up joining.
    pub fn into_parts(self) -> (ServerConfig, BoundNode) {
        (self.config, self.bound)
    }

    /// Serves `listener` until the node is a member, or `is_cancelled` returns true. Returns what
    /// the node needs to start.
    pub fn wait(
        self,
        listener: JoinListener,
        is_cancelled: impl FnMut() -> bool,
    ) -> Result<(ServerConfig, BoundNode), StartError> {
        let admission = listener.serve_during(|| self.wait_for_admission(is_cancelled))?;
        self.admit(admission)
    }

    /// Ends the wait of a node that has become a member.
    pub fn admit(self, admission: Admission) -> Result<(ServerConfig, BoundNode), StartError> {
        if admission.incarnation != self.ids.current {
            identity::store_id(&self.config.data_dir, admission.incarnation)
                .map_err(directory_error)?;
        }
        let Self { mut config, mut bound, .. } = self;
        bound.configured_member = config.membership.members().get(&config.node).cloned();
        config.node = admission.node;
        config.core.node = admission.node;
        config.membership = admission.members;
        Ok((config, bound))
    }

    /// Polls the ensemble until its committed membership contains this node.
    fn wait_for_admission(
        &self,
        mut is_cancelled: impl FnMut() -> bool,
    ) -> Result<Admission, StartError> {
        let mut poller = JoinPoller::start(&self.other_endpoints(), &self.connector())
            .map_err(StartError::spawn_failed)?;
        let change_id = ChangeId::new(rand::random::<u64>() >> 16);
        let mut last_refusal = None;
        let mut was_unanswered = false;
        loop {
            if let Some(addresses) = poller.find_conflict() {
                return Err(StartError::AmbiguousJoin(addresses));
            }
            let newest = poller
                .memberships()
                .map(|(_, members)| members)
                .max_by_key(|members| members.version());
            let own = self.config.membership.application();
            if let Some((addr, other)) = poller.memberships().find(|it| it.1.application() != own) {
                let name = other.application().map(str::to_owned);
                return Err(StartError::ForeignApplication { addr: addr.to_owned(), name });
            }
            if let Some(admission) = newest.and_then(|members| self.find_admission(members)) {
                return Ok(admission);
            }
            if is_cancelled() {
                return Err(StartError::JoinCancelled);
            }
            if self.is_learner && newest.is_some() {
                let result = self.add_learner(change_id);
                if let Err(error) = result
                    && last_refusal.as_ref() != Some(&error)
                {
                    log::warn!("the ensemble has not added this node yet: {error}");
                    last_refusal = Some(error);
                }
            }
            let failures = poller.describe_failures();
            if !was_unanswered && let Some(failures) = &failures {
                log::warn!(
                    "no address in Join answers, so this node cannot learn whether it was added \
                     ({failures}). Join and --join need the client address (RequestAddr) of a \
                     running member: check the hosts and ports"
                );
            }
            was_unanswered = failures.is_some();
            poller.wait_for_replies();
        }
    }

    /// The addresses in `Join`, without this node's own. But if `Join` contains no other address,
    /// all nodes share this one, and a request may reach another node.
    pub fn other_endpoints(&self) -> Vec<String> {
        let own = &self.config.request_addr;
        let others: Vec<String> = self.endpoints.iter().filter(|it| *it != own).cloned().collect();
        if others.is_empty() { vec![own.clone()] } else { others }
    }

    /// Finds this node among the members.
    pub fn find_admission(&self, members: &Arc<Membership>) -> Option<Admission> {
        members.members().iter().find_map(|(node, member)| {
            let incarnation = member.incarnation?;
            let is_own = incarnation == self.ids.current
                || self.ids.former_incarnations.contains(&incarnation)
                    && self.may_resume_as_member(member);
            is_own.then(|| Admission { node: *node, incarnation, members: Arc::clone(members) })
        })
    }

    /// True if this node has moved since it was added as `member`. False if its data directory is a
    /// copy, and the original was added: then the original runs, or has become a voter.
    fn may_resume_as_member(&self, member: &Member) -> bool {
        // Without TLS, because a node that waits to be added does not answer at this port.
        let is_address_in_use =
            || Connector::default().connect(member.message_addr(), FORMER_ADDRESS_TIMEOUT).is_ok();
        member.message_addr() == self.own_addresses().get(Addresses::MESSAGE)
            || member.kind == MemberKind::Learner && !is_address_in_use()
    }

    fn connector(&self) -> Connector {
        node_connector(self.bound.tls())
    }

    /// Asks the leader to add this node as a learner.
    pub fn add_learner(&self, id: ChangeId) -> Result<(), AdminError> {
        let mut admin = AdminClient::new(self.endpoints.clone(), REQUEST_TIMEOUT)
            .with_connector(self.connector());
        let leader = admin.leader()?;
        if self.find_admission(&leader.membership).is_some() {
            return Ok(());
        }
        let addresses = self.own_addresses();
        let mut steps = Vec::new();
        if let Some(node) = find_replaceable_learner(&leader, &addresses) {
            steps.push(ChangeStep::SetRole { node, role: TargetRole::Removed });
        }
        let incarnation = self.ids.current;
        steps.push(ChangeStep::Add {
            directory: incarnation,
            addresses,
            kind: MemberKind::Learner,
        });
        let request = ChangeRequest { id, base: leader.membership.version(), steps: steps.clone() };
        admin.execute(&AdminRequest::Change(request)).map_err(|error| match error {
            AdminError::Refused(reason) => {
                AdminError::Refused(explain_refusal(reason, &leader.membership, &steps))
            }
            error => error,
        })
    }

    fn own_addresses(&self) -> Addresses {
        let own = self.config.membership.members().get(&self.config.node);
        let mut addresses = own.map(|member| member.addresses.clone()).unwrap_or_default();
        addresses.set(Addresses::REQUEST, self.config.request_addr.clone());
        addresses
    }

    /// A status whose only member is this node, with its addresses and the id of its data
    /// directory.
    pub fn identity_status(&self) -> Status {
        let (node, incarnation) = (self.config.node, self.ids.current);
        let own = Member {
            kind: MemberKind::Voter,
            addresses: self.own_addresses(),
            incarnation: Some(incarnation),
            life: None,
        };
        Status::initial(
            node,
            incarnation,
            Arc::new(Membership::initial(BTreeMap::from([(node, own)]))),
        )
    }
}

/// A membership that contains the waiting node.
pub struct Admission {
    node: NodeId,
    incarnation: Incarnation,
    members: Arc<Membership>,
}

impl Admission {
    pub fn cluster(&self) -> Option<ClusterId> {
        self.members.cluster()
    }
}

/// An absent learner with these addresses: usually this node, before it lost its data directory. No
/// quorum depends on a learner, so the node may replace it without an operator.
fn find_replaceable_learner(leader: &Status, addresses: &Addresses) -> Option<NodeId> {
    leader.absent_members().into_iter().find(|node| {
        leader.membership.members().get(node).is_some_and(|member| {
            member.kind == MemberKind::Learner
                && member.message_addr() == addresses.get(Addresses::MESSAGE)
        })
    })
}

fn directory_error(error: io::Error) -> StartError {
    StartError::System { what: "prepare the data directory", error }
}
