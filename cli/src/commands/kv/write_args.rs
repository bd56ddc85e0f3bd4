//! The arguments that `set` and `add` share.

use crate::exit::Failure;
use crate::options::ConnectOptions;
use crate::value::{self, InputSource};
use clap::Args;
use std::ffi::OsString;
use std::os::unix::ffi::OsStrExt;
use std::path::PathBuf;
use zabkeeper_tree::store::MAX_VALUE_BYTES;

/// Arguments that name a key, its new value, and the ensemble.
#[derive(Args, Debug)]
pub(crate) struct WriteArgs {
    /// The key: names joined by /
    pub(crate) key: String,
    /// The value; - reads it from stdin
    #[arg(allow_negative_numbers = true)]
    pub(crate) value: Option<OsString>,
    /// Read the value from this file
    #[arg(long, value_name = "FILE", conflicts_with = "value")]
    pub(crate) file: Option<PathBuf>,
    #[command(flatten)]
    pub(crate) connect: ConnectOptions,
}

/// Reads the value from the command line, a file or stdin. Returns `None` if no value was given.
pub(super) fn read_value(args: &WriteArgs) -> Result<Option<Vec<u8>>, Failure> {
    let source = match (&args.file, args.value.as_deref()) {
        (Some(file), _) => InputSource::File(file.clone()),
        (None, Some(dash)) if dash == "-" => InputSource::Stdin,
        (None, value) => return Ok(value.map(|value| value.as_bytes().to_vec())),
    };
    value::read_input(source, args.connect.timeout, MAX_VALUE_BYTES).map(Some)
}

pub(super) fn missing_value() -> Failure {
    Failure::usage("the value is missing: write it after the key, or use - for stdin, or --file")
}
