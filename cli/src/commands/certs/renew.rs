//! `certs renew`: new keys and certificates in existing directories.

use super::report::{Report, warn_if_outlives_ca};
use crate::certs_dir::{CertsDir, TOKEN_FILE};
use crate::exit::{Failure, ignore_broken_pipe, unreadable_file_error};
use crate::output::OutputFormat;
use std::fs;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::time::Duration;
use zabkeeper_server::certs::{
    Authority, CA_FILE, IssuedCertificate, Signer, StagedFile, Validity,
};

const CERTIFICATE_FILES: [&str; 2] = ["node.crt", "client.crt"];

/// The directory of a node or client of this CA.
pub(super) struct IssuedDir {
    pub(super) path: PathBuf,
    /// `None` for a client with a token.
    certificate: Option<IssuedCertificate>,
}

impl IssuedDir {
    /// Checks the signature, because a renewal must not confirm names that somebody has made up.
    fn open(path: &Path, authority: &Authority) -> Result<Self, Failure> {
        let mut files = CERTIFICATE_FILES.iter().map(|name| path.join(name));
        let certificate = match files.find(|file| file.exists()) {
            Some(file) => Some(IssuedCertificate::read(&file)?),
            None if path.join(TOKEN_FILE).exists() => None,
            None => {
                let problem = "it is no directory with node.crt, client.crt or token";
                return Err(unreadable_file_error(path, problem));
            }
        };
        if certificate.as_ref().is_some_and(|it| authority.signer_of(it).is_none()) {
            let problem = "another CA has issued its certificate; remove the directory, or issue \
                           a new one with `zabkeeper certs node` or `certs client`, and --force";
            return Err(unreadable_file_error(path, problem));
        }
        let ca_file = path.join(CA_FILE);
        if certificate.is_none() && ca_file.exists() && !authority.is_listed_in(&ca_file)? {
            let problem = "it has another CA, so the token may belong to another ensemble; leave \
                           the directory out, or copy certs/ca.crt over this file";
            return Err(unreadable_file_error(&ca_file, problem));
        }
        Ok(Self { path: path.to_owned(), certificate })
    }

    /// Opens all directories before any is changed.
    pub(super) fn open_all(paths: &[PathBuf], authority: &Authority) -> Result<Vec<Self>, Failure> {
        paths.iter().map(|path| Self::open(path, authority)).collect()
    }

    pub(super) fn is_from_previous_ca(&self, authority: &Authority) -> bool {
        let signer = self.certificate.as_ref().and_then(|it| authority.signer_of(it));
        signer == Some(Signer::Previous)
    }

    pub(super) fn renew(
        &self,
        authority: &Authority,
        lifetime: Option<Duration>,
        report: Report,
    ) -> Result<(), Failure> {
        let Some(old) = &self.certificate else {
            return self.update_ca_file(authority, report);
        };
        let validity = lifetime.map_or_else(|| old.validity.renewed(), Validity::from_now);
        let credentials = authority.issue(old.subject.clone(), validity)?;
        credentials.write(&self.path)?;
        warn_if_outlives_ca(&credentials, authority);
        ignore_broken_pipe(report.credentials(&self.path, &credentials).map_err(Failure::from))
    }

    pub(super) fn remove_cross_certificate(&self, report: Report) -> Result<(), Failure> {
        let Some(certificate) = &self.certificate else { return Ok(()) };
        certificate.remove_chain(&self.path)?;
        let file = self.path.join(certificate.subject.certificate_file());
        ignore_broken_pipe(report.certificate_file(&file).map_err(Failure::from))
    }

    pub(super) fn update_ca_file(
        &self,
        authority: &Authority,
        report: Report,
    ) -> Result<(), Failure> {
        let file = self.path.join(CA_FILE);
        StagedFile::public(&file, &authority.ca_pem())?.commit()?;
        ignore_broken_pipe(report.ca_file(&file).map_err(Failure::from))
    }
}

/// The directories of nodes and clients in `certs/`, sorted by name.
pub(super) fn find_issued_dirs(base: &CertsDir) -> Result<Vec<PathBuf>, Failure> {
    let parent = base.issued_dir();
    let entries = match fs::read_dir(&parent) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(Vec::new()),
        entries => entries.map_err(|error| unreadable_file_error(&parent, error))?,
    };
    let mut dirs = Vec::new();
    for entry in entries {
        let dir = entry.map_err(|error| unreadable_file_error(&parent, error))?.path();
        if !dir.is_dir() {
            continue;
        }
        // A directory that cannot be entered must not be skipped silently.
        let has_file = |name| dir.join(name).try_exists();
        for name in CERTIFICATE_FILES.into_iter().chain([TOKEN_FILE]) {
            if has_file(name).map_err(|error| unreadable_file_error(&dir, error))? {
                dirs.push(dir.clone());
                break;
            }
        }
    }
    dirs.sort();
    Ok(dirs)
}

pub(super) fn run(
    base: &CertsDir,
    dirs: &[PathBuf],
    lifetime: Option<Duration>,
    output: OutputFormat,
) -> Result<(), Failure> {
    let _lock = base.lock();
    let authority = base.load()?;
    let paths = if dirs.is_empty() { find_issued_dirs(base)? } else { dirs.to_vec() };
    if paths.is_empty() {
        let problem = "it has no directory of a node or client; name the directories to renew";
        return Err(unreadable_file_error(&base.issued_dir(), problem));
    }
    let report = Report(output);
    for dir in IssuedDir::open_all(&paths, &authority)? {
        dir.renew(&authority, lifetime, report)?;
    }
    Ok(report.advice("Copy the new files over the old ones. Nodes and clients need no restart.")?)
}
