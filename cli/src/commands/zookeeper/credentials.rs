//! The files that a node needs for ZooKeeper's TLS port and for SASL, and how to create them.

use serde::Serialize;
use std::path::PathBuf;
use zabkeeper_zookeeper::zoo_cfg::{Diagnostic, JavaStore, Location, StoreFormat, TlsPort};

// These names are relative to the node's configuration file.
const SASL_USERS_FILE: &str = "sasl-users";
const CERTIFICATE_FILE: &str = "zookeeper-tls.pem";
const KEY_FILE: &str = "zookeeper-tls.key";
const CA_FILE: &str = "zookeeper-ca.pem";
const INTERMEDIATE_STORE_FILE: &str = "zookeeper-tls.p12";

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct TlsFields {
    addr: String,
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
        addr: String,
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

pub(super) fn sasl_users_file(provider: &Location, remarks: &mut Vec<Diagnostic>) -> &'static str {
    remarks.push(provider.diagnostic(format!(
        "create {SASL_USERS_FILE} next to the new configuration, with a line NAME:PASSWORD for each \
         user_NAME=\"PASSWORD\" in the section Server of the JAAS file. If that section has \
         Krb5LoginModule instead, its clients cannot move: Kerberos is not supported"
    )));
    SASL_USERS_FILE
}

fn certificate_file(tls: &TlsPort, remarks: &mut Vec<Diagnostic>) -> Result<PathBuf, Diagnostic> {
    let Some(store) = &tls.key_store else {
        remarks.push(tls.location.diagnostic(format!(
            "ssl.keyStore.location is missing; save the server's key and certificates in PEM as \
             {CERTIFICATE_FILE}, next to the new configuration"
        )));
        return Ok(CERTIFICATE_FILE.into());
    };
    let path = shell_word(&store.path.value);
    let extract =
        |source: &str| format!("openssl pkcs12 -nodes -in {source} -out {CERTIFICATE_FILE}");
    let command = match store.format {
        StoreFormat::Pem => return absolute_path(store),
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
        Some(store) if store.format == StoreFormat::Pem => return absolute_path(store),
        Some(store) => {
            let path = shell_word(&store.path.value);
            let command = format!("keytool -list -rfc -keystore {path} > {CA_FILE}");
            let reason = "the trust store must be in PEM, and of the chain of a PrivateKeyEntry, \
                          keep only Certificate[1], since Java trusts no other";
            command_remark(store, reason, &command)
        }
        None => tls.location.diagnostic(format!(
            "ssl.trustStore.location is missing; save the CAs of the clients in PEM as {CA_FILE}, \
             next to the new configuration"
        )),
    });
    Ok(CA_FILE.into())
}

fn command_remark(store: &JavaStore, reason: &str, command: &str) -> Diagnostic {
    let text = format!("{reason}; in the directory of the new configuration, run `{command}`");
    store.path.location.diagnostic(text)
}

/// ZooKeeper's relative paths begin at the current directory, and the node's at its configuration.
fn absolute_path(store: &JavaStore) -> Result<PathBuf, Diagnostic> {
    std::path::absolute(&store.path.value)
        .map_err(|error| store.path.location.diagnostic(format!("{error}; make the path absolute")))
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
