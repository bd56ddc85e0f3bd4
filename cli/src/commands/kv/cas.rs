//! `cas`: compare and set.

use crate::duration;
use crate::exit::{Failure, REFUSED, ignore_broken_pipe};
use crate::keys::{self, printable_path};
use crate::options::ConnectOptions;
use crate::output::{self, OutputFormat, printable};
use crate::value::{self, InputSource};
use clap::Args;
use serde_json::{Value, json};
use std::cmp::Ordering;
use std::ffi::{OsStr, OsString};
use std::io;
use std::os::unix::ffi::{OsStrExt, OsStringExt};
use std::time::Duration;
use zabkeeper_client::{CasResult, ClientError, Operations};
use zabkeeper_core::types::Revision;
use zabkeeper_tree::api::{ExpectedState, KeyValue, Path};
use zabkeeper_tree::store::MAX_VALUE_BYTES;

#[derive(Args, Debug)]
#[command(after_help = "\
Examples:
  zabkeeper cas leader me --absent         # succeeds for only one process
  zabkeeper cas app/config new --version 3
  zabkeeper cas counter 43 --value 42
  zabkeeper cas lock me --absent --ttl 30s   # a lock that expires ...
  zabkeeper cas lock me --value me --ttl 30s # ... unless its owner renews it

If the key is different, nothing changes. The exit code is 1, and the current state is printed.")]
pub(crate) struct CasArgs {
    /// The key: names joined by /
    pub(crate) key: String,
    /// The new value; - reads it from stdin
    #[arg(allow_negative_numbers = true)]
    pub(crate) new: OsString,
    #[command(flatten)]
    pub(crate) expected: ExpectedArgs,
    /// Delete the key if its value is not set again within TIME; see `set --ttl`
    #[arg(long, value_name = "TIME", value_parser = duration::parse_lifetime)]
    pub(crate) ttl: Option<Duration>,
    #[command(flatten)]
    pub(crate) connect: ConnectOptions,
}

/// The expected state of a key.
#[derive(Args, Debug)]
#[group(required = true, multiple = false)]
pub(crate) struct ExpectedArgs {
    /// The key's value was set N times since the key was created: `version` in `get --output json`
    #[arg(long, value_name = "N")]
    pub(crate) version: Option<u64>,
    /// The key's value was last set at revision N: `modified` in `get --output json`
    #[arg(long, value_name = "N")]
    pub(crate) revision: Option<u64>,
    /// The key has the value OLD
    #[arg(long, value_name = "OLD", allow_hyphen_values = true)]
    pub(crate) value: Option<OsString>,
    /// The key does not exist
    #[arg(long)]
    pub(crate) absent: bool,
}

pub(crate) fn run(args: &CasArgs) -> Result<(), Failure> {
    let path = keys::parse_path(&args.key)?;
    let new = match args.new.as_bytes() {
        b"-" => value::read_input(InputSource::Stdin, args.connect.timeout, MAX_VALUE_BYTES)?,
        _ => args.new.clone().into_vec(),
    };
    let expected = args.expected.to_expected();
    let mut client = args.connect.client()?;
    let result = match args.ttl {
        None => client.compare_and_set(&path, expected, new.into()),
        Some(ttl) => {
            let result = client.compare_and_set_with_ttl(&path, expected, new.into(), ttl);
            Ok(result.map_err(|error| keys::ttl_failure(&path, error))?)
        }
    };
    report_result(&args.connect, &path, result, args.expected.value.as_deref())
}

impl ExpectedArgs {
    fn to_expected(&self) -> ExpectedState {
        match self {
            Self { version: Some(version), .. } => ExpectedState::Version(*version),
            Self { revision: Some(revision), .. } => {
                ExpectedState::Revision(Revision::new(*revision))
            }
            Self { value: Some(value), .. } => ExpectedState::Value(value.as_bytes().into()),
            Self { .. } => ExpectedState::Absent,
        }
    }
}

/// Prints the result, or the current state of the key if it was not as expected.
pub(crate) fn report_result(
    connect: &ConnectOptions,
    path: &Path,
    result: Result<CasResult, ClientError>,
    value: Option<&OsStr>,
) -> Result<(), Failure> {
    match result.map_err(|error| keys::key_failure(path, error))? {
        CasResult::Done(written) => keys::report_write(connect, path, &written),
        CasResult::Differs(read) => {
            if connect.output == OutputFormat::Json {
                let mut fields = match &read.answer {
                    Some(entry) => output::key_json(entry),
                    None => serde_json::Map::from_iter([
                        ("key".to_owned(), json!(path.to_string())),
                        ("value".to_owned(), Value::Null),
                    ]),
                };
                fields.insert("revision".to_owned(), read.revision.get().into());
                let written = output::print_json(&mut io::stdout().lock(), Value::Object(fields));
                ignore_broken_pipe(written.map_err(Failure::from))?;
            }
            let current_state =
                read.answer.as_ref().map_or("it does not exist".to_owned(), describe_key);
            let current_value = read.answer.as_ref().and_then(|entry| entry.value.as_deref());
            let hint =
                value.zip(current_value).map_or("", |(value, actual)| newline_hint(value, actual));
            let message = "not what was expected, and not changed";
            let message = format!("{}: {message}: {current_state}{hint}", printable_path(path));
            Err(Failure::new(REFUSED, message))
        }
    }
}

/// Returns a hint if two values differ only in trailing newlines. This is a common mistake: `echo`
/// adds a newline, and `$(...)` removes it.
fn newline_hint(expected: &OsStr, actual: &[u8]) -> &'static str {
    let trim_newlines = |bytes: &[u8]| {
        let last = bytes.iter().rposition(|byte| !matches!(byte, b'\r' | b'\n'));
        bytes.get(..last.map_or(0, |last| last + 1)).unwrap_or_default().to_vec()
    };
    let expected = expected.as_bytes();
    match (trim_newlines(expected) == trim_newlines(actual), actual.len().cmp(&expected.len())) {
        (true, Ordering::Greater) => {
            ". Only the line end after the value differs: compare by --version, or store the value \
             without it (printf '%s' instead of echo)"
        }
        (true, Ordering::Less) => {
            ". Only the line end after the expected value differs: leave it out"
        }
        _ => "",
    }
}

fn describe_key(entry: &KeyValue) -> String {
    let value = entry.value.as_deref().unwrap_or_default();
    let version = entry.stat.version;
    let modified = entry.stat.modified;
    format!("version {version}, revision {modified}, value '{}'", printable(value))
}
