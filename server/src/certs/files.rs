//! Reads PEM files, and replaces files in one step.

use super::error::CertsError;
use pem::{EncodeConfig, LineEnding, Pem};
use std::fs::{self, DirBuilder, File, Metadata, Permissions};
use std::io::{self, Read, Write};
use std::os::unix::fs::{DirBuilderExt, MetadataExt, PermissionsExt, fchown};
use std::path::{Path, PathBuf};
use tempfile::NamedTempFile;
use zabkeeper_client::parts::tls::TlsFile;

/// The file with the trusted CAs, in the directory of a node or client.
pub const CA_FILE: &str = "ca.crt";
/// The file in the authority's directory. It has the private key, followed by the CA's
/// certificates, so that both change in one step.
pub const CA_KEY_FILE: &str = "ca.key";

pub(super) const CERTIFICATE_TAG: &str = "CERTIFICATE";
const SECRET_MODE: u32 = 0o600;
const PUBLIC_MODE: u32 = 0o644;
const GROUP_READ_BIT: u32 = 0o040;
const MAX_FILE_BYTES: u64 = 1 << 20;

/// A complete file under a temporary name. It is removed unless it is committed.
#[derive(Debug)]
pub struct StagedFile {
    file: NamedTempFile,
    target: PathBuf,
}

impl StagedFile {
    /// Prepares a file that only its owner can read, and its group if that can read the target.
    pub fn secret(target: &Path, contents: &str) -> Result<Self, CertsError> {
        Self::create(target, contents, SECRET_MODE).map_err(|error| write_error(target, error))
    }

    /// Prepares a file that everybody can read.
    pub fn public(target: &Path, contents: &str) -> Result<Self, CertsError> {
        Self::create(target, contents, PUBLIC_MODE).map_err(|error| write_error(target, error))
    }

    fn create(target: &Path, contents: &str, mode: u32) -> io::Result<Self> {
        let mut builder = tempfile::Builder::new();
        builder.prefix(".zabkeeper-").permissions(Permissions::from_mode(mode));
        let mut file = builder.tempfile_in(parent_dir(target))?;
        if let Ok(old) = fs::metadata(target) {
            keep_readers(file.as_file(), &old, mode)?;
        }
        file.write_all(contents.as_bytes())?;
        file.as_file().sync_all()?;
        Ok(Self { file, target: target.to_owned() })
    }

    /// Chooses another target in the same directory. The file keeps its owner.
    #[must_use]
    pub fn with_target(self, target: &Path) -> Self {
        Self { target: target.to_owned(), ..self }
    }

    /// Replaces the target.
    pub fn commit(self) -> Result<(), CertsError> {
        Self::commit_all([self])
    }

    /// Replaces the targets, which share a directory, with no slow step between them.
    pub(super) fn commit_all(files: impl IntoIterator<Item = Self>) -> Result<(), CertsError> {
        let mut last_target = None;
        for Self { file, target } in files {
            file.persist(&target).map_err(|error| write_error(&target, error.error))?;
            last_target = Some(target);
        }
        if let Some(target) = last_target {
            // The files are in place, and some file systems cannot flush a directory.
            let _ = File::open(parent_dir(&target)).and_then(|dir| dir.sync_all());
        }
        Ok(())
    }
}

/// If root renews a node's files, the node must still be able to read them, whatever the umask is.
fn keep_readers(file: &File, old: &Metadata, mode: u32) -> io::Result<()> {
    // Only root can choose any group and owner. Another group must not get to read a secret.
    let has_old_group = fchown(file, None, Some(old.gid())).is_ok();
    let allowed_bits = if has_old_group { mode | GROUP_READ_BIT } else { mode };
    let current_mode = file.metadata()?.mode();
    let kept_mode = current_mode | (old.mode() & allowed_bits);
    if kept_mode != current_mode {
        file.set_permissions(Permissions::from_mode(kept_mode))?;
    }
    let _ = fchown(file, Some(old.uid()), None);
    Ok(())
}

/// Creates a directory that only its owner can enter, and its missing parents. An existing
/// directory keeps its mode.
pub fn create_private_dir(dir: &Path) -> Result<(), CertsError> {
    let created = fs::create_dir_all(parent_dir(dir))
        .and_then(|()| DirBuilder::new().recursive(true).mode(0o700).create(dir));
    created.map_err(|error| write_error(dir, error))
}

fn parent_dir(file: &Path) -> &Path {
    file.parent().filter(|dir| !dir.as_os_str().is_empty()).unwrap_or(Path::new("."))
}

fn write_error(file: &Path, error: io::Error) -> CertsError {
    CertsError::Write(file.to_owned(), error)
}

pub(super) fn read_pem(file: &Path) -> Result<Vec<Pem>, CertsError> {
    let mut bytes = Vec::new();
    File::open(file)
        .and_then(|opened| opened.take(MAX_FILE_BYTES).read_to_end(&mut bytes))
        .map_err(|error| CertsError::Read(file.to_owned(), error))?;
    let text = TlsFile::from_bytes(file, bytes).text();
    // The parser's error may quote a part of a private key.
    pem::parse_many(text).map_err(|_| CertsError::invalid_file(file, "its PEM text is damaged"))
}

pub(super) fn certificate_pem(der: &[u8]) -> String {
    let config = EncodeConfig::new().set_line_ending(LineEnding::LF);
    pem::encode_config(&Pem::new(CERTIFICATE_TAG, der), config)
}
