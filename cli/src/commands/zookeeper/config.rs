//! `zookeeper config`: reads the files of a ZooKeeper server, and prints their equivalent.

use crate::config::members::{Members, OwnHost};
use crate::config::node_config::{NodeConfig, Purpose};
use crate::config::remarks::remarks_on_options;
use crate::config::server_config::ZkServerConfig;
use crate::exit::Failure;
use crate::output;
use clap::Args;
use std::io::{self, Write};
use std::path::PathBuf;
use zabkeeper_server::settings::Settings;
use zabkeeper_server::takeover::NativePorts;
use zabkeeper_zookeeper::zoo_cfg::{Diagnostic, Host};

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
    let invalid = |error: Diagnostic| Failure::usage(&error).with_hint(&error.to_string());
    let server = ZkServerConfig::read(&args.file).map_err(invalid)?;
    let config = &server.config;
    let mut errors =
        [config.quorum_security.as_slice(), &config.unsupported, &server.unseen_flags].concat();
    if server.may_await_takeover(None) {
        errors.extend_from_slice(&server.flag_doubts);
    }
    if !errors.is_empty() {
        return Err(Failure::usage_of_several(&errors));
    }
    let mut remarks = [
        config.remarks.as_slice(),
        &config.lost_restrictions,
        &config.ambiguous_keys,
        &server.flag_doubts,
    ]
    .concat();
    let json = node_config_json(args, &server, &mut remarks).map_err(invalid)?;
    writeln!(io::stdout(), "{}", output::escape_json(json))?;
    for remark in remarks {
        let text = output::shorten(&remark.to_string(), MAX_REMARK_BYTES);
        output::print_stderr(format_args!("{}", output::escape_controls(&text)));
    }
    Ok(())
}

fn node_config_json(
    args: &ConfigArgs,
    server: &ZkServerConfig,
    remarks: &mut Vec<Diagnostic>,
) -> Result<String, Diagnostic> {
    let ZkServerConfig { file, config, .. } = server;
    let own_id = args.id.map_or_else(|| server.own_id(), Ok)?;
    let own_host = args.host.as_ref().map_or(OwnHost::InLine, OwnHost::Given);
    let members = Members::new(config, own_id, own_host, &NativePorts::default(), file, remarks)?;
    let node = NodeConfig::new(server, &members, Purpose::Print { must_join: args.join }, remarks)?;
    let json =
        serde_json::to_string_pretty(&node).map_err(|error| file.diagnostic(error.to_string()))?;
    // The server's parser knows the remaining rules, such as that no port has two purposes.
    let settings = Settings::parse("its equivalent is invalid", &json)
        .map_err(|error| file.diagnostic(error.to_string()))?;
    remarks.extend(remarks_on_options(server, &settings)?);
    Ok(json)
}
