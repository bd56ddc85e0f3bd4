//! The settings of ZooKeeper's TLS port for clients.

use super::diagnostic::{Diagnostic, Location};
use super::properties::{Properties, Property};
use super::server::Host;
use std::fmt;

/// The values of `ssl.clientAuth`. The first is the default.
const CLIENT_AUTH_MODES: [&str; 3] = ["need", "want", "none"];

/// `secureClientPort`, and the keys that belong to it.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct TlsPort {
    /// The line of `secureClientPort`.
    pub location: Location,
    /// `secureClientPortAddress`.
    pub host: Option<Host>,
    /// `secureClientPort`, or 0 if only the plain port accepts TLS.
    pub port: u16,
    /// `client.portUnification`.
    pub has_port_unification: bool,
    /// `need`, `want` or `none`.
    pub client_auth: &'static str,
    /// `None` if the file does not name it. It may be a system property.
    pub key_store: Option<JavaStore>,
    /// Like [`Self::key_store`].
    pub trust_store: Option<JavaStore>,
}

/// A key store or trust store.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct JavaStore {
    /// The key with the path of the file.
    pub path: Property,
    /// The format of the file.
    pub format: StoreFormat,
    /// True if the configuration has a password for it.
    pub has_password: bool,
    /// The value of the key `password`.
    pub password: Option<Password>,
    /// The key `passwordPath`, which takes precedence over [`Self::password`].
    pub password_path: Option<Property>,
}

/// The password of a [`JavaStore`]. `Debug` does not show it.
#[derive(Clone, PartialEq, Eq)]
pub struct Password(String);

impl Password {
    /// The text, which must not appear in any output.
    pub fn expose(&self) -> &str {
        &self.0
    }
}

impl fmt::Debug for Password {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Password(..)")
    }
}

/// The format of a [`JavaStore`].
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum StoreFormat {
    /// Text, with the key and the certificates in one file.
    Pem,
    /// PKCS #12.
    Pkcs12,
    /// JKS, or another format that only `keytool` reads.
    Keytool,
}

impl TlsPort {
    /// Takes the keys of the port from `main`. Without a port, it leaves the `ssl.` keys, which
    /// then have no effect. `server_line` is a line `server.N` that has such a port.
    pub(super) fn take(
        main: &mut Properties,
        server_line: Option<Location>,
    ) -> Result<Option<Self>, Diagnostic> {
        let unification = main.take_if_true("client.portUnification")?;
        let has_port_unification = unification.is_some();
        let property = main.take("secureClientPort");
        let port = property.as_ref().map_or(Ok(0), |it| it.number(0..=u16::MAX.into()))? as u16;
        let location = property.filter(|_| port > 0).map(|property| property.location);
        let Some(location) = location.or(unification).or(server_line) else { return Ok(None) };
        check_protocols(main)?;
        let host = main
            .take("secureClientPortAddress")
            .map(|property| property.value.parse().map_err(|error| property.invalid(error)));
        Ok(Some(Self {
            location,
            has_port_unification,
            host: host.transpose()?,
            port,
            client_auth: take_client_auth(main)?,
            key_store: JavaStore::take(main, "ssl.keyStore"),
            trust_store: JavaStore::take(main, "ssl.trustStore"),
        }))
    }
}

impl JavaStore {
    /// Takes the keys that begin with `prefix`, such as `ssl.quorum.keyStore`.
    pub(super) fn take(main: &mut Properties, prefix: &str) -> Option<Self> {
        let [path, store_type, password, password_path] =
            ["location", "type", "password", "passwordPath"]
                .map(|name| main.take(&format!("{prefix}.{name}")));
        let path = path?;
        // As in ZooKeeper, the extension decides if there is no type.
        let type_name = match &store_type {
            Some(property) => &property.value,
            None => path.value.rsplit('.').next().unwrap_or_default(),
        };
        let format = match type_name.to_ascii_lowercase().as_str() {
            "pem" => StoreFormat::Pem,
            "pkcs12" | "p12" => StoreFormat::Pkcs12,
            _ => StoreFormat::Keytool,
        };
        let has_password = password.is_some() || password_path.is_some();
        let password = password.map(|property| Password(property.value));
        Some(Self { path, format, has_password, password, password_path })
    }
}

fn take_client_auth(main: &mut Properties) -> Result<&'static str, Diagnostic> {
    let Some(property) = main.take("ssl.clientAuth") else { return Ok(CLIENT_AUTH_MODES[0]) };
    let mode = CLIENT_AUTH_MODES.into_iter().find(|it| it.eq_ignore_ascii_case(&property.value));
    mode.ok_or_else(|| property.invalid("it must be need, want or none"))
}

/// The port always accepts TLS 1.2, so it would be weaker than one that demands TLS 1.3.
fn check_protocols(main: &Properties) -> Result<(), Diagnostic> {
    let [enabled, default] = ["ssl.enabledProtocols", "ssl.protocol"].map(|key| main.get(key));
    let enabled = enabled.filter(|property| !property.value.is_empty());
    let versions = enabled.or(default).filter(|it| lists_only(it, |name| name == "TLSv1.3"));
    // Only the suites of older versions name a key exchange, which `_WITH_` follows.
    let is_tls13_suite = |name: &str| name.starts_with("TLS_") && !name.contains("_WITH_");
    let suites = main.get("ssl.ciphersuites").filter(|it| lists_only(it, is_tls13_suite));
    versions.or(suites).map_or(Ok(()), |property| {
        Err(property.invalid("the port also accepts TLS 1.2; remove the key if that is enough"))
    })
}

fn lists_only(property: &Property, is_match: impl Fn(&str) -> bool) -> bool {
    let mut items = property.value.split(',').map(str::trim).filter(|it| !it.is_empty()).peekable();
    items.peek().is_some() && items.all(is_match)
}
