//! The options of a node that runs from `zoo.cfg`. They are as closed as that ZooKeeper server was,
//! unless the operator's own settings say otherwise.

use super::anonymous::{ANONYMOUS_ACCESS_FIELD, AnonymousAccess};
use super::server::{Settings, SettingsOverrides};
use super::zookeeper::ZooKeeperConfig;
use std::path::Path;
use zabkeeper_runtime_mio::config::ConfigError;
use zabkeeper_runtime_mio::config::ServerOptions;
use zabkeeper_runtime_mio::config::parts::JsonValue;
use zabkeeper_runtime_mio::config::parts::take_request_hosts;
use zabkeeper_runtime_mio::config::parts::{
    parse_json, parse_patched_root, parse_root, read_config,
};

/// A `zoo.cfg` as JSON, with the facts for which JSON has no field.
#[doc(hidden)]
#[derive(Clone, Copy, Debug)]
pub struct TranslatedConfig<'a> {
    /// The path of `zoo.cfg`.
    pub source: &'a Path,
    /// The configuration into which it was translated.
    pub json: &'a str,
    /// The operator's JSON file, which replaces single fields, and adds to `RequestHosts`.
    pub settings: Option<&'a Path>,
    /// True if ZooKeeper's servers had to authenticate each other.
    pub has_quorum_security: bool,
    /// True if `zoo.cfg` turns the AdminServer on, instead of leaving it on.
    pub requests_admin_server: bool,
}

impl TranslatedConfig<'_> {
    /// Like [`Settings::load_with_overrides`].
    pub fn load(&self, overrides: &SettingsOverrides) -> Result<Settings, ConfigError> {
        let path = self.settings.unwrap_or(self.source);
        let file = path.display().to_string();
        let operators = self.settings.map_or_else(|| Ok("{}".to_owned()), read_config)?;
        let root = parse_patched_root(&file, self.json, &operators)?;
        let limits = root.clone().take("Limits");
        let max_clients = limits.as_ref().and_then(|limits| limits.field("Clients"));
        let mut node = ServerOptions::load_fields(root, path, &overrides.of_node())?;
        let operators = parse_json(&file, &operators)?;
        // A reload removes the host of a line once, so each line must add it only once.
        if operators.field("RequestHosts").is_some() {
            let mut translated = parse_root(&file, self.json)?;
            node.add_request_hosts(take_request_hosts(&mut translated)?.unwrap_or_default());
        }
        let mut options = Settings::read(node, overrides)?;
        options.is_translated = true;
        options.derives_max_clients = matches!(max_clients, None | Some(JsonValue::Null));
        self.restrict_anonymous_callers(&mut options, operators.field(ANONYMOUS_ACCESS_FIELD));
        if let Some(zookeeper) = &mut options.zookeeper {
            let addr = operators.field("ZooKeeper").and_then(|json| json.field("AdminServerAddr"));
            zookeeper.is_admin_server_requested = self.requests_admin_server || addr.is_some();
        }
        Ok(options)
    }

    /// `setting` is the field `AnonymousAccess` of the operator's file.
    fn restrict_anonymous_callers(&self, options: &mut Settings, setting: Option<&JsonValue>) {
        if options.anonymous_access == AnonymousAccess::Closed
            || !self.has_quorum_security
            || setting.is_some()
        {
            return;
        }
        // A new member would receive all data, which the quorum's security is meant to prevent.
        let has_open_keys = options.zookeeper().is_some_and(ZooKeeperConfig::admits_strangers);
        options.anonymous_access =
            if has_open_keys { AnonymousAccess::Keys } else { AnonymousAccess::Closed };
        if let Some(admin) = &mut options.admin {
            admin.allows_anonymous_keys = has_open_keys;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use AnonymousAccess::{Closed, Keys, Open};

    /// `fields` are further fields of the translation, each with a comma behind it.
    fn load(fields: &str, has_quorum_security: bool, settings: &str) -> Settings {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("settings.json");
        std::fs::write(&file, format!("{{{settings}}}")).unwrap();
        let json = format!(
            r#"{{{fields} "Host": {{"ElectionAddr": "a:1", "MessageAddr": "a:2", "RequestAddr": "a:3"}},
                "Peer": [], "DataDir": "data", "AdminAddr": 4, "ZooKeeperAddr": 5,
                "ZooKeeper": {{"AdminServerAddr": 6}}}}"#
        );
        let config = TranslatedConfig {
            source: &dir.path().join("zoo.cfg"),
            json: &json,
            settings: Some(&file),
            has_quorum_security,
            requests_admin_server: false,
        };
        config.load(&SettingsOverrides::default()).unwrap()
    }

    fn access(options: &Settings) -> AnonymousAccess {
        let admin = options.admin().unwrap();
        assert_eq!(admin.allows_anonymous_keys, options.anonymous_access != Closed);
        options.anonymous_access
    }

    #[test]
    fn operators_setting_replaces_what_zoo_cfg_implies() {
        const LOGIN: &str = r#""AnonymousAccess": false,"#;
        for (fields, has_quorum_security, implied) in
            [("", false, Open), ("", true, Keys), (LOGIN, false, Closed), (LOGIN, true, Closed)]
        {
            let access_with = |settings| access(&load(fields, has_quorum_security, settings));
            assert_eq!(access_with(""), implied);
            assert_eq!(access_with(r#""anonymousaccess": true"#), Open);
            assert_eq!(access_with(r#""AnonymousAccess": false"#), Closed);
            assert_eq!(access_with(r#""AnonymousAccess": null"#), Open);
        }
    }

    #[test]
    fn secured_quorum_opens_the_keys_only_if_the_zookeeper_port_does() {
        let tls_only = |client_auth| {
            format!(
                r#""ZooKeeperAddr": null, "ZooKeeper": {{"Tls":
                    {{"Addr": 7, "Cert": "c", "Ca": "a", "ClientAuth": "{client_auth}"}}}}"#
            )
        };
        for (settings, expected) in [
            (r#""ZooKeeper": {"RequiredSchemes": ["digest"]}"#, Closed),
            (r#""ZooKeeperAddr": null, "ZooKeeper": null"#, Closed),
            (&tls_only("need"), Closed),
            (&tls_only("want"), Keys),
        ] {
            assert_eq!(access(&load("", true, settings)), expected, "{settings}");
        }
    }

    #[test]
    fn address_in_the_settings_requests_the_admin_server() {
        let is_requested =
            |settings| load("", false, settings).zookeeper().unwrap().is_admin_server_requested;
        assert!(!is_requested(r#""ZooKeeper": {"MetricsAddr": 7}"#));
        assert!(is_requested(r#""ZooKeeper": {"AdminServerAddr": 7}"#));
    }
}
