//! The certificates of a local ensemble. Their directories are those of `zabkeeper certs`, so that
//! users can issue more.

use crate::certs_dir::CertsDir;
use crate::exit::Failure;
use serde_json::{Value, json};
use std::path::{Path, PathBuf};
use zabkeeper_server::certs::{Authority, Validity};
use zabkeeper_tree::api::AccessName;

/// The CA of a new ensemble. A CA that is already in the directory is kept.
pub(super) struct LocalAuthority {
    base: CertsDir,
    authority: Authority,
}

impl LocalAuthority {
    /// Writes nothing yet.
    pub(super) fn open(dir: &Path) -> Result<Self, Failure> {
        let base = CertsDir::new(dir);
        let authority =
            if base.key_file().exists() { base.load()? } else { Authority::create("main")? };
        Ok(Self { base, authority })
    }

    /// The section `Tls` of the nodes' configuration files.
    pub(super) fn config_section(&self) -> Value {
        json!({
            "Ca": "certs/node/ca.crt",
            "Cert": "certs/node/node.crt",
            "Key": "certs/node/node.key",
            "Mode": "require",
            "Ensemble": self.authority.ensemble(),
        })
    }

    /// Writes the CA, and the directories of the nodes and of `admin` unless they exist.
    pub(super) fn write(&self) -> Result<(), Failure> {
        if !self.base.key_file().exists() {
            self.base.save(&self.authority)?;
        }
        // A kept directory should not stop working after a year.
        let validity = Validity::authority();
        let node = self.authority.issue_node(&["localhost", "127.0.0.1"], validity)?;
        let admin = self.authority.issue_client(AccessName::ADMIN, validity)?;
        for (name, credentials) in [("node", node), (AccessName::ADMIN, admin)] {
            let dir = self.base.issued_dir().join(name);
            if !dir.join(credentials.subject.certificate_file()).exists() {
                credentials.write(&dir)?;
            }
        }
        Ok(())
    }
}

/// The directories with the certificates of a local ensemble.
#[derive(Clone, Debug)]
pub(crate) struct TlsDirs {
    pub(crate) admin: PathBuf,
}

impl TlsDirs {
    pub(super) fn new(dir: &Path) -> Self {
        let issued_dir = CertsDir::new(dir).issued_dir();
        Self { admin: issued_dir.join(AccessName::ADMIN) }
    }
}
