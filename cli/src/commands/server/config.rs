//! Combines the command line and the configuration file of a node.

use super::address::find_own_address;
use super::args::ServerArgs;
use crate::config::drop_in::{ReplacedServer, load_server_options};
use crate::exit::{Failure, OTHER_FAILURE};
use crate::output::escape_controls;
use std::path::{Path, PathBuf};
use std::time::Duration;
use zabkeeper_client::endpoint_list;
use zabkeeper_runtime_mio::config::TlsConfig;
use zabkeeper_server::settings::AdminConfig;
use zabkeeper_server::settings::{Settings, SettingsOverrides};

pub(crate) const ACLS_ARE_OFF: &str = "ACLs are off because of skipACL=yes or ZooKeeper.SkipAcl: every \
                                       client of the ZooKeeper port may read and change every znode";

/// Logs the settings of security that a look at the configuration file may not reveal.
pub(super) fn log_security(settings: &Settings, replaced: Option<&ReplacedServer>) {
    if let Some(server) = replaced {
        log::info!("Java's flags: {}", escape_controls(&server.flag_sources));
    }
    if settings.zookeeper().is_some_and(|port| port.skips_acls()) {
        log::warn!("{ACLS_ARE_OFF}");
    }
}

/// Loads the configuration. `timeout` is the maximum time to find this machine's address, if the
/// command line does not contain it.
pub(super) fn load_config(
    args: &ServerArgs,
    timeout: Duration,
) -> Result<(Settings, Option<ReplacedServer>), Failure> {
    let dir = args.data_dir.as_deref();
    if let Some(file) = &args.config {
        let mut overrides = SettingsOverrides::default();
        overrides.data_dir.clone_from(&args.data_dir);
        overrides.admin_addr.clone_from(&args.admin_addr);
        overrides.zookeeper_addr.clone_from(&args.zookeeper_addr);
        overrides.zookeeper_tls_addr.clone_from(&args.zookeeper_tls_addr);
        overrides.is_learner = args.learner;
        overrides.allows_missing_peers = args.has_gometa_flags;
        let (settings, replaced) = load_server_options(file, &overrides)?;
        let is_alone = settings.node().membership.members().len() == 1
            && settings.options().join_endpoints().is_empty();
        if args.has_gometa_flags && is_alone && replaced.is_none() {
            log::warn!("the file lists no Peer, so a node without data forms an ensemble of one");
        }
        return Ok((settings, replaced));
    }
    let join = args.join.as_deref().unwrap_or_default();
    let endpoints = endpoint_list(join)
        .map_err(|error| Failure::usage(format_args!("--join {join}: {error}")))?;
    let dir = dir.unwrap_or(Path::new("zabkeeper-data"));
    let address = match &args.address {
        Some(address) => address.clone(),
        None => find_own_address(&endpoints, dir, timeout)
            .map_err(|text| Failure::new(OTHER_FAILURE, text))?,
    };
    let settings = config_from_flags(args, &endpoints, &address, dir).map_err(Failure::usage)?;
    let settings = settings.map_options(|options| options.with_learner(args.learner));
    match tls_dir(args) {
        Some(dir) => Ok((with_tls_dir(settings, &dir).map_err(Failure::usage)?, None)),
        None => Ok((settings, None)),
    }
}

fn tls_dir(args: &ServerArgs) -> Option<PathBuf> {
    let from_environment = std::env::var_os("ZABKEEPER_TLS").filter(|dir| !dir.is_empty());
    args.tls.clone().or(from_environment.map(PathBuf::from))
}

fn with_tls_dir(settings: Settings, dir: &Path) -> Result<Settings, String> {
    if settings.has_plain_zookeeper_port() {
        return Err("--zookeeper-addr opens a port without TLS, which --tls and ZABKEEPER_TLS \
                    exclude; use --zookeeper-tls-addr, or a configuration file with the Tls.Mode \
                    require-internode"
            .to_owned());
    }
    if dir.join("node.crt").exists() {
        return Ok(settings.with_tls(TlsConfig::from_dir(dir)));
    }
    // Kubernetes mounts a certificate with these names.
    if dir.join("tls.crt").exists() {
        let [ca, cert, key] = ["ca.crt", "tls.crt", "tls.key"].map(|name| dir.join(name));
        return Ok(settings.with_tls(TlsConfig::new(ca, cert, key)));
    }
    Err(format!(
        "{} (--tls or ZABKEEPER_TLS) has no node.crt; a node needs a directory from `zabkeeper \
         certs node`, not a client's",
        dir.display()
    ))
}

/// The configuration of a node that joins an ensemble and has no configuration file.
fn config_from_flags(
    args: &ServerArgs,
    endpoints: &[String],
    address: &str,
    dir: &Path,
) -> Result<Settings, String> {
    let (host, port) = address.rsplit_once(':').ok_or("--address is HOST:PORT")?;
    let port: u16 = port.parse().map_err(|_| "--address is HOST:PORT")?;
    let port_below = |count| port.checked_sub(count).filter(|port| *port > 0);
    let (Some(election), Some(message)) = (port_below(2), port_below(1)) else {
        return Err("--address needs a port of at least 3".to_owned());
    };
    let text = serde_json::json!({
        "Host": {
            "ElectionAddr": format!("{host}:{election}"),
            "MessageAddr": format!("{host}:{message}"),
            "RequestAddr": address,
        },
        "Join": endpoints,
        "AdminAddr": args.admin_addr,
        "ZooKeeperAddr": args.zookeeper_addr,
        "ZooKeeper": args.zookeeper_tls_addr.as_ref().map(|it| serde_json::json!({"Tls": {"Addr": it}})),
    });
    let mut settings =
        Settings::parse("--address", &text.to_string()).map_err(|error| error.to_string())?;
    settings.node_mut().data_dir = std::path::absolute(dir).map_err(|error| error.to_string())?;
    Ok(settings)
}

pub(super) fn admin_config(
    args: &ServerArgs,
    settings: &Settings,
) -> Result<Option<AdminConfig>, String> {
    let server = settings.node();
    let mut config = settings.admin().cloned();
    if let Some(file) = &args.admin_token_file {
        let config = config.as_mut().ok_or("--admin-token-file needs --admin-addr or AdminAddr")?;
        config.token_file = Some(file.clone());
    }
    let message_addr =
        server.membership.members().get(&server.node).map_or("", |member| member.message_addr());
    let used_addrs = [("RequestAddr", server.request_addr.as_str()), ("MessageAddr", message_addr)];
    let addr = config.as_ref().map_or("", |config| &config.addr);
    match used_addrs.iter().find(|(_, other)| !addr.is_empty() && *other == addr) {
        Some((name, _)) => {
            Err(format!("AdminAddr and {name} are both {addr}: choose another port"))
        }
        None => Ok(config),
    }
}
