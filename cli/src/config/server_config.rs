//! Reads the configuration of a ZooKeeper server: `zoo.cfg`, the files that it names, and Java's
//! flags.

use crate::exit::Failure;
use serde_json::Value;
use std::fs::File;
use std::io::{self, Read};
use std::path::{Path, PathBuf};
use std::{env, fmt};
use zabkeeper_zookeeper::zoo_cfg::{
    DYNAMIC_FILE_KEY, Diagnostic, JavaFlags, Location, Properties, Property, Server, ZooConfig,
    parse_myid,
};

/// Prevents an endless read if a path is wrong, such as `/dev/zero`.
const MAX_FILE_BYTES: u64 = 1 << 20;

/// In the order in which `zkServer.sh` passes them to Java.
const FLAG_VARIABLES: [&str; 2] = ["SERVER_JVMFLAGS", "JVMFLAGS"];
/// Where the start scripts of Apache, Debian and Kafka, and Java itself, find further flags.
const FLAG_SCRIPTS: [&str; 3] = ["java.env", "zookeeper-env.sh", "environment"];
const OTHER_FLAG_VARIABLES: [&str; 5] =
    ["JAVA_OPTS", "KAFKA_OPTS", "EXTRA_ARGS", "JAVA_TOOL_OPTIONS", "JDK_JAVA_OPTIONS"];

/// The node's directory lies in `dataDir`, so that it uses the same disk but none of the files.
pub(super) const NODE_DIR: &str = "zabkeeper";

pub(crate) struct ZkServerConfig {
    pub(crate) file: Location,
    pub(crate) config: ZooConfig,
    pub(super) flags: JavaFlags,
    /// Flags that ZooKeeper probably gets, but that [`Self::flags`] lacks.
    pub(crate) unseen_flags: Vec<Diagnostic>,
    /// The file of `zabkeeper.settings`.
    pub(super) settings: Option<PathBuf>,
}

/// Where a server keeps its files, and what it needs to load them.
pub(crate) struct ZkLayout {
    pub(crate) data_dir: PathBuf,
    /// `dataLogDir`, or else `dataDir`.
    pub(crate) log_dir: PathBuf,
    pub(crate) node_dir: PathBuf,
    pub(crate) server_id: u32,
    /// Empty for a standalone server.
    pub(crate) servers: Vec<Server>,
    pub(crate) max_buffer_bytes: Option<u64>,
    pub(crate) has_extended_types: bool,
}

impl ZkServerConfig {
    /// Fails only if a value is invalid. The caller judges the unsupported keys.
    pub(crate) fn read(path: &Path) -> Result<Self, Diagnostic> {
        let mut main = read_properties(path)?;
        let mut remarks = Vec::new();
        let key = main.get(DYNAMIC_FILE_KEY).filter(|property| !property.value.is_empty());
        let dynamic = key.map(|key| read_dynamic_file(key, path, &mut remarks)).transpose()?;
        let mut flags = JavaFlags::default();
        for name in FLAG_VARIABLES {
            flags.add(name, &env::var_os(name).unwrap_or_default().to_string_lossy());
        }
        flags.apply_to(&mut main);
        let unseen_flags = find_unseen_flags(&flags, &main, path);
        let mut config = ZooConfig::with_unsupported_keys(main, dynamic)?;
        config.remarks.splice(..0, remarks);
        let settings = config.settings_file.as_ref().map(|it| path.with_file_name("").join(it));
        Ok(Self { file: location_of(path), config, flags, unseen_flags, settings })
    }

    pub(crate) fn read_layout(path: &Path) -> Result<ZkLayout, Failure> {
        Self::read(path).and_then(|server| server.layout()).map_err(Failure::usage)
    }

    pub(crate) fn own_id(&self) -> Result<u32, Diagnostic> {
        match self.config.servers.as_slice() {
            [] => Ok(1),
            [only] => Ok(only.id),
            _ => read_myid(&self.config.data_dir),
        }
    }

    pub(super) fn layout(&self) -> Result<ZkLayout, Diagnostic> {
        let config = &self.config;
        let data_dir = absolute_path(&config.data_dir)?;
        let node_dir = self.settings.as_deref().map(read_data_dir_setting).transpose()?.flatten();
        Ok(ZkLayout {
            log_dir: absolute_path(config.log_dir.as_ref().unwrap_or(&config.data_dir))?,
            node_dir: node_dir.unwrap_or_else(|| data_dir.join(NODE_DIR)),
            data_dir,
            server_id: self.own_id()?,
            servers: config.servers.clone(),
            max_buffer_bytes: self.flags.max_buffer_bytes()?,
            has_extended_types: config.has_extended_types,
        })
    }
}

/// True if `--config` names ZooKeeper's configuration instead of JSON.
pub(crate) fn is_zoo_cfg(path: &Path) -> bool {
    let is_json = |bytes: Vec<u8>| bytes.into_iter().find(u8::is_ascii_graphic) == Some(b'{');
    // A pipe can be read only once.
    path.extension().is_some_and(|it| it == "cfg" || it == "conf" || it == "properties")
        && path.is_file()
        && read_file(path).is_ok_and(|bytes| !is_json(bytes))
}

fn find_unseen_flags(flags: &JavaFlags, main: &Properties, zoo_cfg: &Path) -> Vec<Diagnostic> {
    let mut unseen = Vec::new();
    for name in OTHER_FLAG_VARIABLES {
        let text = env::var_os(name).unwrap_or_default();
        unseen.extend(flags.find_unseen(main, name, text.as_encoded_bytes()));
    }
    let variables: Vec<_> = FLAG_VARIABLES.iter().filter_map(env::var_os).collect();
    // An empty variable states that ZooKeeper runs without flags.
    if !variables.is_empty() && variables.iter().all(|text| text.is_empty()) {
        return unseen;
    }
    for script in FLAG_SCRIPTS.map(|name| zoo_cfg.with_file_name(name)) {
        match read_file(&script) {
            Ok(text) => unseen.extend(flags.find_unseen(main, &script.to_string_lossy(), &text)),
            Err(_) if !script.is_file() => {}
            // systemd reads such a file as root, and passes the variables on.
            Err(_) if !variables.is_empty() => {}
            Err(error) => unseen.push(file_error(
                &script,
                format_args!("{error}; pass its flags in the variable SERVER_JVMFLAGS"),
            )),
        }
    }
    unseen
}

/// The other fields are checked when the node's options are loaded.
fn read_data_dir_setting(path: &Path) -> Result<Option<PathBuf>, Diagnostic> {
    let bytes = read_file(path).map_err(|error| file_error(path, error))?;
    let text = bytes.strip_prefix("\u{feff}".as_bytes()).unwrap_or(&bytes);
    let json: Value = serde_json::from_slice(text).map_err(|error| file_error(path, error))?;
    let mut fields = json.as_object().into_iter().flatten();
    let dir = fields.find(|(name, _)| name.eq_ignore_ascii_case("DataDir"));
    let dir = dir.and_then(|(_, dir)| dir.as_str()).map(|dir| path.with_file_name("").join(dir));
    dir.map(std::path::absolute).transpose().map_err(|error| file_error(path, error))
}

/// ZooKeeper's relative paths begin at the current directory, and the node's at its configuration.
pub(super) fn absolute_path(property: &Property) -> Result<PathBuf, Diagnostic> {
    std::path::absolute(&property.value)
        .map_err(|error| property.location.diagnostic(format!("{error}; make the path absolute")))
}

pub(super) fn file_error(path: &Path, error: impl fmt::Display) -> Diagnostic {
    location_of(path).diagnostic(error.to_string())
}

pub(crate) fn read_properties(path: &Path) -> Result<Properties, Diagnostic> {
    let bytes = read_file(path).map_err(|error| file_error(path, error))?;
    Properties::parse(&path.display().to_string(), &bytes)
}

/// ZooKeeper writes an absolute path into `zoo.cfg`. If both files were copied from another
/// machine, the dynamic file is next to the copy instead.
fn read_dynamic_file(
    key: &Property,
    main_file: &Path,
    remarks: &mut Vec<Diagnostic>,
) -> Result<Properties, Diagnostic> {
    let path = Path::new(&key.value);
    if !matches!(path.try_exists(), Ok(false)) {
        return read_properties(path);
    }
    let sibling =
        main_file.with_file_name(key.value.rsplit(['/', '\\']).next().unwrap_or_default());
    if !sibling.is_file() {
        let text = format!("{} does not exist; copy it next to this file", key.value);
        return Err(key.location.diagnostic(text));
    }
    let text = format!("{} does not exist, so {} was read", key.value, sibling.display());
    remarks.push(key.location.diagnostic(text));
    read_properties(&sibling)
}

fn read_myid(data_dir: &Property) -> Result<u32, Diagnostic> {
    let path = Path::new(&data_dir.value).join("myid");
    let bytes = read_file(&path).map_err(|error| {
        let text = format!(
            "cannot read {}: {error}; it must have the N of this server's line server.N, unless \
             `zookeeper config` gets --id",
            path.display()
        );
        data_dir.location.diagnostic(text)
    })?;
    parse_myid(&path.display().to_string(), &bytes)
}

pub(crate) fn read_file(path: &Path) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    if File::open(path)?.take(MAX_FILE_BYTES + 1).read_to_end(&mut bytes)? as u64 > MAX_FILE_BYTES {
        return Err(io::Error::other(format!("it has more than {MAX_FILE_BYTES} bytes")));
    }
    Ok(bytes)
}

fn location_of(path: &Path) -> Location {
    Location::file(&path.display().to_string())
}
