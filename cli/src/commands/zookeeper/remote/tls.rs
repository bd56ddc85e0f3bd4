//! The client's TLS settings, from PEM files.

use super::server_trust::{ServerTrust, parse};
use crate::exit::{Failure, unreadable_file_error};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::{ClientConfig, ClientConnection};
use std::fs::File;
use std::io::{self, Read};
use std::path::Path;
use std::sync::Arc;
use zabkeeper_client::parts::tls::{TlsFile, load_key};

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
        // The native port's provider lacks TLS 1.2, which is all that many Java servers offer.
        #[allow(deprecated, reason = "`ring` has no post-quantum key exchange, but builds faster")]
        let provider = Arc::new(rustls::crypto::ring::default_provider());
        let algorithms = provider.signature_verification_algorithms;
        let trust = ServerTrust::new(read_certificates(ca_file)?, algorithms)
            .map_err(|error| unreadable_file_error(ca_file, error))?;
        let builder = ClientConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()
            .expect("ring supports TLS 1.2 and 1.3")
            .dangerous()
            .with_custom_certificate_verifier(Arc::new(trust));
        let config = match files.cert.zip(files.key) {
            Some((cert_file, key_file)) => {
                let identity = SingleCertAndKey::from(read_identity(cert_file, key_file)?);
                builder.with_client_cert_resolver(Arc::new(identity))
            }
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

/// Unlike rustls, this accepts X.509 version 1, and the keys and unordered chains of key stores.
fn read_identity(cert_file: &Path, key_file: &Path) -> Result<CertifiedKey, Failure> {
    let mut chain = read_certificates(cert_file)?;
    let key = load_key(&read_key(key_file)?, &chain).ok_or_else(|| {
        let reason = "the key is damaged, or of an unsupported type; use P-256, P-384, Ed25519, or \
                      RSA with 2048 to 4096 bits";
        unreadable_file_error(key_file, reason)
    })?;
    let has_key = |der: &CertificateDer<'_>| {
        let pair = parse(der).ok().zip(key.public_key());
        pair.is_some_and(|(certificate, key)| certificate.public_key().raw == key.as_ref())
    };
    let holder_index = chain.iter().position(has_key).ok_or_else(|| {
        let reason = format!("it is not the key of a certificate in {}", cert_file.display());
        unreadable_file_error(key_file, reason)
    })?;
    chain[..=holder_index].rotate_right(1);
    Ok(CertifiedKey::new(chain, key))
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
    Ok(TlsFile::from_bytes(file, bytes).text().into_bytes())
}
