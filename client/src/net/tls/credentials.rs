//! The files in the directory of a client, and what follows from them.

use super::config::client_config_builder;
use super::ensemble_name::node_name;
use super::file_error::{FileProblem, TlsFileError};
use super::files::{Identity, Roots, TlsFile};
use super::token::parse_token;
use rustls::ClientConfig;
use rustls::pki_types::ServerName;
use std::path::Path;
use std::sync::Arc;
use zabkeeper_tree::api::Token;

/// The names of a certificate and its key, without `.crt` and `.key`. Kubernetes mounts `tls`.
const IDENTITY_FILE_STEMS: [&str; 3] = ["client", "tls", "node"];

/// The contents of a client's directory.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct ClientFiles {
    roots: TlsFile,
    identity: Option<IdentityFiles>,
    token: Option<TlsFile>,
}

#[derive(Clone, PartialEq, Eq, Debug)]
struct IdentityFiles {
    certificate: TlsFile,
    key: TlsFile,
}

/// All that a client needs to open connections.
#[derive(Debug)]
pub(super) struct Credentials {
    pub(super) files: ClientFiles,
    /// Also holds the session tickets, which therefore end when a file changes.
    pub(super) config: Arc<ClientConfig>,
    /// `None` if no certificate names an ensemble.
    pub(super) node_name: Option<ServerName<'static>>,
    pub(super) token: Option<Token>,
}

impl ClientFiles {
    pub(super) fn read(dir: &Path) -> Result<Self, TlsFileError> {
        if dir.metadata().is_ok_and(|metadata| !metadata.is_dir()) {
            return Err(TlsFileError::new(dir, FileProblem::NoDirectory));
        }
        let token_path = dir.join("token");
        Ok(Self {
            roots: TlsFile::read(&dir.join("ca.crt"))?,
            identity: IdentityFiles::read(dir)?,
            token: is_present(&token_path).then(|| TlsFile::read(&token_path)).transpose()?,
        })
    }
}

impl IdentityFiles {
    fn read(dir: &Path) -> Result<Option<Self>, TlsFileError> {
        for stem in IDENTITY_FILE_STEMS {
            let certificate_path = dir.join(format!("{stem}.crt"));
            let key_path = dir.join(format!("{stem}.key"));
            if !is_present(&certificate_path) && !is_present(&key_path) {
                continue;
            }
            let certificate = TlsFile::read(&certificate_path)?;
            let is_combined = !is_present(&key_path) && certificate.text().contains("PRIVATE KEY");
            let key = if is_combined { certificate.clone() } else { TlsFile::read(&key_path)? };
            return Ok(Some(Self { certificate, key }));
        }
        Ok(None)
    }
}

/// Also true for a broken symbolic link, so that it is reported instead of ignored.
fn is_present(path: &Path) -> bool {
    path.symlink_metadata().is_ok()
}

impl Credentials {
    pub(super) fn parse(files: ClientFiles) -> Result<Self, TlsFileError> {
        let roots = Roots::parse(&files.roots)?;
        let builder = client_config_builder(roots.store);
        let (config, own_ensemble) = match &files.identity {
            Some(IdentityFiles { certificate, key }) => {
                let identity = Identity::parse(certificate, key)?;
                identity.check_client_usage()?;
                (builder.with_client_cert_resolver(identity.resolver()), identity.info.ensemble())
            }
            None => (builder.with_no_client_auth(), None),
        };
        let ensemble =
            own_ensemble.or_else(|| roots.certificates.iter().find_map(|it| it.ensemble()));
        let node_name = ensemble.and_then(|ensemble| node_name(&ensemble).try_into().ok());
        let token = files.token.as_ref().map(|file| {
            parse_token(&file.text()).map_err(|_| file.error(FileProblem::InvalidToken))
        });
        Ok(Self { token: token.transpose()?, files, config: Arc::new(config), node_name })
    }
}
