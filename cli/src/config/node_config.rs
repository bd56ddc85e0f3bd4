//! The configuration file of a node that replaces a ZooKeeper server.

use super::credentials::{LoginFields, TlsFields};
use super::members::{Member, Members};
use super::server_config::{NODE_DIR, ZkServerConfig, absolute_path};
use serde::Serialize;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::path::{Path, PathBuf};
use zabkeeper_tree::api::MAX_LARGE_VALUE_BYTES;
use zabkeeper_tree::store::MAX_VALUE_BYTES;
use zabkeeper_zookeeper::zoo_cfg::{
    Diagnostic, Host, HttpPort, Location, Property, Server, TlsPort, ZooConfig,
};

const DEFAULT_CLIENT_PORT: u16 = 2181;

/// The highest value of `Limits.Clients` and `Limits.ClientsPerAddress`.
const MAX_CLIENTS: u64 = 1 << 20;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Purpose {
    /// The output of `zookeeper config`, which the user reads and completes.
    Print { must_join: bool },
    /// A node that runs from `zoo.cfg`.
    Run,
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct NodeConfig {
    host: NodeFields,
    #[serde(flatten)]
    others: OtherNodes,
    #[serde(skip_serializing_if = "Option::is_none")]
    data_dir: Option<PathBuf>,
    #[serde(skip_serializing_if = "Option::is_none")]
    request_hosts: Option<Vec<String>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    anonymous_access: Option<bool>,
    admin_addr: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    zoo_keeper_addr: Option<String>,
    zoo_keeper: ZooKeeperFields,
    #[serde(skip_serializing_if = "Option::is_none")]
    early_commit: Option<bool>,
    #[serde(skip_serializing_if = "Option::is_none")]
    limits: Option<LimitFields>,
    /// Takes the place of the old transaction logs that ZooKeeper keeps.
    history: HistoryFields,
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct HistoryFields {
    hours: u64,
}

#[derive(Serialize)]
enum OtherNodes {
    Peer(Vec<NodeFields>),
    Join(Vec<String>),
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct NodeFields {
    #[serde(skip_serializing_if = "Option::is_none")]
    id: Option<u64>,
    election_addr: String,
    message_addr: String,
    request_addr: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    listen_ip: Option<IpAddr>,
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct ZooKeeperFields {
    min_session_ms: u64,
    max_session_ms: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    words: Option<Vec<String>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    session_passwords: Option<&'static str>,
    #[serde(flatten)]
    logins: LoginFields,
    #[serde(skip_serializing_if = "Option::is_none")]
    tls: Option<TlsFields>,
    #[serde(skip_serializing_if = "Option::is_none")]
    port_unification: Option<bool>,
    #[serde(skip_serializing_if = "Option::is_none")]
    admin_server_addr: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    admin_server_path: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    metrics_addr: Option<String>,
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct LimitFields {
    #[serde(skip_serializing_if = "Option::is_none")]
    clients: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    clients_per_address: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    value_bytes: Option<u64>,
}

impl NodeConfig {
    pub(crate) fn new(
        server: &ZkServerConfig,
        members: &Members,
        purpose: Purpose,
        remarks: &mut Vec<Diagnostic>,
    ) -> Result<Self, Diagnostic> {
        let ZkServerConfig { config, file, .. } = server;
        let Members { own, peers, .. } = members;
        let mut host = NodeFields::of(own);
        if members.listens_on_all_ips {
            host.listen_ip = Some(wildcard_ip(&own.server));
            if matches!(own.server.host, Host::Name(_)) {
                let text = "if the servers reach each other over IPv6, change ListenIp to ::";
                remarks.push(own.server.location.advice(text));
            }
        }
        let others = match purpose {
            Purpose::Run if !peers.is_empty() => {
                OtherNodes::Join(peers.iter().map(Member::request_addr).collect())
            }
            _ if own.server.is_observer || purpose == (Purpose::Print { must_join: true }) => {
                OtherNodes::Join(join_addresses(members, file, remarks)?)
            }
            _ => OtherNodes::Peer(peers.iter().map(NodeFields::of).collect()),
        };
        if matches!(others, OtherNodes::Join(_)) {
            // The ensemble assigns the id.
            host.id = None;
        }
        let is_run = purpose == Purpose::Run;
        let data_dir = if is_run {
            Some(absolute_path(&config.data_dir)?.join(NODE_DIR))
        } else {
            add_remarks_on_defaults(server, members, remarks);
            printed_data_dir(&config.data_dir, remarks)?
        };
        let zoo_keeper_addr = client_address(config, &own.server, file, remarks)?;
        let is_open_to_all = zoo_keeper_addr.as_ref().is_some_and(|addr| addr.starts_with("[::]"));
        let mut tls = config.tls_of(own.server.id);
        if let Some(tls) = tls.as_mut().filter(|tls| zoo_keeper_addr.is_none() && tls.port > 0) {
            // Without a plain port, ZooKeeper ignores this key.
            tls.has_port_unification = false;
        }
        let needs_certificate = tls.as_ref().is_some_and(|tls| tls.client_auth == "need");
        let needs_login = !config.logins.required_schemes.is_empty()
            || is_run && needs_certificate && !is_open_to_all;
        let hosts = members.list.lines.values().filter_map(|line| line.host.clone());
        Ok(Self {
            host,
            others,
            data_dir,
            request_hosts: is_run.then(|| hosts.collect()),
            anonymous_access: needs_login.then_some(false),
            admin_addr: own.admin_addr(),
            zoo_keeper_addr,
            zoo_keeper: ZooKeeperFields::new(server, tls.as_ref(), is_run, remarks)?,
            early_commit: config.early_commit,
            limits: LimitFields::new(server)?,
            history: HistoryFields { hours: 24 },
        })
    }

    pub(super) const fn requires_login(&self) -> bool {
        self.anonymous_access.is_some()
    }
}

fn add_remarks_on_defaults(
    server: &ZkServerConfig,
    members: &Members,
    remarks: &mut Vec<Diagnostic>,
) {
    let (file, own) = (&server.file, &members.own);
    if !members.peers.is_empty() {
        let port = own.server.election_port;
        let text = format!("the election port {port} now uses UDP; allow that in firewalls");
        remarks.push(own.server.location.diagnostic(text));
    }
    remarks.push(file.diagnostic(format!(
        "RequestAddr {} is a new port that needs no password; protect it like the quorum port",
        own.request_addr()
    )));
    remarks.push(file.diagnostic(format!(
        "AdminAddr {} is a new port for metrics, probes, backups and the console",
        own.admin_addr()
    )));
    remarks.push(file.diagnostic(
        "new sessions survive the way back, `zabkeeper zookeeper revert`, only if you set \
         ZooKeeper.SessionPasswords to zookeeper",
    ));
    let autocreate = &server.config.autocreate;
    if let Some(location) =
        autocreate.requires_directories.as_ref().or(autocreate.requires_initialize_file.as_ref())
    {
        remarks.push(location.diagnostic(
            "autocreate is off, but JSON has no setting against an empty start; let the service \
             depend on its volume, for example with systemd's RequiresMountsFor",
        ));
    }
    if server.config.has_read_only_mode {
        remarks.push(file.diagnostic(
            "JSON has no read-only mode, so a node without a majority serves nobody; to keep the \
             mode, run the node from zoo.cfg",
        ));
    }
    if let Some(path) = &server.settings {
        remarks.push(file.diagnostic(format!("add the fields of {} yourself", path.display())));
    }
}

impl LimitFields {
    fn new(server: &ZkServerConfig) -> Result<Option<Self>, Diagnostic> {
        let ZkServerConfig { config, flags, .. } = server;
        let max_buffer =
            flags.requested_buffer_bytes()?.filter(|bytes| *bytes > MAX_VALUE_BYTES as u64);
        let value_bytes = max_buffer.map(|bytes| bytes.min(MAX_LARGE_VALUE_BYTES as u64));
        let [clients, clients_per_address] = [config.max_clients, config.max_clients_per_address]
            .map(|limit| limit.map(|count| count.min(MAX_CLIENTS)));
        let any_limit = clients.or(clients_per_address).or(value_bytes);
        Ok(any_limit.map(|_| Self { clients, clients_per_address, value_bytes }))
    }
}

impl ZooKeeperFields {
    fn new(
        server: &ZkServerConfig,
        tls_port: Option<&TlsPort>,
        is_run: bool,
        remarks: &mut Vec<Diagnostic>,
    ) -> Result<Self, Diagnostic> {
        let config = &server.config;
        remarks.push(server.file.advice(
            "mntr, /commands/monitor and the metrics for Prometheus have fewer figures than \
             ZooKeeper's. Alerts on the JVM, pending_syncs, unrecoverable errors, digest mismatches, \
             throttling, proposal sizes or the epoch in the zxid never fire, and an election does \
             not reset uptime. With a full disk or tree, the node keeps running and answers imok, \
             so allow the word isro and alert on its answer ro",
        ));
        if !is_run && config.http.is_explicit {
            remarks.push(server.file.diagnostic(
                "admin.* and metricsProvider.*: probes and metrics are at AdminAddr; to open \
                 ZooKeeper's HTTP ports too, set ZooKeeper.AdminServerAddr and MetricsAddr",
            ));
        }
        let tls = tls_port.map(|tls| {
            let addr = (tls.port > 0).then(|| listen_addr(&tls.host, tls.port));
            TlsFields::new(tls, addr, &server.base_dir, !is_run, remarks)
        });
        let http_addr = |port: &Option<HttpPort>| {
            port.as_ref().filter(|_| is_run).map(|it| listen_addr(&it.host, it.port))
        };
        Ok(Self {
            min_session_ms: *config.session_millis.start(),
            max_session_ms: *config.session_millis.end(),
            words: config.words.clone(),
            session_passwords: is_run.then_some("zookeeper"),
            logins: LoginFields::new(server, !is_run, remarks)?,
            tls: tls.transpose()?,
            port_unification: tls_port.and_then(|it| it.has_port_unification.then_some(true)),
            admin_server_addr: http_addr(&config.http.admin_server),
            admin_server_path: config.http.command_path.clone().filter(|_| is_run),
            metrics_addr: http_addr(&config.http.metrics),
        })
    }
}

impl NodeFields {
    fn of(member: &Member) -> Self {
        Self {
            id: Some(member.node_id),
            election_addr: member.election_addr(),
            message_addr: member.message_addr(),
            request_addr: member.request_addr(),
            listen_ip: None,
        }
    }
}

fn join_addresses(
    members: &Members,
    file: &Location,
    remarks: &mut Vec<Diagnostic>,
) -> Result<Vec<String>, Diagnostic> {
    let own = &members.own;
    if members.peers.is_empty() {
        let text = "there is no other voter to join; for a single server, leave out --join, and \
                    otherwise add the lines server.N";
        return Err(file.diagnostic(text));
    }
    let text = if own.server.is_observer {
        "this server is an observer; start its node with `zabkeeper server --learner`".to_owned()
    } else {
        format!("once this node runs, add it with `zabkeeper member add {}`", own.request_addr())
    };
    remarks.push(own.server.location.diagnostic(text));
    Ok(members.peers.iter().map(Member::request_addr).collect())
}

/// The address for all interfaces, in the family of the server's host.
const fn wildcard_ip(server: &Server) -> IpAddr {
    match server.host {
        Host::Ip(IpAddr::V6(_)) => IpAddr::V6(Ipv6Addr::UNSPECIFIED),
        _ => IpAddr::V4(Ipv4Addr::UNSPECIFIED),
    }
}

/// `None` if the server has only a TLS port.
fn client_address(
    config: &ZooConfig,
    own: &Server,
    file: &Location,
    remarks: &mut Vec<Diagnostic>,
) -> Result<Option<String>, Diagnostic> {
    if let (Some(own_port), Some(port)) = (own.client_port, config.client_port)
        && own_port != port
    {
        let text = format!("the client port is {own_port}, but clientPort is {port}; remove one");
        return Err(own.location.diagnostic(text));
    }
    let Some(port) = own.client_port.or(config.client_port) else {
        if config.tls_of(own.id).is_some() {
            return Ok(None);
        }
        let address = format!("{}:{DEFAULT_CLIENT_PORT}", Ipv4Addr::LOCALHOST);
        remarks.push(file.diagnostic(format!("there is no client port, so {address} is used")));
        return Ok(Some(address));
    };
    // If one of the two hosts is a wildcard, the other one applies.
    Ok(Some(listen_addr(own.client_host.iter().chain(&config.client_host), port)))
}

/// Without a specific host, ZooKeeper listens on IPv4 and IPv6, even for `0.0.0.0`.
pub(super) fn listen_addr<'a>(hosts: impl IntoIterator<Item = &'a Host>, port: u16) -> String {
    let any_host = Host::Ip(Ipv6Addr::UNSPECIFIED.into());
    format!("{}:{port}", hosts.into_iter().find(|host| !host.is_wildcard()).unwrap_or(&any_host))
}

fn printed_data_dir(
    property: &Property,
    remarks: &mut Vec<Diagnostic>,
) -> Result<Option<PathBuf>, Diagnostic> {
    let Property { value, location, .. } = property;
    let has_drive_letter =
        matches!(value.as_bytes(), [letter, b':', ..] if letter.is_ascii_alphabetic());
    if has_drive_letter || value.contains('\\') {
        let text = "dataDir is a path of Windows, and is left out; add a DataDir";
        remarks.push(location.diagnostic(text));
        return Ok(None);
    }
    let dir = absolute_path(property)?.join(NODE_DIR);
    remarks.push(location.diagnostic(
        "the systemd unit and the container override DataDir with --data-dir; if you use one, give \
         `zabkeeper restore` the same option",
    ));
    if Path::new(value).is_relative() {
        let text = "dataDir is relative, so DataDir begins at the current directory; check it";
        remarks.push(location.diagnostic(text));
    }
    if value.contains(['#', '"', '\'', '$']) {
        let text = "as in ZooKeeper, comments, quotes and variables in dataDir are part of the \
                    path; check DataDir";
        remarks.push(location.diagnostic(text));
    }
    Ok(Some(dir))
}
