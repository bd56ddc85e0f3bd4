//! The field `ZooKeeper.Tls` of a server's configuration file.

use crate::settings::admin::take_listen_address;
use crate::tls::ZooKeeperTlsConfig;
use std::path::Path;
use std::time::Duration;
use zabkeeper_runtime_mio::config::parts::ObjectFields;
use zabkeeper_runtime_mio::config::parts::resolve_path_field;
use zabkeeper_runtime_mio::config::parts::{RELOAD_MILLIS, take_path};
use zabkeeper_runtime_mio::config::{ConfigError, ConfigErrorKind};
use zabkeeper_runtime_mio::tls::ClientAuth;

const KNOWN_FIELDS: [&str; 8] =
    ["Addr", "Cert", "Key", "Ca", "CertPasswordFile", "CaPasswordFile", "ClientAuth", "ReloadMs"];

/// Takes `Tls` from the fields of `ZooKeeper`. `replacement_addr` takes precedence over its `Addr`.
/// `unified_addr` is `ZooKeeperAddr`, if that accepts TLS too.
pub(super) fn take_listener(
    zookeeper: &mut ObjectFields<'_>,
    replacement_addr: Option<&str>,
    unified_addr: Option<&str>,
) -> Result<Option<ZooKeeperTlsConfig>, ConfigError> {
    let new_config = |addr: &str| ZooKeeperTlsConfig {
        has_port_unification: unified_addr.is_some(),
        ..ZooKeeperTlsConfig::new(addr)
    };
    let Some(json) = zookeeper.take("Tls") else {
        return Ok(replacement_addr.or(unified_addr).map(new_config));
    };
    let mut fields = ObjectFields::new(zookeeper.file(), "ZooKeeper.Tls", json, &KNOWN_FIELDS)?;
    let addr = take_listen_address(&mut fields, "Addr")?;
    let Some(addr) = replacement_addr.or(addr.as_deref()).or(unified_addr) else {
        let message = "the listener needs an address, such as \"0.0.0.0:2281\"";
        return Err(fields.error("Addr", ConfigErrorKind::Missing(message)));
    };
    let mut config = new_config(addr);
    config.cert = take_path(&mut fields, "Cert", None)?;
    config.key = take_path(&mut fields, "Key", None)?;
    config.ca = take_path(&mut fields, "Ca", None)?;
    config.cert_password_file = take_path(&mut fields, "CertPasswordFile", None)?;
    config.ca_password_file = take_path(&mut fields, "CaPasswordFile", None)?;
    if let Some(text) = fields.take_string("ClientAuth")? {
        let known = ClientAuth::ALL.into_iter().find(|it| it.as_str().eq_ignore_ascii_case(&text));
        config.client_auth = known.ok_or_else(|| {
            let message = format!("{text:?} is unknown; write need, want or none");
            fields.contradiction("ClientAuth", &message)
        })?;
    }
    let reload_millis = fields.take_number("ReloadMs", RELOAD_MILLIS)?;
    config.reload_interval = reload_millis.map(Duration::from_millis);
    Ok(Some(config))
}

pub(super) fn resolve_listener_files(
    config: &mut ZooKeeperTlsConfig,
    config_file: &Path,
) -> Result<(), ConfigError> {
    let files = [
        ("Cert", &mut config.cert),
        ("Key", &mut config.key),
        ("Ca", &mut config.ca),
        ("CertPasswordFile", &mut config.cert_password_file),
        ("CaPasswordFile", &mut config.ca_password_file),
    ];
    for (name, file) in files {
        if let Some(file) = file {
            *file = resolve_path_field(config_file, &format!("ZooKeeper.Tls.{name}"), file)?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::settings::{Settings, SettingsOverrides};

    fn config_json(tls: &str, other: &str) -> String {
        let host = r#"{"ElectionAddr": "a:1", "MessageAddr": "a:2", "RequestAddr": "a:3"}"#;
        format!(r#"{{"Host": {host}, "Peer": [], "ZooKeeper": {{"Tls": {{{tls}}}}}{other}}}"#)
    }

    #[test]
    fn listener_needs_no_plain_port_and_its_files_are_beside_the_configuration() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("node.json");
        let fields = r#""Addr": 2281, "Cert": "c", "Key": "k", "Ca": "a", "ClientAuth": "want""#;
        let node_tls = r#", "Tls": {"Ca": "a", "Cert": "c", "Key": "k", "Mode": "require"}"#;
        std::fs::write(&path, config_json(fields, node_tls)).unwrap();
        let [cert, key, ca] = ["c", "k", "a"].map(|name| Some(dir.path().join(name)));
        let defaults = ZooKeeperTlsConfig::new("127.0.0.1:2281");
        let expected =
            ZooKeeperTlsConfig { cert, key, ca, client_auth: ClientAuth::Want, ..defaults };
        let zookeeper = Settings::load(&path).unwrap().zookeeper().cloned().unwrap();
        assert_eq!((zookeeper.addr, zookeeper.tls), (None, Some(expected)));

        let overrides =
            SettingsOverrides { zookeeper_tls_addr: Some("b:9".into()), ..Default::default() };
        let settings = Settings::load_with_overrides(&path, &overrides).unwrap();
        assert_eq!(settings.zookeeper().unwrap().tls.as_ref().unwrap().addr, "b:9");
    }

    #[test]
    fn errors_name_the_field_and_the_remedy() {
        let plain = r#", "ZooKeeperAddr": 4"#;
        let required = r#", "ZooKeeperAddr": 4, "Tls": {"Ca": "a", "Cert": "c", "Key": "k"}"#;
        for (fields, other, field, remedy) in [
            ("", "", "ZooKeeper.Tls.Addr", "needs an address"),
            (r#""Addr": "a:3""#, "", "ZooKeeper.Tls.Addr", "RequestAddr uses"),
            (r#""Addr": 4"#, plain, "ZooKeeper.Tls.Addr", "ZooKeeperAddr uses"),
            (r#""Addr": 5"#, required, "Tls.Mode", "remove ZooKeeperAddr"),
            (r#""Addr": 5, "ClientAuth": "yes""#, "", "ZooKeeper.Tls.ClientAuth", "need, want"),
            (r#""Addr": 5, "Key": "-----BEGIN x""#, "", "ZooKeeper.Tls.Key", "not its content"),
        ] {
            let error = Settings::parse("file", &config_json(fields, other)).unwrap_err();
            assert_eq!(error.field(), field, "{error}");
            assert!(error.to_string().contains(remedy), "{error}");
        }
    }
}
