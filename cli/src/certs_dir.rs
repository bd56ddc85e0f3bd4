//! The directory in which `certs` and `dev --tls` keep a CA and the files that it has issued.

use crate::exit::{Failure, OTHER_FAILURE};
use std::fs::{self, File};
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use zabkeeper_server::certs::{Authority, CA_FILE, CA_KEY_FILE, CertsError, StagedFile, Subject};

/// The file with the token, in a client's directory.
pub(crate) const TOKEN_FILE: &str = "token";
/// The files that identify the owner of a directory.
const IDENTITY_FILES: [&str; 7] =
    ["node.crt", "node.key", "client.crt", "client.key", "tls.crt", "tls.key", TOKEN_FILE];

/// A directory that contains `authority/` and `certs/`.
#[derive(Clone, Debug)]
pub(crate) struct CertsDir(PathBuf);

impl CertsDir {
    pub(crate) fn new(dir: &Path) -> Self {
        // Messages then say `certs/node`, not `./certs/node`.
        Self(dir.trim_prefix(".").to_owned())
    }

    pub(crate) fn authority_dir(&self) -> PathBuf {
        self.0.join("authority")
    }

    pub(crate) fn key_file(&self) -> PathBuf {
        self.authority_dir().join(CA_KEY_FILE)
    }

    pub(crate) fn issued_dir(&self) -> PathBuf {
        self.0.join("certs")
    }

    pub(crate) fn ca_file(&self) -> PathBuf {
        self.issued_dir().join(CA_FILE)
    }

    /// The default directory for the files of a node or client.
    pub(crate) fn dir_of(&self, subject: &Subject) -> PathBuf {
        let name = match subject {
            Subject::Client(name) => name.to_string(),
            Subject::Node(hosts) if !hosts.is_empty() => {
                format!("node-{}", hosts[0].trim_start_matches("*.").replace(':', "-"))
            }
            _ => "node".to_owned(),
        };
        self.issued_dir().join(name)
    }

    /// The option with which a further `certs` command uses this directory.
    pub(crate) fn option(&self) -> String {
        if self.0.as_os_str().is_empty() {
            return String::new();
        }
        format!(" --dir {}", crate::output::shell_quote(&self.0.to_string_lossy()))
    }

    /// Makes other commands wait until the returned file is closed, so that none of them issues
    /// certificates of a CA that is being replaced. Some file systems have no locks.
    pub(crate) fn lock(&self) -> Option<File> {
        File::open(self.authority_dir()).ok().filter(|dir| dir.lock().is_ok())
    }

    pub(crate) fn load(&self) -> Result<Authority, Failure> {
        Authority::load(&self.authority_dir()).map_err(|error| match error {
            CertsError::Read(file, error) if error.kind() == ErrorKind::NotFound => {
                Failure::usage(format_args!(
                    "{} does not exist; name the directory that contains authority/ with --dir, \
                     or create a CA with `zabkeeper certs init`",
                    file.display()
                ))
            }
            error => error.into(),
        })
    }

    /// Writes `authority/ca.key` and `certs/ca.crt`.
    pub(crate) fn save(&self, authority: &Authority) -> Result<(), CertsError> {
        let issued_dir = self.issued_dir();
        fs::create_dir_all(&issued_dir).map_err(|error| CertsError::Write(issued_dir, error))?;
        let ca_file = StagedFile::public(&self.ca_file(), &authority.ca_pem())?;
        authority.save(&self.authority_dir())?;
        ca_file.commit()
    }
}

/// Fails if `dir` has another kind of credentials, or if it has `own_files` and `force` is false.
pub(crate) fn check_target(dir: &Path, own_files: &[&str], force: bool) -> Result<(), Failure> {
    let exists = |name: &&&str| dir.join(name).symlink_metadata().is_ok();
    let mut existing = IDENTITY_FILES.iter().filter(exists);
    if let Some(name) = existing.find(|name| !own_files.contains(name)) {
        return Err(Failure::usage(format_args!(
            "{} exists, and a directory can have only one kind of credentials; choose another \
             directory with --out",
            dir.join(name).display()
        )));
    }
    match own_files.iter().find(exists) {
        Some(name) if !force => Err(Failure::usage(format_args!(
            "{} exists already; choose another directory with --out, or overwrite it with --force",
            dir.join(name).display()
        ))),
        _ => Ok(()),
    }
}

impl From<CertsError> for Failure {
    fn from(error: CertsError) -> Self {
        match error {
            CertsError::InvalidInput(_) | CertsError::InvalidFile(..) | CertsError::Read(..) => {
                Self::usage(error)
            }
            _ => Self::new(OTHER_FAILURE, error),
        }
    }
}
