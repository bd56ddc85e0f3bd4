//! Parses the key and the query parameters in the URL of a request.

use crate::admin_port::response::HttpError;
use crate::formats::escape::excerpt;
use crate::formats::parse_key;
use std::collections::BTreeMap;
use zabkeeper_tree::api::Path;

/// The parameters that need no value.
const BOOLEAN_PARAMS: [&str; 9] =
    ["meta", "acl", "list", "recursive", "values", "partial", "watch", "only", "initial"];

/// The query parameters of a request. A flag that is set to false counts as absent.
#[derive(Debug)]
pub(super) struct KeyParams(BTreeMap<String, String>);

impl KeyParams {
    pub(super) fn parse(query: &str) -> Result<Self, HttpError> {
        let mut params = BTreeMap::new();
        for (name, value) in form_urlencoded::parse(query.as_bytes()).into_owned() {
            if BOOLEAN_PARAMS.contains(&name.as_str()) && !parse_flag(&name, &value)? {
                continue;
            }
            if params.contains_key(&name) {
                let text = format!("the parameter '{}' occurs twice", excerpt(&name));
                return Err(HttpError::invalid(text));
            }
            params.insert(name, value);
        }
        Ok(Self(params))
    }

    /// Refuses all other parameters, because ignoring a misspelt one could change the wrong data.
    pub(super) fn allow_only(&self, names: &[&str]) -> Result<(), HttpError> {
        let Some(name) = self.0.keys().find(|name| !names.contains(&name.as_str())) else {
            return Ok(());
        };
        let allowed = if names.is_empty() { "none".to_owned() } else { names.join(", ") };
        let text = format!("unknown parameter '{}'; this request takes {allowed}", excerpt(name));
        Err(HttpError::invalid(text))
    }

    pub(super) fn flag(&self, name: &str) -> bool {
        self.0.contains_key(name)
    }

    pub(super) fn text(&self, name: &str) -> Option<&str> {
        self.0.get(name).map(String::as_str)
    }

    /// The size of a page. A larger `limit` than `max` only gives a page of `max` elements.
    pub(super) fn limit(&self, default: u32, max: u32) -> Result<u32, HttpError> {
        match self.text("limit").map(str::parse::<u64>) {
            None => Ok(default),
            Some(Ok(limit @ 1..)) => Ok(u32::try_from(limit).unwrap_or(max).min(max)),
            Some(_) => Err(HttpError::invalid("limit must be a whole number of at least 1")),
        }
    }
}

fn parse_flag(name: &str, value: &str) -> Result<bool, HttpError> {
    match value.to_ascii_lowercase().as_str() {
        "" | "true" | "1" => Ok(true),
        "false" | "0" => Ok(false),
        _ => Err(HttpError::invalid(format!("{name} takes no value, or true or false"))),
    }
}

/// The key of a request, as the URL has it after `/v1/kv/`.
#[derive(Debug)]
pub(super) struct KeyText(String);

impl KeyText {
    pub(super) fn decode(encoded: &str) -> Result<Self, HttpError> {
        let bytes = percent_decode(encoded).ok_or_else(|| {
            HttpError::invalid("two hexadecimal digits must follow a % in a key; write % as %25")
        })?;
        let text = String::from_utf8(bytes);
        text.map(Self).map_err(|_| HttpError::invalid("a key must be UTF-8, also after decoding %"))
    }

    /// An empty key is refused, because it usually comes from an unset variable in a script.
    pub(super) fn for_write(&self) -> Result<Path, HttpError> {
        parse_path(&self.0)
    }

    pub(super) fn for_read(&self) -> Result<Path, HttpError> {
        if self.0.is_empty() { Ok(Path::root()) } else { parse_path(&self.0) }
    }

    /// Ignores a `/` at the end, which some users type to mean "everything below".
    pub(super) fn for_subtree(&self) -> Result<Path, HttpError> {
        match self.0.strip_suffix('/') {
            Some(key) if !key.is_empty() && !key.ends_with('/') => parse_path(key),
            _ => self.for_read(),
        }
    }
}

pub(super) fn parse_path(key: &str) -> Result<Path, HttpError> {
    parse_key(key)
        .map_err(|reason| HttpError::invalid(format!("the key '{}': {reason}", excerpt(key))))
}

/// Unlike the decoders of browsers, this refuses a stray `%`, so that no key has an accidental name.
fn percent_decode(text: &str) -> Option<Vec<u8>> {
    let mut decoded = Vec::with_capacity(text.len());
    let mut bytes = text.bytes();
    while let Some(byte) = bytes.next() {
        if byte == b'%' {
            let mut digit = || char::from(bytes.next()?).to_digit(16);
            decoded.push(u8::try_from(digit()? * 16 + digit()?).ok()?);
        } else {
            decoded.push(byte);
        }
    }
    Some(decoded)
}
