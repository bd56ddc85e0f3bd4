//! The options and the HTTP client of the commands that use the admin port.

use super::https::TlsConnector;
use super::node_token::Challenge;
use crate::config::drop_in::{load_admin_config, load_client_config, load_data_dir};
use crate::config::own_ensemble::OwnEnsemble;
use crate::exit::{Failure, NOT_EXECUTED};
use crate::options::{
    DEFAULT_TIMEOUT, TIMEOUT_ENV_VAR, config_from_env, default_node_config, defaults_to_dev,
};
use crate::output::excerpt;
use crate::tls_options::TlsArgs;
use crate::{duration, env};
use clap::Args;
use serde_json::Value;
use std::fmt;
use std::fs::File;
use std::io::Read;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::time::Duration;
use ureq::http::{HeaderValue, Response, StatusCode};
use ureq::typestate::WithoutBody;
use ureq::unversioned::resolver::DefaultResolver;
use ureq::unversioned::transport::{self, TcpConnector};
use ureq::{Agent, Body, BodyReader, RequestBuilder};
use zabkeeper_client::parts::Connector;
use zabkeeper_client::parts::tls::{DialConfig, TOKEN_PREFIX, TlsFailure, format_token};
use zabkeeper_runtime_mio::text;
use zabkeeper_runtime_mio::tls::TlsConfig;
use zabkeeper_server::admin_port::{CHALLENGE_HEADER, UNDELETE_TOKEN_FILE};
use zabkeeper_server::settings::parse_listen_address;

/// The admin ports of `zabkeeper dev`.
const DEV_ADMIN_ADDRS: [&str; 3] = ["127.0.0.1:4214", "127.0.0.1:4224", "127.0.0.1:4234"];
/// A busy node may need some time to catch up before it begins a backup.
const DEFAULT_READ_TIMEOUT: Duration = Duration::from_secs(60);
/// Limit for the head of a response, for the text of an error, and for a token file.
const MAX_TEXT_BYTES: usize = 16 << 10;

/// The options that name the admin port.
#[derive(Args, Clone, Debug)]
pub(crate) struct AdminPortArgs {
    /// The admin port of any node (see AdminAddr): HOST:PORT, a URL, or a port of this machine. If
    /// you list several, the first one that sends a backup is used [default: that of `zabkeeper
    /// dev`]
    #[arg(long, value_name = "HOST:PORT,...", value_parser = parse_address_list)]
    admin: Option<AddressList>,
    /// The configuration file of a node, from which AdminAddr, AdminTokenFile and Tls are read
    /// [default: the variable ZABKEEPER_CONFIG]
    #[arg(long, value_name = "FILE", conflicts_with = "admin")]
    config: Option<PathBuf>,
    /// The file with the token of the admin port
    #[arg(long, value_name = "FILE")]
    token_file: Option<PathBuf>,
    /// Give up on a node that is silent for this time. A whole backup may take longer [default: the
    /// variable ZABKEEPER_TIMEOUT, or 10s to connect and 60s afterwards]
    #[arg(long, value_name = "TIME", value_parser = duration::parse_timeout)]
    timeout: Option<Duration>,
    #[command(flatten)]
    tls: TlsArgs,
}

impl AdminPortArgs {
    pub(crate) fn config(&self) -> Result<Option<PathBuf>, Failure> {
        match (&self.config, &self.admin) {
            (None, None) => config_from_env(),
            (config, _) => Ok(config.clone()),
        }
    }

    /// Adds the configuration of `zabkeeper dev` if no other ensemble is named, for a command that
    /// needs a node's history or token.
    pub(crate) fn with_default_config(&self) -> Result<Self, Failure> {
        match (&self.config, &self.admin) {
            (None, None) => Ok(Self { config: default_node_config()?, ..self.clone() }),
            _ => Ok(self.clone()),
        }
    }
}

#[derive(Clone, Debug)]
struct AddressList {
    addresses: Vec<String>,
    has_https_url: bool,
}

/// The reason why a request failed.
#[derive(Debug)]
pub(crate) struct RequestError {
    /// `None` if no response arrived.
    pub(crate) status: Option<StatusCode>,
    reason: String,
    /// Null unless the response had a body in JSON.
    body: Value,
}

impl fmt::Display for RequestError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.reason)
    }
}

impl From<ureq::Error> for RequestError {
    fn from(error: ureq::Error) -> Self {
        Self { status: None, reason: describe_http_error(error), body: Value::Null }
    }
}

/// The admin ports that the options name, with the credentials for them.
#[derive(Clone)]
pub(crate) struct AdminPorts {
    addresses: Vec<String>,
    scheme: &'static str,
    authorization: Option<HeaderValue>,
    /// True if no file names a token, so that a node on this machine may say where its own is.
    may_find_token: bool,
    agent: Agent,
}

impl AdminPorts {
    pub(crate) fn new(args: &AdminPortArgs) -> Result<Self, Failure> {
        let mut token_file = args.token_file.clone();
        let mut node_tls = None;
        let config_file = args.config()?;
        let addresses = match (&args.admin, &config_file) {
            (Some(list), _) => list.addresses.clone(),
            (None, Some(file)) => {
                let config = load_admin_config(file)?.ok_or_else(|| {
                    let remedy = "add it and restart the node, or name an admin port with --admin";
                    Failure::usage(format_args!("{} has no AdminAddr: {remedy}", file.display()))
                })?;
                token_file = token_file.or(config.token_file);
                node_tls = config.tls;
                vec![wildcard_to_loopback(config.addr)]
            }
            (None, None) => vec![default_address()?],
        };
        let own_tls = args.tls.resolve()?;
        let may_use_local_token = own_tls.is_none()
            && node_tls.as_ref().is_none_or(|tls| !tls.mode().requires_client_tls())
            && addresses.iter().all(|address| is_loopback(address));
        // A pipe cannot be read twice.
        let local_config = config_file.as_deref().filter(|it| may_use_local_token && it.is_file());
        let tls = match own_tls {
            Some(settings) => Some(settings.load()?.dial_config()),
            None => node_tls.as_ref().map(node_dial_config).transpose()?,
        };
        if tls.is_none() && args.admin.as_ref().is_some_and(|list| list.has_https_url) {
            return Err(Failure::usage(
                "https:// needs the directory with ca.crt: add --tls DIR, or set ZABKEEPER_TLS",
            ));
        }
        let authorization = match (&token_file, tls.as_ref().and_then(|tls| tls.token)) {
            (Some(file), _) => Some(read_auth_header(file, tls.is_some())?),
            (None, Some(token)) => auth_header(&format_token(&token)),
            (None, None) => local_config.and_then(read_local_token),
        };
        if let Some(file) = &config_file {
            check_own_node(file, tls.clone())?;
        }
        let scheme = if tls.is_some() { "https" } else { "http" };
        Ok(Self {
            addresses,
            scheme,
            authorization,
            may_find_token: token_file.is_none(),
            agent: create_agent(args.timeout, tls)?,
        })
    }

    /// Like [`Self::new`], but the default includes all nodes of `zabkeeper dev`.
    pub(crate) fn of_all_nodes(args: &AdminPortArgs) -> Result<Self, Failure> {
        let mut ports = Self::new(args)?;
        if args.admin.is_none() && args.config()?.is_none() {
            ports.addresses = DEV_ADMIN_ADDRS.map(String::from).to_vec();
        }
        Ok(ports)
    }

    pub(crate) fn addresses(&self) -> &[String] {
        &self.addresses
    }

    /// Returns the address and the backup of the first node that sends one.
    pub(crate) fn open_backup(&self) -> Result<(&str, BodyReader<'static>), Failure> {
        let mut reasons = Vec::new();
        for address in &self.addresses {
            match self.get(address, "/v1/backup", Duration::ZERO) {
                Ok(body) => return Ok((address, body.into_reader())),
                Err(reason) => reasons.push(format!("from {address}: {reason}")),
            }
        }
        Err(Failure::new(
            NOT_EXECUTED,
            format_args!("cannot get a backup {}", reasons.join("; nor ")),
        ))
    }

    /// `delay` is the time for which the node is expected to be silent. It extends the timeout.
    pub(crate) fn get(
        &self,
        address: &str,
        target: &str,
        delay: Duration,
    ) -> Result<Body, RequestError> {
        let timeout = self.agent.config().timeouts().recv_response;
        let timeout = timeout.map(|timeout| timeout.saturating_add(delay));
        let request = |address: &str| self.agent.get(self.url(address, target));
        let send = |request: RequestBuilder<WithoutBody>| {
            let config = request.config().timeout_send_request(timeout);
            let request = config.timeout_recv_response(timeout).timeout_per_read(timeout).build();
            self.check_status(request.call()?)
        };
        if self.may_find_token && is_loopback(address) {
            let challenge = Challenge::new();
            let first = self.authorize(request(address)).header(CHALLENGE_HEADER, challenge.text());
            let refusal = match send(first) {
                Err(error) if error.body["proof"].is_string() => error.body,
                result => return result,
            };
            if let Some((addr, token)) = challenge.find_token(address, &refusal)
                && let Some(authorization) = auth_header(&token)
            {
                return send(request(&addr.to_string()).header("Authorization", authorization));
            }
        }
        // After a failed search for the token, this puts the refusal into the node's audit log.
        send(self.authorize(request(address)))
    }

    /// Never asks the node for its token, so that a write reaches only the node that was named by
    /// its configuration or token.
    pub(crate) fn post(
        &self,
        address: &str,
        target: &str,
        body: &[u8],
    ) -> Result<Body, RequestError> {
        let request = self.authorize(self.agent.post(self.url(address, target)));
        // A node that refuses the request closes the connection, which would hide its reason.
        let request = request.header("Expect", "100-continue");
        self.check_status(request.content_type("application/octet-stream").send(body)?)
    }

    fn url(&self, address: &str, target: &str) -> String {
        format!("{}://{address}{target}", self.scheme)
    }

    fn authorize<B>(&self, request: RequestBuilder<B>) -> RequestBuilder<B> {
        match &self.authorization {
            Some(authorization) => request.header("Authorization", authorization),
            None => request,
        }
    }

    fn check_status(&self, response: Response<Body>) -> Result<Body, RequestError> {
        let (head, body) = response.into_parts();
        if head.status == StatusCode::OK {
            return Ok(body);
        }
        let body = body.into_reader().take(MAX_TEXT_BYTES as u64);
        let body: Value = serde_json::from_reader(body).unwrap_or_default();
        let reason = match body["error"].as_str() {
            // The node's own text asks for a header, which users of this command cannot send.
            Some(_) if head.status == StatusCode::UNAUTHORIZED && self.scheme == "http" => {
                "it needs valid credentials: name the file of its AdminTokenFile with \
                 --token-file, or, if access control is on, an admin's directory with --tls"
                    .to_owned()
            }
            Some(reason) if head.status == StatusCode::UNAUTHORIZED => {
                format!("{reason}; this command takes its credentials from --tls and --token-file")
            }
            Some(reason) => reason.to_owned(),
            None => format!("it answered {}; is this the admin port of a node?", head.status),
        };
        Err(RequestError { status: Some(head.status), reason, body })
    }
}

/// The admin port of a `zoo.cfg` follows the native port, so both belong to the same node.
fn check_own_node(config: &Path, tls: Option<DialConfig>) -> Result<(), Failure> {
    let Some(ensemble) = OwnEnsemble::of(config)? else { return Ok(()) };
    let Some(endpoint) = load_client_config(config)?.endpoints.into_iter().next() else {
        return Ok(());
    };
    let connector = tls.map(|tls| Connector::from_fn(move |_| tls.clone())).unwrap_or_default();
    // If the node does not answer, the request itself has the better error.
    let Ok((status, details)) = connector.request_status(&endpoint, DEFAULT_TIMEOUT) else {
        return Ok(());
    };
    let checked = ensemble.check(&status, &details.takeover_report);
    checked.map_err(|reason| Failure::usage(format_args!("{endpoint}: {reason}")))
}

fn create_agent(timeout: Option<Duration>, tls: Option<DialConfig>) -> Result<Agent, Failure> {
    let timeout = match timeout {
        Some(timeout) => Some(timeout),
        None => env::parse_var(TIMEOUT_ENV_VAR, duration::parse_timeout).map_err(Failure::usage)?,
    };
    let connect_timeout = Some(timeout.unwrap_or(DEFAULT_TIMEOUT));
    let read_timeout = Some(timeout.unwrap_or(DEFAULT_READ_TIMEOUT));
    let config = Agent::config_builder()
        // The token and the data must go nowhere else, whatever `http_proxy` says.
        .proxy(None)
        .max_redirects(0)
        .http_status_as_error(false)
        .max_response_header_size(MAX_TEXT_BYTES)
        .timeout_resolve(connect_timeout)
        .timeout_connect(connect_timeout)
        .timeout_send_request(read_timeout)
        .timeout_send_body(read_timeout)
        .timeout_recv_response(read_timeout)
        .timeout_per_read(read_timeout)
        .build();
    let Some(tls) = tls else { return Ok(config.into()) };
    let connector = transport::Connector::<()>::chain(TcpConnector::default(), TlsConnector(tls));
    Ok(Agent::with_parts(config, connector, DefaultResolver::default()))
}

/// Connects as the node of a configuration file does. That is no admin, so it needs a token too.
fn node_dial_config(config: &TlsConfig) -> Result<DialConfig, Failure> {
    let tls = config.open().map_err(|error| {
        Failure::usage(format_args!("{error}. To use other files than the node's, add --tls DIR"))
    })?;
    let (config, server_name) = tls.dial_config();
    Ok(DialConfig::new(config, server_name))
}

fn describe_http_error(error: ureq::Error) -> String {
    const ADMIN_PORT_HINT: &str =
        "--admin must name the admin port of a node, which AdminAddr enables";
    match error {
        ureq::Error::Timeout(_) => "no answer in time (see --timeout)".to_owned(),
        ureq::Error::Protocol(_) | ureq::Error::LargeResponseHeader(..) => {
            format!("the answer is not HTTP; {ADMIN_PORT_HINT}")
        }
        ureq::Error::Io(error) if TlsFailure::of(&error).is_some() => error.to_string(),
        ureq::Error::Io(error) => format!("{error}; {ADMIN_PORT_HINT}"),
        error => format!("{error}; {ADMIN_PORT_HINT}"),
    }
}

fn parse_address_list(text: &str) -> Result<AddressList, String> {
    let mut addresses = Vec::new();
    let mut has_https_url = false;
    for item in text.split(',').map(str::trim).filter(|item| !item.is_empty()) {
        has_https_url |= item.starts_with("https://");
        let host_port =
            item.strip_prefix("http://").or(item.strip_prefix("https://")).unwrap_or(item);
        let host_port = host_port.trim_end_matches("/v1/backup").trim_end_matches('/');
        // In a URL, these characters would change which host gets the request.
        if host_port.contains(['@', '?', '#']) {
            return Err("write it as host:port".to_owned());
        }
        addresses.push(wildcard_to_loopback(parse_listen_address(host_port)?));
    }
    if addresses.is_empty() {
        Err("it is empty; write it as host:port".to_owned())
    } else {
        Ok(AddressList { addresses, has_https_url })
    }
}

/// Replaces a wildcard address by the loopback address, at which the node's token works.
fn wildcard_to_loopback(address: String) -> String {
    match address.parse::<SocketAddr>() {
        Ok(wildcard) if wildcard.ip().is_unspecified() => match wildcard {
            SocketAddr::V4(_) => format!("{}:{}", Ipv4Addr::LOCALHOST, wildcard.port()),
            SocketAddr::V6(_) => format!("[{}]:{}", Ipv6Addr::LOCALHOST, wildcard.port()),
        },
        _ => address,
    }
}

/// The admin port of `zabkeeper dev`, unless `ZABKEEPER_ENDPOINTS` names another ensemble.
fn default_address() -> Result<String, Failure> {
    if defaults_to_dev()? {
        Ok(DEV_ADMIN_ADDRS[0].to_owned())
    } else {
        Err(Failure::usage(
            "name the admin port of a node, such as --admin 10.0.0.1:5004, or its file with --config \
             or the variable ZABKEEPER_CONFIG",
        ))
    }
}

fn is_loopback(address: &str) -> bool {
    address.starts_with("localhost:")
        || address.parse::<SocketAddr>().is_ok_and(|address| address.ip().is_loopback())
}

/// The token that a node without `AdminTokenFile` writes into its data directory.
fn read_local_token(config: &Path) -> Option<HeaderValue> {
    read_auth_header(&load_data_dir(config).ok()?.join(UNDELETE_TOKEN_FILE), false).ok()
}

/// Reads a token file, and returns the value of the `Authorization` header.
fn read_auth_header(file: &Path, is_encrypted: bool) -> Result<HeaderValue, Failure> {
    let invalid = |reason: String| {
        let name = excerpt(&file.to_string_lossy());
        Failure::usage(format_args!("the token file {name}: {reason}"))
    };
    let mut bytes = Vec::new();
    File::open(file)
        .and_then(|file| file.take(MAX_TEXT_BYTES as u64).read_to_end(&mut bytes))
        .map_err(|error| invalid(error.to_string()))?;
    let token = text::decode(&bytes).map_err(|error| invalid(error.to_string()))?;
    if !is_encrypted && token.trim().starts_with(TOKEN_PREFIX) {
        let reason = "a user's token is sent only over TLS; add --tls DIR, or set ZABKEEPER_TLS";
        return Err(invalid(reason.to_owned()));
    }
    auth_header(&token).ok_or_else(|| invalid("the token must be a single line of text".to_owned()))
}

fn auth_header(token: &str) -> Option<HeaderValue> {
    let mut header = HeaderValue::from_bytes(format!("Bearer {}", token.trim()).as_bytes()).ok()?;
    header.set_sensitive(true);
    Some(header)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn admin_address_accepts_node_address_formats() {
        for text in ["5004", "127.0.0.1:5004", "http://127.0.0.1:5004/", "0.0.0.0:5004", " :5004,"]
        {
            assert_eq!(parse_address_list(text).unwrap().addresses, ["127.0.0.1:5004"], "{text}");
        }
        let list = parse_address_list("a:1, http://b:2/v1/backup,[::]:3").unwrap();
        assert_eq!(list.addresses, ["a:1", "b:2", "[::1]:3"]);
        assert!(
            !list.has_https_url && parse_address_list("a:1,https://b:2").unwrap().has_https_url
        );
        for text in ["", "host", "a:0", "ftp://a:1", "http://a:1/x", "a@b:1", "a:1 b:2"] {
            assert!(parse_address_list(text).is_err(), "{text}");
        }
    }
}
