//! `--config zoo.cfg`: the options of a node that runs in the place of a ZooKeeper server, and the
//! addresses at which commands reach it.

use super::members::{Members, OwnHost, first_request_port};
use super::node_config::{NodeConfig, Purpose, listen_addr};
use super::remarks::remarks_on_options;
use super::server_config::{ZkLayout, ZkServerConfig, is_zoo_cfg};
use crate::exit::Failure;
use crate::files::fence::Fence;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, PoisonError};
use zabkeeper_runtime_mio::config::{ClientConfig, ServerConfig};
use zabkeeper_runtime_mio::storage::DEFAULT_HISTORY_DIR;
use zabkeeper_runtime_mio::tls::TlsConfig;
use zabkeeper_server::settings;
use zabkeeper_server::settings::{AdminConfig, TranslatedConfig};
use zabkeeper_server::settings::{Settings, SettingsOverrides};
use zabkeeper_server::takeover::{NativePorts, Reloader, ServerList, ServerPaths, founder_config};
use zabkeeper_server::tls::quorum_tls_config;
use zabkeeper_zookeeper::zoo_cfg::{Diagnostic, JavaFlags};

/// The ZooKeeper server that a node replaces.
pub(crate) struct ReplacedServer {
    pub(crate) servers: ServerList,
    pub(crate) layout: ZkLayout,
    pub(crate) zoo_cfg: PathBuf,
    pub(crate) origin: String,
    reloads_servers: bool,
    overrides: SettingsOverrides,
    /// Names each of Java's flags that the node uses, and where it comes from.
    pub(crate) flag_sources: String,
    first_request_port: u16,
}

impl ReplacedServer {
    /// `None` unless the node follows changes of the lines `server.N`.
    pub(crate) fn reloader(&self) -> Option<Reloader> {
        let overrides = self.overrides.clone();
        let accepted = Mutex::new(self.servers.clone());
        let read = move |path: &Path| {
            let mut accepted = accepted.lock().unwrap_or_else(PoisonError::into_inner);
            let (members, _) = read_addresses(path).map_err(|failure| failure.message)?;
            if members.list != *accepted {
                *accepted = load_again(path, &overrides)?.1.servers;
            }
            Ok(accepted.clone())
        };
        self.reloads_servers.then(|| Reloader::new(&self.servers, read))
    }

    pub(crate) fn paths(&self, options: &Settings) -> ServerPaths {
        ServerPaths {
            zoo_cfg: self.zoo_cfg.clone(),
            node_dir: options.node().data_dir.clone(),
            fences: Fence::new(&self.layout.data_dir, &self.layout.log_dir).files(),
            origin: self.origin.clone(),
            first_request_port: self.first_request_port,
        }
    }
}

/// The result of translating a `zoo.cfg` as far as possible.
#[derive(Default)]
pub(crate) struct Translation {
    pub(crate) node: Option<(Settings, ReplacedServer)>,
    /// The node must not start unless this is empty.
    pub(crate) errors: Vec<String>,
    /// These stop only a takeover. Later, clients rely on the node's reading of keys and flags.
    pub(crate) takeover_errors: Vec<String>,
    pub(crate) remarks: Vec<Diagnostic>,
}

impl Translation {
    /// `running` has the flags of the ZooKeeper that runs with this file.
    pub(crate) fn of(
        path: &Path,
        overrides: &SettingsOverrides,
        running: Option<&JavaFlags>,
    ) -> Self {
        let mut translation = Self::default();
        match translation.translate(path, overrides, running) {
            Ok(node) => translation.node = Some(node),
            Err(error) => translation.errors.push(error.to_string()),
        }
        translation
    }

    /// Logs the remarks, and fails if there are errors.
    fn into_node(self) -> Result<(Settings, ReplacedServer), Failure> {
        for remark in self.remarks {
            let level = if remark.is_warning() { log::Level::Warn } else { log::Level::Info };
            log::log!(level, "{}", crate::output::escape_controls(&remark.to_string()));
        }
        let node = self.node.filter(|_| self.errors.is_empty());
        node.ok_or_else(|| Failure::usage_of_several(&self.errors))
    }

    fn translate(
        &mut self,
        path: &Path,
        overrides: &SettingsOverrides,
        running: Option<&JavaFlags>,
    ) -> Result<(Settings, ReplacedServer), Box<dyn std::error::Error>> {
        let server = ZkServerConfig::read_beside(path, running)?;
        let config = &server.config;
        self.remarks.clone_from(&config.remarks);
        let errors = config.unsupported.iter().chain(&config.lost_restrictions);
        self.errors.extend(errors.chain(&server.unseen_flags).map(ToString::to_string));
        let doubts = [config.ambiguous_keys.as_slice(), &server.flag_doubts].concat();
        if !doubts.is_empty() && server.may_await_takeover(overrides.data_dir.as_deref()) {
            self.takeover_errors.extend(doubts.iter().map(ToString::to_string));
        } else {
            self.remarks.extend(doubts);
        }
        let members = read_members(&server)?;
        let node = NodeConfig::new(&server, &members, Purpose::Run, &mut self.remarks)?;
        let json = serde_json::to_string(&node)?;
        let translated = TranslatedConfig {
            source: path,
            json: &json,
            settings: server.settings.as_deref(),
            has_quorum_security: !config.quorum_security.is_empty(),
            requests_admin_server: config.http.requests_admin_server,
        };
        let mut options = translated.load(overrides)?;
        let quorum_tls = config.quorum_tls.as_ref();
        let uses_quorum_tls = quorum_tls.is_some() && options.tls().is_none();
        if let Some(quorum_tls) = quorum_tls.filter(|_| uses_quorum_tls) {
            self.errors.extend(quorum_tls.errors.iter().map(ToString::to_string));
            self.remarks.extend_from_slice(&quorum_tls.remarks);
            if let Some(tls) = quorum_tls_config(config, members.list.own_id) {
                options = options.with_tls(tls);
            }
        } else if let Some(quorum_tls) = quorum_tls.filter(|tls| tls.key_store.is_some()) {
            let text = "ssl.quorum.* is ignored, because zabkeeper.settings has Tls";
            self.remarks.push(quorum_tls.location.diagnostic(text));
        }
        options.add_zoo_cfg(config);
        self.remarks.extend(remarks_on_options(&server, &options)?);
        if !uses_quorum_tls && options.tls().is_none_or(|tls| !tls.mode().requires_node_tls()) {
            self.errors.extend(config.quorum_security.iter().map(ToString::to_string));
            if node.requires_login() {
                self.remarks.push(server.file.diagnostic(
                    "clients must log in, but as in ZooKeeper, a user of a server's machine can join \
                     as a node, and copy all data. To prevent that, require TLS between the nodes",
                ));
            }
        }
        let origin = origin_of(&server, &members);
        let (layout, zoo_cfg) = (server.layout()?, std::path::absolute(path)?);
        let (servers, reloads_servers) = (members.list, config.reloads_servers);
        let first_request_port = first_request_port(config);
        let replaced = ReplacedServer {
            servers,
            layout,
            zoo_cfg,
            origin,
            reloads_servers,
            overrides: overrides.clone(),
            flag_sources: server.flag_sources,
            first_request_port,
        };
        Ok((options, replaced))
    }
}

/// Describes a server without depending on flags or the working directory. Commands of the
/// previous release read the text too, so it must stay as it is.
pub(super) fn origin_of(server: &ZkServerConfig, members: &Members) -> String {
    let (config, own) = (&server.config, &members.own.server);
    let port =
        own.client_port.or(config.client_port).map_or("none".to_owned(), |it| it.to_string());
    format!("client port {port} and dataDir {}", config.data_dir.value)
}

/// The plain client port in the result of [`origin_of`], if the server has one.
pub(super) fn client_port_in(origin: &str) -> Option<u16> {
    origin.strip_prefix("client port ")?.split(' ').next()?.parse().ok()
}

pub(super) fn read_members(server: &ZkServerConfig) -> Result<Members, Diagnostic> {
    let own_id = server.own_id()?;
    let ZkServerConfig { config, file, .. } = server;
    // A command that only needs addresses works even if the other settings are wrong.
    let known_ports = server.layout().map_or(NativePorts::default(), |layout| {
        NativePorts::read(&layout.node_dir, first_request_port(config))
    });
    Members::new(config, own_id, OwnHost::FromOthers, &known_ports, file, &mut Vec::new())
}

/// The address at which ZooKeeper accepts clients, with TLS only if it has no other. It is known even
/// if the file cannot be translated without the flags of the running process.
pub(crate) fn read_client_addr(path: &Path) -> Option<String> {
    let server = ZkServerConfig::read(path).ok()?;
    let (config, own_id) = (&server.config, server.own_id().ok()?);
    let own = config.servers.iter().find(|line| line.id == own_id);
    let own_host = own.and_then(|line| line.client_host.as_ref());
    match own.and_then(|line| line.client_port).or(config.client_port) {
        Some(port) => Some(listen_addr(own_host.into_iter().chain(&config.client_host), port)),
        None => config.tls_of(own_id).map(|tls| listen_addr(&tls.host, tls.port)),
    }
}

/// Loads a `zoo.cfg` for a running node, by the rules of a restart.
fn load_again(
    path: &Path,
    overrides: &SettingsOverrides,
) -> Result<(Settings, ReplacedServer), String> {
    let Translation { node, errors, .. } = Translation::of(path, overrides, None);
    node.filter(|_| errors.is_empty()).ok_or_else(|| errors.join("; "))
}

/// Reads a node's configuration in either format, and logs the remarks on a `zoo.cfg`.
pub(crate) fn load_server_options(
    path: &Path,
    overrides: &SettingsOverrides,
) -> Result<(Settings, Option<ReplacedServer>), Failure> {
    if !is_zoo_cfg(path) {
        let options = Settings::load_with_overrides(path, overrides);
        return Ok((options.map_err(Failure::usage)?, None));
    }
    if overrides.is_learner {
        return Err(Failure::usage(
            "with zoo.cfg, write :observer in server.N instead of --learner",
        ));
    }
    let mut translation = Translation::of(path, overrides, None);
    translation.errors.append(&mut translation.takeover_errors);
    let (options, server) = translation.into_node()?;
    let (path, overrides) = (server.zoo_cfg.clone(), overrides.clone());
    Ok((options.with_loader(move || Ok(load_again(&path, &overrides)?.0)), Some(server)))
}

/// The configuration with which `restore` and `recover` create an ensemble, and whether its node
/// has TLS.
pub(crate) fn load_founder_config(
    path: &Path,
    overrides: &SettingsOverrides,
) -> Result<(ServerConfig, bool), Failure> {
    if !is_zoo_cfg(path) {
        let (settings, _) = load_server_options(path, overrides)?;
        return Ok((settings.node().clone(), settings.tls().is_some()));
    }
    let (options, replaced) = Translation::of(path, overrides, None).into_node()?;
    Ok((founder_config(options.node(), &replaced.servers), options.tls().is_some()))
}

/// Commands run without the flags and secrets of the node, so they read only its addresses.
fn read_addresses(path: &Path) -> Result<(Members, Option<PathBuf>), Failure> {
    let server = ZkServerConfig::read(path).map_err(Failure::usage)?;
    Ok((read_members(&server).map_err(Failure::usage)?, server.settings))
}

pub(crate) fn load_client_config(path: &Path) -> Result<ClientConfig, Failure> {
    if !is_zoo_cfg(path) {
        return ClientConfig::load(path).map_err(Failure::usage);
    }
    let (Members { own, peers, .. }, _) = read_addresses(path)?;
    let endpoints = [own].iter().chain(&peers).map(|member| member.request_addr()).collect();
    Ok(ClientConfig { endpoints, nodes_without_address: 0 })
}

pub(crate) fn load_tls_dir(path: &Path) -> Result<Option<PathBuf>, Failure> {
    let json = if is_zoo_cfg(path) { read_addresses(path)?.1 } else { Some(path.to_owned()) };
    json.map_or(Ok(None), |json| ClientConfig::find_tls_dir(&json, true).map_err(Failure::usage))
}

/// What a command knows of the node's `ssl.quorum.*`.
pub(crate) enum QuorumStores {
    Unused,
    /// The node needs stores, but neither its file nor the flags of this process name them.
    Unknown,
    Known(Box<TlsConfig>),
}

pub(crate) fn load_quorum_stores(path: &Path) -> Result<QuorumStores, Failure> {
    if !is_zoo_cfg(path) {
        return Ok(QuorumStores::Unused);
    }
    let server = ZkServerConfig::read(path).map_err(Failure::usage)?;
    if server.config.quorum_tls.is_none() || server.has_tls_setting().map_err(Failure::usage)? {
        return Ok(QuorumStores::Unused);
    }
    Ok(match quorum_tls_config(&server.config, server.own_id().map_err(Failure::usage)?) {
        Some(tls) => QuorumStores::Known(Box::new(tls)),
        None => QuorumStores::Unknown,
    })
}

pub(crate) fn load_admin_config(path: &Path) -> Result<Option<AdminConfig>, Failure> {
    if !is_zoo_cfg(path) {
        return AdminConfig::load(path).map_err(Failure::usage);
    }
    let (members, settings) = read_addresses(path)?;
    let addr = members.own.admin_addr();
    match settings {
        Some(json) => {
            AdminConfig::load_with_default_addr(&json, Some(&addr)).map_err(Failure::usage)
        }
        None => Ok(Some(AdminConfig::new(addr))),
    }
}

pub(crate) fn load_data_dir(path: &Path) -> Result<PathBuf, Failure> {
    if !is_zoo_cfg(path) {
        return Ok(Settings::load(path).map_err(Failure::usage)?.node().data_dir.clone());
    }
    let server = ZkServerConfig::read(path).map_err(Failure::usage)?;
    Ok(server.layout().map_err(Failure::usage)?.node_dir)
}

pub(crate) fn load_history_dir(path: &Path) -> Result<PathBuf, Failure> {
    if !is_zoo_cfg(path) {
        return settings::load_history_dir(path, None).map_err(Failure::usage);
    }
    let server = ZkServerConfig::read(path).map_err(Failure::usage)?;
    let node_dir = server.layout().map_err(Failure::usage)?.node_dir;
    match &server.settings {
        Some(json) => settings::load_history_dir(json, Some(&node_dir)).map_err(Failure::usage),
        None => Ok(node_dir.join(DEFAULT_HISTORY_DIR)),
    }
}
