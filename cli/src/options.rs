//! Options that all client commands share: endpoints, TLS, timeout and output format.

use crate::config::drop_in::{
    QuorumStores, load_client_config, load_data_dir, load_quorum_stores, load_tls_dir,
};
use crate::config::own_ensemble::OwnEnsemble;
use crate::exit::Failure;
use crate::local_ensemble::pointer::find_dev_config;
use crate::output::{self, OutputFormat};
use crate::tls_options::{TlsArgs, TlsSettings};
use crate::{duration, env};
use clap::error::ErrorKind;
use clap::{ArgMatches, Args, Command, Error, FromArgMatches};
use std::io::{self, IsTerminal};
use std::path::{Path, PathBuf};
use std::sync::Once;
use std::time::Duration;
use zabkeeper_client::parts::Connector;
use zabkeeper_client::{Client, Options, Tls, endpoint_list};
use zabkeeper_core::types::{Micros, ReadLevel, Revision};
use zabkeeper_server::admin_port::read_undelete_token;

pub(crate) const ENDPOINTS_ENV_VAR: &str = "ZABKEEPER_ENDPOINTS";
pub(crate) const CONFIG_ENV_VAR: &str = "ZABKEEPER_CONFIG";
pub(crate) const TIMEOUT_ENV_VAR: &str = "ZABKEEPER_TIMEOUT";
pub(crate) const DEFAULT_TIMEOUT: Duration = Duration::from_secs(10);
/// A call that takes longer is reported on stderr.
const SLOW_CALL_DELAY: Duration = Duration::from_secs(1);
/// The client addresses of the three nodes that `zabkeeper dev` starts by default.
pub(crate) const DEFAULT_ENDPOINTS: &str = "127.0.0.1:4213,127.0.0.1:4223,127.0.0.1:4233";

/// The values of the options that all client commands share.
#[derive(Debug, Clone)]
pub(crate) struct ConnectOptions {
    pub(crate) endpoints: Option<Endpoints>,
    pub(crate) config: Option<PathBuf>,
    pub(crate) tls: TlsArgs,
    /// The time limit for each request: from the command line, the environment variable or the
    /// default, in this order.
    pub(crate) timeout: Duration,
    pub(crate) has_explicit_timeout: bool,
    pub(crate) output: OutputFormat,
}

/// The options as they are typed on the command line.
#[derive(Args, Debug)]
#[command(next_help_heading = "Connection")]
struct ConnectArgs {
    /// The native ports of nodes, separated by commas. If one fails, the next one is used
    /// [default: the variable ZABKEEPER_ENDPOINTS, or the nodes of `zabkeeper dev`]
    #[arg(long, value_name = "HOST:PORT,...", value_parser = parse_endpoints, conflicts_with = "config")]
    endpoints: Option<Endpoints>,
    /// A JSON file with the endpoints: {"Peer": [{"RequestAddr": "host:port"}, ...]}, or the
    /// configuration file of a node, which may be a zoo.cfg [default: the variable ZABKEEPER_CONFIG]
    #[arg(long, value_name = "FILE")]
    config: Option<PathBuf>,
    #[command(flatten)]
    tls: TlsArgs,
    /// Time limit for each request, such as 500ms, 10s or 5m
    /// [default: the variable ZABKEEPER_TIMEOUT, or 10s]
    #[arg(long, value_name = "TIME", value_parser = duration::parse_timeout)]
    timeout: Option<Duration>,
    /// The format of results
    #[arg(long, short, value_enum, default_value_t = OutputFormat::Text)]
    output: OutputFormat,
}

#[derive(Clone, Debug)]
pub(crate) struct Endpoints(pub(crate) Vec<String>);

fn parse_endpoints(text: &str) -> Result<Endpoints, String> {
    endpoint_list(text).map(Endpoints).map_err(|error| error.to_string())
}

/// False if `ZABKEEPER_ENDPOINTS` names another ensemble than that of `zabkeeper dev`.
pub(crate) fn defaults_to_dev() -> Result<bool, Failure> {
    let endpoints = env::read_var(ENDPOINTS_ENV_VAR).map_err(Failure::usage)?;
    Ok(endpoints.is_none_or(|endpoints| {
        let endpoints = endpoints.replace("localhost", "127.0.0.1");
        let mut endpoints = endpoints.split(',').map(str::trim);
        endpoints.any(|endpoint| DEFAULT_ENDPOINTS.split(',').any(|default| default == endpoint))
    }))
}

/// The file in `ZABKEEPER_CONFIG`, or else that of a node of `zabkeeper dev`. It is for commands that
/// need a node's files, if their command line names no ensemble.
pub(crate) fn default_node_config() -> Result<Option<PathBuf>, Failure> {
    match config_from_env()? {
        None if defaults_to_dev()? => Ok(find_dev_config()),
        config => Ok(config),
    }
}

/// The file in `ZABKEEPER_CONFIG`, for a command line that names no ensemble.
pub(crate) fn config_from_env() -> Result<Option<PathBuf>, Failure> {
    let invalid = |reason: &str| Failure::usage(env::var_error(CONFIG_ENV_VAR, reason));
    let Some(file) = env::read_var(CONFIG_ENV_VAR).map_err(Failure::usage)? else {
        return Ok(None);
    };
    // Falling back to the default could reach the wrong ensemble.
    if file.is_empty() {
        return Err(invalid("it is empty; name a configuration file, or unset it"));
    }
    let file = PathBuf::from(file);
    let endpoints = load_client_config(&file).map_err(|it| invalid(&it.message))?.endpoints;
    if let Some(list) = env::read_var(ENDPOINTS_ENV_VAR).map_err(Failure::usage)?
        && !endpoint_list(&list).unwrap_or_default().iter().any(|it| endpoints.contains(it))
    {
        return Err(invalid(&format!(
            "it has none of the nodes in {ENDPOINTS_ENV_VAR}; unset one"
        )));
    }
    Ok(Some(file))
}

impl FromArgMatches for ConnectOptions {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, Error> {
        let ConnectArgs { endpoints, config, tls, timeout, output } =
            ConnectArgs::from_arg_matches(matches)?;
        // Clap must not parse the environment variable: if its value were invalid, the error
        // message would name the option, not the variable.
        let timeout = match timeout {
            Some(timeout) => Some(timeout),
            None => env::parse_var(TIMEOUT_ENV_VAR, duration::parse_timeout)
                .map_err(|reason| Error::raw(ErrorKind::ValueValidation, reason))?,
        };
        let config = match (config, &endpoints) {
            (None, None) => config_from_env().map_err(|failure| {
                Error::raw(ErrorKind::ValueValidation, failure.message + "\n")
            })?,
            (config, _) => config,
        };
        let has_explicit_timeout = timeout.is_some();
        let timeout = timeout.unwrap_or(DEFAULT_TIMEOUT);
        Ok(Self { endpoints, config, tls, timeout, has_explicit_timeout, output })
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), Error> {
        *self = Self::from_arg_matches(matches)?;
        Ok(())
    }
}

impl Args for ConnectOptions {
    fn augment_args(command: Command) -> Command {
        ConnectArgs::augment_args(command)
    }

    fn augment_args_for_update(command: Command) -> Command {
        ConnectArgs::augment_args_for_update(command)
    }
}

impl ConnectOptions {
    /// The configuration of the node whose history `--at` reads.
    pub(crate) fn node_config(&self) -> Result<Option<PathBuf>, Failure> {
        match (&self.config, &self.endpoints) {
            (None, None) => default_node_config(),
            (config, _) => Ok(config.clone()),
        }
    }

    /// The client addresses of the nodes: from the command line, the configuration file, the
    /// environment variable, or the default.
    pub(super) fn endpoints(&self) -> Result<Vec<String>, Failure> {
        if let Some(endpoints) = &self.endpoints {
            return Ok(endpoints.0.clone());
        }
        if let Some(file) = &self.config {
            let config = load_client_config(file)?;
            if config.nodes_without_address > 0 && io::stderr().is_terminal() {
                let known = config.endpoints.join(",");
                let file = file.display();
                let message =
                    format!("{file} lacks RequestAddr for some nodes in Peer; using only {known}");
                output::print_stderr(format_args!(
                    "zabkeeper: {}",
                    output::escape_controls(&message)
                ));
            }
            return Ok(config.endpoints);
        }
        let list = env::read_var(ENDPOINTS_ENV_VAR).map_err(Failure::usage)?;
        if list.is_none() {
            warn_about_etcd_endpoints();
        }
        // An empty variable is an error. Falling back to the default could reach the wrong
        // ensemble.
        let list = list.unwrap_or_else(|| DEFAULT_ENDPOINTS.to_owned());
        endpoint_list(&list)
            .map_err(|error| Failure::usage(env::var_error(ENDPOINTS_ENV_VAR, &error.to_string())))
    }

    /// True if a variable names an ensemble, and the command line names none of its endpoints.
    fn overrides_variables(&self) -> bool {
        let in_variable = match (env::read_var(ENDPOINTS_ENV_VAR), env::read_var(CONFIG_ENV_VAR)) {
            (Ok(Some(list)), _) => endpoint_list(&list).unwrap_or_default(),
            (_, Ok(Some(file))) => {
                load_client_config(file.as_ref()).map_or(Vec::new(), |it| it.endpoints)
            }
            _ => return false,
        };
        let used = match (&self.endpoints, &self.config) {
            (Some(endpoints), _) => endpoints.0.clone(),
            (None, Some(file)) => load_client_config(file).map_or(Vec::new(), |it| it.endpoints),
            (None, None) => return false,
        };
        !used.iter().any(|endpoint| in_variable.contains(endpoint))
    }

    /// The TLS settings: from the command line, the environment variable, or the configuration file
    /// of a node that requires TLS. `None` stands for plain text.
    pub(super) fn tls_settings(&self) -> Result<Option<TlsSettings>, Failure> {
        self.tls.resolve_or(|| match &self.config {
            Some(file) => load_tls_dir(file),
            None => Ok(None),
        })
    }

    pub(super) fn tls(&self) -> Result<Option<Tls>, Failure> {
        self.tls_settings()?.as_ref().map(TlsSettings::load).transpose()
    }

    /// The variables that give a child process the TLS settings of this one.
    pub(super) fn tls_variables(&self) -> Result<Vec<(&'static str, String)>, Failure> {
        self.tls_settings()?.map_or(Ok(Vec::new()), |settings| settings.variables())
    }

    /// The variables with which a child process reaches this ensemble. A variable that is already
    /// set keeps its value, because the child may use another ensemble. The credentials are passed
    /// on only with the endpoints of their ensemble.
    pub(super) fn child_variables(
        &self,
        endpoints: &[String],
    ) -> Result<Vec<(&'static str, String)>, Failure> {
        if self.overrides_variables() {
            return Ok(Vec::new());
        }
        let mut variables = self.tls_variables()?;
        if std::env::var_os(ENDPOINTS_ENV_VAR).is_none() {
            variables.push((ENDPOINTS_ENV_VAR, endpoints.join(",")));
        }
        Ok(variables)
    }

    /// The options of the client library, from the command line and the environment.
    pub(super) fn options(&self) -> Result<Options, Failure> {
        self.options_for(self.endpoints()?)
    }

    pub(super) fn options_for(&self, endpoints: Vec<String>) -> Result<Options, Failure> {
        Ok(self.quiet_options_for(endpoints)?.on_slow_call(SLOW_CALL_DELAY, report_waiting))
    }

    /// Options for a client that does not report slow calls.
    pub(super) fn quiet_options_for(&self, endpoints: Vec<String>) -> Result<Options, Failure> {
        // The order of the endpoints is kept, because the user may have put the preferred one
        // first.
        let options = Options::from_endpoints(endpoints).in_order().timeout(self.timeout);
        Ok(options.connector(self.connector()?))
    }

    pub(super) fn connector(&self) -> Result<Connector, Failure> {
        let connector = self.tls()?.map(Connector::from);
        // A pipe cannot be read twice.
        let Some(file) = self.config.as_deref().filter(|file| file.is_file()) else {
            return Ok(connector.unwrap_or_default());
        };
        let connector = connector.map_or_else(|| quorum_connector(file), Ok)?;
        let connector = match OwnEnsemble::of(file)? {
            Some(ensemble) => ensemble.restrict(connector),
            None => connector,
        };
        // A client's configuration has no data directory. The token changes with each start.
        Ok(match load_data_dir(file) {
            Ok(dir) => connector.with_local_token(move || read_undelete_token(&dir)),
            Err(_) => connector,
        })
    }

    pub(super) fn client(&self) -> Result<Client, Failure> {
        Ok(Client::open(self.options()?)?)
    }
}

/// Uses the stores of `ssl.quorum.*`, if the node does. Without them, a command can still do what
/// an anonymous client may.
fn quorum_connector(config: &Path) -> Result<Connector, Failure> {
    static WARN_ONCE: Once = Once::new();
    let reason = match load_quorum_stores(config)? {
        QuorumStores::Unused => return Ok(Connector::default()),
        QuorumStores::Unknown => {
            "sslQuorum is on, but the stores of ssl.quorum.* are unknown; set \
                                  SERVER_JVMFLAGS as for the node"
                .to_owned()
        }
        QuorumStores::Known(tls) => match tls.command_connector() {
            Ok(connector) => return Ok(connector),
            Err(error) => error.to_string(),
        },
    };
    WARN_ONCE.call_once(|| {
        let reason = output::escape_controls(&reason);
        output::print_stderr(format_args!(
            "zabkeeper: {reason}. Connecting in plain text, as an anonymous client"
        ));
    });
    Ok(Connector::default())
}

/// `ETCDCTL_ENDPOINTS` is ignored, so the command goes to the default endpoints instead.
fn warn_about_etcd_endpoints() {
    static WARN_ONCE: Once = Once::new();
    if std::env::var_os("ETCDCTL_ENDPOINTS").is_some() {
        WARN_ONCE.call_once(|| {
            output::print_stderr(format_args!(
                "zabkeeper: ETCDCTL_ENDPOINTS is ignored: set {ENDPOINTS_ENV_VAR}. Using the \
                 nodes of `zabkeeper dev`"
            ));
        });
    }
}

fn report_waiting(message: &str) {
    output::print_stderr(format_args!("zabkeeper: {}", output::escape_controls(message)));
}

/// Converts the options `--local` and `--max-age` to the consistency level of a read.
pub(crate) fn read_level(local: bool, max_age: Option<Duration>) -> ReadLevel {
    let min_revision = Revision::ZERO;
    match max_age {
        Some(age) => {
            let within = u64::try_from(age.as_micros()).unwrap_or(u64::MAX);
            ReadLevel::Recent { within: Micros::new(within), seen: min_revision }
        }
        None if local => ReadLevel::Local(min_revision),
        None => ReadLevel::Linearizable,
    }
}
