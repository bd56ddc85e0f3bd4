//! Errors and remarks that refer to a place in a file.

use std::fmt;
use std::sync::Arc;

/// A file, or a line in it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Location {
    file: Arc<str>,
    line: Option<usize>,
}

impl Location {
    /// The whole file with this name.
    pub fn file(name: &str) -> Self {
        Self { file: name.into(), line: None }
    }

    pub(crate) fn at_line(&self, line: usize) -> Self {
        Self { file: Arc::clone(&self.file), line: Some(line) }
    }

    pub(crate) fn is_in(&self, file: &Self) -> bool {
        self.file == file.file
    }

    /// Creates an error or remark about this place.
    pub fn diagnostic(&self, text: impl Into<String>) -> Diagnostic {
        Diagnostic { location: self.clone(), text: text.into(), level: Level::Warning }
    }

    /// Creates a remark on a difference that users hardly notice.
    pub fn note(&self, text: impl Into<String>) -> Diagnostic {
        Diagnostic { level: Level::Note, ..self.diagnostic(text) }
    }

    /// Creates a remark that nearly every ensemble gets.
    pub fn advice(&self, text: impl Into<String>) -> Diagnostic {
        Diagnostic { level: Level::Advice, ..self.diagnostic(text) }
    }
}

impl fmt::Display for Location {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.line {
            Some(line) => write!(f, "{}:{line}", self.file),
            None => f.write_str(&self.file),
        }
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Level {
    Warning,
    Note,
    Advice,
}

/// An error or a remark. It is displayed as `file:line: text`.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Diagnostic {
    location: Location,
    text: String,
    level: Level,
}

impl Diagnostic {
    /// False for notes and general advice.
    pub fn is_warning(&self) -> bool {
        self.level == Level::Warning
    }

    /// True if it says nothing about this ensemble in particular.
    pub fn is_advice(&self) -> bool {
        self.level == Level::Advice
    }

    /// Adds what to do about it.
    pub fn with_remedy(&self, remedy: &str) -> Self {
        self.location.diagnostic(format!("{}; {remedy}", self.text))
    }
}

impl fmt::Display for Diagnostic {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.location, self.text)
    }
}

impl std::error::Error for Diagnostic {}
