//! `zabkeeper server --check`: checks a configuration without starting the node.

use super::args::ServerArgs;
use super::config::{admin_config, load_config, log_security};
use super::listeners::{Listener, check_distinct};
use crate::config::drop_in::ReplacedServer;
use rustix::fs::{Access, access};
use std::ffi::OsStr;
use std::io;
use std::os::unix::ffi::OsStrExt;
use std::path::Path;
use std::time::Duration;
use zabkeeper_core::zab::MAX_VOTERS;
use zabkeeper_runtime_mio::config::{ClientAuth, ServerConfig, TlsConfig};
use zabkeeper_runtime_mio::storage::OpenError;
use zabkeeper_server::settings::Settings;
use zabkeeper_server::settings::{AdminConfig, ZooKeeperConfig, other_hosts_warning};
use zabkeeper_server::takeover::has_finished_data;
use zabkeeper_server::{StartError, check_data_dir};

/// Describes the configuration. Whatever prevents the start is an error, except for this machine's
/// addresses and this user's access to the data directory, because the node may run elsewhere.
pub(super) fn check_config(args: &ServerArgs) -> Result<String, String> {
    let (settings, replaced) =
        load_config(args, Duration::ZERO).map_err(|failure| failure.message)?;
    log_security(&settings, replaced.as_ref());
    let admin = admin_config(args, &settings)?;
    let Findings { mut text, mut warnings, listener_problems, data_dir } =
        check_options(&settings, admin.as_ref(), replaced.as_ref())?;
    warnings.extend(listener_problems);
    let is_usable = data_dir.is_ok();
    let is_ok = warnings.is_empty() && is_usable;
    let (Ok(mut state) | Err(mut state)) = data_dir;
    let dir = &settings.node().data_dir;
    if is_usable && replaced.is_some() && !has_finished_data(dir) {
        state = "no data yet; `zabkeeper zookeeper check` tests the takeover".to_owned();
    }
    text += &format!("data directory {} ({state})\n", dir.display());
    for warning in warnings {
        text += &format!("warning: {warning}\n");
    }
    let file = args.config.as_deref().unwrap_or(Path::new("--join"));
    let verdict = if is_ok { "in order" } else { "valid, but see the problems below" };
    Ok(format!("{}: {verdict}\n{text}", file.display()))
}

pub(crate) struct Findings {
    text: String,
    pub(crate) warnings: Vec<String>,
    pub(crate) listener_problems: Vec<String>,
    /// The state of the data directory. `Err` if this user could not start a node with it.
    pub(crate) data_dir: Result<String, String>,
}

pub(crate) fn check_options(
    settings: &Settings,
    admin: Option<&AdminConfig>,
    replaced: Option<&ReplacedServer>,
) -> Result<Findings, String> {
    let config = settings.node();
    let endpoints = settings.options().join_endpoints();
    let member = config.membership.members().get(&config.node);
    let member =
        member.ok_or_else(|| format!("{} is not among the configured members", config.node))?;
    // The ensemble assigns the id of a node that joins it.
    let id = if endpoints.is_empty() { format!(" {}", config.node) } else { String::new() };
    let mut text = format!(
        "node{id}: election {}, messages {}, requests {}\n",
        member.election_addr(),
        member.message_addr(),
        config.request_addr
    );
    if let Some(ip) = config.listen_ip {
        text += &format!("listens on {ip}\n");
    }
    if settings.options().serves_requests_everywhere() {
        text += "listens for requests on all addresses\n";
    }
    for (node, member) in config.membership.members() {
        if *node != config.node {
            let election = member.election_addr();
            let message = member.message_addr();
            text += &format!("peer {node}: election {election}, messages {message}\n");
        }
    }
    if !endpoints.is_empty() {
        let endpoints = endpoints.join(", ");
        text += &format!("joins the ensemble at {endpoints}; its id is assigned there\n");
    }
    let voters = config.membership.voters().count();
    if voters > 1 {
        let majority = voters / 2 + 1;
        text += &format!("an ensemble of {voters} nodes: serves requests while {majority} run\n");
    }
    let mut warnings = config_warnings(config, replaced);
    let listeners = Listener::all(settings, admin);
    check_distinct(&listeners)?;
    if let Some(port) = admin {
        let changes = match (port.token_file.is_some(), settings.tls().is_some()) {
            (true, false) => "with a token",
            (true, true) => "with a token, or an admin's certificate",
            (false, true) => "with an admin's certificate",
            (false, false) => "not accepted",
        };
        text += &format!("admin port {} (changes: {changes})\n", port.addr);
        if port.token_file.is_some()
            && let Err(error) = port.read_token()
        {
            warnings.push(format!("{error}; the admin port will refuse changes and backups"));
        }
    }
    if let Some(tls) = settings.tls() {
        text += &describe_tls(tls, config, admin, &mut warnings)?;
    }
    if let Some(port) = settings.zookeeper() {
        text += &describe_zookeeper_port(port).map_err(|error| error.to_string())?;
        text += &describe_zookeeper_tls(port, config, settings.tls(), &mut warnings)?;
    }
    let data_dir = data_dir_state(&config.data_dir);
    let takes_over = replaced.is_some() && !has_finished_data(&config.data_dir);
    let is_running = !takes_over && check_stored_data(settings, data_dir.is_ok(), &mut warnings)?;
    let listener_problems = listeners.iter().filter_map(|it| it.warning(is_running)).collect();
    Ok(Findings { text, warnings, listener_problems, data_dir })
}

fn describe_tls(
    tls: &TlsConfig,
    node: &ServerConfig,
    admin: Option<&AdminConfig>,
    warnings: &mut Vec<String>,
) -> Result<String, String> {
    let certificate = tls.check().map_err(|error| error.to_string())?;
    warnings.extend(certificate.expiry_warning());
    if let Some(port) = admin {
        let addrs = [port.addr.as_str(), &node.request_addr];
        warnings.extend(other_hosts_warning("the admin port", certificate.hosts(), &addrs));
    }
    Ok(format!("TLS mode {}; {certificate}\n", tls.mode()))
}

fn describe_zookeeper_port(port: &ZooKeeperConfig) -> io::Result<String> {
    let super_user = if port.super_digest_file.is_some() { "a" } else { "no" };
    let mut text = format!(
        "ZooKeeper port {} (session timeouts of {} to {} ms; {super_user} super user; four-letter \
         words: {})\n",
        port.addr.as_deref().unwrap_or("with TLS only"),
        port.min_session_millis,
        port.max_session_millis,
        port.words
    );
    port.read_super_digest()?;
    port.check_logins()?;
    if let Some(count) = port.check_sasl_users()? {
        text += &format!("SASL users of the ZooKeeper port: {count}\n");
    }
    Ok(text)
}

fn describe_zookeeper_tls(
    port: &ZooKeeperConfig,
    node: &ServerConfig,
    node_tls: Option<&TlsConfig>,
    warnings: &mut Vec<String>,
) -> Result<String, String> {
    let Some(listener) = &port.tls else { return Ok(String::new()) };
    let certificate = listener.check(node_tls).map_err(|error| error.to_string())?;
    warnings.extend(certificate.expiry_warning());
    warnings.extend(certificate.host_name_warning());
    let addrs = [listener.addr.as_str(), &node.request_addr];
    warnings.extend(other_hosts_warning("the ZooKeeper port", certificate.hosts(), &addrs));
    let client_auth = listener.client_auth;
    if client_auth != ClientAuth::Need && node_tls.is_some_and(|it| it.mode().requires_client_tls())
    {
        warnings.push(match &port.user {
            Some(user) => format!(
                "ZooKeeper's clients need no certificate to act as the user {user}, although \
                 Tls.Mode is require; to prevent this, set ZooKeeper.Tls.ClientAuth to need"
            ),
            None => "Tls.Mode is require, so ZooKeeper's clients without a certificate get no \
                     session; to serve them, set ZooKeeper.User"
                .to_owned(),
        });
    }
    Ok(format!(
        "ZooKeeper TLS listener {} (ClientAuth {client_auth}); {certificate}\n",
        listener.addr
    ))
}

/// Settings that are probably mistakes. They are not errors, because nodes may already run with
/// them.
pub(super) fn config_warnings(
    config: &ServerConfig,
    replaced: Option<&ReplacedServer>,
) -> Vec<String> {
    let mut warnings = Vec::new();
    let is_unexpanded = |name: &&OsStr| matches!(name.as_bytes().first(), Some(b'~' | b'$'));
    if let Some(name) = config.data_dir.iter().find(is_unexpanded) {
        let name = name.display();
        warnings.push(format!(
            "{name} is not expanded, so the data is in a directory with that name; write DataDir \
             as an absolute path"
        ));
    }
    let voters = match replaced {
        Some(server) => server.servers.lines.values().filter(|line| !line.is_observer).count(),
        None => config.membership.voters().count(),
    };
    if voters > MAX_VOTERS {
        warnings.push(format!(
            "the configuration lists {voters} voters, but the members can only be changed with at \
             most {MAX_VOTERS}; 3 or 5 are usually enough"
        ));
    }
    warnings
}

/// Returns true if a node uses the data directory, which then cannot be read.
fn check_stored_data(
    settings: &Settings,
    is_accessible: bool,
    warnings: &mut Vec<String>,
) -> Result<bool, String> {
    match check_data_dir(settings) {
        Ok(()) => Ok(false),
        Err(StartError::Storage(OpenError::InUse { .. })) => Ok(true),
        Err(StartError::Storage(OpenError::Io { path, source, .. }))
            if matches!(
                source.kind(),
                io::ErrorKind::PermissionDenied | io::ErrorKind::ReadOnlyFilesystem
            ) =>
        {
            if is_accessible {
                warnings.push(format!("the data was not checked: {}: {source}", path.display()));
            }
            Ok(false)
        }
        Err(error) => Err(error.to_string()),
    }
}

/// Describes the state of the data directory. `Err` if this user could not start a node with it.
fn data_dir_state(dir: &Path) -> Result<String, String> {
    match dir.try_exists() {
        Ok(true) => {
            let usable = access(dir, Access::READ_OK | Access::WRITE_OK | Access::EXEC_OK);
            let problem = |error| format!("there, but this user cannot write to it: {error}");
            return usable.map(|()| "there".to_owned()).map_err(problem);
        }
        Err(error) => return Err(format!("cannot be read: {error}")),
        Ok(false) => {}
    }
    let ancestor =
        dir.ancestors().skip(1).find(|ancestor| ancestor.exists()).unwrap_or(Path::new("."));
    match access(ancestor, Access::WRITE_OK | Access::EXEC_OK) {
        Ok(()) => Ok("not there: a start makes it, and the node begins empty".to_owned()),
        Err(error) => {
            Err(format!("not there, and cannot be created in {}: {error}", ancestor.display()))
        }
    }
}
