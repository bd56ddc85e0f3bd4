//! Errors in configuration files. Their texts say how to correct them.

use std::fmt;

/// An error in a configuration file, with the names of the file and the field.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ConfigError {
    file: String,
    field: String,
    problem: ConfigErrorKind,
}

/// The kind of an error.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
#[allow(missing_docs, reason = "the names describe the fields")]
pub enum ConfigErrorKind {
    /// The file cannot be read.
    Unreadable(String),
    /// The file is not valid JSON.
    Syntax(String),
    /// A field is unknown. The text lists the known fields.
    Unknown(String),
    /// A field occurs twice.
    Twice,
    /// A required field is missing. The text describes the field.
    Missing(&'static str),
    /// A value has the wrong type.
    Type { wanted: &'static str, got: &'static str },
    /// A number is not whole, too small or too large.
    Range { least: u64, most: u64 },
    /// A text is not a valid address.
    Address {
        text: String,
        /// The reason why the text is invalid.
        why: &'static str,
    },
    /// Two parts of the file contradict each other.
    Contradiction(String),
}

impl ConfigError {
    pub(super) fn new(file: &str, field: &str, problem: ConfigErrorKind) -> Self {
        Self { file: file.to_owned(), field: field.to_owned(), problem }
    }

    /// The field with the error, such as `Peer[1].MessageAddr`. Empty if the error concerns the
    /// whole file.
    pub fn field(&self) -> &str {
        &self.field
    }

    /// The kind of the error.
    pub fn problem(&self) -> &ConfigErrorKind {
        &self.problem
    }
}

impl fmt::Display for ConfigError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.field.as_str() {
            "" => write!(f, "{}: ", self.file)?,
            field => write!(f, "{}: {field}: ", self.file)?,
        }
        match &self.problem {
            ConfigErrorKind::Unreadable(reason) => write!(f, "the file cannot be read: {reason}"),
            ConfigErrorKind::Syntax(reason) => write!(f, "the file is not valid JSON: {reason}"),
            ConfigErrorKind::Unknown(known) => {
                write!(f, "there is no such field; the fields here are {known}")
            }
            ConfigErrorKind::Twice => write!(f, "the field is given twice; keep one of them"),
            ConfigErrorKind::Missing(message) => write!(f, "the field is missing; {message}"),
            ConfigErrorKind::Type { wanted: expected, got } => {
                write!(f, "expected {expected}, found {got}")
            }
            ConfigErrorKind::Range { least: min, most: max } => {
                write!(f, "expected a whole number from {min} to {max}")
            }
            ConfigErrorKind::Address { text, why } => {
                write!(f, "\"{text}\" is not an address: {why}; write it as \"host:port\"")
            }
            ConfigErrorKind::Contradiction(message) => f.write_str(message),
        }
    }
}

impl std::error::Error for ConfigError {}
