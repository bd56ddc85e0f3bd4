//! Reads the keys of an import from lines of JSON.

use crate::exit::{Failure, unreadable_file_error};
use crate::keys;
use crate::output::{self, excerpt, pluralize};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde::Deserialize;
use serde::de::IgnoredAny;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;
use std::fs::File;
use std::io::{self, BufRead, BufReader, Read};
use zabkeeper_core::types::Payload;
use zabkeeper_runtime_mio::text;
use zabkeeper_server::backup::FILE_MAGIC;
use zabkeeper_tree::api::{CreateMode, MAX_PATH_BYTES, Path};
use zabkeeper_tree::store::MAX_VALUE_BYTES;

/// The largest key and value fit with their metadata, even if each byte is written like `\u0000`.
const MAX_LINE_BYTES: usize = 6 * (MAX_PATH_BYTES + MAX_VALUE_BYTES) + 4096;
const SEQUENCE_NUMBER_DIGITS: usize = 10;
/// The fields of Zabkeeper's own lines that an import does not need.
const UNUSED_FIELDS: [&str; 10] = [
    "age_ms",
    "children_changed",
    "created",
    "created_at_ms",
    "event",
    "modified",
    "modified_at_ms",
    "position",
    "revision",
    "version",
];
/// Every line could have a new name.
const MAX_NAMED_FIELDS: usize = 100;
const CONSUL_REMEDY: &str = "convert the output of `consul kv export` with \
    `jq -c '.[] | {key: (.key | rtrimstr(\"/\")), value_base64: .value}'`";
const ETCD_REMEDY: &str = "convert the output of `etcdctl get --prefix -w json` with \
    `jq -c '.kvs[] | {key: (.key | @base64d), value_base64: (.value // \"\")}'`";

/// A key as the file describes it.
pub(super) struct ImportedKey {
    pub(super) path: Path,
    pub(super) value: Payload,
    pub(super) mode: CreateMode,
    pub(super) has_acl: bool,
    pub(super) line_number: u64,
}

pub(super) struct Input {
    name: String,
    reader: Box<dyn BufRead>,
    line: Vec<u8>,
    line_number: u64,
    drops_acls: bool,
    pub(super) omissions: Omissions,
}

impl Input {
    pub(super) fn open(file: &std::path::Path, drops_acls: bool) -> Result<Self, Failure> {
        let bytes: Box<dyn Read> = if file == "-" {
            Box::new(io::stdin().lock())
        } else {
            Box::new(File::open(file).map_err(|error| unreadable_file_error(file, error))?)
        };
        Ok(Self {
            name: file.display().to_string(),
            reader: Box::new(BufReader::new(text::utf8_reader(bytes))),
            line: Vec::new(),
            line_number: 0,
            drops_acls,
            omissions: Omissions::default(),
        })
    }

    pub(super) fn next_key(&mut self) -> Result<Option<ImportedKey>, Failure> {
        self.read_key().map_err(|reason| self.line_error(self.line_number, reason))
    }

    fn read_key(&mut self) -> Result<Option<ImportedKey>, String> {
        loop {
            self.line.clear();
            self.line_number += 1;
            let mut limited = self.reader.by_ref().take(MAX_LINE_BYTES as u64 + 1);
            if limited.read_until(b'\n', &mut self.line).map_err(|it| it.to_string())? == 0 {
                return Ok(None);
            }
            let Some(parsed) = ImportLine::parse(&self.line)? else { continue };
            parsed.check_origin()?;
            self.omissions.name_unknown_fields(&parsed);
            self.omissions.has_sequence_counters |= parsed.may_need_sequence_counter();
            let key = parsed.into_key(self.line_number)?;
            // The session of an ephemeral key exists only in the exported ensemble, so nothing would
            // ever delete the imported key.
            if key.mode != CreateMode::Ephemeral {
                return Ok(Some(key));
            }
            self.omissions.ephemeral_count += 1;
        }
    }

    pub(super) fn line_error(&self, number: u64, reason: impl Display) -> Failure {
        Failure::usage(format_args!("{}, line {number}: {reason}", self.name))
    }

    /// Fails if the key had an ACL, unless the user has accepted that it gets none.
    pub(super) fn drop_acl(&mut self, key: &ImportedKey) -> Result<(), Failure> {
        if key.has_acl && !self.drops_acls {
            let reason = format!(
                "{} has a ZooKeeper ACL, which an import cannot set, so everybody could read and \
                 change the key; accept that with --drop-acls, or use `zabkeeper undelete`",
                keys::printable_path(&key.path)
            );
            return Err(self.line_error(key.line_number, reason));
        }
        self.omissions.acl_count += u64::from(key.has_acl);
        Ok(())
    }
}

/// A line of the input.
#[derive(Deserialize)]
struct ImportLine {
    key: Option<String>,
    value: Option<String>,
    value_base64: Option<String>,
    owner: Option<LineOwner>,
    /// From `inspect`.
    acl: Option<IgnoredAny>,
    has_acl: Option<bool>,
    protected: Option<bool>,
    children: Option<u64>,
    children_version: Option<u64>,
    #[serde(flatten)]
    other_fields: BTreeMap<String, IgnoredAny>,
}

/// The field `owner` of a line, which determines when the key is deleted.
#[derive(Clone, Copy, Deserialize)]
struct LineOwner {
    session: Option<u64>,
    time_to_live_ms: Option<u64>,
    container: Option<bool>,
}

impl ImportLine {
    /// Parses a line, of which at most one byte more than [`MAX_LINE_BYTES`] was read. Returns
    /// `None` if it is blank.
    fn parse(bytes: &[u8]) -> Result<Option<Self>, String> {
        const FORMAT_HINT: &str = "write one JSON object per line";
        if bytes == FILE_MAGIC {
            return Err("this is a backup: use `zabkeeper restore`, or bring back a subtree with \
                 `zabkeeper undelete KEY --from FILE`"
                .to_owned());
        }
        if bytes.trim_ascii_start().starts_with(b"[") {
            return Err(format!(
                "this is a JSON array; if its values are text, {FORMAT_HINT}, as `jq -c '.[]'` \
                 does. Consul's values are base64, so {CONSUL_REMEDY}"
            ));
        }
        if bytes.len() > MAX_LINE_BYTES {
            return Err(format!("the line is longer than any key with its value; {FORMAT_HINT}"));
        }
        let line = std::str::from_utf8(bytes)
            .map_err(|_| "the line is not UTF-8; save the file as uncompressed UTF-8 text")?
            // Each of several concatenated files may begin with a byte order mark.
            .trim_start_matches('\u{feff}')
            .trim_end();
        if line.is_empty() {
            return Ok(None);
        }
        serde_json::from_str(line).map(Some).map_err(|error| {
            if error.is_eof() {
                return format!(
                    "the object does not end in this line; {FORMAT_HINT}, as `jq -c .` does"
                );
            }
            // The parser counts the lines of its own input, so it always names line 1.
            let reason = error.to_string().replace(" at line 1 column ", " at column ");
            let hint = text::json_confusable_hint(line, error.line(), error.column());
            let example = r#"{"key": "a", "value": "1"}"#;
            format!("{}{hint}; {FORMAT_HINT}, such as {example}", excerpt(&reason))
        })
    }

    /// Fails if a field reveals a system that gives `key` or `value` another meaning.
    fn check_origin(&self) -> Result<(), String> {
        let find = |names: &[&'static str]| {
            names.iter().copied().find(|name| self.other_fields.contains_key(*name))
        };
        let (field, origin, remedy) =
            if let Some(field) = find(&["create_revision", "mod_revision", "kvs"]) {
                (field, "etcd, which writes keys and values", ETCD_REMEDY)
            } else if let Some(field) = find(&["flags"]).filter(|_| self.value_base64.is_none()) {
                (field, "Consul, which writes values", CONSUL_REMEDY)
            } else {
                return Ok(());
            };
        Err(format!(
            "the field \"{field}\" comes from {origin} in base64; {remedy}. If nothing is in \
             base64, remove the field"
        ))
    }

    /// True if the key looks sequential, or has lost children, whose numbers the import forgets.
    fn may_need_sequence_counter(&self) -> bool {
        let digits = self
            .key
            .as_deref()
            .unwrap_or_default()
            .bytes()
            .rev()
            .take_while(u8::is_ascii_digit)
            .count();
        digits >= SEQUENCE_NUMBER_DIGITS || self.children_version > self.children
    }

    fn into_key(self, line_number: u64) -> Result<ImportedKey, String> {
        let has_acl = self.acl.is_some() || self.has_acl == Some(true);
        let key = self
            .key
            .ok_or(r#""key" is missing; write lines such as {"key": "a", "value": "1"}"#)?;
        let path = keys::parse_key(&key)
            .map_err(|error| format!("the key '{}': {error}", excerpt(&key)))?;
        let value = match (self.value, self.value_base64) {
            (Some(text), None) => text.into_bytes(),
            (None, Some(text)) => {
                STANDARD.decode(text).map_err(|error| format!("value_base64: {error}"))?
            }
            (None, None) if self.protected == Some(true) => {
                return Err(format!("{path}: an ACL hid the value when this line was written"));
            }
            (None, None) => {
                return Err("\"value\" is missing; list the keys with --values".to_owned());
            }
            (Some(_), Some(_)) => {
                return Err("there is both \"value\" and \"value_base64\"; remove one".to_owned());
            }
        };
        let mode = match self.owner {
            Some(LineOwner { session: Some(_), .. }) => CreateMode::Ephemeral,
            Some(LineOwner { time_to_live_ms: Some(millis), .. }) => CreateMode::TtlMillis(millis),
            Some(LineOwner { container: Some(true), .. }) => CreateMode::Container,
            _ => CreateMode::Persistent,
        };
        Ok(ImportedKey { path, value: Payload::from(value), mode, has_acl, line_number })
    }
}

/// What the input had, but the import has left out.
#[derive(Default)]
pub(super) struct Omissions {
    ephemeral_count: u64,
    acl_count: u64,
    has_sequence_counters: bool,
    unknown_fields: BTreeSet<String>,
}

impl Omissions {
    /// An unknown field is no error, because a later release may write it.
    fn name_unknown_fields(&mut self, line: &ImportLine) {
        for name in line.other_fields.keys().filter(|it| !UNUSED_FIELDS.contains(&it.as_str())) {
            let name = excerpt(name);
            if self.unknown_fields.len() < MAX_NAMED_FIELDS
                && self.unknown_fields.insert(name.clone())
            {
                output::print_stderr(format_args!("zabkeeper: ignoring the field \"{name}\""));
            }
        }
    }

    pub(super) fn report(&self) {
        if self.ephemeral_count > 0 {
            let keys = pluralize(self.ephemeral_count, "ephemeral key");
            output::print_stderr(format_args!("zabkeeper: left out {keys}"));
        }
        if self.acl_count > 0 {
            let keys = pluralize(self.acl_count, "key");
            output::print_stderr(format_args!("zabkeeper: dropped the ACL of {keys}"));
        }
        if self.has_sequence_counters {
            output::print_stderr(format_args!(
                "zabkeeper: sequence counters are not imported, so a new sequential key may get a \
                 number that was issued before; `zabkeeper undelete` keeps them"
            ));
        }
    }
}
