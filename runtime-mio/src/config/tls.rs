//! The field `Tls` of a server's configuration file.

use super::error::{ConfigError, ConfigErrorKind};
use super::file::{parse_root, read_config, resolve_path_field};
use super::json::{JsonValue, ObjectFields};
use crate::tls::{TlsConfig, TlsMode, TlsSettings};
use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};
use std::time::Duration;

const KNOWN_FIELDS: [&str; 9] =
    ["Ca", "Cert", "Key", "Mode", "Ensemble", "NodeNames", "ClientCa", "Admins", "ReloadMs"];
pub const RELOAD_MILLIS: RangeInclusive<u64> = 10..=3_600_000;

/// Parses `Tls`. If `path` is the configuration file, relative paths are resolved from its
/// directory, and the node follows later changes of the field.
pub fn take_tls(
    root: &mut ObjectFields<'_>,
    path: Option<&Path>,
) -> Result<Option<TlsConfig>, ConfigError> {
    let Some(settings) = take_settings(root, path)? else { return Ok(None) };
    // A pipe cannot be read again, and the program may change its working directory later.
    Ok(Some(
        match path.filter(|path| path.is_file()).and_then(|path| std::path::absolute(path).ok()) {
            Some(path) => TlsConfig::following(settings, move || read_again(&path)),
            None => TlsConfig::from_settings(settings),
        },
    ))
}

/// For types without these settings. A node that ignored them would be open to everybody.
pub(super) fn refuse_security_fields(root: &mut ObjectFields<'_>) -> Result<(), ConfigError> {
    let mut fields = ["Tls", "RequestHosts", "AnonymousAccess", "EarlyCommit"].into_iter();
    let Some(field) = fields.find(|field| root.take(field).is_some()) else { return Ok(()) };
    let message = "this program would ignore it; it must read the file with ServerOptions::load";
    Err(root.contradiction(field, message))
}

fn read_again(path: &Path) -> Result<TlsSettings, String> {
    let file = path.display().to_string();
    let read = || take_settings(&mut parse_root(&file, &read_config(path)?)?, Some(path));
    read()
        .map_err(|error| error.to_string())?
        .ok_or_else(|| format!("{file} no longer has Tls; restart the node to turn TLS off"))
}

fn take_settings(
    root: &mut ObjectFields<'_>,
    path: Option<&Path>,
) -> Result<Option<TlsSettings>, ConfigError> {
    let Some(json) = root.take("Tls") else { return Ok(None) };
    let file = root.file();
    let mut fields = ObjectFields::new(file, "Tls", json, &KNOWN_FIELDS)?;
    let mut required = |name, purpose| {
        take_path(&mut fields, name, path)?
            .ok_or_else(|| fields.error(name, ConfigErrorKind::Missing(purpose)))
    };
    let mut settings = TlsSettings::new(
        required("Ca", "name the CA's certificate, such as ca.crt from `zabkeeper certs node`")?,
        required("Cert", "name the node's certificate, such as node.crt")?,
        required("Key", "name the node's private key, such as node.key")?,
    );
    settings.client_ca = take_path(&mut fields, "ClientCa", path)?;
    if let Some(text) = fields.take_string("Mode")? {
        let mode = TlsMode::ALL.iter().find(|mode| mode.as_str() == text);
        settings.mode = *mode.ok_or_else(|| {
            let message = format!("{text:?} is no mode; write allow, require-internode or require");
            fields.contradiction("Mode", &message)
        })?;
    }
    settings.ensemble = fields.take_string("Ensemble")?;
    settings.node_names = take_names(&mut fields, "NodeNames")?;
    settings.admins = take_names(&mut fields, "Admins")?;
    if let Some(millis) = fields.take_number("ReloadMs", RELOAD_MILLIS)? {
        settings.reload_interval = Duration::from_millis(millis);
    }
    settings.validate().map_err(|error| root.contradiction(error.field(), error.message()))?;
    Ok(Some(settings))
}

pub fn take_path(
    fields: &mut ObjectFields<'_>,
    name: &str,
    config_file: Option<&Path>,
) -> Result<Option<PathBuf>, ConfigError> {
    let Some(text) = fields.take_string(name)? else { return Ok(None) };
    // The text is not quoted, because it may be a private key.
    if text.trim().is_empty() || text.contains(['\n', '\0']) || text.contains("-----BEGIN") {
        return Err(fields.contradiction(name, "write the path of a PEM file, not its content"));
    }
    match config_file {
        Some(file) => resolve_path_field(file, &format!("Tls.{name}"), text.as_ref()).map(Some),
        None => Ok(Some(text.into())),
    }
}

fn take_names(fields: &mut ObjectFields<'_>, name: &str) -> Result<Vec<String>, ConfigError> {
    let list = fields.take_list(name)?.unwrap_or_default();
    let to_name = |(index, json)| match json {
        JsonValue::Text(text) => Ok(text),
        other => Err(fields.type_error(&format!("{name}[{index}]"), "a string in quotes", &other)),
    };
    list.into_iter().enumerate().map(to_name).collect()
}

#[cfg(test)]
mod tests {
    use crate::config::{JoinConfig, ServerConfig, ServerOptions};

    const FILES: &str = r#""Ca": "c/ca.crt", "Cert": "c/node.crt", "Key": "c/node.key""#;

    fn config_json(tls: &str, other: &str) -> String {
        let host = r#"{"ElectionAddr": "a:1", "MessageAddr": "a:2", "RequestAddr": "a:3"}"#;
        format!(r#"{{"Host": {host}, "Peer": [], "Tls": {{{tls}}}{other}}}"#)
    }

    #[test]
    fn errors_name_the_field() {
        let cases = [
            (r#""Mode": "on""#, "Tls.Mode"),
            (r#""Ensemble": "a.b""#, "Tls.Ensemble"),
            (r#""NodeNames": ["*.example"]"#, "Tls.NodeNames"),
            (r#""Admins": [1]"#, "Tls.Admins[0]"),
            (r#""Admins": ["A"], "NodeNames": ["a"]"#, "Tls.Admins"),
            (r#""ClientCa": "-----BEGIN secret""#, "Tls.ClientCa"),
            (r#""ReloadMs": 0"#, "Tls.ReloadMs"),
        ];
        for (fields, field) in cases {
            let text = config_json(&format!("{FILES}, {fields}"), "");
            let error = ServerOptions::parse("file", &text).unwrap_err();
            assert_eq!(error.field(), field);
            assert!(!error.to_string().contains("secret"), "{error}");
        }
        let error = ServerOptions::parse("file", &config_json(r#""Ca": "a""#, "")).unwrap_err();
        assert_eq!(error.field(), "Tls.Cert");
    }

    #[test]
    fn types_without_tls_do_not_ignore_it() {
        let text = config_json(FILES, "");
        assert_eq!(ServerConfig::parse("file", &text).unwrap_err().field(), "Tls");
        assert_eq!(JoinConfig::parse("file", &text).unwrap_err().field(), "Tls");
    }
}
