//! The client's TLS settings, from PEM files.

use crate::exit::{Failure, unreadable_file_error};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use rustls::{ClientConfig, ClientConnection, RootCertStore};
use std::fs::File;
use std::io::{self, Read};
use std::path::Path;
use std::sync::Arc;

/// A system's bundle of all public CAs has a few hundred KiB.
const MAX_PEM_BYTES: u64 = 16 << 20;

pub(super) struct TlsFiles<'a> {
    pub(super) ca: Option<&'a Path>,
    pub(super) cert: Option<&'a Path>,
    pub(super) key: Option<&'a Path>,
}

pub(super) struct TlsOptions {
    config: Arc<ClientConfig>,
    server_name: Option<ServerName<'static>>,
}

impl TlsOptions {
    /// `None` stands for plain text.
    pub(super) fn load(
        files: &TlsFiles<'_>,
        server_name: Option<&str>,
    ) -> Result<Option<Self>, Failure> {
        let Some(ca_file) = files.ca else {
            if files.cert.is_some() || server_name.is_some() {
                return Err(Failure::usage(
                    "--tls-cert and --tls-server-name need --tls-ca for the same server",
                ));
            }
            return Ok(None);
        };
        let mut roots = RootCertStore::empty();
        for certificate in read_certificates(ca_file)? {
            roots.add(certificate).map_err(|error| unreadable_file_error(ca_file, error))?;
        }
        // The native port's provider lacks TLS 1.2, which is all that many Java servers offer.
        #[allow(deprecated, reason = "`ring` has no post-quantum key exchange, but needs no cmake")]
        let provider = Arc::new(rustls::crypto::ring::default_provider());
        let builder = ClientConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()
            .expect("ring supports TLS 1.2 and 1.3")
            .with_root_certificates(roots);
        let config = match files.cert.zip(files.key) {
            Some((cert_file, key_file)) => builder
                .with_client_auth_cert(read_certificates(cert_file)?, read_key(key_file)?)
                .map_err(|error| {
                    let reason = format!("cannot use it with {}: {error}", cert_file.display());
                    unreadable_file_error(key_file, reason)
                })?,
            None => builder.with_no_client_auth(),
        };
        let server_name = server_name.map(parse_server_name).transpose().map_err(Failure::usage)?;
        Ok(Some(Self { config: Arc::new(config), server_name }))
    }

    /// `address` is `HOST:PORT`.
    pub(super) fn new_connection(&self, address: &str) -> io::Result<ClientConnection> {
        let server_name = match &self.server_name {
            Some(name) => name.clone(),
            None => parse_server_name(address.rsplit_once(':').map_or(address, |(host, _)| host))?,
        };
        ClientConnection::new(self.config.clone(), server_name).map_err(io::Error::other)
    }
}

fn parse_server_name(name: &str) -> io::Result<ServerName<'static>> {
    name.trim_matches(['[', ']']).to_owned().try_into().map_err(|_| {
        io::Error::other(format!(
            "no certificate can have the name '{name}'; give a host name with --tls-server-name"
        ))
    })
}

fn read_certificates(file: &Path) -> Result<Vec<CertificateDer<'static>>, Failure> {
    let pem = read_pem(file)?;
    match CertificateDer::pem_slice_iter(&pem).collect::<Result<Vec<_>, _>>() {
        Ok(certificates) if !certificates.is_empty() => Ok(certificates),
        _ => Err(unreadable_file_error(
            file,
            "it has no certificate in PEM format; `keytool -exportcert -rfc` exports one from a \
             Java key store",
        )),
    }
}

/// The parser's error is left out, because it may quote the file.
fn read_key(file: &Path) -> Result<PrivateKeyDer<'static>, Failure> {
    PrivateKeyDer::from_pem_slice(&read_pem(file)?).map_err(|_| {
        let reason = "it has no unencrypted key in PEM format; `openssl pkey` decrypts a key";
        unreadable_file_error(file, reason)
    })
}

fn read_pem(file: &Path) -> Result<Vec<u8>, Failure> {
    let mut bytes = Vec::new();
    File::open(file)
        .and_then(|opened| opened.take(MAX_PEM_BYTES).read_to_end(&mut bytes))
        .map_err(|error| unreadable_file_error(file, error))?;
    Ok(bytes)
}
