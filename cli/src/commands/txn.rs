//! `txn`: executes several changes atomically.

use crate::exit::{Failure, REFUSED, ignore_broken_pipe};
use crate::keys::printable_path;
use crate::options::ConnectOptions;
use crate::output::{self, OutputFormat, printable};
use crate::value::{self, InputSource};
use clap::Args;
use std::io::{self, Write};
use std::path::PathBuf;
use zabkeeper_client::Operations;
use zabkeeper_core::types::Revision;
use zabkeeper_runtime_mio::text;
use zabkeeper_server::formats::json::txn_json;
use zabkeeper_server::formats::txn;
use zabkeeper_tree::api::{Step, StepResult, TxnFailure, TxnResult};
use zabkeeper_tree::store::MAX_VALUE_BYTES;

/// Maximum size of the steps in bytes. It is enough for several values of maximum size.
const MAX_INPUT_BYTES: usize = 8 * MAX_VALUE_BYTES;

#[derive(Args, Debug)]
#[command(after_help = "\
Each line is a condition or a step. If all conditions (`if`) hold, the `then` steps are executed,
otherwise the `else` steps. Each step sees the effects of earlier ones. If one fails, none has an
effect.

  # move a job from one list to the other
  if jobs/new/17 present
  if jobs/taken/17 absent
  then delete jobs/new/17
  then add jobs/taken/17 \"by worker 3\"
  else get jobs/taken/17

Conditions: absent, present, version N, revision N, value TEXT, children N.
Steps: get KEY, add KEY VALUE, set KEY VALUE, delete KEY, check KEY CONDITION, and
  next KEY PREFIX VALUE            adds the next key below KEY: PREFIX and a number
  add KEY VALUE container          deletes the key soon after its last child
  add KEY VALUE ttl TIME           deletes it when its value was not set for this time, such as 12h
Put words with spaces between \" or '. Write binary values in base64: set KEY /wA= base64

The same as JSON, with binary values as in the output of `list --output json`:
  {\"if\": [[\"a\", \"version\", 3]], \"then\": [[\"set\", \"a\", \"x\"]], \"else\": [[\"get\", \"a\"]]}
  {\"then\": [[\"set\", \"a\", -1.5], [\"set\", \"b\", {\"value_base64\": \"/wA=\"}]]}

The exit code is 0 if the `then` steps were executed, and 1 otherwise.")]
pub(crate) struct TxnArgs {
    /// The file with the steps; - reads them from stdin
    #[arg(default_value = "-")]
    pub(crate) file: PathBuf,
    #[command(flatten)]
    pub(crate) connect: ConnectOptions,
}

pub(crate) fn run(args: &TxnArgs) -> Result<(), Failure> {
    let source = if args.file.as_os_str() == "-" {
        InputSource::Stdin
    } else {
        InputSource::File(args.file.clone())
    };
    let bytes = value::read_input(source, args.connect.timeout, MAX_INPUT_BYTES)?;
    let text = text::decode(&bytes);
    let text = text.map_err(|error| Failure::usage(format_args!("the steps: {error}")))?;
    let txn = txn::parse(&text).map_err(Failure::usage)?;
    let (revision, result) = args.connect.client()?.run_txn(txn.clone())?;
    let steps = if result.checks_passed { &txn.then } else { &txn.otherwise };
    ignore_broken_pipe(print_result(args.connect.output, revision, &result, steps))?;
    match &result.steps {
        Err(TxnFailure { index, error: reason }) => {
            let step = steps.get(*index as usize).map(|step| printable_path(step.path()));
            let step = step.unwrap_or_default();
            let number = index + 1;
            let message = format!("nothing was done: step {number}, {step}: {reason}");
            Err(Failure::new(REFUSED, message))
        }
        Ok(_) if !result.checks_passed && txn.otherwise.is_empty() => {
            Err(Failure::new(REFUSED, "a condition does not hold: nothing was done"))
        }
        Ok(_) if !result.checks_passed => {
            Err(Failure::new(REFUSED, "a condition does not hold: the `else` steps were executed"))
        }
        Ok(_) => Ok(()),
    }
}

/// Prints the result of a transaction. The text format shows only the values that were read, and
/// the names of the keys that `next` steps have created. The JSON object contains the complete
/// result.
fn print_result(
    output: OutputFormat,
    revision: Revision,
    result: &TxnResult,
    steps: &[Step],
) -> Result<(), Failure> {
    let mut out = io::stdout().lock();
    if output == OutputFormat::Json {
        return Ok(output::print_json(&mut out, txn_json(revision, result))?);
    }
    for (step, step_result) in steps.iter().zip(result.steps.iter().flatten()) {
        if let StepResult::CreatedSequential(path, _) = step_result {
            writeln!(out, "{}", printable_path(path))?;
        }
        if let StepResult::Read(entry) = step_result {
            let value = entry.as_ref().map(|entry| entry.value.as_deref().unwrap_or_default());
            let value = value.map_or("(it does not exist)".to_owned(), printable);
            writeln!(out, "{}\t{value}", printable_path(step.path()))?;
        }
    }
    Ok(())
}
