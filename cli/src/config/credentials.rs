//! The files that a node needs for ZooKeeper's TLS port and for SASL, and how to create them.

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
const INTERMEDIATE_STORE_FILE: &str = "zookeeper-tls.p12";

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
    client_auth: &'static str,
}

impl TlsFields {
    pub(super) fn new(
        tls: &TlsPort,
        addr: Option<String>,
        remarks: &mut Vec<Diagnostic>,
    ) -> Result<Self, Diagnostic> {
        let cert = certificate_file(tls, remarks)?;
        let key = decrypted_key_file(tls, remarks);
        let ca = if tls.client_auth == "none" { None } else { Some(ca_file(tls, remarks)?) };
        if ca.is_some() {
            remarks.push(tls.location.diagnostic(
                "unlike ZooKeeper, the node refuses client certificates with X.509 version 1, \
                 SHA-1, DSA, P-521, or RSA below 2,048 bits, and expired ones in the trust store; \
                 check yours with openssl x509 -text, and replace such certificates first",
            ));
        }
        Ok(Self { addr, cert, key, ca, client_auth: tls.client_auth })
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

fn certificate_file(tls: &TlsPort, remarks: &mut Vec<Diagnostic>) -> Result<PathBuf, Diagnostic> {
    let Some(store) = &tls.key_store else {
        remarks.push(tls.location.diagnostic(format!(
            "ssl.keyStore.location is missing; save the server's key and certificates in PEM as \
             {CERTIFICATE_FILE}, next to the node's configuration"
        )));
        return Ok(CERTIFICATE_FILE.into());
    };
    let path = shell_word(&store.path.value);
    let extract =
        |source: &str| format!("openssl pkcs12 -nodes -in {source} -out {CERTIFICATE_FILE}");
    let command = match store.format {
        StoreFormat::Pem => return absolute_path(&store.path),
        StoreFormat::Pkcs12 => extract(&path),
        _ => format!(
            "keytool -importkeystore -srckeystore {path} -destkeystore {INTERMEDIATE_STORE_FILE} \
             -deststoretype PKCS12 && {}",
            extract(INTERMEDIATE_STORE_FILE)
        ),
    };
    remarks.push(command_remark(store, "the key store must be in PEM", &command));
    remarks.push(store.path.location.diagnostic(
        "if OpenSSL 3 reports an unsupported algorithm, such as RC2, add -legacy to that command",
    ));
    Ok(CERTIFICATE_FILE.into())
}

fn decrypted_key_file(tls: &TlsPort, remarks: &mut Vec<Diagnostic>) -> Option<&'static str> {
    let is_encrypted_pem = |it: &&JavaStore| it.format == StoreFormat::Pem && it.has_password;
    let store = tls.key_store.as_ref().filter(is_encrypted_pem)?;
    let command = format!("openssl pkey -in {} -out {KEY_FILE}", shell_word(&store.path.value));
    remarks.push(command_remark(store, "the key must not be encrypted", &command));
    Some(KEY_FILE)
}

fn ca_file(tls: &TlsPort, remarks: &mut Vec<Diagnostic>) -> Result<PathBuf, Diagnostic> {
    remarks.push(match &tls.trust_store {
        Some(store) if store.format == StoreFormat::Pem => return absolute_path(&store.path),
        Some(store) => {
            let path = shell_word(&store.path.value);
            let command = format!("keytool -list -rfc -keystore {path} > {CA_FILE}");
            let reason = "the trust store must be in PEM, and of the chain of a PrivateKeyEntry, \
                          keep only Certificate[1], since Java trusts no other";
            command_remark(store, reason, &command)
        }
        None => tls.location.diagnostic(format!(
            "ssl.trustStore.location is missing; save the CAs of the clients in PEM as {CA_FILE}, \
             next to the node's configuration"
        )),
    });
    Ok(CA_FILE.into())
}

fn command_remark(store: &JavaStore, reason: &str, command: &str) -> Diagnostic {
    let text = format!("{reason}; in the directory of the node's configuration, run `{command}`");
    store.path.location.diagnostic(text)
}

/// The absolute path, quoted if a shell needs that.
fn shell_word(path: &str) -> String {
    let path =
        std::path::absolute(path).map_or_else(|_| path.into(), |it| it.display().to_string());
    if path.chars().all(|c| c.is_alphanumeric() || "/._-".contains(c)) {
        return path;
    }
    format!("'{}'", path.replace('\'', r"'\''"))
}
