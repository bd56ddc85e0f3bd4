//! A small application. Its state is a list of lines. The command `del X` deletes all lines equal
//! to X.

use std::fmt;
use zabkeeper_core::replica::application::Application;
use zabkeeper_core::replica::{LoadError, Request};
use zabkeeper_core::types::{ConnId, Digest, Digester, EntryMeta, Now, Payload, Revision};
use zabkeeper_core::zab::{ItemChange, SnapshotItem};

/// The result of a command or a read.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum LinesResponse {
    Applied(String),
    Read(String),
}

impl fmt::Display for LinesResponse {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (Self::Applied(text) | Self::Read(text)) = self;
        f.write_str(text)
    }
}

#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct LinesApp {
    lines: Vec<String>,
    open_snapshots: Vec<(ConnId, Vec<String>)>,
    checkpoint_text: String,
}

impl Application for LinesApp {
    type Query = ();
    type Response = LinesResponse;
    type Effect = ();
    type LeaderState = ();
    /// The number of client requests since the last report to the leader.
    type Keepalives = usize;
    type CommandId = ();

    fn empty() -> Self {
        Self::default()
    }

    fn supports(command: &[u8]) -> bool {
        !command.starts_with(b"newer ")
    }

    fn apply(&mut self, _: EntryMeta, command: &Payload) -> LinesResponse {
        let text = String::from_utf8_lossy(command).into_owned();
        if let Some(target) = text.strip_prefix("del ") {
            let before = self.lines.len();
            self.lines.retain(|line| line != target);
            return LinesResponse::Applied(format!("deleted {}", before - self.lines.len()));
        }
        self.lines.push(text);
        LinesResponse::Applied(format!("line {}", self.lines.len()))
    }

    fn on_request(&self, requests: &mut usize, _: Now, _: &Request<()>) {
        *requests += 1;
    }

    fn build_keepalive_report(&self, requests: &mut usize, _: Now, _: bool) -> Option<Payload> {
        let count = core::mem::take(requests);
        (count > 0).then(|| count.to_string().into_bytes().into())
    }

    fn query(&self, (): &()) -> LinesResponse {
        LinesResponse::Read(self.lines.join(" "))
    }

    fn response_cost(_: &LinesResponse) -> usize {
        1
    }

    fn may_grow(&self, command: &[u8]) -> bool {
        !command.starts_with(b"del ")
    }

    fn digest(&self) -> Digest {
        let start = Digester::after(Digest::ZERO);
        self.lines.iter().fold(start, |digest, line| digest.bytes(line.as_bytes())).finish()
    }

    fn begin_checkpoint(&mut self) {
        // The checkpoint stores all lines as a single element.
        self.checkpoint_text = self.lines.join("\n");
    }

    fn read_checkpoint(&mut self, _: usize) -> (Vec<ItemChange>, bool) {
        let text = core::mem::take(&mut self.checkpoint_text).into_bytes();
        (vec![ItemChange { key: b"lines".as_slice().into(), value: Some(text.into()) }], true)
    }

    fn open_snapshot(&mut self, id: ConnId) {
        self.open_snapshots.push((id, self.lines.clone()));
    }

    fn read_snapshot(&mut self, id: ConnId, _: usize) -> (Vec<SnapshotItem>, bool) {
        let lines =
            &self.open_snapshots.iter().find(|(conn, _)| *conn == id).expect("it was opened").1;
        let text = lines.join("\n");
        let item = SnapshotItem { key: b"lines".as_slice().into(), value: text.as_bytes().into() };
        (vec![item], true)
    }

    fn close_snapshot(&mut self, id: ConnId) {
        self.open_snapshots.retain(|(conn, _)| *conn != id);
    }

    fn load(&mut self, _: &[u8], value: &[u8]) -> Result<(), LoadError> {
        let text =
            core::str::from_utf8(value).map_err(|_| LoadError::Malformed("a line is not UTF-8"))?;
        self.lines = text.lines().map(str::to_owned).collect();
        Ok(())
    }

    fn finish_load(&mut self, _: Revision) -> Result<(), LoadError> {
        Ok(())
    }
}
