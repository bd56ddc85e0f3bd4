//! The options `--tls` and `--tls-server-name`, and their environment variables.

use crate::env;
use crate::exit::Failure;
use clap::Args;
use std::path::PathBuf;
use zabkeeper_client::Tls;

pub(crate) const TLS_ENV_VAR: &str = Tls::DIR_VARIABLE;
const SERVER_NAME_ENV_VAR: &str = "ZABKEEPER_TLS_SERVER_NAME";

#[derive(Args, Clone, Debug, Default)]
pub(crate) struct TlsArgs {
    /// Connect with TLS. The directory has ca.crt, and either client.crt and client.key, or token
    /// [default: the variable ZABKEEPER_TLS, or plain text]
    #[arg(long = "tls", id = "tls", value_name = "DIR")]
    pub(crate) dir: Option<PathBuf>,
    /// The name that the nodes' certificates must have, if they come from another CA [default: the
    /// variable ZABKEEPER_TLS_SERVER_NAME, or each node's host]
    #[arg(long = "tls-server-name", value_name = "NAME")]
    pub(crate) server_name: Option<String>,
}

/// Where a client finds its TLS files.
#[derive(Clone, Debug)]
pub(crate) struct TlsSettings {
    pub(crate) dir: PathBuf,
    pub(crate) server_name: Option<String>,
    /// True if the user may not be aware of the setting.
    is_from_env: bool,
}

impl TlsArgs {
    /// The settings from the command line or the environment. `None` stands for plain text.
    pub(crate) fn resolve(&self) -> Result<Option<TlsSettings>, Failure> {
        self.resolve_or(|| Ok(None))
    }

    /// Like [`Self::resolve`], with a directory to use if neither names one.
    pub(crate) fn resolve_or(
        &self,
        fallback: impl FnOnce() -> Result<Option<PathBuf>, Failure>,
    ) -> Result<Option<TlsSettings>, Failure> {
        let env_dir = if self.dir.is_some() { None } else { read_var(TLS_ENV_VAR)? };
        let is_from_env = env_dir.is_some();
        let dir = match self.dir.clone().or(env_dir.map(PathBuf::from)) {
            Some(dir) => Some(dir),
            None => fallback()?,
        };
        let Some(dir) = dir else {
            return match self.server_name {
                Some(_) => {
                    Err(Failure::usage("--tls-server-name needs --tls DIR or ZABKEEPER_TLS"))
                }
                None => Ok(None),
            };
        };
        let server_name = match &self.server_name {
            Some(name) => Some(name.clone()),
            None => read_var(SERVER_NAME_ENV_VAR)?,
        };
        Ok(Some(TlsSettings { dir, server_name, is_from_env }))
    }
}

fn read_var(name: &str) -> Result<Option<String>, Failure> {
    env::parse_var(name, |text| Ok(text.to_owned())).map_err(Failure::usage)
}

impl TlsSettings {
    /// Reads and checks the files.
    pub(crate) fn load(&self) -> Result<Tls, Failure> {
        let tls = Tls::from_dir(&self.dir).map_err(|error| match self.is_from_env {
            true => Failure::usage(env::var_error(TLS_ENV_VAR, &error.to_string())),
            false => Failure::usage(error),
        })?;
        match &self.server_name {
            Some(name) => Ok(tls.server_name(name)?),
            None => Ok(tls),
        }
    }

    /// The variables with which a child process gets these settings, in any working directory.
    pub(crate) fn variables(&self) -> Result<Vec<(&'static str, String)>, Failure> {
        let dir = std::path::absolute(&self.dir).unwrap_or_else(|_| self.dir.clone());
        let dir = dir.into_os_string().into_string().map_err(|dir| {
            let dir = dir.display();
            Failure::usage(format_args!("{TLS_ENV_VAR} cannot name {dir}: its path is not UTF-8"))
        })?;
        let server_name = self.server_name.clone().map(|name| (SERVER_NAME_ENV_VAR, name));
        Ok([(TLS_ENV_VAR, dir)].into_iter().chain(server_name).collect())
    }
}
