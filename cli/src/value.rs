//! Reads values and transactions from stdin and files, with a size limit and a time limit.

use crate::exit::{Failure, NOT_EXECUTED};
use std::fs::File;
use std::io::{self, IsTerminal, Read};
use std::path::{Path, PathBuf};
use std::sync::mpsc;
use std::thread;
use std::time::Duration;
use zabkeeper_client::ClientError;
use zabkeeper_tree::store::MAX_VALUE_BYTES;

#[derive(Clone, Debug)]
pub(super) enum InputSource {
    Stdin,
    File(PathBuf),
}

/// Reads up to `max_bytes` bytes. The time limit does not apply to a user who types at a terminal.
pub(super) fn read_input(
    source: InputSource,
    timeout: Duration,
    max_bytes: usize,
) -> Result<Vec<u8>, Failure> {
    let name = match &source {
        InputSource::Stdin => "stdin".to_owned(),
        InputSource::File(file) => file.display().to_string(),
    };
    let is_terminal = matches!(source, InputSource::Stdin) && io::stdin().is_terminal();
    let (sender, receiver) = mpsc::channel();
    // A separate thread reads the input, because reading may block forever, for example if nobody
    // writes to a pipe.
    let reader = thread::Builder::new().name("value".to_owned()).spawn(move || {
        // Sending fails if the time limit has passed. The input is then not needed.
        let _ = sender.send(match source {
            InputSource::Stdin => read_limited(io::stdin().lock(), max_bytes),
            InputSource::File(file) => read_file_limited(&file, max_bytes),
        });
    });
    let result = match reader {
        Err(error) => Err(error),
        Ok(_) if is_terminal => {
            receiver.recv().unwrap_or_else(|_| Err(io::ErrorKind::BrokenPipe.into()))
        }
        Ok(_) => match receiver.recv_timeout(timeout) {
            Ok(result) => result,
            Err(_) => {
                let message = format!("certainly not done: {name} did not end within {timeout:?}");
                return Err(Failure::new(NOT_EXECUTED, message));
            }
        },
    };
    match result {
        Ok(LimitedRead::Value(value)) => Ok(value),
        Ok(LimitedRead::TooLarge(bytes)) if max_bytes == MAX_VALUE_BYTES => {
            Err(ClientError::TooLarge { bytes }.into())
        }
        Ok(LimitedRead::TooLarge(_)) => {
            Err(Failure::usage(format_args!("{name} has more than {max_bytes} bytes")))
        }
        Err(error) => Err(Failure::usage(format_args!("cannot read {name}: {error}"))),
    }
}

#[derive(PartialEq, Eq, Debug)]
enum LimitedRead {
    Value(Vec<u8>),
    /// The input exceeds the limit. Contains the size of the input in bytes, or a lower bound on
    /// it.
    TooLarge(u64),
}

fn read_file_limited(file: &Path, max_bytes: usize) -> io::Result<LimitedRead> {
    let file = File::open(file)?;
    match file.metadata()?.len() {
        bytes if bytes > max_bytes as u64 => Ok(LimitedRead::TooLarge(bytes)),
        _ => read_limited(file, max_bytes),
    }
}

fn read_limited(reader: impl Read, max_bytes: usize) -> io::Result<LimitedRead> {
    let mut value = Vec::new();
    let max_bytes = max_bytes as u64 + 1;
    match reader.take(max_bytes).read_to_end(&mut value)? as u64 {
        bytes if bytes == max_bytes => Ok(LimitedRead::TooLarge(bytes)),
        _ => Ok(LimitedRead::Value(value)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reading_stops_one_byte_past_the_limit() {
        assert_eq!(read_limited(io::repeat(1), 99).unwrap(), LimitedRead::TooLarge(100));
        let fits = read_limited(io::repeat(1).take(99), 99).unwrap();
        assert_eq!(fits, LimitedRead::Value(vec![1; 99]));
        assert_eq!(read_limited(io::empty(), 99).unwrap(), LimitedRead::Value(Vec::new()));
    }

    #[test]
    fn a_large_file_is_refused_by_its_size() {
        let file = tempfile::NamedTempFile::new().unwrap();
        file.as_file().set_len(3 << 30).unwrap();
        assert_eq!(read_file_limited(file.path(), 99).unwrap(), LimitedRead::TooLarge(3 << 30));
    }
}
