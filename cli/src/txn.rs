//! `txn`: executes several changes atomically.

use super::args::{Output, TxnArgs};
use super::exit::{Failure, REFUSED, printed};
use super::output::{self, printable};
use super::steps;
use super::tree::shown;
use super::value::{self, Source};
use serde_json::{Value, json};
use std::io::{self, Write};
use zabkeeper_core::store::{Failed, MAX_VALUE_BYTES, Step, Stepped, Transacted};
use zabkeeper_core::words::Revision;
use zabkeeper_runtime_mio::client::Calls;
use zabkeeper_runtime_mio::text;

/// Maximum size of the steps in bytes. It is enough for several values of maximum size.
const MOST: usize = 8 * MAX_VALUE_BYTES;

pub(super) fn run(args: &TxnArgs) -> Result<(), Failure> {
    let source = match args.file.as_os_str() == "-" {
        true => Source::Stdin,
        false => Source::File(args.file.clone()),
    };
    let bytes = value::read(source, args.connect.timeout, MOST)?;
    let text = text::decode(&bytes);
    let text = text.map_err(|error| Failure::usage(format_args!("the steps: {error}")))?;
    let txn = steps::parse(&text)?;
    let (revision, done) = args.connect.client()?.transact(txn.clone())?;
    let steps = if done.held { &txn.then } else { &txn.otherwise };
    printed(print(args.connect.output, revision, &done, steps))?;
    match &done.steps {
        Err(Failed { index, why }) => {
            let step = steps.get(*index as usize).map(|step| shown(step.path()));
            let (step, number) = (step.unwrap_or_default(), index + 1);
            let what = format!("nothing was done: step {number}, {step}: {why}");
            Err(Failure::new(REFUSED, format_args!("{what}")))
        }
        Ok(_) if !done.held && txn.otherwise.is_empty() => {
            Err(Failure::new(REFUSED, "a condition does not hold: nothing was done"))
        }
        Ok(_) if !done.held => {
            Err(Failure::new(REFUSED, "a condition does not hold: the `else` steps were executed"))
        }
        Ok(_) => Ok(()),
    }
}

/// Prints the result of a transaction. The text format shows only the values that were read, and
/// the names of the keys that `next` steps have created. The JSON object contains the complete
/// result.
fn print(
    output: Output,
    revision: Revision,
    done: &Transacted,
    steps: &[Step],
) -> Result<(), Failure> {
    let mut out = io::stdout().lock();
    if output == Output::Json {
        let result = |stepped: &Stepped| match stepped {
            Stepped::Held => json!({"held": true}),
            Stepped::Got(None) => Value::Null,
            Stepped::Got(Some(found)) => Value::Object(output::found(found)),
            Stepped::Written(stat) => Value::Object(output::stat(stat)),
            Stepped::Named(path, stat) => {
                let mut fields = output::stat(stat);
                fields.insert("key".to_owned(), path.to_string().into());
                Value::Object(fields)
            }
        };
        let (steps, failed) = match &done.steps {
            Ok(steps) => (steps.iter().map(result).collect::<Vec<_>>(), Value::Null),
            Err(failed) => {
                (Vec::new(), json!({"index": failed.index, "error": failed.why.to_string()}))
            }
        };
        let fields = json!({
            "revision": revision.get(),
            "held": done.held,
            "steps": steps,
            "failed": failed,
        });
        return Ok(writeln!(out, "{fields}")?);
    }
    for (step, stepped) in steps.iter().zip(done.steps.iter().flatten()) {
        if let Stepped::Named(path, _) = stepped {
            writeln!(out, "{}", shown(path))?;
        }
        if let Stepped::Got(found) = stepped {
            let value = found.as_ref().map(|found| found.value.as_deref().unwrap_or_default());
            let value = value.map_or("(it does not exist)".to_owned(), printable);
            writeln!(out, "{}\t{value}", shown(step.path()))?;
        }
    }
    Ok(())
}
