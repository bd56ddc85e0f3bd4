//! `delete`: deletes a key.

use super::cas;
use crate::exit::{Failure, REFUSED};
use crate::keys::{key_failure, parse_path, printable_path, report_write, unknown_outcome_failure};
use crate::options::ConnectOptions;
use crate::output;
use clap::Args;
use zabkeeper_client::{ClientError, Operations};
use zabkeeper_tree::api::{ExpectedState, RejectReason};
use zabkeeper_tree::store::MAX_KEYS_PER_DELETE;

#[derive(Args, Debug)]
#[command(after_help = "\
Examples:
  zabkeeper delete answer
  zabkeeper delete answer --version 3      # only if its value was set 3 times since it was created
  zabkeeper delete app --recursive         # with everything below")]
pub(crate) struct DeleteArgs {
    /// The key: names joined by /
    pub(crate) key: String,
    /// Delete all keys below it, too
    #[arg(long, short)]
    pub(crate) recursive: bool,
    /// Delete the key only if its value was set N times since the key was created
    #[arg(long, value_name = "N", conflicts_with = "recursive")]
    pub(crate) version: Option<u64>,
    #[command(flatten)]
    pub(crate) connect: ConnectOptions,
}

pub(crate) fn run(args: &DeleteArgs) -> Result<(), Failure> {
    let path = parse_path(&args.key)?;
    let mut client = args.connect.client()?;
    if let Some(version) = args.version {
        let result = client.compare_and_delete(&path, ExpectedState::Version(version));
        return cas::report_result(&args.connect, &path, result, None);
    }
    if !args.recursive {
        let written = client.delete(&path, false).map_err(|error| match error {
            ClientError::Rejected(reason @ RejectReason::HasChildren) => {
                let message =
                    format!("{}: {reason}; delete it with --recursive", printable_path(&path));
                Failure::new(REFUSED, message)
            }
            error => key_failure(&path, error),
        })?;
        return report_write(&args.connect, &path, &written);
    }
    let deleted = client.delete_all(&path).map_err(|error| {
        unknown_outcome_failure(&path, error, "some of the keys below it may be deleted: list them")
    })?;
    if deleted.parts > 1 {
        output::print_stderr(format_args!(
            "zabkeeper: {}: more than {MAX_KEYS_PER_DELETE} keys, deleted in {} parts, one after the other",
            output::escape_controls(&path.to_string()),
            deleted.parts
        ));
    }
    report_write(&args.connect, &path, &deleted.written)
}
