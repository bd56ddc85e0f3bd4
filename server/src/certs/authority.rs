//! Creates a CA, issues certificates, and replaces the CA.
//!
//! A new CA is also signed by its predecessor. During the replacement, every certificate comes with
//! this cross-certificate. A node or client that trusts only the old CA therefore accepts the new
//! certificates, and new files can be distributed in any order. Afterwards, such a client must
//! fail, because otherwise nobody would notice that it still accepts stolen keys of the old CA.

use super::credentials::{Credentials, IssuedCertificate};
use super::error::CertsError;
use super::files::{
    CA_KEY_FILE, CERTIFICATE_TAG, StagedFile, certificate_pem, create_private_dir, read_pem,
};
use super::subject::Subject;
use super::validity::Validity;
use pem::Pem;
use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, IsCa, Issuer, KeyPair,
    KeyUsagePurpose,
};
use rustls::pki_types::CertificateDer;
use std::fmt;
use std::path::Path;
use x509_parser::parse_x509_certificate;
use zabkeeper_client::parts::tls::{CertificateInfo, authority_name};
use zabkeeper_tree::api::AccessName;

/// The CA of an ensemble, with its private key. All keys are on the curve P-256.
pub struct Authority {
    ensemble: String,
    validity: Validity,
    key: KeyPair,
    root: CertificateDer<'static>,
    /// This CA's name and key, signed by its predecessor. Present only with `previous_root`.
    cross_certificate: Option<CertificateDer<'static>>,
    /// The predecessor, while it is still trusted.
    previous_root: Option<CertificateDer<'static>>,
}

/// The CA that has signed a certificate.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum Signer {
    /// The CA that issues certificates now.
    Current,
    /// The CA that is being replaced.
    Previous,
}

impl Authority {
    /// Creates a CA that is valid for ten years. It exists only in memory until it is saved.
    pub fn create(ensemble: &str) -> Result<Self, CertsError> {
        Self::create_with_validity(ensemble, Validity::authority())
    }

    /// Like [`Self::create`], with another validity.
    pub fn create_with_validity(ensemble: &str, validity: Validity) -> Result<Self, CertsError> {
        Self::generate(ensemble, validity, None)
    }

    fn generate(
        ensemble: &str,
        validity: Validity,
        previous: Option<&Self>,
    ) -> Result<Self, CertsError> {
        parse_name("an ensemble", ensemble)?;
        let key = KeyPair::generate().map_err(CertsError::signing)?;
        let mut params = root_params(ensemble);
        validity.apply(&mut params)?;
        let root = params.self_signed(&key).map_err(CertsError::signing)?.into();
        let cross_certificate = previous.map(|old| old.sign(params, &key)).transpose()?;
        let previous_root = previous.map(|old| old.root.clone());
        let ensemble = ensemble.to_owned();
        Ok(Self { ensemble, validity, key, root, cross_certificate, previous_root })
    }

    /// Reads the file `ca.key` that [`Self::save`] has written into `dir`.
    pub fn load(dir: &Path) -> Result<Self, CertsError> {
        let file = dir.join(CA_KEY_FILE);
        Self::from_blocks(&read_pem(&file)?).ok_or_else(|| {
            let problem = "it lacks the private key or the matching certificate that \
                           `zabkeeper certs init` wrote; restore it from your copy";
            CertsError::invalid_file(&file, problem)
        })
    }

    fn from_blocks(blocks: &[Pem]) -> Option<Self> {
        let (key, certificates) = blocks.split_first()?;
        let key = KeyPair::try_from(key.contents()).ok()?;
        let certificates = certificates.iter().filter(|block| block.tag() == CERTIFICATE_TAG);
        let mut certificates = certificates.map(|block| block.contents().to_vec().into());
        let root: CertificateDer<'static> = certificates.next()?;
        let (_, parsed) = parse_x509_certificate(&root).ok()?;
        if parsed.public_key().subject_public_key.as_ref() != key.public_key_raw() {
            return None;
        }
        let info = CertificateInfo::parse(&root)?;
        let (cross_certificate, previous_root) =
            certificates.next().zip(certificates.next()).unzip();
        Some(Self {
            ensemble: info.ensemble()?,
            validity: Validity::of(&info),
            key,
            root,
            cross_certificate,
            previous_root,
        })
    }

    /// Writes `ca.key` as a [secret](StagedFile::secret). Creates the directory if needed, and
    /// replaces an existing file.
    pub fn save(&self, dir: &Path) -> Result<(), CertsError> {
        let mut text = self.key.serialize_pem() + &certificate_pem(&self.root);
        let others = self.cross_certificate.iter().chain(&self.previous_root);
        text.extend(others.map(|der| certificate_pem(der)));
        create_private_dir(dir)?;
        StagedFile::secret(&dir.join(CA_KEY_FILE), &text)?.commit()
    }

    /// The name of the ensemble.
    pub fn ensemble(&self) -> &str {
        &self.ensemble
    }

    /// The period in which the CA is valid.
    pub const fn validity(&self) -> Validity {
        self.validity
    }

    /// The contents of `ca.crt`: this CA, and its predecessor while that is being replaced.
    pub fn ca_pem(&self) -> String {
        let roots = [&self.root].into_iter().chain(&self.previous_root);
        roots.map(|der| certificate_pem(der)).collect()
    }

    /// Issues a certificate for any number of nodes. Only programs like `curl` need `hosts`.
    pub fn issue_node(
        &self,
        hosts: &[&str],
        validity: Validity,
    ) -> Result<Credentials, CertsError> {
        self.issue(Subject::Node(hosts.iter().map(|&host| host.to_owned()).collect()), validity)
    }

    /// Issues a certificate with which a client authenticates as the user `name`.
    pub fn issue_client(&self, name: &str, validity: Validity) -> Result<Credentials, CertsError> {
        self.issue(Subject::Client(parse_name("a user", name)?), validity)
    }

    /// Issues a certificate with a new private key.
    pub fn issue(&self, subject: Subject, validity: Validity) -> Result<Credentials, CertsError> {
        let mut params = subject.params(&self.ensemble)?;
        validity.apply(&mut params)?;
        params.is_ca = IsCa::ExplicitNoCa;
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        let key = KeyPair::generate().map_err(CertsError::signing)?;
        let mut chain_pem = certificate_pem(&self.sign(params, &key)?);
        chain_pem.extend(self.cross_certificate.iter().map(|der| certificate_pem(der)));
        let key_pem = key.serialize_pem();
        Ok(Credentials { subject, validity, ca_pem: self.ca_pem(), chain_pem, key_pem })
    }

    fn sign(
        &self,
        mut params: CertificateParams,
        key: &KeyPair,
    ) -> Result<CertificateDer<'static>, CertsError> {
        params.use_authority_key_identifier_extension = true;
        let issuer = Issuer::from_ca_cert_der(&self.root, &self.key);
        let certificate = issuer.and_then(|issuer| params.signed_by(key, &issuer));
        certificate.map(Into::into).map_err(CertsError::signing)
    }

    /// Checks the signature of a certificate, even of an expired one. Returns `None` if no trusted
    /// CA has issued it.
    pub fn signer_of(&self, certificate: &IssuedCertificate) -> Option<Signer> {
        let (_, certificate) = parse_x509_certificate(&certificate.der).ok()?;
        let has_signed = |root: &CertificateDer<'_>| {
            parse_x509_certificate(root).is_ok_and(|(_, root)| {
                certificate.verify_signature(Some(root.public_key())).is_ok()
            })
        };
        if has_signed(&self.root) {
            Some(Signer::Current)
        } else if self.previous_root.as_ref().is_some_and(has_signed) {
            Some(Signer::Previous)
        } else {
            None
        }
    }

    /// True if a file like `ca.crt` contains this CA, or the one that it is replacing.
    pub fn is_listed_in(&self, file: &Path) -> Result<bool, CertsError> {
        let blocks = read_pem(file)?;
        let mut roots = [&self.root].into_iter().chain(&self.previous_root);
        Ok(roots.any(|root| blocks.iter().any(|block| block.contents() == root.as_ref())))
    }

    /// Creates the CA that replaces this one. Its `ca.crt` has both, until
    /// [`Self::finish_replacement`] is called.
    pub fn start_replacement(&self, validity: Validity) -> Result<Self, CertsError> {
        if self.is_replacing() {
            let problem = "the previous CA is still trusted; finish its replacement first";
            return Err(CertsError::InvalidInput(problem.to_owned()));
        }
        Self::generate(&self.ensemble, validity, Some(self))
    }

    /// True while the previous CA is still trusted.
    pub const fn is_replacing(&self) -> bool {
        self.previous_root.is_some()
    }

    /// Removes the previous CA from [`Self::ca_pem`], and the cross-certificate from certificates
    /// that are issued later. For earlier ones, see [`IssuedCertificate::remove_chain`].
    pub fn finish_replacement(&mut self) {
        self.cross_certificate = None;
        self.previous_root = None;
    }
}

impl fmt::Debug for Authority {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Authority").field("ensemble", &self.ensemble).finish_non_exhaustive()
    }
}

fn root_params(ensemble: &str) -> CertificateParams {
    let mut params = CertificateParams::default();
    params.distinguished_name = DistinguishedName::new();
    // Verifiers find a CA by its name, so a CA and its successor need different names.
    let unit = format!("CA {:08x}", rand::random::<u32>());
    params.distinguished_name.push(DnType::OrganizationalUnitName, unit);
    // Clients with a token learn the name of the ensemble from this name.
    params.distinguished_name.push(DnType::CommonName, authority_name(ensemble));
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    params
}

fn parse_name(owner: &str, name: &str) -> Result<AccessName, CertsError> {
    AccessName::parse(name)
        .map_err(|error| CertsError::InvalidInput(format!("'{name}' cannot name {owner}: {error}")))
}
