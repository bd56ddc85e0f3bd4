//! `import`: sets keys from lines of JSON.

use crate::exit::{Failure, REFUSED, unreadable_file_error};
use crate::keys;
use crate::options::ConnectOptions;
use crate::output::{self, OutputFormat, PROGRESS_INTERVAL, excerpt, pluralize};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use clap::Args;
use serde::Deserialize;
use serde::de::IgnoredAny;
use serde_json::json;
use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::io::{self, BufRead, BufReader, Read};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};
use zabkeeper_client::{Client, ClientError, Operations};
use zabkeeper_core::types::{Payload, RefuseReason};
use zabkeeper_runtime_mio::text;
use zabkeeper_server::backup::FILE_MAGIC;
use zabkeeper_tree::api::{
    CreateMode, MAX_PATH_BYTES, Owner, ParentPolicy, RejectReason, Step, StepResult, Txn,
};
use zabkeeper_tree::store::MAX_VALUE_BYTES;

/// The largest key and value fit with their metadata, even if each byte is written like `\u0000`.
const MAX_LINE_BYTES: usize = 6 * (MAX_PATH_BYTES + MAX_VALUE_BYTES) + 4096;
const SEQUENCE_NUMBER_DIGITS: usize = 10;
const MAX_BATCH_KEYS: usize = 100;
/// Approximate limit for the size of a transaction.
const MAX_BATCH_BYTES: usize = 256 << 10;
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

#[derive(Args, Debug)]
#[command(after_help = "\
Examples:
  zabkeeper export > keys.json
  zabkeeper import keys.json --endpoints 10.0.0.1:5003

Each line is a JSON object with \"key\", and \"value\" or \"value_base64\". Existing keys get the
new value. Keys with a time to live keep it, and containers remain containers.

An import cannot set ZooKeeper's ACLs, so it stops at a line with \"acl\" or \"has_acl\". Nor does it
restore the counters of sequential keys, whose numbers may therefore be issued again. `zabkeeper
undelete` and `zabkeeper restore` keep both.")]
pub(crate) struct ImportArgs {
    /// The file with the keys; - for stdin
    file: PathBuf,
    /// Also import keys that had an ACL. Everybody can then read and change them, unless they
    /// already exist with an ACL
    #[arg(long)]
    drop_acls: bool,
    #[command(flatten)]
    connect: ConnectOptions,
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

    fn has_acl(&self) -> bool {
        self.acl.is_some() || self.has_acl == Some(true)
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

    fn into_step(self) -> Result<Step, String> {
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
        Ok(Step::Set { path, value: Payload::from(value), parents: ParentPolicy::Make })
    }
}

pub(crate) fn run(args: &ImportArgs) -> Result<(), Failure> {
    let input: Box<dyn Read> = if args.file == Path::new("-") {
        Box::new(io::stdin().lock())
    } else {
        Box::new(File::open(&args.file).map_err(|error| unreadable_file_error(&args.file, error))?)
    };
    let mut batch = BatchWriter::new(args.connect.client()?);
    let mut input = BufReader::new(text::utf8_reader(input));
    let mut last_report_at = Instant::now();
    let mut omissions = Omissions::default();
    let mut line = Vec::new();
    for number in 1_u64.. {
        let line_error = |reason: String| {
            let file = args.file.display();
            batch.add_progress_to_failure(Failure::usage(format_args!(
                "{file}, line {number}: {reason}"
            )))
        };
        line.clear();
        let read = input.by_ref().take(MAX_LINE_BYTES as u64 + 1).read_until(b'\n', &mut line);
        if read.map_err(|error| line_error(error.to_string()))? == 0 {
            break;
        }
        let Some(parsed) = ImportLine::parse(&line).map_err(line_error)? else { continue };
        parsed.check_origin().map_err(line_error)?;
        omissions.name_unknown_fields(&parsed);
        let owner = parsed.owner;
        let is_ephemeral = owner.is_some_and(|owner| owner.session.is_some());
        let has_acl = parsed.has_acl() && !is_ephemeral;
        omissions.has_sequence_counters |= parsed.may_need_sequence_counter();
        let step = parsed.into_step().map_err(line_error)?;
        if has_acl && !args.drop_acls {
            return Err(line_error(format!(
                "{} has a ZooKeeper ACL, which an import cannot set, so everybody could read and \
                 change the key; accept that with --drop-acls, or use `zabkeeper undelete`",
                keys::printable_path(step.path())
            )));
        }
        omissions.acl_count += u64::from(has_acl);
        match owner {
            // Skip ephemeral keys. Their sessions exist only in the exported ensemble, so nothing
            // would ever delete the imported keys.
            _ if is_ephemeral => omissions.ephemeral_count += 1,
            Some(LineOwner { time_to_live_ms: Some(millis), .. }) => {
                batch.write_with_ttl(step, Duration::from_millis(millis))?;
            }
            Some(LineOwner { container: Some(true), .. }) => batch.add_container(step)?,
            _ => batch.add(step, line.len())?,
        }
        if last_report_at.elapsed() >= PROGRESS_INTERVAL {
            last_report_at = Instant::now();
            output::print_stderr(format_args!(
                "zabkeeper: {}",
                pluralize(batch.written_key_count, "key")
            ));
        }
    }
    batch.flush()?;
    omissions.report();
    print_summary(&batch, args.connect.output)
}

/// What the input had, but the import has left out.
#[derive(Default)]
struct Omissions {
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

    fn report(&self) {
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

fn print_summary(batch: &BatchWriter, format: OutputFormat) -> Result<(), Failure> {
    if batch.ttl_failure_count > 0 {
        let keys = pluralize(batch.ttl_failure_count, "existing key");
        output::print_stderr(format_args!(
            "zabkeeper: {keys} with children or an ACL did not get a time to live"
        ));
    }
    if batch.still_expiring_key_count > 0 {
        let keys = pluralize(batch.still_expiring_key_count, "existing key");
        let remedy = "to make a key permanent, delete it before the import";
        output::print_stderr(format_args!("zabkeeper: {keys} kept a limited lifetime; {remedy}"));
    }
    let written_keys = batch.written_key_count;
    match format {
        OutputFormat::Text => output::print_stderr(format_args!(
            "zabkeeper: imported {}",
            pluralize(written_keys, "key")
        )),
        OutputFormat::Json => {
            output::print_json(&mut io::stdout().lock(), json!({"keys": written_keys}))?
        }
    }
    Ok(())
}

/// Collects keys, and writes them in transactions.
struct BatchWriter {
    client: Client,
    steps: Vec<Step>,
    batch_bytes: usize,
    written_key_count: usize,
    /// Number of keys whose time to live could not be set.
    ttl_failure_count: usize,
    /// Number of keys that are permanent in the file, but already exist in the ensemble with a
    /// limited lifetime.
    still_expiring_key_count: usize,
}

impl BatchWriter {
    const fn new(client: Client) -> Self {
        Self {
            client,
            steps: Vec::new(),
            batch_bytes: 0,
            written_key_count: 0,
            ttl_failure_count: 0,
            still_expiring_key_count: 0,
        }
    }

    /// Adds a key to the batch. `bytes` is the length of the key's line. If the batch is full,
    /// first writes the collected keys.
    fn add(&mut self, step: Step, bytes: usize) -> Result<(), Failure> {
        if self.steps.len() >= MAX_BATCH_KEYS || self.batch_bytes + bytes > MAX_BATCH_BYTES {
            self.flush()?;
        }
        self.batch_bytes += bytes;
        self.steps.push(step);
        Ok(())
    }

    /// Writes the collected keys first. Then writes the key of `step`, with a time to live if
    /// possible.
    fn write_with_ttl(&mut self, step: Step, time_to_live: Duration) -> Result<(), Failure> {
        self.flush()?;
        if let Step::Set { path, value, .. } = step {
            let written = self.client.set_with_ttl(&path, value.clone(), time_to_live);
            let written = match written {
                // Only a new key can get a time to live. This key has children or an ACL, so it
                // cannot be deleted and created again: only set its value.
                Err(ClientError::Rejected(RejectReason::HasChildren) | ClientError::HasAcl) => {
                    self.ttl_failure_count += 1;
                    self.client.set(&path, value)
                }
                written => written,
            };
            written
                .map_err(|error| self.add_progress_to_failure(keys::key_failure(&path, error)))?;
            self.written_key_count += 1;
        }
        Ok(())
    }

    /// Writes the collected keys first. Then creates the key of `step` as a container. If this key
    /// already exists, only sets its value.
    fn add_container(&mut self, step: Step) -> Result<(), Failure> {
        self.flush()?;
        if let Step::Set { path, value, .. } = step {
            let written =
                match self.client.create_with_mode(&path, value.clone(), CreateMode::Container) {
                    Err(ClientError::Rejected(RejectReason::Exists)) => {
                        self.client.set(&path, value)
                    }
                    written => written,
                };
            written
                .map_err(|error| self.add_progress_to_failure(keys::key_failure(&path, error)))?;
            self.written_key_count += 1;
        }
        Ok(())
    }

    /// Adds the number of imported keys to an error.
    fn add_progress_to_failure(&self, Failure { code, message: text }: Failure) -> Failure {
        let code = keys::partial_failure_code(self.written_key_count, code);
        let verb = if self.written_key_count == 1 { "was" } else { "were" };
        Failure::new(
            code,
            format_args!("{text}; {} {verb} imported", pluralize(self.written_key_count, "key")),
        )
    }

    fn flush(&mut self) -> Result<(), Failure> {
        let steps = std::mem::take(&mut self.steps);
        self.batch_bytes = 0;
        // If the batch exceeds the ensemble's limit for a transaction, write each key in its own
        // transaction.
        if !steps.is_empty() && !self.transact(&steps)? {
            for step in steps.chunks(1) {
                self.transact(step)?;
            }
        }
        Ok(())
    }

    /// Writes these keys in one transaction. Returns false if the transaction is too large, and can
    /// be split.
    fn transact(&mut self, steps: &[Step]) -> Result<bool, Failure> {
        let txn = Txn { checks: Vec::new(), then: steps.to_vec(), otherwise: Vec::new() };
        let failure = match self.client.run_txn(txn).map(|(_, results)| results.steps) {
            Ok(Ok(results)) => {
                self.written_key_count += steps.len();
                let has_owner = |result: &&StepResult| match result {
                    StepResult::Written(stat) => stat.owner != Owner::None,
                    _ => false,
                };
                self.still_expiring_key_count += results.iter().filter(has_owner).count();
                return Ok(true);
            }
            Ok(Err(failed)) => {
                let step = steps.get(failed.index as usize).map(|step| step.path().to_string());
                let key = step.unwrap_or_default();
                Failure::new(REFUSED, format_args!("{key}: {}", failed.error))
            }
            Err(ClientError::TooLarge { .. } | ClientError::Refused(RefuseReason::TooLarge))
                if steps.len() > 1 =>
            {
                return Ok(false);
            }
            Err(error) => match steps {
                [step] => keys::failure_with_key(step.path(), error),
                _ => error.into(),
            },
        };
        Err(self.add_progress_to_failure(failure))
    }
}
