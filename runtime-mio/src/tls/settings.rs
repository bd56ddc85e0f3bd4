//! The values of the field `Tls` in a configuration file.

use super::error::TlsError;
use super::source::CredentialSource;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use zabkeeper_proto::TlsMode;
use zabkeeper_tree::api::AccessName;

pub const DEFAULT_RELOAD_INTERVAL: Duration = Duration::from_secs(10);
pub const MIN_RELOAD_INTERVAL: Duration = Duration::from_millis(10);

#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct TlsSettings {
    pub(crate) ca: PathBuf,
    pub(crate) cert: PathBuf,
    pub(crate) key: PathBuf,
    pub(crate) client_ca: Option<PathBuf>,
    pub(crate) mode: TlsMode,
    /// `None` stands for the name in the node's certificate.
    pub(crate) ensemble: Option<String>,
    pub(crate) node_names: Vec<String>,
    pub(crate) admins: Vec<String>,
    pub(crate) reload_interval: Duration,
    /// Takes the place of the files and names above.
    pub(crate) source: Option<Arc<dyn CredentialSource>>,
}

impl TlsSettings {
    pub(crate) const fn new(ca: PathBuf, cert: PathBuf, key: PathBuf) -> Self {
        Self {
            ca,
            cert,
            key,
            client_ca: None,
            mode: TlsMode::Require,
            ensemble: None,
            node_names: Vec::new(),
            admins: Vec::new(),
            reload_interval: DEFAULT_RELOAD_INTERVAL,
            source: None,
        }
    }

    pub(super) fn of_source(source: Arc<dyn CredentialSource>) -> Self {
        Self {
            mode: TlsMode::RequireInternode,
            source: Some(source),
            ..Self::new(PathBuf::new(), PathBuf::new(), PathBuf::new())
        }
    }

    /// Checks what can be checked without the files.
    pub(crate) fn validate(&self) -> Result<(), TlsError> {
        if let Some(Err(error)) = self.ensemble.as_deref().map(AccessName::parse) {
            return Err(TlsError::new("Tls.Ensemble", error));
        }
        for (field, names) in [("Tls.NodeNames", &self.node_names), ("Tls.Admins", &self.admins)] {
            if let Some(name) = names.iter().find(|name| !is_exact_name(name)) {
                let message = format!(
                    "{name:?} is not an exact DNS or URI name; list each name in full, without \
                     wildcards"
                );
                return Err(TlsError::new(field, message));
            }
        }
        let is_node_name =
            |name: &&String| self.node_names.iter().any(|it| it.eq_ignore_ascii_case(name));
        if let Some(name) = self.admins.iter().find(is_node_name) {
            let message = format!("{name} is also in NodeNames; give admins names of their own");
            return Err(TlsError::new("Tls.Admins", message));
        }
        if self.reload_interval < MIN_RELOAD_INTERVAL {
            let message = format!("choose at least {} ms", MIN_RELOAD_INTERVAL.as_millis());
            return Err(TlsError::new("Tls.ReloadMs", message));
        }
        Ok(())
    }
}

pub(super) fn is_exact_name(name: &str) -> bool {
    !name.is_empty() && name.bytes().all(|byte| byte.is_ascii_graphic() && byte != b'*')
}
