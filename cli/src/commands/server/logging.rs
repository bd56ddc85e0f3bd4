//! Sets up the log of a node.

use super::args::ServerArgs;
use crate::env;
use crate::nonblocking_writer::NonblockingWriter;
use log::{error, warn};
use std::backtrace::{Backtrace, BacktraceStatus};
use std::io::{self, IsTerminal};
use std::thread;

const DEFAULT_LOG_LEVEL: &str = "info";

/// Writes the log to `err`, including panics.
pub(super) fn init_logging(args: &ServerArgs, err: &NonblockingWriter) -> Result<(), String> {
    let (filter, env_error) = match &args.log {
        Some(arg) => {
            let filter =
                validate_log_filter(arg).map_err(|error| format!("--log {arg}: {error}"))?;
            (Some(filter), None)
        }
        // An invalid `RUST_LOG` is not an error, because the variable may be meant for other
        // programs.
        None => match env::parse_var("RUST_LOG", validate_log_filter) {
            Ok(filter) => (filter, None),
            Err(reason) => (None, Some(reason)),
        },
    };
    let filter = filter.unwrap_or_else(|| DEFAULT_LOG_LEVEL.to_owned());
    let no_color = std::env::var_os("NO_COLOR").is_some_and(|value| !value.is_empty());
    let color = io::stderr().is_terminal() && !no_color;
    env_logger::Builder::new()
        .parse_filters(&filter)
        .format_timestamp_millis()
        .format_target(false)
        .write_style(if color {
            env_logger::WriteStyle::Always
        } else {
            env_logger::WriteStyle::Never
        })
        .target(env_logger::Target::Pipe(Box::new(err.clone())))
        .init();
    std::panic::set_hook(Box::new(|panic| {
        let trace = Backtrace::capture();
        let is_captured = trace.status() == BacktraceStatus::Captured;
        let trace = if is_captured { format!("\n{trace}") } else { String::new() };
        let thread = thread::current();
        error!("thread '{}': {panic}{trace}", thread.name().unwrap_or("unnamed"));
    }));
    if let Some(reason) = env_error {
        warn!("{reason}; logging by --log {DEFAULT_LOG_LEVEL} instead");
    }
    Ok(())
}

/// Checks that a log filter is valid and contains no misspelled level.
fn validate_log_filter(text: &str) -> Result<String, String> {
    const KNOWN_NAMES: [&str; 9] =
        ["off", "error", "warn", "info", "debug", "trace", "zabkeeper", "mio", "sled"];
    // The logger treats a misspelled level as the name of a module. Without this check, it would
    // log nothing.
    let is_known = |word: &str| {
        let word = word.trim();
        word.contains(['=', '_', ':', '/']) || KNOWN_NAMES.contains(&word.to_lowercase().as_str())
    };
    if let Some(word) = text.split(',').find(|word| !is_known(word)) {
        return Err(format!("'{word}' is not a log level; use error, warn, info, debug or trace"));
    }
    match env_filter::Builder::new().try_parse(text) {
        Ok(_) => Ok(text.to_owned()),
        Err(error) => Err(format!("'{text}' is not a log filter such as info or debug: {error}")),
    }
}
