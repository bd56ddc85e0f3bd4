//! The names of the journal's files.

pub(crate) fn segment_name(number: u64) -> String {
    format!("journal-{number:010}.zkj")
}

/// Parses the name of a segment file. `None` for other files.
pub(crate) fn parse_segment_name(name: &str) -> Option<u64> {
    let digits = name.strip_circumfix("journal-", ".zkj")?;
    let number = digits.parse().ok()?;
    (segment_name(number) == name).then_some(number)
}

/// The name of a recycled segment, or the temporary name of a new one.
pub(crate) fn spare_segment_name(number: u64) -> String {
    format!("spare-{number:010}.zkj")
}

/// The name of a spare file that another thread creates in advance.
pub(super) fn preallocated_name(number: u64) -> String {
    format!("spare-ahead-{number:010}.zkj")
}

/// True if this is the name of a spare file. Spare files contain no data that is needed.
pub(crate) fn is_spare_segment_name(name: &str) -> bool {
    name.starts_with("spare-") && name.ends_with(".zkj")
}

/// The name of a segment that the log no longer needs.
pub(crate) fn archive_name(number: u64) -> String {
    format!("past-{number:010}.zkj")
}

/// Parses a name that [`archive_name`] has returned. `None` for other names.
pub(crate) fn parse_archive_name(name: &str) -> Option<u64> {
    let digits = name.strip_circumfix("past-", ".zkj")?;
    let number = digits.parse().ok()?;
    (archive_name(number) == name).then_some(number)
}

pub(crate) fn is_journal_file(name: &str) -> bool {
    parse_segment_name(name).is_some()
        || parse_archive_name(name).is_some()
        || is_spare_segment_name(name)
}
