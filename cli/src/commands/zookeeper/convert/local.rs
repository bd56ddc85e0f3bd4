//! Converts the files of this machine's server, for a takeover or its check.

use super::import::build_tree;
use super::memory::{BudgetedFiles, MemoryBudget, is_over_budget};
use super::progress::Progress;
use super::server_files::ServerFiles;
use super::source::{self, SourceState};
use super::summary::{NodeLimits, Summary};
use crate::config::drop_in::ReplacedServer;
use crate::config::empty_start::EmptyStartGuard;
use crate::exit::Failure;
use crate::files::durable;
use crate::files::fence::{self, Fence};
use crate::output::escape_controls;
use std::path::{Path, PathBuf};
use std::time::Duration;
use std::{fs, io};
use zabkeeper_core::replica::application::Application;
use zabkeeper_runtime_mio::config::ServerConfig;
use zabkeeper_server::StartError;
use zabkeeper_server::backup::stage_imported_tree;
use zabkeeper_server::settings::Settings;
use zabkeeper_server::takeover::{
    DataSize, Position, StoredData, ZooKeeperFiles, has_promised_empty_ensemble,
};
use zabkeeper_tree::store::ImportedTree;
use zabkeeper_zookeeper::data_tree::{DataNode, DataTree, PersistedStat, RawAclEntry};
use zabkeeper_zookeeper::files::{self, FileError, Problem, has_log_prefix, is_log};

const DAMAGE_ADVICE: &str = "nothing was changed. If the other servers are a majority and intact, \
                             move this server's version-2 away, and it gets their data";

pub(in crate::commands::zookeeper) const OUTDATED_COPIES: &str = "after the switch, version-2 stays \
    as it is, so a copy of it is no backup. Nor is a copy of a running node's whole dataDir, which \
    often lacks a file; replace such jobs with `zabkeeper backup`, and remove those with zkCleanup.sh";

pub(crate) struct LocalFiles {
    data_dir: PathBuf,
    log_dir: PathBuf,
    node_dir: PathBuf,
    empty_start: EmptyStartGuard,
    limits: NodeLimits,
    scanned: Option<(ServerFiles, StoredData)>,
}

pub(in crate::commands::zookeeper) struct Conversion {
    pub(in crate::commands::zookeeper) tree: ImportedTree,
    pub(in crate::commands::zookeeper) description: String,
    pub(in crate::commands::zookeeper) warnings: Vec<String>,
    pub(in crate::commands::zookeeper) shortest_session: Option<Duration>,
    /// Describes the znodes that not everybody may read.
    pub(in crate::commands::zookeeper) unreadable: Option<String>,
}

impl Conversion {
    fn of(
        state: SourceState,
        mut progress: Progress,
        mut summary: Summary,
    ) -> Result<Self, StartError> {
        let timeouts = state.tree.sessions().map(|session| session.timeout_ms.unsigned_abs());
        let shortest_session = timeouts.min().map(|millis| Duration::from_millis(millis.into()));
        let tree = build_tree(state, &mut progress, &mut summary).map_err(refused)?;
        summary.set_memory_bytes(tree.store.memory_bytes());
        let description = format!("{}, up to zxid {:#x}", summary.kept.text(), summary.last_zxid);
        Ok(Self {
            tree,
            description,
            warnings: summary.warnings,
            shortest_session,
            unreadable: summary.unreadable,
        })
    }
}

impl LocalFiles {
    pub(crate) fn of(server: &ReplacedServer, settings: &Settings) -> Self {
        let layout = &server.layout;
        Self {
            data_dir: layout.data_dir.clone(),
            log_dir: layout.log_dir.clone(),
            node_dir: settings.node().data_dir.clone(),
            empty_start: layout.empty_start.clone(),
            limits: NodeLimits::of(settings),
            scanned: None,
        }
    }

    /// Converts the scanned files. Without a history, the result is an empty tree.
    fn read_tree(&self) -> Result<Conversion, StartError> {
        let (mut progress, mut summary) = (Progress::new(), Summary::for_node(self.limits.clone()));
        let state = match &self.scanned {
            Some((server, StoredData::Complete(_))) => {
                source::read(server, server, &mut progress, &mut summary).map_err(damaged)?
            }
            _ => empty_state(),
        };
        Conversion::of(state, progress, summary)
    }

    /// Like [`Self::read_tree`], but `None` if the conversion may exceed the budget.
    pub(in crate::commands::zookeeper) fn read_tree_within(
        &self,
        budget: &MemoryBudget,
    ) -> Result<Option<Conversion>, StartError> {
        let Some((server, StoredData::Complete(_))) = &self.scanned else {
            return self.read_tree().map(Some);
        };
        let (mut progress, mut summary) = (Progress::new(), Summary::for_node(self.limits.clone()));
        let opener = BudgetedFiles { files: server, budget };
        match source::read(server, &opener, &mut progress, &mut summary) {
            Ok(state) if budget.allows_conversion(&state.tree) => {
                Conversion::of(state, progress, summary).map(Some)
            }
            Err(error) if !is_over_budget(&error) => Err(damaged(error)),
            _ => Ok(None),
        }
    }

    /// Fails if ZooKeeper's settings forbid this server to form an ensemble without data.
    pub(crate) fn check_empty_start(&self) -> Result<(), StartError> {
        match self.empty_start.find_obstacle(!self.is_empty()?) {
            Some(obstacle) => Err(StartError::Takeover(obstacle.to_string())),
            None => Ok(()),
        }
    }

    fn list(&self) -> Result<ServerFiles, StartError> {
        ServerFiles::in_configured_dirs(&self.data_dir, &self.log_dir).map_err(refused)
    }

    pub(crate) fn fence(&self) -> Fence {
        Fence::new(&self.data_dir, &self.log_dir)
    }

    fn dirs(&self) -> [&Path; 2] {
        [&self.log_dir, &self.data_dir]
    }
}

impl ZooKeeperFiles for LocalFiles {
    fn has_fence(&self) -> Result<bool, StartError> {
        let found = self.fence().exists();
        found.map_err(|error| StartError::System { what: "check the fence", error })
    }

    fn is_empty(&self) -> Result<bool, StartError> {
        // Files that cannot be listed are no proof that there are none. A scan reports the error.
        let is_data = |name: &String| has_log_prefix(name) || files::has_snapshot_prefix(name);
        Ok(self.list().is_ok_and(|server| !server.names().iter().any(is_data)))
    }

    fn scan(&mut self) -> Result<StoredData, StartError> {
        let server = self.list()?;
        let (server, data) = self.scanned.insert((server, StoredData::Empty));
        *data = stored_data(server).map_err(damaged)?;
        let data = *data;
        // Otherwise, this server would fail only after the others have created their fences.
        for version_dir in self.dirs().map(|dir| dir.join(fence::VERSION_DIR)) {
            let Some(dir) = version_dir.ancestors().find(|dir| dir.exists()) else { continue };
            rustix::fs::access(dir, rustix::fs::Access::WRITE_OK).map_err(|error| {
                let dir = dir.display();
                StartError::Takeover(format!("{dir}: {error}; run this as ZooKeeper's user"))
            })?;
        }
        Ok(data)
    }

    fn flush(&self) -> Result<(), StartError> {
        let flush_dir = |parent: &Path| {
            let dir = parent.join(fence::VERSION_DIR);
            let files = durable::list(&dir)?.into_iter().map(|name| dir.join(name));
            let paths = files.filter(|path| path.is_file()).chain([dir.clone(), parent.to_owned()]);
            paths.filter(|path| path.exists()).try_for_each(|path| durable::sync_dir(&path))
        };
        let flushed = self.dirs().into_iter().try_for_each(flush_dir);
        flushed.map_err(|error| StartError::System { what: "flush ZooKeeper's files", error })
    }

    fn convert(&mut self, config: &ServerConfig) -> Result<DataSize, StartError> {
        let dir = self.data_dir.display();
        if matches!(self.scanned, Some((_, StoredData::Complete(_)))) {
            log::info!("this server has the newest data: converting the files in {dir}");
            log::warn!("{OUTDATED_COPIES}");
        } else {
            self.check_empty_start()?;
            log::warn!(
                "no voter has ZooKeeper's data, here in {dir}, so the ensemble begins empty"
            );
        }
        let Conversion { tree, description, warnings, .. } = self.read_tree()?;
        for warning in warnings {
            log::warn!("{}", escape_controls(&warning));
        }
        log::info!("writing {description}");
        let (memory_bytes, keys) =
            (tree.store.memory_bytes() as u64, tree.store.element_count() as u64);
        stage_imported_tree(tree, config).map_err(|error| StartError::System {
            what: "write the converted data",
            error: io::Error::other(error.to_string()),
        })?;
        Ok(DataSize { disk_bytes: memory_bytes, memory_bytes, keys })
    }

    fn check_unchanged(&self) -> Result<(), StartError> {
        let Some((server, _)) = &self.scanned else { return Ok(()) };
        let Some(file) = server.changed_file().map_err(refused)? else { return Ok(()) };
        // ZooKeeper closes its ports before its files, so a supervisor should try again.
        let text = format!("{file} has changed; start the node again once ZooKeeper has exited");
        Err(StartError::System { what: "take over", error: io::Error::other(text) })
    }

    fn check_no_history(&self, data_dir: &Path) -> Result<(), StartError> {
        if !self.list()?.names().iter().any(|name| is_log(name)) {
            return Ok(());
        }
        let fence = self.fence().main_file();
        Err(StartError::Takeover(format!(
            "both ZooKeeper and {0} have data, and no fence shows which is newer. To keep \
             ZooKeeper's, move {0} away on all machines. To keep the node's, write any sentence \
             into {1}. Either way gives up the writes that only the other system has",
            data_dir.display(),
            fence.display()
        )))
    }

    fn ensure_fence(&self) -> Result<(), StartError> {
        // Only one voter converts, so the others refuse here, before the fence creates `version-2`.
        if has_promised_empty_ensemble(&self.node_dir)? {
            self.check_empty_start()?;
        }
        let last_zxid = match self.scanned {
            Some((_, StoredData::Complete(position))) => Some(position.zxid),
            _ => None,
        };
        let created = self.fence().ensure(last_zxid);
        created.map_err(|error| StartError::System { what: "create the fence", error })
    }
}

fn stored_data(server: &ServerFiles) -> Result<StoredData, FileError> {
    let mut names = server.names();
    let position =
        |zxid: i64| Position { epoch: server.current_epoch.map_or(zxid >> 32, i64::from), zxid };
    let is_epoch_start = |zxid: i64| zxid as u32 == 0;
    match files::last_zxid(&names, server) {
        Ok(0) => Ok(StoredData::Empty),
        // Such a snapshot may be from the leader. Then the leader must win, which has the logs.
        Ok(zxid) if is_epoch_start(zxid) => {
            names.retain(|name| has_log_prefix(name));
            let epoch = position(zxid).epoch;
            Ok(StoredData::Complete(Position { epoch, zxid: files::highest_zxid(&names, server)? }))
        }
        Ok(zxid) => Ok(StoredData::Complete(position(zxid))),
        Err(error) => match error.problem {
            Problem::NoFiles
                if !names.iter().any(|it| has_log_prefix(it) || files::has_snapshot_prefix(it)) =>
            {
                Ok(StoredData::Empty)
            }
            // ZooKeeper creates its log directory at once, so a missing one is a missing volume.
            Problem::NoLogs { .. }
                if server.canonical_dirs().is_ok() && has_only_initial_trees(server) =>
            {
                Ok(StoredData::Empty)
            }
            Problem::NoLogs { next_zxid } if is_epoch_start(next_zxid - 1) => {
                Ok(StoredData::WithoutLogs(Position { zxid: 0, ..position(next_zxid) }))
            }
            Problem::NoLogs { next_zxid } => Ok(StoredData::WithoutLogs(position(next_zxid - 1))),
            _ => Err(error),
        },
    }
}

/// True for a server of an ensemble that has never had a client. Each election leaves a snapshot.
fn has_only_initial_trees(server: &ServerFiles) -> bool {
    const MAX_INITIAL_SNAPSHOT_BYTES: u64 = 16 << 10;
    let is_initial = |name: &String| {
        let is_small = fs::metadata(name).is_ok_and(|it| it.len() <= MAX_INITIAL_SNAPSHOT_BYTES);
        let tree = is_small.then(|| files::load_snapshot(name, server, &mut |_| {}).ok()).flatten();
        tree.is_some_and(|tree| {
            // The start of an epoch is no transaction, and the root of a new tree has none.
            tree.last_zxid() as u32 == 0
                && tree.sessions().len() == 0
                && tree.into_iter().all(|(path, node)| {
                    let stat = node.stat;
                    path == "/zookeeper/config"
                        || (stat.mzxid, stat.pzxid, stat.aversion) == (0, 0, 0)
                })
        })
    };
    server.names().iter().filter(|name| files::is_snapshot(name)).all(is_initial)
}

fn empty_state() -> SourceState {
    let mut tree = DataTree::new();
    let acl = [RawAclEntry::open()].into();
    tree.insert_node("/", DataNode { data: Some(Vec::new()), acl, stat: PersistedStat::default() });
    SourceState { tree, last_visible_zxid: 0 }
}

fn damaged(error: FileError) -> StartError {
    let text = format!("{error}; {DAMAGE_ADVICE}");
    StartError::Takeover(escape_controls(&text.replace('\n', "; ")).to_string())
}

fn refused(failure: Failure) -> StartError {
    StartError::Takeover(failure.message)
}
