//! Checks the addresses on which a node would listen.

use std::io::ErrorKind;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, TcpListener, UdpSocket};
use zabkeeper_server::settings::AdminConfig;
use zabkeeper_server::settings::Settings;

/// The ports that the ZooKeeper which the node replaces does not use meanwhile.
const NEW_PORTS: [&str; 2] = ["RequestAddr", "AdminAddr"];
const UDP_PORT: &str = "ElectionAddr";

pub(super) struct Listener {
    field: &'static str,
    /// `None` for a name, which may resolve only where and when the node runs.
    ip: Option<IpAddr>,
    port: u16,
}

impl Listener {
    pub(super) fn all(settings: &Settings, admin: Option<&AdminConfig>) -> Vec<Self> {
        let config = settings.node();
        let own = config.membership.members().get(&config.node);
        let zookeeper = settings.zookeeper();
        let tls_addr = zookeeper.and_then(|it| it.separate_tls_addr());
        let addresses = [
            (UDP_PORT, own.map(|own| own.election_addr()), config.listen_ip),
            ("MessageAddr", own.map(|own| own.message_addr()), config.listen_ip),
            ("RequestAddr", Some(config.request_addr.as_str()), request_listen_ip(settings)),
            ("AdminAddr", admin.map(|admin| admin.addr.as_str()), None),
            ("ZooKeeperAddr", zookeeper.and_then(|it| it.addr.as_deref()), None),
            ("ZooKeeper.Tls.Addr", tls_addr.map(String::as_str), None),
            ("ZooKeeper.MetricsAddr", zookeeper.and_then(|it| it.metrics_addr.as_deref()), None),
        ];
        let parse = |(field, addr, listen_ip): (_, Option<&str>, Option<IpAddr>)| {
            let (host, port) = addr?.rsplit_once(':')?;
            let ip = listen_ip.or_else(|| host.trim_matches(['[', ']']).parse().ok());
            Some(Self { field, ip: ip.map(|ip| ip.to_canonical()), port: port.parse().ok()? })
        };
        addresses.into_iter().filter_map(parse).collect()
    }

    fn covers(&self, other: &Self) -> bool {
        let covers_ip = self.ip.is_some_and(|ip| {
            let covers_family = ip.is_ipv6() || other.ip.is_none_or(|other| other.is_ipv4());
            other.ip == Some(ip) || ip.is_unspecified() && covers_family
        });
        let is_other_tcp_port =
            self.field != other.field && ![self.field, other.field].contains(&UDP_PORT);
        is_other_tcp_port && self.port == other.port && covers_ip
    }

    /// The reason why the node could not listen on this machine now.
    pub(super) fn warning(&self, is_node_running: bool) -> Option<String> {
        let Self { field, port, .. } = *self;
        let ip = self.ip?;
        let failure = UdpSocket::bind((ip, 0)).err().map(|error| error.kind());
        if failure == Some(ErrorKind::AddrNotAvailable) {
            return Some(format!(
                "{field}: this machine does not have the address {ip}, so the node cannot start here"
            ));
        }
        if is_node_running || !NEW_PORTS.contains(&field) {
            return None;
        }
        let error = TcpListener::bind((ip, port)).err()?;
        Some(format!("{field}: the node cannot listen on port {port} now: {error}"))
    }
}

fn request_listen_ip(settings: &Settings) -> Option<IpAddr> {
    if !settings.options().serves_requests_everywhere() {
        return settings.node().listen_ip;
    }
    let has_ipv6 = UdpSocket::bind((Ipv6Addr::UNSPECIFIED, 0)).is_ok();
    Some(if has_ipv6 { Ipv6Addr::UNSPECIFIED.into() } else { Ipv4Addr::UNSPECIFIED.into() })
}

/// Fails if two listeners exclude each other on any machine.
pub(super) fn check_distinct(listeners: &[Listener]) -> Result<(), String> {
    for listener @ Listener { field, port, .. } in listeners {
        if let Some(other) = listeners.iter().find(|other| listener.covers(other)) {
            return Err(format!(
                "{field} and {} both use port {port}: choose another",
                other.field
            ));
        }
    }
    Ok(())
}
