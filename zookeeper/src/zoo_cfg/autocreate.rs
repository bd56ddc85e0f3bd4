//! The settings that keep a server from beginning empty, for example without its volume.

use super::diagnostic::Location;
use super::properties::{Properties, Property};

/// If this variable has any text, even `0`, `zkServer.sh` turns `datadir.autocreate` off.
pub const NO_AUTOCREATE_VARIABLE: &str = "ZOO_DATADIR_AUTOCREATE_DISABLE";
pub(super) const NO_AUTOCREATE_FLAG: &str = "-Dzookeeper.datadir.autocreate=false";

const DATA_DIR_KEY: &str = "datadir.autocreate";
const DATABASE_KEY: &str = "db.autocreate";

/// What an operator must prepare before a server may begin empty.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct AutocreateSettings {
    /// The place that turns `datadir.autocreate` off.
    pub requires_directories: Option<Location>,
    /// The place that turns `db.autocreate` off.
    pub requires_initialize_file: Option<Location>,
}

impl AutocreateSettings {
    pub(super) fn take(main: &mut Properties) -> Self {
        let mut take_if_off = |key| {
            let setting = main.get(key).cloned();
            main.take(key);
            setting.filter(forbids_autocreate).map(|setting| setting.location)
        };
        Self {
            requires_directories: take_if_off(DATA_DIR_KEY),
            requires_initialize_file: take_if_off(DATABASE_KEY),
        }
    }
}

/// Java takes every value but `true` for false, even an empty one.
pub(super) fn forbids_autocreate(setting: &Property) -> bool {
    [DATA_DIR_KEY, DATABASE_KEY].contains(&setting.name())
        && !setting.value.eq_ignore_ascii_case("true")
}
