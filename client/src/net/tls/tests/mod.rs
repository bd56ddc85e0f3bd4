//! Certificates for tests, and the tests that need them.

mod conn;
mod files;

use super::config::provider;
use super::ensemble_name::{authority_name, node_name, user_name};
use super::files::{Identity, Roots, TlsFile};
use super::settings::Tls;
use rcgen::{
    BasicConstraints, CertificateParams, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair,
};
use rustls::ServerConfig;
use rustls::server::WebPkiClientVerifier;
use std::fs;
use std::path::Path;
use std::sync::Arc;
use tempfile::TempDir;

pub(crate) struct TestCa {
    pub(crate) pem: String,
    issuer: Issuer<'static, KeyPair>,
}

/// A certificate and its key, as PEM.
pub(crate) struct TestIdentity {
    pub(crate) certificate: String,
    pub(crate) key: String,
}

/// The directory of a client.
pub(crate) struct ClientDir(TempDir);

pub(crate) fn file(contents: impl Into<Vec<u8>>) -> TlsFile {
    TlsFile::from_bytes(Path::new("the-file"), contents.into())
}

fn ca_params(common_name: &str) -> CertificateParams {
    let mut params = CertificateParams::default();
    params.distinguished_name.push(DnType::CommonName, common_name);
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    params
}

impl TestCa {
    /// A CA like that of `zabkeeper certs init`.
    pub(crate) fn of_ensemble(ensemble: &str) -> Self {
        Self::named(&authority_name(ensemble))
    }

    pub(crate) fn named(common_name: &str) -> Self {
        let (params, key) = (ca_params(common_name), KeyPair::generate().unwrap());
        Self { pem: params.self_signed(&key).unwrap().pem(), issuer: Issuer::new(params, key) }
    }

    pub(crate) fn intermediate(&self) -> Self {
        let (params, key) = (ca_params("intermediate"), KeyPair::generate().unwrap());
        let pem = params.signed_by(&key, &self.issuer).unwrap().pem();
        Self { pem, issuer: Issuer::new(params, key) }
    }

    pub(crate) fn issue(
        &self,
        names: &str,
        edit: impl FnOnce(&mut CertificateParams),
    ) -> TestIdentity {
        let mut params =
            CertificateParams::new(names.split(',').map(str::to_owned).collect::<Vec<_>>())
                .unwrap();
        edit(&mut params);
        let key = KeyPair::generate().unwrap();
        let certificate = params.signed_by(&key, &self.issuer).unwrap().pem();
        TestIdentity { certificate, key: key.serialize_pem() }
    }

    pub(crate) fn node(&self) -> TestIdentity {
        self.issue(&node_name("main"), |_| {})
    }

    pub(crate) fn user(&self) -> TestIdentity {
        self.issue(&user_name("billing", "main"), |params| {
            params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth];
        })
    }

    /// A node that accepts clients with a certificate from this CA, or without one.
    pub(crate) fn server_config(&self, node: &TestIdentity) -> Arc<ServerConfig> {
        let roots = Roots::parse(&file(&*self.pem)).unwrap().store;
        let verifier = WebPkiClientVerifier::builder_with_provider(roots, provider());
        let identity = Identity::parse(&file(&*node.certificate), &file(&*node.key)).unwrap();
        let config = ServerConfig::builder_with_provider(provider())
            .with_safe_default_protocol_versions()
            .unwrap()
            .with_client_cert_verifier(verifier.allow_unauthenticated().build().unwrap())
            .with_cert_resolver(identity.resolver());
        Arc::new(config)
    }

    /// A directory that has only `ca.crt`.
    pub(crate) fn client_dir(&self) -> ClientDir {
        ClientDir(TempDir::new().unwrap()).with_file("ca.crt", &self.pem)
    }
}

impl ClientDir {
    pub(crate) fn path(&self) -> &Path {
        self.0.path()
    }

    pub(crate) fn with_file(self, name: &str, contents: &str) -> Self {
        fs::write(self.path().join(name), contents).unwrap();
        self
    }

    pub(crate) fn with_identity(self, identity: &TestIdentity) -> Self {
        self.with_file("client.crt", &identity.certificate).with_file("client.key", &identity.key)
    }

    pub(crate) fn tls(&self) -> Tls {
        Tls::from_dir(self.path()).unwrap()
    }
}
