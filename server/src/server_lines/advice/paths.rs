//! Builds the commands that messages print for one server.

use super::mounts::is_mount_point;
use crate::server_lines::stored::UNCONFIRMED_FILE;
use std::path::{Path, PathBuf};

/// The files of a server, for commands that work as they are printed.
#[derive(Clone, Debug, Default)]
#[allow(missing_docs, reason = "the names describe the fields")]
pub struct ServerPaths {
    pub zoo_cfg: PathBuf,
    pub node_dir: PathBuf,
    pub fences: Vec<PathBuf>,
    /// Tells the servers of one machine apart.
    pub origin: String,
    /// The value of `zabkeeper.requestPort`.
    pub first_request_port: u16,
}

impl ServerPaths {
    /// A command of `zabkeeper` for this server.
    pub fn command(&self, arguments: &str) -> String {
        format!("`zabkeeper {arguments} --config {}`", quote(&self.zoo_cfg))
    }

    /// The command after which the server joins like an empty one.
    pub fn move_command(&self) -> String {
        format!("`{}`", self.move_data())
    }

    /// Keeps the data of earlier incidents, and never mixes it with the present data.
    pub(super) fn move_data(&self) -> String {
        let dir = quote(&self.node_dir);
        if is_mount_point(&self.node_dir) {
            // A mount point cannot be renamed.
            format!(
                "find {dir}/ -mindepth 1 -maxdepth 1 ! -name 'replaced-*' ! -name lost+found \
                 -exec mv -t \"$(mktemp -d {dir}/replaced-XXXXXX)\" {{}} +"
            )
        } else {
            format!("mv -T --backup=numbered {dir} {dir}.old")
        }
    }

    /// The command after which a suspended server may serve alone.
    pub(super) fn end_suspension_command(&self) -> String {
        format!("`rm {}`", quote(&self.node_dir.join(UNCONFIRMED_FILE)))
    }

    /// The command that creates a new ensemble from the data of this server.
    pub fn recover_command(&self) -> String {
        self.command(&format!("recover --data-dir {} --yes", quote(&self.node_dir)))
    }

    pub(super) fn remove_fences(&self) -> String {
        format!("rm -f {}", self.fences.iter().map(|it| quote(it)).collect::<Vec<_>>().join(" "))
    }
}

fn quote(path: &Path) -> String {
    let text = path.to_string_lossy();
    // Only a NUL cannot be quoted, and no file has one in its path.
    shlex::try_quote(&text).map_or_else(|_| text.to_string(), Into::into)
}
