//! The values of the field `ZooKeeper.Tls` in a configuration file.

use crate::tls::key_store::{KeyStore, StorePassword, StoreSettings};
use std::path::{Path, PathBuf};
use std::time::Duration;
use zabkeeper_runtime_mio::tls::ClientAuth;
use zabkeeper_zookeeper::zoo_cfg::TlsPort;

pub(super) const CERT_SETTINGS: StoreSettings =
    StoreSettings { location: "ZooKeeper.Tls.Cert", password: "ZooKeeper.Tls.CertPasswordFile" };
const CA_SETTINGS: StoreSettings =
    StoreSettings { location: "ZooKeeper.Tls.Ca", password: "ZooKeeper.Tls.CaPasswordFile" };
const KEY_STORE_SETTINGS: StoreSettings = StoreSettings {
    location: "ssl.keyStore.location",
    password: "ssl.keyStore.password or .passwordPath",
};
const TRUST_STORE_SETTINGS: StoreSettings = StoreSettings {
    location: "ssl.trustStore.location",
    password: "ssl.trustStore.password or .passwordPath",
};

/// The configuration of the ZooKeeper port's TLS listener.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct ZooKeeperTlsConfig {
    /// The address to listen on, as `host:port`.
    pub addr: String,
    /// The listener's certificate with any intermediate CAs, in PEM. Without [`Self::key`], it may
    /// also be a JKS or PKCS12 key store. The default is the node's.
    pub cert: Option<PathBuf>,
    /// The private key of [`Self::cert`], in plain PEM. By default, it is in the same file.
    pub key: Option<PathBuf>,
    /// The trusted CAs, and individually trusted certificates of clients: PEM, or a JKS or PKCS12
    /// trust store. By default, the listener accepts the same certificates as the node's client port.
    pub ca: Option<PathBuf>,
    /// A file with the password of [`Self::cert`] and of the key in it. By default, that is empty.
    pub cert_password_file: Option<PathBuf>,
    /// A file with the password of [`Self::ca`]. By default, that is empty.
    pub ca_password_file: Option<PathBuf>,
    /// Whether clients need a certificate.
    pub client_auth: ClientAuth,
    /// How often the files are read again. The default is the node's interval, or 10 s.
    pub reload_interval: Option<Duration>,
    /// True if the port for plain text accepts TLS too. [`Self::addr`] may then be that port's.
    pub has_port_unification: bool,
    /// The stores that `zoo.cfg` names. Their passwords do not pass through JSON, so no error about
    /// JSON can quote them.
    pub(crate) zoo_cfg_stores: ListenerStores,
}

#[derive(Clone, Default, PartialEq, Eq, Debug)]
pub(crate) struct ListenerStores {
    pub(super) key: Option<KeyStore>,
    pub(super) trust: Option<KeyStore>,
}

impl ListenerStores {
    pub(crate) fn from_zoo_cfg(port: &TlsPort) -> Self {
        let TlsPort { key_store, trust_store, .. } = port;
        Self {
            key: key_store.as_ref().map(|store| KeyStore::from_zoo_cfg(store, KEY_STORE_SETTINGS)),
            trust: trust_store
                .as_ref()
                .map(|store| KeyStore::from_zoo_cfg(store, TRUST_STORE_SETTINGS)),
        }
    }
}

impl ZooKeeperTlsConfig {
    /// Creates a configuration that uses the node's files, and requires certificates.
    pub fn new(addr: impl Into<String>) -> Self {
        Self {
            addr: addr.into(),
            cert: None,
            key: None,
            ca: None,
            cert_password_file: None,
            ca_password_file: None,
            client_auth: ClientAuth::Need,
            reload_interval: None,
            has_port_unification: false,
            zoo_cfg_stores: ListenerStores::default(),
        }
    }

    /// A script may convert the stores after `zookeeper config`, and not write the password files
    /// that its output names.
    pub(crate) fn fall_back_to_converted_files(&mut self) {
        if self.key.is_none() {
            let mut take =
                |name| take_converted(&mut self.cert_password_file, "key-store-password", name);
            match take("zookeeper-tls.pem") {
                Some(file) => self.cert = Some(file),
                None => self.key = take("zookeeper-tls.key"),
            }
        }
        let ca =
            take_converted(&mut self.ca_password_file, "trust-store-password", "zookeeper-ca.pem");
        self.ca = ca.or(self.ca.take());
    }

    /// There is no key store if the certificate is the node's, or if the key has its own file.
    pub(super) fn stores(&self) -> ListenerStores {
        let ListenerStores { key, trust } = &self.zoo_cfg_stores;
        let cert = self.cert.as_deref().filter(|_| self.key.is_none());
        let [cert_password, ca_password] = [&self.cert_password_file, &self.ca_password_file];
        ListenerStores {
            key: cert.map(|path| store_at(path, cert_password, key, CERT_SETTINGS)),
            trust: self.ca.as_deref().map(|path| store_at(path, ca_password, trust, CA_SETTINGS)),
        }
    }
}

/// Clears `password_file` if it has its usual name and is missing, but the converted file exists.
fn take_converted(
    password_file: &mut Option<PathBuf>,
    usual_name: &str,
    converted_name: &str,
) -> Option<PathBuf> {
    let converted = password_file.as_ref()?.with_file_name(converted_name);
    let missing = password_file.take_if(|file| {
        file.ends_with(usual_name) && file.symlink_metadata().is_err() && converted.is_file()
    })?;
    log::warn!(
        "{} is missing, so {} takes the place of the store",
        missing.display(),
        converted.display()
    );
    Some(converted)
}

/// The store of `zoo.cfg` applies unless the operator's settings name another file or password.
fn store_at(
    path: &Path,
    password_file: &Option<PathBuf>,
    in_zoo_cfg: &Option<KeyStore>,
    settings: StoreSettings,
) -> KeyStore {
    let password = match (password_file, in_zoo_cfg) {
        (Some(file), _) => StorePassword::File(file.clone()),
        (None, Some(store)) if store.path() == path => return store.clone(),
        (None, _) => StorePassword::EMPTY,
    };
    KeyStore::new(path.to_owned(), password, settings)
}
