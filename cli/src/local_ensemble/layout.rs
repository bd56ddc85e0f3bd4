//! Directories and configuration files of a local ensemble.

use super::ports::{
    DEFAULT_BASE_PORT, NodePorts, ZooKeeperPorts, find_free_ports, node_ports, reserve_ports,
};
use super::setting::{self, Setting};
use super::tls::{LocalAuthority, TlsDirs};
use crate::exit::{Failure, OTHER_FAILURE};
use crate::output::pluralize;
use std::fs::{self, File, TryLockError};
use std::io::{self, Write};
use std::net::TcpListener;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use tempfile::TempDir;
use zabkeeper_client::Tls;
use zabkeeper_runtime_mio::text;
use zabkeeper_server::settings::Settings;

/// The files and the client address of a node.
#[derive(Clone, Debug)]
pub(crate) struct NodeSpec {
    pub(crate) name: String,
    pub(crate) endpoint: String,
    pub(crate) admin_addr: String,
    pub(crate) zookeeper_addr: String,
    /// True if all ports require TLS, including the ZooKeeper port.
    pub(crate) has_tls: bool,
    pub(crate) config_file: PathBuf,
    pub(crate) data_dir: PathBuf,
    pub(crate) log_file: PathBuf,
}

impl NodeSpec {
    /// The option of `server` for [`Self::zookeeper_addr`], which may differ in each run.
    pub(crate) const fn zookeeper_option(&self) -> &'static str {
        if self.has_tls { "--zookeeper-tls-addr" } else { "--zookeeper-addr" }
    }
}

/// The files and addresses of all nodes. Their ports and directory are reserved while this value
/// exists.
#[derive(Debug)]
pub(crate) struct EnsembleLayout {
    pub(crate) dir: PathBuf,
    pub(crate) specs: Vec<NodeSpec>,
    /// True if the ensemble has formed in an earlier run.
    pub(crate) has_formed: bool,
    /// `None` if the nodes use plain text.
    pub(crate) tls_dirs: Option<TlsDirs>,
    admin_tls: Option<Tls>,
    pub(crate) base_port: u16,
    /// A temporary directory, which is removed when this value is dropped.
    pub(crate) temp_dir: Option<TempDir>,
    /// Listens on the base port, so that no second `dev` can use the same ports.
    _port_lock: TcpListener,
    _zookeeper_ports: ZooKeeperPorts,
    /// The locked directory, so that no second `dev` can write to it.
    _dir_lock: File,
}

/// What the user has chosen. The default is a temporary ensemble of three nodes.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct LayoutOptions<'a> {
    pub(crate) nodes: Option<u8>,
    pub(crate) data_dir: Option<&'a Path>,
    pub(crate) base_port: Option<u16>,
    pub(crate) settings: &'a [Setting],
    /// True to require TLS. An existing ensemble with TLS keeps it in any case.
    pub(crate) tls: bool,
    /// True if the first node gets ZooKeeper's default port, provided that it is free, and that
    /// the ensemble has no TLS.
    pub(crate) wants_default_zookeeper_port: bool,
    pub(crate) records_history: bool,
}

impl EnsembleLayout {
    /// Like [`Self::open`], for an ensemble in plain text.
    #[cfg(test)]
    fn prepare(
        nodes: Option<u8>,
        data_dir: Option<&Path>,
        base_port: Option<u16>,
        settings: &[Setting],
    ) -> Result<Self, Failure> {
        Self::open(&LayoutOptions { nodes, data_dir, base_port, settings, ..Default::default() })
    }

    /// Finds or creates the files of the nodes. Fails if there are settings for an existing
    /// ensemble.
    pub(crate) fn open(options: &LayoutOptions<'_>) -> Result<Self, Failure> {
        let LayoutOptions { nodes, data_dir, base_port, .. } = *options;
        let (dir, temp_dir) = create_dir(data_dir)?;
        let dir_lock = lock_dir(&dir)?;
        let stored = load_metadata(&dir)?;
        let (base, nodes, port_lock) = match stored {
            Some(stored) => {
                stored.check_options(&dir, options)?;
                let port_lock = reserve_ports(stored.base_port, stored.nodes, "--data-dir")?;
                (stored.base_port, stored.nodes, port_lock)
            }
            None => {
                let nodes = nodes.unwrap_or(3);
                let (base, port_lock) = match base_port {
                    Some(base) => (base, reserve_ports(base, nodes, "--base-port")?),
                    None => find_free_ports(nodes)?,
                };
                (base, nodes, port_lock)
            }
        };
        let tls = stored.map_or(options.tls, |stored| stored.tls);
        let wants_default = options.wants_default_zookeeper_port && !tls;
        let zookeeper_ports = ZooKeeperPorts::choose(base, nodes, wants_default)
            .map_err(|error| io_failure("find a port for ZooKeeper's clients", &error))?;
        let to_spec = |(node, port): (u8, &u16)| node_spec(&dir, base, node, *port, tls);
        let specs: Vec<_> = (1..).zip(&zookeeper_ports.ports).map(to_spec).collect();
        if stored.is_none() {
            let metadata = EnsembleMetadata { base_port: base, nodes, has_formed: false, tls };
            write_configs(&dir, &specs, metadata, options)?;
        }
        let tls_dirs = tls.then(|| TlsDirs::new(&dir));
        let admin_tls = tls_dirs.as_ref().map(|dirs| Tls::from_dir(&dirs.admin));
        Ok(Self {
            dir,
            specs,
            has_formed: stored.is_some_and(|stored| stored.has_formed),
            tls_dirs,
            admin_tls: admin_tls.transpose().map_err(Failure::usage)?,
            base_port: base,
            temp_dir,
            _port_lock: port_lock,
            _zookeeper_ports: zookeeper_ports,
            _dir_lock: dir_lock,
        })
    }

    /// Records that the ensemble has formed. Errors are ignored: their only consequence is that the
    /// next start needs all nodes, as for a new ensemble.
    pub(crate) fn record_formed(&self) {
        let nodes = u8::try_from(self.specs.len()).unwrap_or(u8::MAX);
        let tls = self.tls_dirs.is_some();
        let metadata = EnsembleMetadata { base_port: self.base_port, nodes, has_formed: true, tls };
        let _ = store_metadata(&self.dir, metadata);
    }

    /// True if commands without `--endpoints` use these nodes.
    pub(crate) fn uses_default_ports(&self) -> bool {
        self.base_port == DEFAULT_BASE_PORT
    }

    /// The client addresses of all nodes, in the format of `--endpoints`.
    pub(crate) fn endpoints(&self) -> String {
        let all: Vec<_> = self.specs.iter().map(|spec| spec.endpoint.as_str()).collect();
        all.join(",")
    }

    /// The connect string for ZooKeeper's clients.
    pub(crate) fn zookeeper_hosts(&self) -> String {
        let all: Vec<_> = self.specs.iter().map(|spec| spec.zookeeper_addr.as_str()).collect();
        all.join(",")
    }

    /// The TLS settings of `admin`, if the nodes use TLS.
    pub(crate) fn tls(&self) -> Option<Tls> {
        self.admin_tls.clone()
    }
}

/// What a directory records about its ensemble.
#[derive(Clone, Copy)]
struct EnsembleMetadata {
    base_port: u16,
    nodes: u8,
    has_formed: bool,
    tls: bool,
}

impl EnsembleMetadata {
    /// Refuses options that would change the existing ensemble in `dir`.
    fn check_options(self, dir: &Path, options: &LayoutOptions<'_>) -> Result<(), Failure> {
        let LayoutOptions { nodes, base_port, settings, tls, .. } = *options;
        let dir = dir.display();
        if tls && !self.tls {
            return Err(Failure::usage(format_args!(
                "{dir} holds an ensemble without TLS; leave out --tls, or choose another --data-dir"
            )));
        }
        if nodes.is_some_and(|nodes| nodes != self.nodes)
            || base_port.is_some_and(|port| port != self.base_port)
        {
            return Err(Failure::usage(format_args!(
                "{dir} holds an ensemble of {} at base port {}; \
                 leave out --nodes and --base-port, or choose another --data-dir",
                pluralize(self.nodes, "node"),
                self.base_port
            )));
        }
        if !settings.is_empty() {
            return Err(Failure::usage(format_args!(
                "{dir} holds an ensemble already, whose settings stand in n1.json and so on; \
                 leave out --set, or choose another --data-dir"
            )));
        }
        Ok(())
    }
}

/// Writes the configuration files and the metadata of a new ensemble.
fn write_configs(
    dir: &Path,
    specs: &[NodeSpec],
    metadata: EnsembleMetadata,
    options: &LayoutOptions<'_>,
) -> Result<(), Failure> {
    let authority = metadata.tls.then(|| LocalAuthority::open(dir)).transpose()?;
    let texts = render_configs(metadata, specs, options, authority.as_ref());
    // Check all configurations before the first file is written, so that an invalid setting leaves
    // no incomplete ensemble.
    for (spec, text) in specs.iter().zip(&texts) {
        let file = format!("{}.json", spec.name);
        Settings::parse(&file, text).map_err(Failure::usage)?;
    }
    // Do not overwrite files that somebody else has written. Files with the same content come from
    // an interrupted first start, and can be replaced.
    for (spec, text) in specs.iter().zip(&texts) {
        if fs::read(&spec.config_file).is_ok_and(|existing| existing != text.as_bytes()) {
            return Err(Failure::usage(format_args!(
                "{} exists already; delete it if it is not needed, or choose another --data-dir",
                spec.config_file.display()
            )));
        }
    }
    if let Some(authority) = authority {
        authority.write()?;
    }
    let write_error =
        |error| io_failure(&format!("write the configuration to {}", dir.display()), &error);
    for (spec, text) in specs.iter().zip(texts) {
        fs::write(&spec.config_file, text).map_err(write_error)?;
    }
    store_metadata(dir, metadata).map_err(write_error)
}

fn create_dir(data_dir: Option<&Path>) -> Result<(PathBuf, Option<TempDir>), Failure> {
    let Some(dir) = data_dir else {
        let created = tempfile::Builder::new().prefix("zabkeeper-dev-").tempdir();
        let temp_dir = created.map_err(|error| io_failure("make a temporary directory", &error))?;
        return Ok((temp_dir.path().to_owned(), Some(temp_dir)));
    };
    let mut builder = fs::DirBuilder::new();
    let created = builder.recursive(true).mode(0o700).create(dir);
    let created = created.and_then(|()| fs::canonicalize(dir));
    let dir = created.map_err(|error| io_failure(&format!("make {}", dir.display()), &error))?;
    Ok((dir, None))
}

/// Locks the directory until the returned file is closed. On file systems without locks, the
/// directory remains unlocked.
fn lock_dir(dir: &Path) -> Result<File, Failure> {
    let file =
        File::open(dir).map_err(|error| io_failure(&format!("open {}", dir.display()), &error))?;
    match file.try_lock() {
        Err(TryLockError::WouldBlock) => Err(Failure::new(
            OTHER_FAILURE,
            format_args!(
                "another `zabkeeper dev` uses {}; stop it, or choose another --data-dir",
                dir.display()
            ),
        )),
        Ok(()) | Err(TryLockError::Error(_)) => Ok(file),
    }
}

fn metadata_path(dir: &Path) -> PathBuf {
    dir.join("dev.json")
}

fn load_metadata(dir: &Path) -> Result<Option<EnsembleMetadata>, Failure> {
    let file = metadata_path(dir);
    let bytes = match fs::read(&file) {
        Ok(bytes) => bytes,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        Err(error) => return Err(io_failure(&format!("read {}", file.display()), &error)),
    };
    match parse_metadata(&bytes) {
        Some(metadata) => Ok(Some(metadata)),
        None => Err(Failure::usage(format_args!(
            "{} cannot be understood; it should be like {{\"base_port\": 4210, \"nodes\": 3}}",
            file.display()
        ))),
    }
}

fn parse_metadata(bytes: &[u8]) -> Option<EnsembleMetadata> {
    let json: serde_json::Value = serde_json::from_str(&text::decode(bytes).ok()?).ok()?;
    let base_port = json.get("base_port")?.as_u64()?.try_into().ok()?;
    let nodes = json.get("nodes")?.as_u64()?.try_into().ok()?;
    // Earlier releases did not record this, so assume that the ensemble has formed.
    let has_formed = json.get("formed").and_then(serde_json::Value::as_bool).unwrap_or(true);
    let tls = json.get("tls").map_or(Some(false), serde_json::Value::as_bool)?;
    let is_valid = (1..=65_400).contains(&base_port) && (1..=7).contains(&nodes);
    is_valid.then_some(EnsembleMetadata { base_port, nodes, has_formed, tls })
}

fn node_spec(dir: &Path, base: u16, node: u8, zookeeper_port: u16, has_tls: bool) -> NodeSpec {
    let name = format!("n{node}");
    let NodePorts { request_port: request, admin_port: admin, .. } = node_ports(base, node);
    NodeSpec {
        endpoint: format!("127.0.0.1:{request}"),
        admin_addr: format!("127.0.0.1:{admin}"),
        zookeeper_addr: format!("127.0.0.1:{zookeeper_port}"),
        has_tls,
        config_file: dir.join(format!("{name}.json")),
        data_dir: dir.join(&name),
        log_file: dir.join(format!("{name}.log")),
        name,
    }
}

/// The configuration files of all nodes. The path of the data directory is relative, so that the
/// directory can be moved.
fn render_configs(
    metadata: EnsembleMetadata,
    specs: &[NodeSpec],
    options: &LayoutOptions<'_>,
    authority: Option<&LocalAuthority>,
) -> Vec<String> {
    let EnsembleMetadata { base_port: base, nodes, .. } = metadata;
    let address = |node: u8| {
        let NodePorts {
            election_port: election, message_port: message, request_port: request, ..
        } = node_ports(base, node);
        serde_json::json!({
            "Id": node,
            "ElectionAddr": format!("127.0.0.1:{election}"),
            "MessageAddr": format!("127.0.0.1:{message}"),
            "RequestAddr": format!("127.0.0.1:{request}"),
        })
    };
    let render = |(node, spec): (u8, &NodeSpec)| {
        let peers: Vec<_> = (1..=nodes).filter(|&n| n != node).map(address).collect();
        let mut config = serde_json::json!({
            "Host": address(node),
            "Peer": peers,
            "DataDir": spec.name,
            "AdminAddr": spec.admin_addr,
            "AdminKeyApi": true,
        });
        config["ZooKeeper"] = serde_json::json!({"Words": ["*"]});
        if options.records_history {
            config["History"] = serde_json::json!({"Hours": 24});
        }
        if let Some(authority) = authority {
            config["Tls"] = authority.config_section();
            config["ZooKeeper"]["Tls"] = serde_json::json!({"Addr": spec.zookeeper_addr});
        } else {
            config["ZooKeeperAddr"] = spec.zookeeper_addr.as_str().into();
        }
        if let Some(config) = config.as_object_mut() {
            setting::apply_settings(options.settings, config);
        }
        format!("{config:#}\n")
    };
    (1..).zip(specs).map(render).collect()
}

/// Writes the file that [`load_metadata`] reads. Its existence marks the configuration files as
/// complete.
fn store_metadata(dir: &Path, metadata: EnsembleMetadata) -> io::Result<()> {
    let EnsembleMetadata { base_port, nodes, has_formed, tls } = metadata;
    let mut json =
        serde_json::json!({"base_port": base_port, "nodes": nodes, "formed": has_formed});
    if tls {
        json["tls"] = true.into();
    }
    // Replace the file in one step, so that it is complete even after a crash.
    let new = metadata_path(dir).with_extension("new");
    let mut file = File::create(&new)?;
    writeln!(file, "{json}")?;
    file.sync_all()?;
    fs::rename(new, metadata_path(dir))
}

fn io_failure(action: &str, error: &io::Error) -> Failure {
    Failure::new(OTHER_FAILURE, format_args!("cannot {action}: {error}"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use zabkeeper_runtime_mio::config::ServerConfig;

    /// Parallel tests could take an automatically chosen block while its ensemble is stopped.
    const UNCONTENDED_BASE_PORT: u16 = 26_000;

    #[test]
    fn default_base_port_yields_the_default_client_endpoints() {
        let specs: Vec<_> = (1..=3)
            .map(|node| node_spec(Path::new("/d"), DEFAULT_BASE_PORT, node, 0, false).endpoint)
            .collect();
        assert_eq!(specs.join(","), crate::options::DEFAULT_ENDPOINTS);
    }

    #[test]
    fn ensembles_get_different_ports_and_keep_them() {
        let dir = tempfile::tempdir().unwrap();
        let first =
            EnsembleLayout::prepare(Some(2), Some(dir.path()), Some(UNCONTENDED_BASE_PORT), &[])
                .unwrap();
        let other = EnsembleLayout::prepare(None, None, None, &[]).unwrap();
        assert_eq!(other.specs.len(), 3);
        assert_ne!(first.endpoints(), other.endpoints());
        let configs: Vec<_> =
            other.specs.iter().map(|spec| ServerConfig::load(&spec.config_file).unwrap()).collect();
        assert!(configs.iter().all(|c| c.membership == configs[0].membership));
        let text = fs::read_to_string(&other.specs[0].config_file).unwrap();
        let dir_of_other = other.dir.to_str().unwrap();
        assert!(!text.contains(dir_of_other), "the file contains the directory: {text}");

        let busy = EnsembleLayout::prepare(None, Some(dir.path()), None, &[]).unwrap_err();
        assert!(busy.message.contains("another `zabkeeper dev`"), "{}", busy.message);
        let endpoints = first.endpoints();
        drop(first);
        let error = EnsembleLayout::prepare(Some(3), Some(dir.path()), None, &[]).unwrap_err();
        assert!(error.message.contains("an ensemble of 2 nodes"), "{}", error.message);
        let reopened = EnsembleLayout::prepare(None, Some(dir.path()), None, &[]).unwrap();
        assert_eq!(reopened.endpoints(), endpoints);
    }

    #[test]
    fn settings_are_validated_and_apply_only_to_new_ensembles() {
        let dir = tempfile::tempdir().unwrap();
        let prepare = |text: &str| {
            let settings = [setting::parse_setting(text).unwrap()];
            EnsembleLayout::prepare(Some(1), Some(dir.path()), None, &settings)
        };
        let error = prepare("Timeouts.PingMs=700").unwrap_err();
        assert!(error.message.contains("at most half of SyncMs"), "{}", error.message);
        let unknown = prepare("Limits.Retain=1").unwrap_err();
        assert!(unknown.message.contains("Retain"), "{}", unknown.message);
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 0, "a refused start left files");
        let layout = prepare("Timeouts.PingMs=70").unwrap();
        let config = ServerConfig::load(&layout.specs[0].config_file).unwrap();
        assert_eq!(config.core.timeouts.ping.get(), 70_000);
        drop(layout);
        let error = prepare("Timeouts.PingMs=70").unwrap_err();
        assert!(error.message.contains("leave out --set"), "{}", error.message);
    }

    #[test]
    fn existing_config_files_are_not_overwritten() {
        let dir = tempfile::tempdir().unwrap();
        let user_file = dir.path().join("n2.json");
        fs::write(&user_file, "{}").unwrap();
        let base_port = Some(UNCONTENDED_BASE_PORT + 100);
        let prepare = || EnsembleLayout::prepare(None, Some(dir.path()), base_port, &[]);
        let refused = prepare().unwrap_err();
        assert!(refused.message.contains("n2.json exists already"), "{}", refused.message);
        assert_eq!(fs::read_to_string(&user_file).unwrap(), "{}");
        fs::remove_file(&user_file).unwrap();
        assert!(!prepare().unwrap().has_formed);
        let reopened = prepare().unwrap();
        assert!(!reopened.has_formed, "no write has succeeded yet");
        reopened.record_formed();
        drop(reopened);
        assert!(prepare().unwrap().has_formed);
    }

    #[test]
    fn a_temporary_directory_is_removed_with_the_layout() {
        let layout = EnsembleLayout::prepare(Some(1), None, None, &[]).unwrap();
        let dir = layout.dir.clone();
        assert!(dir.join("n1.json").exists());
        drop(layout);
        assert!(!dir.exists());
    }
}
