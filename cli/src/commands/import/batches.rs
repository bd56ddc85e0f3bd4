//! A plain import, which sets the keys of a file of any size in many transactions.

use super::input::{ImportedKey, Input};
use crate::exit::{Failure, REFUSED};
use crate::keys;
use crate::options::ConnectOptions;
use crate::output::{self, OutputFormat, PROGRESS_INTERVAL, pluralize};
use serde_json::json;
use std::io;
use std::time::{Duration, Instant};
use zabkeeper_client::{Client, ClientError, Operations};
use zabkeeper_core::types::{Payload, RefuseReason};
use zabkeeper_tree::api::{
    CreateMode, Owner, ParentPolicy, Path, RejectReason, Step, StepResult, Txn,
};

const MAX_BATCH_KEYS: usize = 100;
/// Approximate limit for the size of a transaction.
const MAX_BATCH_BYTES: usize = 256 << 10;

pub(super) fn import(mut input: Input, connect: &ConnectOptions) -> Result<(), Failure> {
    let mut batch = BatchWriter::new(connect.client()?);
    let mut last_report_at = Instant::now();
    while let Some(key) = input.next_key().map_err(|it| batch.add_progress_to_failure(it))? {
        input.drop_acl(&key).map_err(|it| batch.add_progress_to_failure(it))?;
        match key.mode {
            CreateMode::Persistent => batch.add(key.path, key.value)?,
            _ => batch.write_with_lifetime(key)?,
        }
        if last_report_at.elapsed() >= PROGRESS_INTERVAL {
            last_report_at = Instant::now();
            let keys = pluralize(batch.written_key_count, "key");
            output::print_stderr(format_args!("zabkeeper: {keys}"));
        }
    }
    batch.flush()?;
    input.omissions.report();
    print_summary(&batch, connect.output)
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
    let count = batch.written_key_count;
    if format == OutputFormat::Json {
        return Ok(output::print_json(&mut io::stdout().lock(), json!({"keys": count}))?);
    }
    output::print_stderr(format_args!("zabkeeper: imported {}", pluralize(count, "key")));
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

    /// Adds a key to the batch. If the batch is full, first writes the collected keys.
    fn add(&mut self, path: Path, value: Payload) -> Result<(), Failure> {
        let bytes = path.as_str().len() + value.len();
        if self.steps.len() >= MAX_BATCH_KEYS || self.batch_bytes + bytes > MAX_BATCH_BYTES {
            self.flush()?;
        }
        self.batch_bytes += bytes;
        self.steps.push(Step::Set { path, value, parents: ParentPolicy::Make });
        Ok(())
    }

    /// Writes the collected keys, and then this key. Only a new key can get a lifetime, so a key
    /// that cannot be created again only gets the value.
    fn write_with_lifetime(&mut self, key: ImportedKey) -> Result<(), Failure> {
        self.flush()?;
        let (client, path, value) = (&mut self.client, &key.path, key.value.clone());
        let mut written = match key.mode {
            CreateMode::TtlMillis(ms) => {
                client.set_with_ttl(path, value, Duration::from_millis(ms))
            }
            mode => client.create_with_mode(path, value, mode),
        };
        if let Err(
            ClientError::Rejected(RejectReason::Exists | RejectReason::HasChildren)
            | ClientError::HasAcl,
        ) = written
        {
            self.ttl_failure_count += usize::from(key.mode != CreateMode::Container);
            written = client.set(path, key.value);
        }
        written.map_err(|error| self.add_progress_to_failure(keys::key_failure(path, error)))?;
        self.written_key_count += 1;
        Ok(())
    }

    /// Adds the number of imported keys to an error.
    fn add_progress_to_failure(&self, Failure { code, message: text }: Failure) -> Failure {
        let code = keys::partial_failure_code(self.written_key_count, code);
        let verb = if self.written_key_count == 1 { "was" } else { "were" };
        let keys = pluralize(self.written_key_count, "key");
        Failure::new(code, format_args!("{text}; {keys} {verb} imported"))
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
