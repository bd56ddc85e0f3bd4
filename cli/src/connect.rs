//! Options that all client commands share: endpoints, timeout and output format.

use super::args::Output;
use super::exit::Failure;
use super::{duration, output, variable};
use clap::error::ErrorKind;
use clap::{ArgMatches, Args, Command, Error, FromArgMatches};
use std::io::{self, IsTerminal};
use std::path::PathBuf;
use std::time::Duration;
use zabkeeper_runtime_mio::client::{Client, ClientOptions, Notice, endpoint_list};
use zabkeeper_runtime_mio::config::ClientConfig;

const ENDPOINTS: &str = "ZABKEEPER_ENDPOINTS";
pub(crate) const TIMEOUT: &str = "ZABKEEPER_TIMEOUT";
pub(crate) const DEFAULT_TIMEOUT: Duration = Duration::from_secs(10);

/// The client addresses of the three nodes that `zabkeeper dev` starts by default.
pub(crate) const DEFAULT_ENDPOINTS: &str = "127.0.0.1:4213,127.0.0.1:4223,127.0.0.1:4233";

/// The values of the options that all client commands share.
#[derive(Debug, Clone)]
pub(crate) struct Connect {
    pub(crate) endpoints: Option<Endpoints>,
    pub(crate) config: Option<PathBuf>,
    /// The time limit for each request: from the command line, the environment variable or the
    /// default, in this order.
    pub(crate) timeout: Duration,
    pub(crate) output: Output,
}

/// The options as they are typed on the command line.
#[derive(Args, Debug)]
#[command(next_help_heading = "Connection")]
struct Typed {
    /// Client addresses of nodes, separated by commas. If one fails, the next one is used
    /// [default: the variable ZABKEEPER_ENDPOINTS, or the nodes of `zabkeeper dev`]
    #[arg(long, value_name = "HOST:PORT,...", value_parser = endpoints, conflicts_with = "config")]
    endpoints: Option<Endpoints>,
    /// A JSON file with the endpoints: {"Peer": [{"RequestAddr": "host:port"}, ...]}, or the
    /// configuration file of a node
    #[arg(long, value_name = "FILE")]
    config: Option<PathBuf>,
    /// Time limit for each request, such as 500ms, 10s or 5m
    /// [default: the variable ZABKEEPER_TIMEOUT, or 10s]
    #[arg(long, value_name = "TIME", value_parser = duration::timeout)]
    timeout: Option<Duration>,
    /// The format of results
    #[arg(long, short, value_enum, default_value_t = Output::Text)]
    output: Output,
}

#[derive(Clone, Debug)]
pub(crate) struct Endpoints(pub(crate) Vec<String>);

fn endpoints(text: &str) -> Result<Endpoints, String> {
    endpoint_list(text).map(Endpoints).map_err(|error| error.to_string())
}

impl FromArgMatches for Connect {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, Error> {
        let Typed { endpoints, config, timeout, output } = Typed::from_arg_matches(matches)?;
        // Clap must not parse the environment variable: if its value were invalid, the error
        // message would name the option, not the variable.
        let timeout = match timeout {
            Some(timeout) => timeout,
            None => variable::parsed(TIMEOUT, duration::timeout)
                .map_err(|why| Error::raw(ErrorKind::ValueValidation, why))?
                .unwrap_or(DEFAULT_TIMEOUT),
        };
        Ok(Self { endpoints, config, timeout, output })
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), Error> {
        *self = Self::from_arg_matches(matches)?;
        Ok(())
    }
}

impl Args for Connect {
    fn augment_args(command: Command) -> Command {
        Typed::augment_args(command)
    }

    fn augment_args_for_update(command: Command) -> Command {
        Typed::augment_args_for_update(command)
    }
}

impl Connect {
    /// The client addresses of the nodes: from the command line, the configuration file, the
    /// environment variable, or the default.
    pub(super) fn endpoints(&self) -> Result<Vec<String>, Failure> {
        if let Some(endpoints) = &self.endpoints {
            return Ok(endpoints.0.clone());
        }
        if let Some(file) = &self.config {
            let config = ClientConfig::load(file).map_err(Failure::usage)?;
            if config.silent > 0 && io::stderr().is_terminal() {
                let known = config.endpoints.join(",");
                let file = file.display();
                let others = output::count(config.silent, "other node");
                let what = format!("{file} lacks the client address of {others}; using {known}");
                output::say(format_args!("zabkeeper: {}", output::tame(&what)));
            }
            return Ok(config.endpoints);
        }
        let list = variable::text(ENDPOINTS).map_err(Failure::usage)?;
        // An empty variable is an error. Falling back to the default could reach the wrong
        // ensemble.
        let list = list.unwrap_or_else(|| DEFAULT_ENDPOINTS.to_owned());
        endpoint_list(&list)
            .map_err(|error| Failure::usage(variable::wrong(ENDPOINTS, &error.to_string())))
    }

    /// The options of the client library, from the command line and the environment.
    pub(super) fn options(&self) -> Result<ClientOptions, Failure> {
        let mut options = ClientOptions::new(self.endpoints()?);
        // The order of the endpoints is kept, because the user may have put the preferred one
        // first.
        options.shuffle = false;
        options.timeout = self.timeout;
        options.notice = Some(Notice { after: Duration::from_secs(1), tell: report_waiting });
        Ok(options)
    }

    pub(super) fn client(&self) -> Result<Client, Failure> {
        Ok(Client::connect(self.options()?)?)
    }
}

fn report_waiting(what: &str) {
    output::say(format_args!("zabkeeper: {}", output::tame(what)));
}
