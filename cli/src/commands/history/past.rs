//! `--at` and `--from`, with which a command reads a past state instead of the current one.

use super::point::{describe_point, parse_point};
use super::progress::monitor_replay;
use super::source::{find_dir, not_recorded, open_history};
use crate::exit::Failure;
use clap::Args;
use std::path::{Path, PathBuf};
use zabkeeper_server::recorder::{HistoryError, PastState, Point, Replay};

#[derive(Args, Debug, Default)]
pub(crate) struct PastArgs {
    /// Read the state at this point from the history: a revision, a zxid such as 0x2025, a time
    /// such as 2027-01-05T09:30:00Z, or an age such as 45m
    #[arg(long, value_name = "WHEN", value_parser = parse_point)]
    pub(crate) at: Option<Point>,
    /// A history directory, or without --at a backup [default: the history of the node in --config,
    /// or of `zabkeeper dev`]
    #[arg(long, value_name = "PATH")]
    pub(crate) from: Option<PathBuf>,
}

impl PastArgs {
    pub(crate) const fn is_given(&self) -> bool {
        self.at.is_some() || self.from.is_some()
    }

    /// `config` is the value of `--config`.
    pub(crate) fn load(&self, config: Option<&Path>) -> Result<PastState, Failure> {
        let mut progress = monitor_replay();
        let Some(point) = self.at else {
            let backup = self.from.as_deref().filter(|path| !path.is_dir()).ok_or_else(|| {
                Failure::usage(
                    "choose a point of the history with --at, or a backup file with --from",
                )
            })?;
            return Ok(PastState::load(backup, &mut progress)?);
        };
        let history = open_history(&find_dir(self.from.as_deref(), config)?, point)?;
        match history.range_at(point) {
            Err(HistoryError::NotRecorded) => Err(not_recorded(&describe_point(point), &history)),
            range => Ok(Replay::start(range?, point, &mut progress)?.into_state()),
        }
    }
}
