//! The files that a node needs for ZooKeeper's TLS port and for SASL.

use super::file::{file_error, read_file};
use super::realm::{DefaultRealm, default_realm};
use super::server_config::{ZkServerConfig, absolute_path};
use serde::Serialize;
use std::ops::Not;
use std::path::{Path, PathBuf};
use zabkeeper_zookeeper::jaas::ServerLogin;
use zabkeeper_zookeeper::zoo_cfg::{
    Diagnostic, JAAS_FLAG, JavaStore, LoginSettings, StoreFormat, TlsPort,
};

// These names are relative to the node's configuration file.
const SASL_USERS_FILE: &str = "sasl-users";
const CERTIFICATE_FILE: &str = "zookeeper-tls.pem";
const KEY_FILE: &str = "zookeeper-tls.key";
const CA_FILE: &str = "zookeeper-ca.pem";
const KEY_STORE_PASSWORD_FILE: &str = "key-store-password";
const TRUST_STORE_PASSWORD_FILE: &str = "trust-store-password";

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct TlsFields {
    #[serde(skip_serializing_if = "Option::is_none")]
    addr: Option<String>,
    cert: PathBuf,
    #[serde(skip_serializing_if = "Option::is_none")]
    key: Option<&'static str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    ca: Option<PathBuf>,
    #[serde(skip_serializing_if = "Option::is_none")]
    cert_password_file: Option<PathBuf>,
    #[serde(skip_serializing_if = "Option::is_none")]
    ca_password_file: Option<PathBuf>,
    client_auth: &'static str,
}

impl TlsFields {
    /// Relative paths begin at `base_dir`. Passwords get fields only if the result `is_printed`; a
    /// node that runs from `zoo.cfg` takes them from there.
    pub(super) fn new(
        tls: &TlsPort,
        addr: Option<String>,
        base_dir: &Path,
        is_printed: bool,
        remarks: &mut Vec<Diagnostic>,
    ) -> Result<Self, Diagnostic> {
        let mut fields = Self {
            addr,
            cert: CERTIFICATE_FILE.into(),
            key: None,
            ca: None,
            cert_password_file: None,
            ca_password_file: None,
            client_auth: tls.client_auth,
        };
        let mut files = StoreFiles { base_dir, is_printed, remarks };
        fields.set_key_store(tls, &mut files)?;
        if tls.client_auth != "none" {
            fields.set_trust_store(tls, &mut files)?;
            remarks.push(tls.location.advice(
                "the node accepts fewer kinds of client certificates than Java, so connect each \
                 kind of client during a rehearsal",
            ));
        }
        Ok(fields)
    }

    fn set_key_store(
        &mut self,
        tls: &TlsPort,
        files: &mut StoreFiles<'_>,
    ) -> Result<(), Diagnostic> {
        let Some(store) = &tls.key_store else {
            files.remarks.push(tls.location.diagnostic(format!(
                "ssl.keyStore.location is missing; set it, or save the server's key and \
                 certificates in PEM as {CERTIFICATE_FILE}, next to the node's configuration"
            )));
            return Ok(());
        };
        let is_pem = store.format == StoreFormat::Pem;
        if !is_pem && files.prefers_converted(CERTIFICATE_FILE, store) {
            return Ok(());
        }
        self.cert = absolute_path(&store.path)?;
        if is_pem && store.has_password && files.prefers_converted(KEY_FILE, store) {
            self.key = Some(KEY_FILE);
        } else {
            self.cert_password_file = files.password_file(store, KEY_STORE_PASSWORD_FILE)?;
        }
        Ok(())
    }

    fn set_trust_store(
        &mut self,
        tls: &TlsPort,
        files: &mut StoreFiles<'_>,
    ) -> Result<(), Diagnostic> {
        self.ca = Some(CA_FILE.into());
        let Some(store) = &tls.trust_store else {
            files.remarks.push(tls.location.diagnostic(format!(
                "ssl.trustStore.location is missing; set it, or save the CAs of the clients in PEM \
                 as {CA_FILE}, next to the node's configuration"
            )));
            return Ok(());
        };
        if store.format == StoreFormat::Pem {
            self.ca = Some(absolute_path(&store.path)?);
        } else if !files.prefers_converted(CA_FILE, store) {
            self.ca = Some(absolute_path(&store.path)?);
            self.ca_password_file = files.password_file(store, TRUST_STORE_PASSWORD_FILE)?;
        }
        Ok(())
    }
}

/// Chooses the files for a store, and remarks on the choice.
struct StoreFiles<'a> {
    base_dir: &'a Path,
    is_printed: bool,
    remarks: &'a mut Vec<Diagnostic>,
}

impl StoreFiles<'_> {
    /// A store may have been converted into a file with a fixed name. Where one exists, the node
    /// may not be allowed to read the store itself, or the store may be out of date.
    fn prefers_converted(&mut self, name: &str, store: &JavaStore) -> bool {
        let file = self.base_dir.join(name);
        let exists = file.symlink_metadata().is_ok();
        if exists {
            self.remarks.push(store.path.location.diagnostic(format!(
                "the converted file {} takes the place of {}; to use the store itself, let the \
                 node's user read it and its password, remove that file, and restart the node",
                file.display(),
                store.path.key
            )));
        }
        exists
    }

    /// A password is never printed, so the user must put it into a file called `name`.
    fn password_file(
        &mut self,
        store: &JavaStore,
        name: &str,
    ) -> Result<Option<PathBuf>, Diagnostic> {
        if !self.is_printed || !store.has_password {
            return Ok(None);
        }
        if let Some(path) = &store.password_path {
            return absolute_path(path).map(Some);
        }
        self.remarks.push(store.path.location.diagnostic(format!(
            "save the store's password as {name}, next to the node's configuration, and let only \
             the node's user read it"
        )));
        Ok(Some(name.into()))
    }
}

#[derive(Default, Serialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct LoginFields {
    #[serde(skip_serializing_if = "Option::is_none")]
    sasl_users_file: Option<&'static str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    jaas_file: Option<PathBuf>,
    #[serde(skip_serializing_if = "Option::is_none")]
    kerberos: Option<KerberosFields>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    required_schemes: Vec<String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    super_users: Vec<String>,
    #[serde(skip_serializing_if = "Not::not")]
    skip_acl: bool,
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct KerberosFields {
    keytab: PathBuf,
    principal: String,
    remove_host: bool,
    remove_realm: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    local_realm: Option<String>,
}

impl LoginFields {
    /// `is_printed` means that the user can still add a file of users.
    pub(super) fn new(
        server: &ZkServerConfig,
        is_printed: bool,
        remarks: &mut Vec<Diagnostic>,
    ) -> Result<Self, Diagnostic> {
        let logins = &server.config.logins;
        let mut fields = Self {
            required_schemes: logins.required_schemes.clone(),
            super_users: logins.super_users.clone(),
            skip_acl: logins.skips_acl,
            ..Self::default()
        };
        let remedy = format!("pass -D{JAAS_FLAG}=FILE in the variable SERVER_JVMFLAGS");
        if let Some(path) = server.flags.jaas_file() {
            fields.read_jaas_file(Path::new(path), server, remarks)?;
        } else if let Some(line) = logins.removes_host.as_ref().or(logins.removes_realm.as_ref()) {
            return Err(line
                .diagnostic(format!("Kerberos needs the JAAS file; {remedy}, or remove the key")));
        } else if let Some(provider) = &server.config.sasl_provider {
            fields.sasl_users_file = is_printed.then_some(SASL_USERS_FILE);
            remarks.push(provider.diagnostic(if is_printed {
                format!(
                    "create {SASL_USERS_FILE} next to the node's configuration, with a line \
                     NAME:PASSWORD for each user. To use the JAAS file instead, {remedy}"
                )
            } else {
                format!("no client can log in with SASL without the JAAS file; {remedy}")
            }));
        }
        Ok(fields)
    }

    fn read_jaas_file(
        &mut self,
        path: &Path,
        server: &ZkServerConfig,
        remarks: &mut Vec<Diagnostic>,
    ) -> Result<(), Diagnostic> {
        let unusable = |error| file_error(path, format_args!("{error}; check -D{JAAS_FLAG}"));
        let bytes = read_file(path).map_err(unusable)?;
        let Some(login) = ServerLogin::parse(&path.to_string_lossy(), &bytes)? else {
            remarks.push(file_error(
                path,
                "there is no section Server, so no client can log in with SASL",
            ));
            return Ok(());
        };
        match login.kerberos {
            Some(kerberos) => {
                if std::env::var_os("KRB5_CONFIG").is_none() {
                    remarks.extend(server.flags.kerberos_remark());
                }
                let LoginSettings { removes_host, removes_realm, .. } = &server.config.logins;
                let line = removes_host.as_ref().or(removes_realm.as_ref());
                let realm = line.map(|_| default_realm(&server.flags));
                let is_shortened = realm != Some(DefaultRealm::Unset);
                let (local_realm, outcome) = match realm {
                    None => (None, None),
                    Some(DefaultRealm::Known { realm, source }) => {
                        let text = format!(
                            "only names in {realm}, the default realm of {source}, are shortened"
                        );
                        (Some(realm), Some(text))
                    }
                    Some(DefaultRealm::Unset) => {
                        let text = "krb5.conf has no default_realm, so as in ZooKeeper, no name is shortened";
                        (None, Some(text.to_owned()))
                    }
                    Some(DefaultRealm::Unknown) => {
                        let text = "krb5.conf cannot be read, so names in the service's realm are shortened";
                        (None, Some(text.to_owned()))
                    }
                };
                remarks.extend(line.zip(outcome).map(|(line, outcome)| {
                    line.diagnostic(format!(
                        "{outcome}; if ZooKeeper has another file or default realm, name it with \
                         -Djava.security.krb5.conf or .realm"
                    ))
                }));
                self.kerberos = Some(KerberosFields {
                    keytab: std::path::absolute(kerberos.keytab).map_err(unusable)?,
                    principal: kerberos.principal,
                    remove_host: removes_host.is_some() && is_shortened,
                    remove_realm: removes_realm.is_some() && is_shortened,
                    local_realm,
                });
            }
            None => self.jaas_file = Some(std::path::absolute(path).map_err(unusable)?),
        }
        Ok(())
    }
}
