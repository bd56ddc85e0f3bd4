//! `import`: sets keys from lines of JSON.

use super::args::Output;
use super::backup::{TELL, unreadable};
use super::connect::Connect;
use super::exit::{Failure, REFUSED};
use super::output::{self, count, excerpt};
use super::tree;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use clap::Args;
use serde::Deserialize;
use serde_json::json;
use std::fs::File;
use std::io::{self, BufRead, BufReader, Read, Write};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};
use zabkeeper_core::store::{
    CommandError, Lasts, MAX_PATH_BYTES, MAX_VALUE_BYTES, Owner, Parents, Step, Stepped, Txn,
};
use zabkeeper_core::words::{Payload, RefuseReason};
use zabkeeper_runtime_mio::backup::MAGIC;
use zabkeeper_runtime_mio::client::{Calls, Client, ClientError};
use zabkeeper_runtime_mio::text;

/// The largest key and value fit with their metadata, even if each byte is written like `\u0000`.
const MAX_LINE_BYTES: usize = 6 * (MAX_PATH_BYTES + MAX_VALUE_BYTES) + 4096;
/// Maximum size of an `import` transaction: the number of keys, and the approximate number of
/// bytes.
const BATCH: (usize, usize) = (100, 256 << 10);

#[derive(Args, Debug)]
#[command(after_help = "\
Examples:
  zabkeeper export > keys.json
  zabkeeper import keys.json --endpoints 10.0.0.1:5003

Each line is a JSON object with \"key\", and \"value\" or \"value_base64\". Existing keys get the
new value. Keys with a time to live keep it, and containers remain containers.")]
pub(crate) struct ImportArgs {
    /// The file with the keys; - for stdin
    file: PathBuf,
    #[command(flatten)]
    connect: Connect,
}

/// A line of the input of `import`.
#[derive(Deserialize)]
struct Line {
    key: String,
    value: Option<String>,
    value_base64: Option<String>,
    owner: Option<LineOwner>,
}

/// The field `owner` of a line, which determines when the key is deleted.
#[derive(Clone, Copy, Deserialize)]
struct LineOwner {
    session: Option<u64>,
    time_to_live_ms: Option<u64>,
    container: Option<bool>,
}

impl Line {
    /// Parses a line, of which at most one byte more than [`MAX_LINE_BYTES`] was read. Returns
    /// `None` if it is blank.
    fn parse(bytes: &[u8]) -> Result<Option<Self>, String> {
        const FORMAT: &str = "write one JSON object per line";
        if bytes == MAGIC {
            return Err(
                "this is a backup: use `zabkeeper restore`, or convert it with `zabkeeper \
                        inspect FILE --values --output json`"
                    .to_owned(),
            );
        }
        if bytes.trim_ascii_start().starts_with(b"[") {
            return Err(format!("this is a JSON array; {FORMAT}, as `jq -c '.[]'` does"));
        }
        if bytes.len() > MAX_LINE_BYTES {
            return Err(format!("the line is longer than any key with its value; {FORMAT}"));
        }
        let line = std::str::from_utf8(bytes)
            .map_err(|_| "the line is not UTF-8; save the file as uncompressed UTF-8 text")?
            .trim_end();
        if line.is_empty() {
            return Ok(None);
        }
        serde_json::from_str(line).map(Some).map_err(|error| {
            if error.is_eof() {
                return format!(
                    "the object does not end in this line; {FORMAT}, as `jq -c .` does"
                );
            }
            // The parser counts the lines of its own input, so it always names line 1.
            let reason = error.to_string().replace(" at line 1 column ", " at column ");
            let hint = text::json_hint(line, error.line(), error.column());
            let example = r#"{"key": "a", "value": "1"}"#;
            format!("{}{hint}; {FORMAT}, such as {example}", excerpt(&reason))
        })
    }

    fn step(self) -> Result<Step, String> {
        let path = tree::parse_key(&self.key)
            .map_err(|error| format!("the key '{}': {error}", excerpt(&self.key)))?;
        let value = match (self.value, self.value_base64) {
            (Some(text), None) => text.into_bytes(),
            (None, Some(text)) => {
                STANDARD.decode(text).map_err(|error| format!("value_base64: {error}"))?
            }
            (None, None) => {
                return Err("\"value\" is missing; list the keys with --values".to_owned());
            }
            (Some(_), Some(_)) => {
                return Err("there is both \"value\" and \"value_base64\"; remove one".to_owned());
            }
        };
        Ok(Step::Set { path, value: Payload::from(value), parents: Parents::Make })
    }
}

pub(super) fn import(args: &ImportArgs) -> Result<(), Failure> {
    let input: Box<dyn Read> = match args.file == Path::new("-") {
        true => Box::new(io::stdin().lock()),
        false => Box::new(File::open(&args.file).map_err(|error| unreadable(&args.file, error))?),
    };
    let mut batch = Batch::new(Client::connect(args.connect.options()?)?);
    let mut input = BufReader::new(text::Utf8Reader::new(input));
    let (mut told, mut ephemeral) = (Instant::now(), 0_u64);
    let mut line = Vec::new();
    for number in 1_u64.. {
        let wrong = |why: String| {
            let file = args.file.display();
            batch.failed(Failure::usage(format_args!("{file}, line {number}: {why}")))
        };
        line.clear();
        let read = input.by_ref().take(MAX_LINE_BYTES as u64 + 1).read_until(b'\n', &mut line);
        if read.map_err(|error| wrong(error.to_string()))? == 0 {
            break;
        }
        let Some(parsed) = Line::parse(&line).map_err(wrong)? else { continue };
        let owner = parsed.owner;
        let step = parsed.step().map_err(wrong)?;
        match owner {
            // Skip ephemeral keys. Their sessions exist only in the exported ensemble, so nothing
            // would ever delete the imported keys.
            Some(LineOwner { session: Some(_), .. }) => ephemeral += 1,
            Some(LineOwner { time_to_live_ms: Some(millis), .. }) => {
                batch.add_expiring(step, Duration::from_millis(millis))?;
            }
            Some(LineOwner { container: Some(true), .. }) => batch.add_container(step)?,
            _ => batch.add(step, line.len())?,
        }
        if told.elapsed() >= TELL {
            told = Instant::now();
            output::say(format_args!("zabkeeper: {}", count(batch.written, "key")));
        }
    }
    batch.write()?;
    if ephemeral > 0 {
        output::say(format_args!("zabkeeper: left out {}", count(ephemeral, "ephemeral key")));
    }
    if batch.permanent > 0 {
        let keys = count(batch.permanent, "existing key");
        output::say(format_args!("zabkeeper: {keys} with children did not get a time to live"));
    }
    if batch.limited > 0 {
        let keys = count(batch.limited, "existing key");
        let remedy = "to make a key permanent, delete it before the import";
        output::say(format_args!("zabkeeper: {keys} kept a limited lifetime; {remedy}"));
    }
    let written = batch.written;
    match args.connect.output {
        Output::Text => output::say(format_args!("zabkeeper: imported {}", count(written, "key"))),
        Output::Json => writeln!(io::stdout().lock(), "{}", json!({"keys": written}))?,
    }
    Ok(())
}

/// Collects keys, and writes them in transactions.
struct Batch {
    client: Client,
    steps: Vec<Step>,
    bytes: usize,
    /// Number of keys written so far.
    written: usize,
    /// Number of keys whose time to live could not be set.
    permanent: usize,
    /// Number of keys that are permanent in the file, but already exist in the ensemble with a
    /// limited lifetime.
    limited: usize,
}

impl Batch {
    const fn new(client: Client) -> Self {
        Self { client, steps: Vec::new(), bytes: 0, written: 0, permanent: 0, limited: 0 }
    }

    /// Adds a key to the batch. `bytes` is the length of the key's line. If the batch is full,
    /// first writes the collected keys.
    fn add(&mut self, step: Step, bytes: usize) -> Result<(), Failure> {
        if self.steps.len() >= BATCH.0 || self.bytes + bytes > BATCH.1 {
            self.write()?;
        }
        self.bytes += bytes;
        self.steps.push(step);
        Ok(())
    }

    /// Writes the collected keys first. Then writes the key of `step`, with a time to live if
    /// possible.
    fn add_expiring(&mut self, step: Step, time_to_live: Duration) -> Result<(), Failure> {
        self.write()?;
        if let Step::Set { path, value, .. } = step {
            let written = self.client.set_with_ttl(&path, value.clone(), time_to_live);
            let written = match written {
                // Only a new key can get a time to live. This key has children, so it cannot be
                // deleted and created again: only set its value.
                Err(ClientError::Rejected(CommandError::HasChildren)) => {
                    self.permanent += 1;
                    self.client.set(&path, value)
                }
                written => written,
            };
            written.map_err(|error| self.failed(tree::about(&path, error)))?;
            self.written += 1;
        }
        Ok(())
    }

    /// Writes the collected keys first. Then creates the key of `step` as a container. If this key
    /// already exists, only sets its value.
    fn add_container(&mut self, step: Step) -> Result<(), Failure> {
        self.write()?;
        if let Step::Set { path, value, .. } = step {
            let written = match self.client.create(&path, value.clone(), Lasts::Container) {
                Err(ClientError::Rejected(CommandError::Exists)) => self.client.set(&path, value),
                written => written,
            };
            written.map_err(|error| self.failed(tree::about(&path, error)))?;
            self.written += 1;
        }
        Ok(())
    }

    /// Adds the number of imported keys to an error.
    fn failed(&self, Failure { code, text }: Failure) -> Failure {
        let code = tree::code_after(self.written, code);
        let verb = if self.written == 1 { "was" } else { "were" };
        Failure::new(code, format_args!("{text}; {} {verb} imported", count(self.written, "key")))
    }

    fn write(&mut self) -> Result<(), Failure> {
        let steps = std::mem::take(&mut self.steps);
        self.bytes = 0;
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
        let failure = match self.client.transact(txn).map(|(_, done)| done.steps) {
            Ok(Ok(done)) => {
                self.written += steps.len();
                let is_limited = |step: &&Stepped| matches!(step, Stepped::Written(stat) if stat.owner != Owner::None);
                self.limited += done.iter().filter(is_limited).count();
                return Ok(true);
            }
            Ok(Err(failed)) => {
                let step = steps.get(failed.index as usize).map(|step| step.path().to_string());
                let key = step.unwrap_or_default();
                Failure::new(REFUSED, format_args!("{key}: {}", failed.why))
            }
            Err(ClientError::TooLarge { .. } | ClientError::Refused(RefuseReason::TooLarge))
                if steps.len() > 1 =>
            {
                return Ok(false);
            }
            Err(error) => match steps {
                [step] => tree::named(step.path(), error),
                _ => error.into(),
            },
        };
        Err(self.failed(failure))
    }
}
