//! The token with which the owner of a data directory can undelete keys, download a backup and
//! measure the load. Setting `AdminTokenFile` instead would need a restart during an incident.

use std::fmt;
use std::fs::{self, File};
use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;
use std::sync::OnceLock;
use subtle::ConstantTimeEq;

/// The name of the token's file in the data directory.
pub const UNDELETE_TOKEN_FILE: &str = "undelete-token";

/// Each start has a new token, so a copy of the directory grants nothing for long.
#[derive(Default)]
pub(super) struct UndeleteToken(OnceLock<String>);

impl UndeleteToken {
    /// Further calls have no effect.
    pub(super) fn issue(&self, data_dir: &Path) {
        self.0.get_or_init(|| {
            let token = format!("{:032x}", rand::random::<u128>());
            let file = data_dir.join(UNDELETE_TOKEN_FILE);
            if let Err(error) = write_private_file(&file, &token) {
                let file = file.display();
                log::warn!(
                    "cannot write {file}: {error}; run `zabkeeper undelete` on another node"
                );
            }
            token
        });
    }

    pub(super) fn matches(&self, presented: &[u8]) -> bool {
        self.0.get().is_some_and(|token| token.as_bytes().ct_eq(presented).into())
    }
}

impl fmt::Debug for UndeleteToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("UndeleteToken").finish_non_exhaustive()
    }
}

fn write_private_file(file: &Path, line: &str) -> io::Result<()> {
    // An existing file may be a link, or readable by others. If it stays, the next step fails.
    let _ = fs::remove_file(file);
    writeln!(File::options().write(true).create_new(true).mode(0o600).open(file)?, "{line}")
}
