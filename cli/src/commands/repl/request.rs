//! The arguments of a command that the interactive client repeats for several keys.

use crate::exit::Failure;
use crate::keys;
use crate::output::printable;

/// The arguments of a command, including those for which the user was prompted.
pub(super) struct RepeatedRequest {
    pub(super) key: String,
    pub(super) value: String,
    pub(super) repetitions: u32,
    /// True if the user entered the number of repetitions at a prompt. Such a number needs no
    /// confirmation.
    pub(super) count_was_prompted: bool,
}

impl RepeatedRequest {
    /// The pairs of keys and values. If the command is repeated, a number is appended to each key
    /// and value.
    pub(super) fn key_value_pairs(&self) -> impl Iterator<Item = (String, String)> + '_ {
        let nth_pair = |index: u32| match self.repetitions {
            1 => (self.key.clone(), self.value.clone()),
            _ => (format!("{}-{index}", self.key), format!("{}-{index}", self.value)),
        };
        (0..self.repetitions).map(nth_pair)
    }

    /// Adds the number of completed repetitions to an error.
    pub(super) fn add_progress_to_failure(&self, completed: usize, failure: Failure) -> Failure {
        if completed == 0 {
            return failure;
        }
        let Failure { code, message: text } = failure;
        let code = keys::partial_failure_code(completed, code);
        let total = self.repetitions;
        Failure::new(code, format_args!("{text}; {completed} of {total} were done"))
    }
}

/// Refuses a number after an absolute path and the other operands, because zkCli takes it as a
/// version. `conditional_command` is the command that accepts `--version`.
pub(super) fn refuse_version(
    words: &[String],
    operand_count: usize,
    conditional_command: &str,
) -> Result<(), Failure> {
    let Some(([key, ..], [last])) = words.split_at_checked(operand_count) else { return Ok(()) };
    let (true, Ok(number)) = (key.starts_with('/'), last.parse::<i64>()) else { return Ok(()) };
    let remedy = if number < 0 {
        "to accept any version, leave it out".to_owned()
    } else {
        format!("for a version, write `{conditional_command} --version {number}`")
    };
    Err(Failure::usage(format_args!(
        "the number at the end is ambiguous: {remedy}; for repetitions, write the key without the \
         leading /"
    )))
}

/// Parses the number of repetitions, which is 1 by default.
pub(super) fn parse_repetitions(word: &str) -> Result<u32, Failure> {
    match word.trim() {
        "" => Ok(1),
        word => match word.parse() {
            Ok(count @ 1..) => Ok(count),
            _ => {
                let shown = printable(word.as_bytes());
                let summary = "is not a number of repetitions; put a value with spaces in quotes";
                Err(Failure::usage(format_args!("'{shown}' {summary}")))
            }
        },
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::exit::{NOT_EXECUTED, OUTCOME_UNKNOWN, USAGE_ERROR};

    pub(super) fn key_value_pairs(repetitions: u32) -> Vec<(String, String)> {
        let request = RepeatedRequest {
            key: "k".to_owned(),
            value: "v".to_owned(),
            repetitions,
            count_was_prompted: false,
        };
        request.key_value_pairs().collect()
    }

    #[test]
    fn repeated_request_numbers_its_keys_and_values() {
        let pair = |k: &str, v: &str| (k.to_owned(), v.to_owned());
        assert_eq!(key_value_pairs(1), [pair("k", "v")]);
        assert_eq!(key_value_pairs(2), [pair("k-0", "v-0"), pair("k-1", "v-1")]);
    }

    #[test]
    fn failure_after_a_success_reports_partial_progress() {
        let key = "k".to_owned();
        let value = "v".to_owned();
        let request = RepeatedRequest { key, value, repetitions: 9, count_was_prompted: false };
        let outcome = |completed| {
            let Failure { code, message: text } =
                request.add_progress_to_failure(completed, Failure::new(NOT_EXECUTED, "no leader"));
            (code, text)
        };
        assert_eq!(outcome(0), (NOT_EXECUTED, "no leader".to_owned()));
        assert_eq!(outcome(5), (OUTCOME_UNKNOWN, "no leader; 5 of 9 were done".to_owned()));
    }

    #[test]
    fn repetition_count_must_be_a_positive_integer() {
        assert_eq!((parse_repetitions("").unwrap(), parse_repetitions(" 3 ").unwrap()), (1, 3));
        for invalid in ["0", "-1", "x", "1.5", "99999999999"] {
            assert_eq!(parse_repetitions(invalid).unwrap_err().code, USAGE_ERROR, "{invalid}");
        }
    }
}
