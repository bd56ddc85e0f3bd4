//! The keys of ZooKeeper's two HTTP ports: the AdminServer, and the metrics for Prometheus.

use super::diagnostic::Diagnostic;
use super::properties::Properties;
use super::server::Host;

const DEFAULT_ADMIN_PORT: u16 = 8080;
const DEFAULT_METRICS_PORT: u16 = 7000;

/// The address of an HTTP port.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
#[allow(missing_docs, reason = "the names describe the fields")]
pub struct HttpPort {
    pub host: Option<Host>,
    pub port: u16,
}

/// The HTTP ports that ZooKeeper opens.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct HttpSettings {
    /// `None` if the AdminServer is turned off.
    pub admin_server: Option<HttpPort>,
    /// `admin.commandURL`.
    pub command_path: Option<String>,
    /// `None` unless the provider for Prometheus is configured.
    pub metrics: Option<HttpPort>,
    /// True if any key concerns the AdminServer or the metrics.
    pub is_explicit: bool,
    /// True if `admin.enableServer` turns the AdminServer on, which it also is without the key.
    pub requests_admin_server: bool,
}

impl HttpSettings {
    pub(super) fn take(
        main: &mut Properties,
        remarks: &mut Vec<Diagnostic>,
    ) -> Result<Self, Diagnostic> {
        let is_explicit = main
            .iter()
            .any(|it| it.key.starts_with("admin.") || it.key.starts_with("metricsProvider."));
        let enable_key = main.take("admin.enableServer");
        let is_enabled = enable_key.as_ref().is_none_or(|property| !property.is_off());
        if let Some(key) = enable_key.as_ref().filter(|key| !is_enabled && key.value != "false") {
            remarks.push(key.location.diagnostic(format!(
                "admin.enableServer: a node reads {} as false, but ZooKeeper does not; write true \
                 or false in lower case",
                key.value
            )));
        }
        let admin = take_port(main, "admin.serverAddress", "admin.serverPort", DEFAULT_ADMIN_PORT)?;
        let admin_server = admin.filter(|_| is_enabled);
        let path = main.take("admin.commandURL").filter(|_| admin_server.is_some());
        let mut metrics = None;
        let [class, host, port] =
            ["className", "httpHost", "httpPort"].map(|name| format!("metricsProvider.{name}"));
        if main.get(&class).is_some_and(|it| it.value.ends_with(".PrometheusMetricsProvider")) {
            main.take(&class);
            metrics = take_port(main, &host, &port, DEFAULT_METRICS_PORT)?;
        }
        Ok(Self {
            admin_server,
            command_path: path.map(|it| it.value),
            metrics,
            is_explicit,
            requests_admin_server: is_enabled && enable_key.is_some(),
        })
    }
}

/// `None` for port 0, with which ZooKeeper chooses a port that nobody knows.
fn take_port(
    main: &mut Properties,
    host_key: &str,
    port_key: &str,
    default_port: u16,
) -> Result<Option<HttpPort>, Diagnostic> {
    let host = main.take(host_key).map(|it| it.value.parse().map_err(|error| it.invalid(error)));
    let host = host.transpose()?;
    let port = main.take(port_key).map(|it| it.number(0..=u16::MAX.into())).transpose()?;
    let port = port.map_or(default_port, |port| port as u16);
    Ok((port > 0).then_some(HttpPort { host, port }))
}
