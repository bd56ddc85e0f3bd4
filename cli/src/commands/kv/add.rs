//! `add`: creates a key.

use super::write_args::{WriteArgs, missing_value, read_value};
use crate::duration;
use crate::exit::Failure;
use crate::keys::{
    create_failure, parse_path, printable_path, report_write, unknown_outcome_failure,
};
use crate::output::OutputFormat;
use clap::Args;
use std::io::{self, Write};
use std::time::Duration;
use zabkeeper_client::{ClientError, Operations};
use zabkeeper_tree::api::CreateMode;

#[derive(Args, Debug)]
#[command(after_help = "\
Examples:
  zabkeeper add lock me || echo taken      # exit code 1 if the key exists
  zabkeeper add jobs/job- 'send mail' --numbered   # prints /jobs/job-0000000000, then ...01
  zabkeeper add token x --ttl 10m          # deleted ten minutes after its last change
  zabkeeper add workers --container        # deleted soon after its last child

Keys can also end with the session of a client: see `zabkeeper register --help`.")]
pub(crate) struct AddArgs {
    #[command(flatten)]
    pub(crate) write: WriteArgs,
    /// Append a number to the name, higher than all earlier numbers under the same parent key
    #[arg(long)]
    pub(crate) numbered: bool,
    /// Delete the key if its value is not set again within TIME, such as 30s, 12h or 7d. A key with
    /// children is not deleted. `set --ttl` renews the key
    #[arg(long, value_name = "TIME", value_parser = duration::parse_lifetime,
          conflicts_with = "container")]
    pub(crate) ttl: Option<Duration>,
    /// Delete the key soon after its last child is deleted
    #[arg(long)]
    pub(crate) container: bool,
}

pub(crate) fn run(args: &AddArgs) -> Result<(), Failure> {
    let AddArgs { write, numbered, ttl, container } = args;
    let path = parse_path(&write.key)?;
    let value = match read_value(write)? {
        // A container needs no value, because its purpose is to have children.
        None if *container => Vec::new(),
        value => value.ok_or_else(missing_value)?,
    };
    let value = value.into();
    let mode = match ttl {
        Some(ttl) => CreateMode::TtlMillis(u64::try_from(ttl.as_millis()).unwrap_or(u64::MAX)),
        None if *container => CreateMode::Container,
        None => CreateMode::Persistent,
    };
    let mut client = write.connect.client()?;
    if *numbered {
        let parent = path.parent().unwrap_or_default();
        let (path, written) = client.create_sequential(&parent, path.name(), value, mode).map_err(
            |error| match error {
                ClientError::Unknown => {
                    unknown_outcome_failure(&path, error, "list the keys with this prefix")
                }
                error => create_failure(&path, error),
            },
        )?;
        if write.connect.output == OutputFormat::Text {
            writeln!(io::stdout().lock(), "{}", printable_path(&path))?;
        }
        return report_write(&write.connect, &path, &written);
    }
    let added = match mode {
        CreateMode::Persistent => client.add(&path, value),
        mode => client.create_with_mode(&path, value, mode),
    };
    report_write(&write.connect, &path, &added.map_err(|error| create_failure(&path, error))?)
}
