//! Position from which another process can resume a watch.

use core::fmt;
use core::str::FromStr;
use zabkeeper_core::types::{ClusterId, Revision};

/// A position in the history of an ensemble, up to which a process has handled all changes.
///
/// Its text form is `REVISION@ENSEMBLE`, with the ensemble as 16 hexadecimal digits, or the
/// revision alone. Without the ensemble, a client cannot detect that the revision belongs to an
/// earlier ensemble.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub struct Position {
    revision: Revision,
    ensemble: Option<ClusterId>,
}

impl Position {
    /// Creates a position. If `ensemble` is `None`, the position applies to whichever ensemble
    /// answers.
    pub const fn new(revision: Revision, ensemble: Option<ClusterId>) -> Self {
        Self { revision, ensemble }
    }

    /// The last revision that was handled.
    pub const fn revision(self) -> Revision {
        self.revision
    }

    /// The ensemble, if it is known.
    pub const fn ensemble(self) -> Option<ClusterId> {
        self.ensemble
    }

    /// Returns the position just before `revision`. Use it if the changes at `revision` were
    /// handled only in part.
    #[must_use]
    pub fn before(self, revision: Revision) -> Self {
        Self { revision: Revision::new(revision.get().saturating_sub(1)), ..self }
    }
}

impl fmt::Display for Position {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.ensemble {
            Some(ensemble) => write!(f, "{}@{:016x}", self.revision.get(), ensemble.get()),
            None => write!(f, "{}", self.revision.get()),
        }
    }
}

/// Error for a string that is not a valid [`Position`].
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct PositionError;

impl fmt::Display for PositionError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("not a revision, such as 61, nor a position, such as 61@00c0ffee00c0ffee")
    }
}

impl core::error::Error for PositionError {}

impl FromStr for Position {
    type Err = PositionError;

    fn from_str(text: &str) -> Result<Self, PositionError> {
        let (revision, ensemble) = match text.split_once('@') {
            Some((revision, ensemble)) => (revision, Some(ensemble)),
            None => (text, None),
        };
        let parse_id = |text| u64::from_str_radix(text, 16).map(ClusterId::new);
        let ensemble = ensemble.map(parse_id).transpose().map_err(|_| PositionError)?;
        let revision = revision.parse().map(Revision::new).map_err(|_| PositionError)?;
        Ok(Self { revision, ensemble })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use alloc::string::ToString;

    #[test]
    fn position_round_trips_through_text() {
        for text in ["61", "0", "61@00c0ffee00c0ffee"] {
            assert_eq!(text.parse::<Position>().unwrap().to_string(), text);
        }
        for text in ["", "x", "@1", "61@", "-1", "61@x"] {
            assert_eq!(text.parse::<Position>(), Err(PositionError), "{text}");
        }
    }
}
