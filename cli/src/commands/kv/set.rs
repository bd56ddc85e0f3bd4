//! `set`: sets the value of a key.

use super::write_args::{WriteArgs, missing_value, read_value};
use crate::duration;
use crate::exit::Failure;
use crate::keys::{create_failure, parse_path, report_write, ttl_failure};
use clap::Args;
use std::time::Duration;
use zabkeeper_client::Operations;

#[derive(Args, Debug)]
#[command(after_help = "\
Examples:
  zabkeeper set answer 42
  zabkeeper set app/config --file config.toml
  date | zabkeeper set clock -             # the value from stdin, all of it
  zabkeeper set note -- --text             # after --, a value may look like an option
  zabkeeper set services/web-1 10.0.0.5:80 --ttl 30s   # creates or renews the key

A write that was sent but not answered is not repeated. Exit code 4 means that its result is
unknown: read the key before you try again.")]
pub(crate) struct SetArgs {
    #[command(flatten)]
    pub(crate) write: WriteArgs,
    /// Delete the key if its value is not set again within TIME, such as 30s, 12h or 7d. An
    /// existing key with another time to live, or without one, is deleted and created again; the
    /// command fails if that key has children
    #[arg(long, value_name = "TIME", value_parser = duration::parse_lifetime)]
    pub(crate) ttl: Option<Duration>,
}

pub(crate) fn run(args: &SetArgs) -> Result<(), Failure> {
    let SetArgs { write, ttl } = args;
    let path = parse_path(&write.key)?;
    let value = read_value(write)?.ok_or_else(missing_value)?.into();
    let mut client = write.connect.client()?;
    let result = match ttl {
        None => client.set(&path, value).map_err(|error| create_failure(&path, error)),
        Some(ttl) => {
            client.set_with_ttl(&path, value, *ttl).map_err(|error| ttl_failure(&path, error))
        }
    };
    report_write(&write.connect, &path, &result?)
}
