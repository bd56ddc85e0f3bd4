//! Notices changed lines `server.N` while a node runs.

use super::report::{ServerLine, ServerList};
use std::fmt;
use std::panic::RefUnwindSafe;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

const READ_INTERVAL: Duration = Duration::from_secs(1);

type ReadResult = Result<ServerList, String>;
type ReadLines = Arc<dyn Fn(&Path) -> ReadResult + Send + Sync + RefUnwindSafe>;

/// Rereads the lines of a `zoo.cfg`.
pub struct Reloader {
    read: ReadLines,
    read_at: Instant,
    /// As it is in the file, whereas the node may have replaced a wildcard.
    own_line: Option<ServerLine>,
    last_result: ReadResult,
    is_last_result_handled: bool,
}

impl fmt::Debug for Reloader {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Reloader").finish_non_exhaustive()
    }
}

impl Reloader {
    /// `servers` is what `read` has returned at the start.
    pub fn new(
        servers: &ServerList,
        read: impl Fn(&Path) -> ReadResult + Send + Sync + RefUnwindSafe + 'static,
    ) -> Self {
        Self {
            read: Arc::new(read),
            read_at: Instant::now(),
            own_line: servers.own_line().cloned(),
            last_result: Ok(servers.clone()),
            is_last_result_handled: true,
        }
    }

    /// Returns the previous lines if it has replaced them.
    pub(super) fn maybe_reload(
        &mut self,
        zoo_cfg: &Path,
        servers: &mut ServerList,
    ) -> Option<ServerList> {
        if self.read_at.elapsed() < READ_INTERVAL {
            return None;
        }
        self.read_at = Instant::now();
        let previous = servers.clone();
        match self.apply((self.read)(zoo_cfg), servers) {
            Ok(true) => {
                log::info!("{} now lists {} servers", zoo_cfg.display(), servers.lines.len());
                return Some(previous);
            }
            Ok(false) => {}
            Err(error) => log::warn!("keeping the previous lines server.N: {error}"),
        }
        None
    }

    /// A result counts when it appears for the second time, because the file may be half written.
    fn apply(&mut self, result: ReadResult, servers: &mut ServerList) -> Result<bool, String> {
        if result != self.last_result {
            (self.last_result, self.is_last_result_handled) = (result, false);
            return Ok(false);
        }
        if std::mem::replace(&mut self.is_last_result_handled, true) {
            return Ok(false);
        }
        let mut listed = result?;
        // The sockets of the node depend on these.
        if listed.own_id != servers.own_id || listed.own_line() != self.own_line.as_ref() {
            return Err("the server's own line has changed, which needs a restart".to_owned());
        }
        listed.lines.extend(servers.own_line().map(|line| (servers.own_id, line.clone())));
        *servers = listed;
        Ok(true)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn list(own_host: Option<&str>, count: u32) -> ServerList {
        let line = |id| ServerLine {
            host: if id == 1 { own_host.map(str::to_owned) } else { Some(format!("zk{id}")) },
            quorum_port: 2888,
            election_port: 3888,
            request_port: 5003,
            is_observer: false,
        };
        ServerList { own_id: 1, lines: (1..=count).map(|id| (id, line(id))).collect() }
    }

    #[test]
    fn only_lasting_changes_of_other_lines_count() {
        let mut reloader = Reloader::new(&list(None, 3), |_| Err(String::new()));
        let mut servers = list(Some("zk1"), 3);
        let mut apply = |result: ReadResult| reloader.apply(result, &mut servers).ok();
        let half_written = Ok(list(None, 2));
        assert_eq!(apply(half_written), Some(false));
        assert_eq!([(); 3].map(|()| apply(Ok(list(None, 5)))), [false, true, false].map(Some));
        for refused in [Err("invalid".to_owned()), Ok(list(Some("other"), 4))] {
            assert_eq!([(); 3].map(|()| apply(refused.clone())), [Some(false), None, Some(false)]);
        }
        assert_eq!(servers, list(Some("zk1"), 5));
    }
}
