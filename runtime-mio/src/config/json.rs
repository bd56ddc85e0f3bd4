//! Parses JSON objects like Go's `encoding/json`, but more strictly. Field names are not
//! case-sensitive. An unknown or repeated field causes an error that names the field.

use super::error::{ConfigError, ConfigErrorKind};
use serde::de::{Deserialize, Deserializer, MapAccess, SeqAccess, Visitor};
use std::fmt;

/// A JSON value. Its objects keep repeated fields, so that these can be reported as errors.
#[derive(Clone, Debug)]
pub enum JsonValue {
    Null,
    Bool(bool),
    Number(Option<u64>),
    Text(String),
    List(Vec<Self>),
    Object(Vec<(String, Self)>),
}

impl JsonValue {
    /// Replaces this value with `patch`, or in objects each field that `patch` has.
    pub(super) fn merge(&mut self, patch: Self) {
        match (self, patch) {
            (Self::Object(fields), Self::Object(patches)) => {
                let mut unpatched = std::mem::take(fields);
                for (name, patch) in patches {
                    let index = unpatched.iter().position(|it| it.0.eq_ignore_ascii_case(&name));
                    let mut value = index.map_or(Self::Null, |index| unpatched.remove(index).1);
                    value.merge(patch);
                    fields.push((name, value));
                }
                fields.append(&mut unpatched);
            }
            (value, patch) => *value = patch,
        }
    }

    /// The field of an object, even if it is `null`.
    pub fn field(&self, name: &str) -> Option<&Self> {
        let Self::Object(fields) = self else { return None };
        fields.iter().find(|(field, _)| field.eq_ignore_ascii_case(name)).map(|(_, value)| value)
    }

    /// The type of the value, for error messages.
    pub(super) fn type_name(&self) -> &'static str {
        match self {
            Self::Null => "null",
            Self::Bool(_) => "true or false",
            Self::Number(_) => "a number",
            Self::Text(_) => "a string",
            Self::List(_) => "a list",
            Self::Object(_) => "an object",
        }
    }
}

impl<'de> Deserialize<'de> for JsonValue {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct JsonVisitor;
        impl<'de> Visitor<'de> for JsonVisitor {
            type Value = JsonValue;

            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("a JSON value")
            }
            fn visit_unit<E>(self) -> Result<JsonValue, E> {
                Ok(JsonValue::Null)
            }
            fn visit_bool<E>(self, value: bool) -> Result<JsonValue, E> {
                Ok(JsonValue::Bool(value))
            }
            fn visit_u64<E>(self, value: u64) -> Result<JsonValue, E> {
                Ok(JsonValue::Number(Some(value)))
            }
            fn visit_i64<E>(self, _: i64) -> Result<JsonValue, E> {
                Ok(JsonValue::Number(None))
            }
            fn visit_f64<E>(self, _: f64) -> Result<JsonValue, E> {
                Ok(JsonValue::Number(None))
            }
            fn visit_str<E>(self, value: &str) -> Result<JsonValue, E> {
                Ok(JsonValue::Text(value.to_owned()))
            }
            fn visit_seq<A: SeqAccess<'de>>(self, mut seq: A) -> Result<JsonValue, A::Error> {
                let mut list = Vec::new();
                while let Some(value) = seq.next_element()? {
                    list.push(value);
                }
                Ok(JsonValue::List(list))
            }
            fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<JsonValue, A::Error> {
                let mut fields = Vec::new();
                while let Some(field) = map.next_entry()? {
                    fields.push(field);
                }
                Ok(JsonValue::Object(fields))
            }
        }
        deserializer.deserialize_any(JsonVisitor)
    }
}

/// The fields of one object, which callers remove one by one.
#[derive(Clone)]
pub struct ObjectFields<'a> {
    file: &'a str,
    json_path: String,
    fields: Vec<(String, JsonValue)>,
}

impl<'a> ObjectFields<'a> {
    /// Takes the fields of the object `json`. `json_path` names the object in error messages, such
    /// as `Peer[1]`. Fails if a field is repeated or not in `known_names`.
    pub fn new(
        file: &'a str,
        json_path: &str,
        json: JsonValue,
        known_names: &[&str],
    ) -> Result<Self, ConfigError> {
        let fail = |json_path: &str, problem| Err(ConfigError::new(file, json_path, problem));
        let fields = match json {
            JsonValue::Object(fields) => fields,
            other => {
                return fail(
                    json_path,
                    ConfigErrorKind::Type { wanted: "an object", got: other.type_name() },
                );
            }
        };
        for (index, (name, _)) in fields.iter().enumerate() {
            let json_path = join_json_path(json_path, name);
            if !known_names.iter().any(|known| known.eq_ignore_ascii_case(name)) {
                return fail(&json_path, ConfigErrorKind::Unknown(known_names.join(", ")));
            }
            let has_same_name = |(other, _): &(String, JsonValue)| other.eq_ignore_ascii_case(name);
            if fields.iter().take(index).any(has_same_name) {
                return fail(&json_path, ConfigErrorKind::Twice);
            }
        }
        Ok(Self { file, json_path: json_path.to_owned(), fields })
    }

    /// Top-level fields whose names have already been checked.
    pub(super) const fn root(file: &'a str, fields: Vec<(String, JsonValue)>) -> Self {
        Self { file, json_path: String::new(), fields }
    }

    pub const fn file(&self) -> &'a str {
        self.file
    }

    pub fn contradiction(&self, name: &str, message: &str) -> ConfigError {
        self.error(name, ConfigErrorKind::Contradiction(message.to_owned()))
    }

    pub fn error(&self, name: &str, problem: ConfigErrorKind) -> ConfigError {
        ConfigError::new(self.file, &join_json_path(&self.json_path, name), problem)
    }

    /// Removes and returns a field. `null` counts as absent, as in Go.
    pub fn take(&mut self, name: &str) -> Option<JsonValue> {
        let index = self.fields.iter().position(|(n, _)| n.eq_ignore_ascii_case(name))?;
        match self.fields.swap_remove(index).1 {
            JsonValue::Null => None,
            json => Some(json),
        }
    }

    /// Removes and returns a text field, if it is present.
    pub fn take_string(&mut self, name: &str) -> Result<Option<String>, ConfigError> {
        match self.take(name) {
            None => Ok(None),
            Some(JsonValue::Text(text)) => Ok(Some(text)),
            Some(other) => Err(self.type_error(name, "a string in quotes", &other)),
        }
    }

    /// Removes and returns a field that is true or false, if it is present.
    pub fn take_bool(&mut self, name: &str) -> Result<Option<bool>, ConfigError> {
        match self.take(name) {
            None => Ok(None),
            Some(JsonValue::Bool(value)) => Ok(Some(value)),
            Some(other) => Err(self.type_error(name, "true or false, without quotes", &other)),
        }
    }

    /// Removes and returns a field with a whole number in `range`, if it is present.
    pub fn take_number(
        &mut self,
        name: &str,
        range: std::ops::RangeInclusive<u64>,
    ) -> Result<Option<u64>, ConfigError> {
        match self.take(name) {
            None => Ok(None),
            Some(JsonValue::Number(Some(value))) if range.contains(&value) => Ok(Some(value)),
            Some(JsonValue::Number(_)) => Err(self
                .error(name, ConfigErrorKind::Range { least: *range.start(), most: *range.end() })),
            Some(other) => Err(self.type_error(name, "a whole number", &other)),
        }
    }

    /// Removes and returns a list field, if it is present.
    pub fn take_list(&mut self, name: &str) -> Result<Option<Vec<JsonValue>>, ConfigError> {
        match self.take(name) {
            None => Ok(None),
            Some(JsonValue::List(list)) => Ok(Some(list)),
            Some(other) => Err(self.type_error(name, "a list", &other)),
        }
    }

    pub fn type_error(&self, name: &str, expected: &'static str, got: &JsonValue) -> ConfigError {
        self.error(name, ConfigErrorKind::Type { wanted: expected, got: got.type_name() })
    }
}

fn join_json_path(json_path: &str, name: &str) -> String {
    match json_path {
        "" => name.to_owned(),
        json_path => format!("{json_path}.{name}"),
    }
}
