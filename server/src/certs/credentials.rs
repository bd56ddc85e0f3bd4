//! The directory of a node or client: the trusted CAs, a certificate and its private key.

use super::error::CertsError;
use super::files::{
    CA_FILE, CERTIFICATE_TAG, StagedFile, certificate_pem, create_private_dir, read_pem,
};
use super::subject::Subject;
use super::validity::Validity;
use std::fmt;
use std::path::Path;
use zabkeeper_client::parts::tls::CertificateInfo;

/// A new certificate with its private key, and the CAs that its owner should trust.
#[derive(Clone)]
#[non_exhaustive]
pub struct Credentials {
    /// The node or user that the certificate is for.
    pub subject: Subject,
    /// The period in which the certificate is valid.
    pub validity: Validity,
    /// The contents of `ca.crt`.
    pub ca_pem: String,
    /// The certificate, followed by any intermediate certificate.
    pub chain_pem: String,
    /// The private key, in PKCS#8.
    pub key_pem: String,
}

impl Credentials {
    /// Writes `ca.crt` with `node.crt` and `node.key`, or with `client.crt` and `client.key`.
    /// Creates the directory if needed, and replaces existing files.
    ///
    /// No file is replaced before all are on the disk. A node that reads a new key beside the old
    /// certificate continues with its old files until its next reload.
    pub fn write(&self, dir: &Path) -> Result<(), CertsError> {
        create_private_dir(dir)?;
        // The certificate is last, because it shows whether a directory has been renewed.
        StagedFile::commit_all([
            StagedFile::public(&dir.join(CA_FILE), &self.ca_pem)?,
            StagedFile::secret(&dir.join(self.subject.key_file()), &self.key_pem)?,
            StagedFile::public(&dir.join(self.subject.certificate_file()), &self.chain_pem)?,
        ])
    }
}

impl fmt::Debug for Credentials {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Credentials").field("subject", &self.subject).finish_non_exhaustive()
    }
}

/// A certificate in the form that [`Credentials::write`] writes. Its signature is not checked yet:
/// see [`Authority::signer_of`](super::Authority::signer_of).
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct IssuedCertificate {
    /// The node or user that the certificate is for.
    pub subject: Subject,
    /// The period in which the certificate is valid.
    pub validity: Validity,
    pub(super) der: Vec<u8>,
}

impl IssuedCertificate {
    /// Reads the first certificate of a file.
    pub fn read(file: &Path) -> Result<Self, CertsError> {
        let block = read_pem(file)?.into_iter().find(|block| block.tag() == CERTIFICATE_TAG);
        block.and_then(|block| Self::parse(block.into_contents())).ok_or_else(|| {
            CertsError::invalid_file(file, "it has no certificate that `zabkeeper certs` issued")
        })
    }

    /// Replaces the certificate's file in `dir` by one without the cross-certificate. The private
    /// key stays valid.
    pub fn remove_chain(&self, dir: &Path) -> Result<(), CertsError> {
        let file = dir.join(self.subject.certificate_file());
        StagedFile::public(&file, &certificate_pem(&self.der))?.commit()
    }

    fn parse(der: Vec<u8>) -> Option<Self> {
        let info = CertificateInfo::parse(&der)?;
        Some(Self { subject: Subject::of(&info)?, validity: Validity::of(&info), der })
    }
}
