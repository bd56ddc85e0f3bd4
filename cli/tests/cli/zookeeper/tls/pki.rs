//! Certificates of another PKI, and clients that present them.

use crate::cli_support::TEST_TIMEOUT;
use crate::zookeeper_client::ZkClient;
use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, IsCa, Issuer, KeyPair,
};
use rustls::client::ResolvesClientCert;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::version::TLS13;
use rustls::{ClientConfig, ClientConnection, StreamOwned, SupportedProtocolVersion};
use std::assert_matches;
use std::io::{self, Read, Write};
use std::net::TcpStream;
use std::sync::Arc;
use zabkeeper_client::parts::tls::provider;
use zabkeeper_server::certs::Credentials;

pub(crate) type TlsStream = StreamOwned<ClientConnection, TcpStream>;

pub(crate) struct KeyStore {
    pub(crate) cert: String,
    pub(crate) key: String,
}

impl From<Credentials> for KeyStore {
    fn from(credentials: Credentials) -> Self {
        Self { cert: credentials.chain_pem, key: credentials.key_pem }
    }
}

/// A self-signed certificate, which need not be a CA's.
pub(crate) struct SelfSigned {
    issuer: Issuer<'static, KeyPair>,
    pub(crate) store: KeyStore,
}

impl SelfSigned {
    pub(crate) fn new(params: CertificateParams) -> Self {
        let key = KeyPair::generate().unwrap();
        let cert = params.self_signed(&key).unwrap().pem();
        let store = KeyStore { cert, key: key.serialize_pem() };
        Self { issuer: Issuer::new(params, key), store }
    }

    pub(crate) fn ca(name: &str) -> Self {
        let mut params = params(name, &[]);
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        Self::new(params)
    }

    pub(crate) fn issue(&self, common_name: &str, names: &[&str]) -> KeyStore {
        self.sign(params(common_name, names))
    }

    pub(crate) fn sign(&self, params: CertificateParams) -> KeyStore {
        let key = KeyPair::generate().unwrap();
        let cert = params.signed_by(&key, &self.issuer).unwrap().pem();
        KeyStore { cert, key: key.serialize_pem() }
    }
}

/// A certificate without extended key usages.
pub(crate) fn params(common_name: &str, names: &[&str]) -> CertificateParams {
    let names: Vec<_> = names.iter().map(|name| (*name).to_owned()).collect();
    let mut params = CertificateParams::new(names).unwrap();
    params.distinguished_name = DistinguishedName::new();
    params.distinguished_name.push(DnType::OrganizationName, "Example, Inc.");
    params.distinguished_name.push(DnType::CommonName, common_name);
    params
}

/// Connects to one address, and expects a certificate for `localhost`.
#[derive(Clone)]
pub(crate) struct Dialer {
    pub(crate) addr: String,
    pub(crate) ca: String,
    pub(crate) version: &'static SupportedProtocolVersion,
}

impl Dialer {
    pub(crate) fn new(addr: String, ca: &str) -> Self {
        Self { addr, ca: ca.to_owned(), version: &TLS13 }
    }

    pub(crate) fn open(&self, store: Option<&KeyStore>) -> TlsStream {
        self.open_with(store.map(|KeyStore { cert, key }| {
            let cert = CertificateDer::from_pem_slice(cert.as_bytes()).unwrap();
            let key = PrivateKeyDer::from_pem_slice(key.as_bytes()).unwrap();
            let key = provider().key_provider.load_private_key(key).unwrap();
            // Unlike `with_client_auth_cert`, this presents any certificate.
            Arc::new(SingleCertAndKey::from(CertifiedKey::new(vec![cert], key))) as _
        }))
    }

    pub(crate) fn open_with(&self, resolver: Option<Arc<dyn ResolvesClientCert>>) -> TlsStream {
        let mut roots = rustls::RootCertStore::empty();
        roots.add(CertificateDer::from_pem_slice(self.ca.as_bytes()).unwrap()).unwrap();
        #[allow(deprecated, reason = "the program uses `ring`")]
        let provider = Arc::new(rustls::crypto::ring::default_provider());
        let builder = ClientConfig::builder_with_provider(provider);
        let builder = builder.with_protocol_versions(&[self.version]).unwrap();
        let builder = builder.with_root_certificates(roots);
        let config = match resolver {
            None => builder.with_no_client_auth(),
            Some(resolver) => builder.with_client_cert_resolver(resolver),
        };
        let socket = TcpStream::connect(&self.addr).unwrap();
        socket.set_read_timeout(Some(TEST_TIMEOUT)).unwrap();
        socket.set_nodelay(true).unwrap();
        let connection = ClientConnection::new(config.into(), "localhost".try_into().unwrap());
        StreamOwned::new(connection.unwrap(), socket)
    }

    /// Also fails if the reply does not end with `close_notify`.
    pub(crate) fn send_word(&self, store: Option<&KeyStore>, word: &str) -> io::Result<String> {
        let mut stream = self.open(store);
        stream.write_all(word.as_bytes())?;
        let mut reply = String::new();
        stream.read_to_string(&mut reply)?;
        Ok(reply)
    }

    /// `None` if the node accepts the TLS handshake, but opens no session.
    pub(crate) fn connect(&self, store: Option<&KeyStore>) -> Option<ZkClient<TlsStream>> {
        ZkClient::try_connect_over(self.open(store))
    }

    #[track_caller]
    pub(crate) fn expect_alert(&self, store: Option<&KeyStore>) {
        let error = self.open(store).read(&mut [0]).unwrap_err();
        let cause = error.get_ref().and_then(|cause| cause.downcast_ref());
        assert_matches!(cause, Some(rustls::Error::AlertReceived(_)), "{error}");
    }
}
