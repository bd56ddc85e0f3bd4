//! The fields of a server's configuration file for the admin port.

use super::anonymous::AnonymousAccess;
use std::fs::File;
use std::io::{self, Read};
use std::path::{Path, PathBuf};
use zabkeeper_runtime_mio::config::parts::take_tls;
use zabkeeper_runtime_mio::config::parts::{JsonValue, ObjectFields};
use zabkeeper_runtime_mio::config::parts::{parse_root, read_config, resolve_path_field};
use zabkeeper_runtime_mio::config::{ConfigError, ConfigErrorKind};
use zabkeeper_runtime_mio::text;
use zabkeeper_runtime_mio::tls::TlsConfig;

/// A longer token would not fit into the head of a request.
const MAX_TOKEN_BYTES: u64 = 16 << 10;

/// The configuration of the [admin port](crate::admin_port).
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct AdminConfig {
    /// The address to listen on, as `host:port`.
    pub addr: String,
    /// The file with the token for requests that change the ensemble. Without such a file, the port
    /// refuses these requests.
    pub token_file: Option<PathBuf>,
    /// The TLS configuration of the node, with which the port serves HTTPS.
    pub tls: Option<TlsConfig>,
    /// True if the port reads and writes keys, and lists sessions.
    pub has_key_api: bool,
    /// Further host names under which clients may reach the keys. The port always accepts IP
    /// addresses, `localhost`, the hosts of [`Self::addr`] and of the node's client address, and
    /// the names in the node's certificate.
    pub host_names: Vec<String>,
    pub(crate) allows_anonymous_keys: bool,
}

impl AdminConfig {
    /// Creates a configuration without a token file, so the port refuses to change the ensemble.
    pub fn new(addr: impl Into<String>) -> Self {
        Self {
            addr: addr.into(),
            token_file: None,
            tls: None,
            has_key_api: false,
            host_names: Vec::new(),
            allows_anonymous_keys: true,
        }
    }

    /// Reads the admin port's configuration from a server's configuration file. Returns `None` if
    /// the file has no `AdminAddr`.
    pub fn load(path: &Path) -> Result<Option<Self>, ConfigError> {
        Self::load_with_default_addr(path, None)
    }

    /// Like [`Self::load`], but uses the address `addr` if the file has no `AdminAddr`.
    pub fn load_with_default_addr(
        path: &Path,
        addr: Option<&str>,
    ) -> Result<Option<Self>, ConfigError> {
        let file = path.display().to_string();
        let mut root = parse_root(&file, &read_config(path)?)?;
        let tls = take_tls(&mut root, Some(path))?;
        let mut config = Self::from_fields(&mut root, addr, tls)?;
        if let Some(config) = &mut config {
            config.resolve_token_file(path)?;
        }
        Ok(config)
    }

    pub(super) fn resolve_token_file(&mut self, config_file: &Path) -> Result<(), ConfigError> {
        if let Some(token_file) = &mut self.token_file {
            *token_file = resolve_path_field(config_file, "AdminTokenFile", token_file)?;
        }
        Ok(())
    }

    /// Reads the token from [`Self::token_file`]. Fails if there is no such file, or if it does not
    /// contain exactly one line.
    pub fn read_token(&self) -> io::Result<String> {
        let Some(file) = &self.token_file else {
            return Err(io::Error::new(io::ErrorKind::NotFound, "AdminTokenFile is not set"));
        };
        read_single_line(file).map_err(|error| {
            let text = format!("cannot read the token in {}: {error}", file.display());
            io::Error::new(error.kind(), text)
        })
    }

    /// Parses the text of a server's configuration file. `file` is its name in error messages.
    pub fn parse(file: &str, text: &str) -> Result<Option<Self>, ConfigError> {
        let mut root = parse_root(file, text)?;
        let tls = take_tls(&mut root, None)?;
        Self::from_fields(&mut root, None, tls)
    }

    pub(super) fn from_fields(
        root: &mut ObjectFields<'_>,
        default_addr: Option<&str>,
        tls: Option<TlsConfig>,
    ) -> Result<Option<Self>, ConfigError> {
        let token_file = root.take_string("AdminTokenFile")?.map(PathBuf::from);
        let has_key_api = root.take_bool("AdminKeyApi")?.unwrap_or(false);
        let is_open = AnonymousAccess::read(root)? == AnonymousAccess::Open;
        let host_names = take_host_names(root)?;
        let addr = match (take_listen_address(root, "AdminAddr")?, default_addr) {
            (None, Some(addr)) => Some(parse_address_field(root, "AdminAddr", addr.to_owned())?),
            (addr, _) => addr,
        };
        let Some(addr) = addr else {
            let reason = if token_file.is_some() {
                "AdminTokenFile has no effect without it"
            } else if has_key_api {
                "AdminKeyApi has no effect without it"
            } else if !host_names.is_empty() {
                "AdminHostNames has no effect without it"
            } else {
                return Ok(None);
            };
            return Err(root.error("AdminAddr", ConfigErrorKind::Missing(reason)));
        };
        Ok(Some(Self {
            token_file,
            tls,
            has_key_api,
            host_names,
            allows_anonymous_keys: is_open,
            ..Self::new(addr)
        }))
    }
}

fn take_host_names(root: &mut ObjectFields<'_>) -> Result<Vec<String>, ConfigError> {
    const FIELD: &str = "AdminHostNames";
    let is_name_byte = |byte: u8| byte.is_ascii_alphanumeric() || b"-._".contains(&byte);
    let list = root.take_list(FIELD)?.unwrap_or_default();
    let to_name = |element| match element {
        JsonValue::Text(name) if !name.is_empty() && name.bytes().all(is_name_byte) => Ok(name),
        JsonValue::Text(text) => {
            let why = "write only a host name, without a scheme, a port or a wildcard";
            Err(root.error(FIELD, ConfigErrorKind::Address { text, why }))
        }
        other => Err(root.type_error(FIELD, "a list of host names in quotes", &other)),
    };
    list.into_iter().map(to_name).collect()
}

/// Reads a field with a port or an address to listen on, if it is present.
pub(super) fn take_listen_address(
    root: &mut ObjectFields<'_>,
    name: &str,
) -> Result<Option<String>, ConfigError> {
    let text = match root.take(name) {
        None => return Ok(None),
        Some(JsonValue::Text(addr)) => addr,
        Some(JsonValue::Number(Some(port))) => port.to_string(),
        Some(other) => return Err(root.type_error(name, "a port or an address", &other)),
    };
    parse_address_field(root, name, text).map(Some)
}

fn parse_address_field(
    root: &ObjectFields<'_>,
    name: &str,
    text: String,
) -> Result<String, ConfigError> {
    parse_listen_address(&text)
        .map_err(|why| root.error(name, ConfigErrorKind::Address { text, why }))
}

pub(super) fn read_single_line(file: &Path) -> io::Result<String> {
    let invalid = |reason: String| io::Error::new(io::ErrorKind::InvalidData, reason);
    let mut bytes = Vec::new();
    if File::open(file)?.take(MAX_TOKEN_BYTES + 1).read_to_end(&mut bytes)? as u64 > MAX_TOKEN_BYTES
    {
        return Err(invalid(format!("the file has more than {MAX_TOKEN_BYTES} bytes")));
    }
    let text = text::decode(&bytes).map_err(|error| invalid(error.to_string()))?;
    if text.contains('\0') {
        return Err(invalid("the file contains a NUL character; save it as UTF-8".to_owned()));
    }
    match text.trim().lines().count() {
        1 => Ok(text.trim().to_owned()),
        _ => Err(invalid("the file must contain exactly one line".to_owned())),
    }
}

/// Reads an address to listen on, as `host:port`. If the host is missing, uses the loopback
/// address.
pub fn parse_listen_address(text: &str) -> Result<String, &'static str> {
    let (host, port) = text.trim().rsplit_once(':').unwrap_or(("", text.trim()));
    let host = if host.is_empty() { "127.0.0.1" } else { host };
    if host.contains(['/', ' ']) {
        return Err("write it as host:port, without a scheme or a path");
    }
    if host.contains(':') && !host.starts_with('[') {
        return Err("an IPv6 address needs brackets, such as \"[::1]:5004\"");
    }
    match port.parse::<u16>() {
        Ok(1..) => Ok(format!("{host}:{port}")),
        _ => Err("the port must be a number from 1 to 65535"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn token_in_utf16_is_read_only_with_a_byte_order_mark() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let read = |text: &str| {
            let bytes: Vec<u8> = text.encode_utf16().flat_map(u16::to_le_bytes).collect();
            std::fs::write(&file, bytes).unwrap();
            read_single_line(file.path())
        };
        assert_eq!(read("\u{feff}secret\r\n").unwrap(), "secret");
        assert!(read("secret").unwrap_err().to_string().contains("save it as UTF-8"));
    }
}
