//! `zookeeper config`: reads the files of a ZooKeeper server, and prints their equivalent.

use super::members::Members;
use super::node_config::NodeConfig;
use crate::exit::Failure;
use crate::output;
use clap::Args;
use std::fs::File;
use std::io::{self, Read, Write};
use std::path::{Path, PathBuf};
use zabkeeper_runtime_mio::config::ServerOptions;
use zabkeeper_runtime_mio::text::confusable_hint;
use zabkeeper_zookeeper::zoo_cfg::{
    DYNAMIC_FILE_KEY, Diagnostic, Host, Location, Properties, Property, ZooConfig, parse_myid,
};

/// Prevents an endless read if a path is wrong, such as `/dev/zero`.
const MAX_FILE_BYTES: u64 = 1 << 20;

/// A remark can list all keys of a file.
const MAX_REMARK_BYTES: usize = 4 << 10;

/// The arguments of `zookeeper config`.
#[derive(Args, Debug)]
#[command(after_help = "\
The configuration goes to stdout. Remarks, such as the keys that were ignored, go to stderr.

Examples:
  zabkeeper zookeeper config zoo.cfg > zabkeeper.json
  zabkeeper zookeeper config zoo.cfg --id 2          # for another server, or without myid
  zabkeeper zookeeper config zoo.cfg --join          # for a node of a running ensemble")]
pub(super) struct ConfigArgs {
    /// ZooKeeper's configuration file
    #[arg(value_name = "ZOO_CFG")]
    file: PathBuf,
    /// The N of this server's line server.N [default: the number in dataDir/myid]
    #[arg(long, value_name = "N")]
    id: Option<u32>,
    /// The name or IP address at which others reach this machine [default: the host in its line]
    #[arg(long)]
    host: Option<Host>,
    /// Join the running ensemble of the other servers, instead of forming a new one with them
    #[arg(long)]
    join: bool,
}

pub(super) fn run(args: &ConfigArgs) -> Result<(), Failure> {
    let mut remarks = Vec::new();
    let json = convert(args, &mut remarks).map_err(|mut errors| {
        let last = errors.pop().map(|error| error.to_string()).unwrap_or_default();
        for error in errors {
            Failure::usage(error).report();
        }
        Failure::usage(format_args!("{last}{}", confusable_hint(&last)))
    })?;
    writeln!(io::stdout(), "{}", output::escape_json(json))?;
    for remark in remarks {
        let text = output::shorten(&remark.to_string(), MAX_REMARK_BYTES);
        output::print_stderr(format_args!("{}", output::escape_controls(&text)));
    }
    Ok(())
}

fn convert(args: &ConfigArgs, remarks: &mut Vec<Diagnostic>) -> Result<String, Vec<Diagnostic>> {
    let main = read_properties(&args.file).map_err(|error| vec![error])?;
    let dynamic = match main.get(DYNAMIC_FILE_KEY).filter(|property| !property.value.is_empty()) {
        Some(key) => Some(read_dynamic_file(key, &args.file, remarks).map_err(|it| vec![it])?),
        None => None,
    };
    let config = ZooConfig::new(main, dynamic)?;
    remarks.extend_from_slice(&config.remarks);
    node_config_json(args, &config, remarks).map_err(|error| vec![error])
}

fn node_config_json(
    args: &ConfigArgs,
    config: &ZooConfig,
    remarks: &mut Vec<Diagnostic>,
) -> Result<String, Diagnostic> {
    let file = location_of(&args.file);
    let own_id = match (args.id, config.servers.as_slice()) {
        (Some(id), _) => id,
        (None, []) => 1,
        (None, [only]) => only.id,
        (None, _) => read_myid(&config.data_dir)?,
    };
    let members = Members::new(config, own_id, args.host.as_ref(), &file, remarks)?;
    let node = NodeConfig::new(config, &members, args.join, &file, remarks)?;
    let json =
        serde_json::to_string_pretty(&node).map_err(|error| file.diagnostic(error.to_string()))?;
    // The server's parser knows the remaining rules, such as that no port has two purposes.
    ServerOptions::parse("its equivalent is invalid", &json)
        .map_err(|error| file.diagnostic(error.to_string()))?;
    Ok(json)
}

pub(super) fn read_properties(path: &Path) -> Result<Properties, Diagnostic> {
    let bytes = read_file(path).map_err(|error| location_of(path).diagnostic(error.to_string()))?;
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
        let text = format!("cannot read {}: {error}; choose a server with --id", path.display());
        data_dir.location.diagnostic(text)
    })?;
    parse_myid(&path.display().to_string(), &bytes)
}

pub(super) fn read_file(path: &Path) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    if File::open(path)?.take(MAX_FILE_BYTES + 1).read_to_end(&mut bytes)? as u64 > MAX_FILE_BYTES {
        return Err(io::Error::other(format!("it has more than {MAX_FILE_BYTES} bytes")));
    }
    Ok(bytes)
}

fn location_of(path: &Path) -> Location {
    Location::file(&path.display().to_string())
}
