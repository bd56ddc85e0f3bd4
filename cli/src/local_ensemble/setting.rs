//! Parser for `--set Timeouts.PingMs=10`, which configures all nodes.

use serde_json::{Map, Value};

/// The sections of the configuration that all nodes of a local ensemble can share. The other
/// sections contain addresses.
const SHARED_SECTIONS: [&str; 5] = ["Timeouts", "Limits", "ZooKeeper", "Tls", "History"];

#[derive(Clone, PartialEq, Debug)]
pub(crate) struct Setting {
    section: String,
    name: String,
    value: u64,
}

impl Setting {
    /// A number in such a setting is a port.
    pub(crate) fn is_address(&self) -> bool {
        self.name.to_ascii_lowercase().ends_with("addr")
    }

    pub(crate) fn disables_history(&self) -> bool {
        self.section == "History" && self.name.eq_ignore_ascii_case("Hours") && self.value == 0
    }
}

/// Parses a setting. Its name and the range of its value are checked later, with the configuration.
pub(crate) fn parse_setting(text: &str) -> Result<Setting, String> {
    let parts = text.split_once('=').and_then(|(key, value)| {
        let (section, name) = key.split_once('.')?;
        Some((section, name, value.parse().ok()?))
    });
    match parts {
        Some((section, name, value)) if SHARED_SECTIONS.contains(&section) => {
            Ok(Setting { section: section.to_owned(), name: name.to_owned(), value })
        }
        _ => Err(format!(
            "'{text}' is no setting; write it like Timeouts.PingMs=50 or Limits.RetainBytes=8388608"
        )),
    }
}

/// Adds settings to a node's configuration. If a name occurs more than once, the last value is
/// used.
pub(crate) fn apply_settings(settings: &[Setting], config: &mut Map<String, Value>) {
    for Setting { section, name, value } in settings {
        let section = config.entry(section.as_str()).or_insert_with(|| Map::new().into());
        if let Some(section) = section.as_object_mut() {
            section.insert(name.clone(), (*value).into());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn settings_are_applied_to_their_sections() {
        let texts = ["Timeouts.PingMs=10", "Limits.Clients=7", "Timeouts.PingMs=20"];
        let settings = texts.map(|text| parse_setting(text).unwrap());
        let mut config = Map::new();
        apply_settings(&settings, &mut config);
        let expected = json!({"Timeouts": {"PingMs": 20}, "Limits": {"Clients": 7}});
        assert_eq!(Value::Object(config), expected);
    }

    #[test]
    fn an_invalid_setting_is_refused_with_an_example() {
        for text in
            ["", "PingMs=1", "Timeouts.PingMs", "Timeouts.PingMs=fast", "Host.Id=3", "a.b=1"]
        {
            let error = parse_setting(text).unwrap_err();
            assert!(error.contains("write it like Timeouts.PingMs=50"), "{text}: {error}");
        }
    }
}
