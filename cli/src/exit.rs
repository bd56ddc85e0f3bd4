//! Error messages and exit codes of commands.

use crate::output;
use std::path::Path;
use std::process::ExitCode;
use std::{fmt, io};
use zabkeeper_client::ClientError;
use zabkeeper_core::types::RefuseReason;
pub(crate) use zabkeeper_runtime_mio::exit_code::{
    INCOMPATIBLE, NOT_EXECUTED, OTHER_FAILURE, OUTCOME_UNKNOWN, OUTPUT_FAILED, REFUSED, USAGE_ERROR,
};
use zabkeeper_runtime_mio::text::confusable_hint;

/// Errors of parsers may quote input of any length.
const MAX_MESSAGE_BYTES: usize = 8 << 10;
/// A command that fails to reach this endpoint has probably used the default.
const FIRST_DEV_ENDPOINT: &str = "127.0.0.1:4213";

/// The reason why a command failed.
#[derive(Debug)]
pub(crate) struct Failure {
    /// The process's exit code.
    pub(crate) code: u8,
    /// The error message: what went wrong, and what the user can do. Empty if everything was
    /// already reported.
    pub(crate) message: String,
}

impl Failure {
    pub(crate) fn new(code: u8, message: impl fmt::Display) -> Self {
        Self { code, message: message.to_string() }
    }

    /// Creates an error for invalid input on the command line, in a file or in a key.
    pub(crate) fn usage(text: impl fmt::Display) -> Self {
        Self::new(USAGE_ERROR, text)
    }

    /// Prints all errors but the last, which becomes the message.
    pub(crate) fn usage_of_several(errors: &[impl fmt::Display]) -> Self {
        let Some((last, others)) = errors.split_last() else { return Self::usage("") };
        for error in others {
            Self::usage(error).report_code();
        }
        Self::usage(last)
    }

    /// Adds a hint to an error for invalid input, if `text` contains a character that is easily
    /// confused with another one.
    pub(super) fn with_hint(self, text: &str) -> Self {
        match self.code {
            USAGE_ERROR => Self::usage(format_args!("{}{}", self.message, confusable_hint(text))),
            _ => self,
        }
    }

    /// Prints the message, and returns the exit code. Control characters are escaped, because the
    /// message may contain keys and replies.
    pub(crate) fn report(&self) -> ExitCode {
        ExitCode::from(self.report_code())
    }

    /// Like [`Failure::report`], but returns the exit code as a number, for callers that do not
    /// exit yet.
    pub(crate) fn report_code(&self) -> u8 {
        if !self.message.is_empty() {
            let text = output::shorten(&self.message, MAX_MESSAGE_BYTES);
            output::print_stderr(format_args!("zabkeeper: {}", output::escape_controls(&text)));
        }
        self.code
    }
}

impl From<ClientError> for Failure {
    fn from(error: ClientError) -> Self {
        let code = match &error {
            ClientError::Rejected(_)
            | ClientError::Session(_)
            | ClientError::PermissionDenied
            | ClientError::HasAcl
            | ClientError::Access(_) => REFUSED,
            ClientError::Options(_)
            | ClientError::TooLarge { .. }
            | ClientError::Refused(RefuseReason::TooLarge) => USAGE_ERROR,
            ClientError::Unreachable(_) | ClientError::Refused(_) | ClientError::Timeout(..) => {
                NOT_EXECUTED
            }
            ClientError::Unknown | ClientError::AclRemoved => OUTCOME_UNKNOWN,
            // Unlike the causes of `NOT_EXECUTED`, these do not pass by themselves.
            ClientError::AuthenticationRequired
            | ClientError::TlsRequired
            | ClientError::Tls(_) => INCOMPATIBLE,
            // Later versions of the library may add variants to `ClientError`. These variants get
            // the exit code for an incompatible node.
            ClientError::Invalid(_) | ClientError::MixedEnsembles(_) | _ => INCOMPATIBLE,
        };
        if let ClientError::Unreachable(_) = error {
            let hint = "with --endpoints, --config or ZABKEEPER_CONFIG; `zabkeeper dev` starts nodes for a trial";
            let mut message = format!("{error} {hint}");
            if message.contains(FIRST_DEV_ENDPOINT) {
                message += ", and the node of the Debian package listens on 127.0.0.1:5003";
            }
            return Self::new(code, message);
        }
        let message = error.to_string();
        if code == NOT_EXECUTED && message.contains(":2181:") {
            let hint = "2181 is the port for ZooKeeper's clients; this program uses the native port, \
                        usually 5003";
            return Self::new(code, format_args!("{message}. {hint}"));
        }
        Self::new(code, message)
    }
}

/// Ignores the error of a closed pipe, so that the exit code still shows the result of the command.
pub(super) fn ignore_broken_pipe(written: Result<(), Failure>) -> Result<(), Failure> {
    written.or_else(|failure| if failure.code == 0 { Ok(()) } else { Err(failure) })
}

/// Converts an error that occurred while printing results. A closed pipe, as in
/// `zabkeeper list | head`, is not reported.
impl From<io::Error> for Failure {
    fn from(error: io::Error) -> Self {
        match error.kind() {
            io::ErrorKind::BrokenPipe => Self::new(0, ""),
            _ => Self::new(OUTPUT_FAILED, format_args!("cannot write the result: {error}")),
        }
    }
}

pub(crate) fn unreadable_file_error(file: &Path, error: impl fmt::Display) -> Failure {
    Failure::usage(format_args!("{}: {error}", file.display()))
}
