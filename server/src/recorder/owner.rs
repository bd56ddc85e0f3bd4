//! Keeps two nodes from using the same history directory.

use super::files::unless_missing;
use crate::settings::Settings;
use rustix::process::geteuid;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::sync::mpsc::sync_channel;
use std::time::Duration;
use std::{fs, io, thread};
use zabkeeper_core::types::Incarnation;
use zabkeeper_runtime_mio::storage::replace_file;

pub(super) const OWNER_FILE: &str = "owner";
/// A directory that hangs must not prevent the start. The recorder repeats the check.
const CHECK_TIMEOUT: Duration = Duration::from_secs(2);

/// A node keeps its history if it gets either another address or an empty data directory.
#[derive(Clone, Debug)]
pub(crate) struct Owner {
    address: String,
    incarnation: String,
    /// A directory in `DataDir` cannot be another node's.
    has_default_dir: bool,
}

impl Owner {
    /// A node without data has no incarnation yet.
    pub(crate) fn new(settings: &Settings, incarnation: Option<Incarnation>) -> Self {
        let node = settings.node();
        let member = node.membership.members().get(&node.node);
        Self {
            address: member.map(|it| it.message_addr().to_owned()).unwrap_or_default(),
            incarnation: incarnation.map(|it| it.to_string()).unwrap_or_default(),
            has_default_dir: configured_dir(settings).is_none(),
        }
    }

    /// Fails only if `History.Dir` is certainly another node's.
    pub(crate) fn check_configured_dir(&self, settings: &Settings) -> Result<(), String> {
        let Some(dir) = configured_dir(settings) else { return Ok(()) };
        let file = dir.join(OWNER_FILE);
        let (sender, receiver) = sync_channel(1);
        let _ = thread::Builder::new().spawn(move || sender.send(fs::read_to_string(file)));
        match receiver.recv_timeout(CHECK_TIMEOUT) {
            Ok(Ok(stored)) => self.check(dir, &stored),
            _ => Ok(()),
        }
    }

    pub(super) fn claim(&self, dir: &Path) -> io::Result<()> {
        if !self.has_default_dir {
            check_permissions(dir)?;
        }
        let stored = match fs::read(dir.join(OWNER_FILE)) {
            Err(_) if self.has_default_dir => Vec::new(),
            result => unless_missing(result)?.unwrap_or_default(),
        };
        let stored = String::from_utf8(stored).unwrap_or_default();
        self.check(dir, &stored).map_err(io::Error::other)?;
        let own = format!("{} {}\n", self.address, self.incarnation);
        if stored == own {
            return Ok(());
        }
        // The temporary file could be a link to another one.
        unless_missing(fs::remove_file(dir.join(OWNER_FILE).with_extension("new")))?;
        replace_file(dir, OWNER_FILE, &own)
    }

    fn check(&self, dir: &Path, stored: &str) -> Result<(), String> {
        let Some((address, incarnation)) = parse_owner(stored) else { return Ok(()) };
        if self.has_default_dir || address == self.address || incarnation == self.incarnation {
            return Ok(());
        }
        Err(format!(
            "History.Dir: {} belongs to the node at {address}; give each node its own directory. If \
             this node replaces that one, delete the file `{OWNER_FILE}` there",
            dir.display()
        ))
    }
}

/// The address and the incarnation. `None` for a text that no node has written.
fn parse_owner(text: &str) -> Option<(&str, &str)> {
    let (address, incarnation) = text.trim().split_once(' ')?;
    incarnation.strip_prefix('i')?.parse::<u64>().ok()?;
    Some((address, incarnation))
}

/// Whoever can write to the directory can plant the values that `undelete` brings back.
fn check_permissions(dir: &Path) -> io::Result<()> {
    let metadata = dir.metadata()?;
    if metadata.mode() & 0o002 != 0 || ![0, geteuid().as_raw()].contains(&metadata.uid()) {
        let text =
            "other users can write to the directory; give it to the node's user, with mode 700";
        return Err(io::Error::other(text));
    }
    Ok(())
}

fn configured_dir(settings: &Settings) -> Option<&Path> {
    settings.history.as_ref()?.dir.as_deref()
}
