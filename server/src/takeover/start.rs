//! Performs the actions of [`Startup`], up to the point at which the node can start.

use super::own_host::OwnHost;
use super::room;
use super::startup::{Action, DataDir, Startup};
use crate::bound_server::BoundServer;
use crate::published::Published;
use crate::server_lines::advice::ServerPaths;
use crate::server_lines::inventory::{Inventory, LastWrite, LogSummary, Usage};
use crate::server_lines::old_directory;
use crate::server_lines::poller::{MIN_POLL_INTERVAL, Poller};
use crate::server_lines::record::config_with_members;
use crate::server_lines::report::{DataSize, ServerList, StoredData};
use crate::server_lines::standing::StoredMember;
use crate::server_lines::stored;
use crate::server_lines::stored::{UNCONFIRMED_FILE, VOTERS_FILE};
use crate::server_lines::trusted_hosts::{trust_lines, trust_members};
use crate::settings::Settings;
use std::path::Path;
use std::sync::Arc;
use std::thread;
use std::time::{Duration, Instant};
use zabkeeper_core::types::{ChangeId, VersionRange};
use zabkeeper_core::zab::{Addresses, Member, Membership};
use zabkeeper_runtime_mio::config::ServerConfig;
use zabkeeper_runtime_mio::embedded::StartError;
use zabkeeper_runtime_mio::parts::JoinListener;
use zabkeeper_runtime_mio::parts::PeerPolicy;
use zabkeeper_runtime_mio::parts::read_addresses;
use zabkeeper_runtime_mio::parts::{Admission, JoiningNode};
use zabkeeper_runtime_mio::recovery::StoppedNode;
use zabkeeper_runtime_mio::recovery::parts::RESTORE_POINT_FILE;
use zabkeeper_runtime_mio::storage;
use zabkeeper_runtime_mio::storage::{OfflineDir, OpenError};
use zabkeeper_runtime_mio::tls::NodeTls;
use zabkeeper_runtime_mio::tls::parts::node_connector;
use zabkeeper_tree::store::Store;

/// A node that waits for a long time asks less often, but at least at this interval.
const MAX_POLL_INTERVAL: Duration = Duration::from_millis(500);
const WAITING_TIME_PER_POLL_INTERVAL: u32 = 100;
/// Lets the other nodes find an obstacle too, instead of only missing this node.
const FAILURE_LINGER: Duration = Duration::from_secs(1);

/// The files of the ZooKeeper server that a node replaces.
pub trait ZooKeeperFiles {
    /// True if ZooKeeper cannot start with them.
    fn has_fence(&self) -> Result<bool, StartError>;
    /// True if there is no log and no snapshot.
    fn is_empty(&self) -> Result<bool, StartError>;
    /// Finds out how far the server has come.
    fn scan(&mut self) -> Result<StoredData, StartError>;
    /// Makes what was scanned survive a power cut.
    fn flush(&self) -> Result<(), StartError>;
    /// Writes the scanned data into an unfinished data directory, with the configured members.
    fn convert(&mut self, config: &ServerConfig) -> Result<DataSize, StartError>;
    /// Fails if the files have changed since they were scanned.
    fn check_unchanged(&self) -> Result<(), StartError>;
    /// Fails if they have writes, which may be newer than those of the node in `data_dir`.
    fn check_no_history(&self, data_dir: &Path) -> Result<(), StartError>;
    /// Durably prevents the start of ZooKeeper.
    fn ensure_fence(&self) -> Result<(), StartError>;
}

/// Returns when the node may run with its data or has been added, and ZooKeeper is fenced. The bound
/// ports show that ZooKeeper has stopped. `on_wait` is called before the node waits for others.
pub fn prepare(
    settings: &mut Settings,
    BoundServer { node: mut bound, frontend }: BoundServer,
    servers: &mut ServerList,
    files: &mut dyn ZooKeeperFiles,
    paths: &ServerPaths,
    on_wait: impl Fn(),
) -> Result<BoundServer, StartError> {
    frontend.published.lock().origin = Some(paths.origin.clone());
    frontend.published.lock().peer_policy = PeerPolicy::for_zoo_cfg();
    let page_cache = storage::drop_cached_files(&settings.node().data_dir);
    frontend.published.lock().page_cache = page_cache;
    let dir = read_data_dir(&settings.node().data_dir, servers, files)?;
    let endpoints = settings.options().join_endpoints().to_vec();
    let mut driver = Driver {
        startup: Startup::new(servers.clone(), paths.clone(), dir),
        storage_engine: settings.options().storage_engine(),
        config: settings.node_mut(),
        files,
        on_wait: &on_wait,
        poller: Poller::for_lines(node_connector(bound.tls()), servers),
        published: frontend.published.clone(),
        tls: bound.tls().cloned(),
        admission: None,
        change_id: ChangeId::new(rand::random::<u64>() >> 16),
        started_at: Instant::now(),
    };
    // The test of a closed port would delay the answers, for which a member waits only briefly.
    driver.poller.tests_ports = false;
    let mut action = driver.run(None)?;
    if matches!(action, Action::Listen) {
        let listener = frontend.add_to(JoinListener::without_identity(&bound, driver.config)?)?;
        action = listener.serve_during(|| driver.run(None))?;
    }
    if matches!(action, Action::ListenWithIdentity) {
        let mut node = JoiningNode::new(driver.config.clone(), bound, endpoints)?;
        driver.startup.inputs.identity = Some(node.identity_status());
        let result =
            frontend.add_to(node.listener()?)?.serve_during(|| driver.run(Some(&mut node)));
        node.unlocked(|config| Ok(discard_conversion(&config.data_dir)?))?;
        (*driver.config, bound) = match (result?, driver.admission.take()) {
            (Action::Join, Some(admission)) => node.admit(admission)?,
            _ => node.into_parts(),
        };
    }
    while !matches!(driver.run(None)?, Action::Start) {}
    let result;
    (*servers, result) = driver.startup.finish(driver.config.membership.clone());
    trust_lines(bound.tls(), servers);
    trust_members(bound.tls(), result.first_members.as_deref());
    frontend.published.lock().startup = result;
    Ok(BoundServer { node: bound, frontend })
}

struct Driver<'a> {
    startup: Startup,
    storage_engine: Option<storage::StorageEngine>,
    config: &'a mut ServerConfig,
    files: &'a mut dyn ZooKeeperFiles,
    on_wait: &'a dyn Fn(),
    poller: Poller,
    published: Published,
    tls: Option<NodeTls>,
    admission: Option<Admission>,
    /// With this id, an observer asks a leader that runs from JSON to add it.
    change_id: ChangeId,
    started_at: Instant,
}

impl Driver<'_> {
    /// Performs actions, and returns the first one that changes who answers at the ports.
    fn run(&mut self, mut node: Option<&mut JoiningNode>) -> Result<Action, StartError> {
        let dir = &self.config.data_dir.clone();
        loop {
            let action = self.startup.next_action(self.started_at.elapsed(), &self.poller.results);
            let Startup { servers, inputs, .. } = &mut self.startup;
            match (action, node.as_deref_mut()) {
                (Action::Effect(effect), _) => effect.perform(dir, &self.published)?,
                (Action::Poll { asks_endpoints }, _) => self.poll(node.as_deref(), asks_endpoints),
                (Action::BeginWaiting, _) => {
                    (self.on_wait)();
                    self.poller = Poller::for_lines(node_connector(self.tls.as_ref()), servers);
                }
                (Action::UseOwnLine, _) => use_own_line(self.config, servers),
                (Action::ReadInventory, _) => {
                    self.startup.inputs.inventory = read_inventory(dir, &self.startup)?;
                }
                (Action::ScanFiles, _) => {
                    inputs.scanned = Some(self.files.scan()?);
                    // A promise lasts, so the position on which it rests must last too.
                    self.files.flush()?;
                    inputs.room = room::measure(self.config, self.storage_engine);
                }
                (Action::CheckFilesUnchanged, _) => self.files.check_unchanged()?,
                (Action::CreateFence, _) => self.files.ensure_fence()?,
                (Action::Convert { voters, members, level }, Some(node)) => {
                    node.unlocked(|config| {
                        let mut config = config_with_members(config, servers, &members);
                        config.core.versions = VersionRange::upto(level);
                        inputs.converted = Some((voters, self.files.convert(&config)?));
                        Ok(())
                    })?
                }
                (Action::FinishConversion, _) => storage::finish_restore(dir)?,
                (Action::DiscardConversion, Some(node)) => {
                    node.unlocked(|_| Ok(discard_conversion(dir)?))?
                }
                (Action::AddLearner, Some(node)) => {
                    let refusal = node.add_learner(self.change_id).err();
                    inputs.learner_refusal = refusal.map(|error| error.to_string());
                }
                (Action::SetDataAside, Some(node)) => node.unlocked(|_| {
                    old_directory::begin(dir)?;
                    Ok(old_directory::finish_if_begun(dir)?)
                })?,
                (Action::Fail(text), _) => {
                    thread::sleep(FAILURE_LINGER);
                    return Err(StartError::Takeover(text));
                }
                (action @ Action::Join, Some(_))
                | (action @ (Action::Listen | Action::ListenWithIdentity), None)
                | (action @ (Action::StopListening | Action::Start), _) => return Ok(action),
                _ => return Err(StartError::Takeover("bug: steps are out of order".into())),
            }
        }
    }

    fn poll(&mut self, node: Option<&JoiningNode>, asks_endpoints: bool) {
        let interval = self.started_at.elapsed() / WAITING_TIME_PER_POLL_INTERVAL;
        let interval = interval.clamp(MIN_POLL_INTERVAL, MAX_POLL_INTERVAL);
        let endpoints = node.filter(|_| asks_endpoints).map(JoiningNode::other_endpoints);
        self.poller.probes = self.startup.probes();
        let lines = self.startup.servers.other_addresses().into_iter();
        self.poller.update(
            lines.chain(endpoints.unwrap_or_default()),
            |_| interval,
            MIN_POLL_INTERVAL,
        );
        let survey = self.poller.results.survey();
        // The leader, which must ask this node before it adds it, may be missing from its lines.
        trust_members(self.tls.as_ref(), survey.memberships().map(Arc::as_ref));
        self.admission = survey.memberships().find_map(|members| node?.find_admission(members));
        self.startup.inputs.admitted_to = self.admission.as_ref().and_then(Admission::cluster);
        if self.startup.inputs.scanned.is_some() {
            self.startup.inputs.room = room::measure(self.config, self.storage_engine);
        }
    }
}

/// Also completes or undoes what a crash has interrupted.
fn read_data_dir(
    dir: &Path,
    servers: &ServerList,
    files: &dyn ZooKeeperFiles,
) -> Result<DataDir, StartError> {
    storage::create_private_dir(dir).map_err(OpenError::io("create", dir))?;
    old_directory::finish_if_begun(dir)?;
    discard_conversion(dir)?;
    let (member, has_fence) = (read_member(dir)?, files.has_fence()?);
    let (mut promise, mut host) = (None, None);
    if member.is_none() {
        storage::check_no_orphaned_data(dir)?;
        promise = stored::read(dir, stored::PROMISE_FILE)?;
    } else if !has_fence {
        files.check_no_history(dir)?;
        if member.as_ref().is_some_and(|member| member.last_addr.is_some()) {
            log::warn!(
                "the fence in version-2 is missing, and is created again. The node's data is not \
                 there, but in {}. To begin empty, and give up all data, stop all nodes, and remove \
                 both on each machine",
                dir.display()
            );
        }
    }
    if member.is_some() && !servers.has_own_host() {
        let ports = stored::read(dir, stored::PORTS_FILE)?;
        host = stored::read(dir, stored::HOST_FILE)?.map(|host| OwnHost { host, ports });
    }
    let has_zookeeper_data = !has_fence && !files.is_empty()?;
    let restore = stored::read(dir, RESTORE_POINT_FILE)?;
    let is_taking_over = dir.join(VOTERS_FILE).exists();
    Ok(DataDir { member, promise, host, restore, has_fence, has_zookeeper_data, is_taking_over })
}

/// `None` if the directory has no data. Removes the journal of a node that never was a member.
fn read_member(dir: &Path) -> Result<Option<StoredMember>, OpenError> {
    if !storage::has_node_data(dir) {
        return Ok(None);
    }
    let offline = OfflineDir::open(dir)?;
    let (identity, members) = (offline.identity, offline.newest_members());
    let member = StoredMember {
        node: identity.node,
        log: LogSummary::of_journal(
            identity.node,
            identity.incarnation,
            &members,
            &offline.journal_state,
        ),
        members,
        first_members: offline.initial_membership.clone(),
        last_addr: read_addresses(dir)
            .map(|addresses| addresses.get(Addresses::MESSAGE).to_owned()),
        is_unconfirmed: dir.join(UNCONFIRMED_FILE).exists(),
    };
    drop(offline);
    let has_data =
        member.members.cluster().is_some() || storage::clear_dir_if_never_joined(dir, None)?;
    Ok(has_data.then_some(member))
}

fn read_inventory(dir: &Path, startup: &Startup) -> Result<Option<Inventory>, OpenError> {
    let Some(member) = &startup.dir.member else { return Ok(None) };
    let stopped = StoppedNode::new(dir, OfflineDir::open(dir)?);
    // If the state cannot be loaded, it counts as valuable, and a start with it reports the error.
    let tree = stopped.load::<Store>(None).ok();
    let usage = tree.as_ref().map_or(Usage::UNKNOWN, Usage::of);
    let last_write = tree.as_ref().map(LastWrite::of);
    let log_end = (stopped.highest_epoch(), stopped.last_position().txid);
    Ok(member.inventory(&startup.servers, stopped.incarnation(), log_end, usage, last_write))
}

/// Replaces `0.0.0.0`. The sockets are bound already, so they keep their ports.
fn use_own_line(config: &mut ServerConfig, servers: &ServerList) {
    let Some(own) = servers.own_line() else { return };
    let member = Member::initial(own.addr(own.election_port), own.quorum_addr());
    config.membership = Arc::new(Membership::initial([(config.node, member)].into()));
    config.request_addr = own.request_addr();
    config.core.client_addr.clone_from(&config.request_addr);
}

/// True if a node would start with the data in `dir`, instead of taking over.
pub fn has_finished_data(dir: &Path) -> bool {
    storage::has_node_data(dir) && !has_unfinished_conversion(dir)
}

fn has_unfinished_conversion(dir: &Path) -> bool {
    // Without this file, the unfinished data is that of `zabkeeper restore`.
    dir.join(VOTERS_FILE).exists() && storage::has_unfinished_restore(dir)
}

fn discard_conversion(dir: &Path) -> Result<(), OpenError> {
    if has_unfinished_conversion(dir) {
        storage::discard_restore(dir)?;
    }
    if storage::has_node_data(dir) { Ok(()) } else { stored::remove(dir, VOTERS_FILE) }
}
