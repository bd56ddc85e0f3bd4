//! Passes the changes of a watch to the command of `--exec`: one by one, or in batches.

use super::exec::CommandRunner;
use crate::exit::{Failure, OTHER_FAILURE};
use crate::output;
use zabkeeper_server::formats::watch::ChangeRecord;
use zabkeeper_tree::api::Path;
use zabkeeper_tree::client::Position;

pub(super) struct ExecHandler {
    command: String,
    runner: CommandRunner,
    connection_variables: Vec<(&'static str, String)>,
    watched_key: String,
    /// With `--batch`: the records whose transaction or listing has not ended yet.
    batch: Option<Vec<ChangeRecord>>,
    run_count: u64,
    failure_count: u64,
}

impl ExecHandler {
    pub(super) fn start(
        command: &str,
        watched: &Path,
        is_batched: bool,
        connection_variables: Vec<(&'static str, String)>,
    ) -> Result<Self, Failure> {
        Ok(Self {
            command: command.to_owned(),
            runner: CommandRunner::start()?,
            connection_variables,
            watched_key: watched.to_string(),
            batch: is_batched.then(Vec::new),
            run_count: 0,
            failure_count: 0,
        })
    }

    pub(super) fn on_record(&mut self, record: ChangeRecord) -> Result<(), Failure> {
        if let Some(batch) = &mut self.batch {
            batch.push(record);
            return Ok(());
        }
        let value = record.value.as_deref().unwrap_or_default();
        self.run(record.event, &record.key, record.version, record.resume_at, value)
    }

    /// The next listing has all keys again, but it cannot repeat the deletions.
    pub(super) fn on_gap(&mut self) {
        if let Some(batch) = &mut self.batch {
            batch.retain(|record| record.event == "deleted");
        }
    }

    pub(super) fn end_batch(&mut self, event: &str, position: Position) -> Result<(), Failure> {
        let Some(batch) = &mut self.batch else { return Ok(()) };
        let mut lines = Vec::new();
        std::mem::take(batch)
            .iter()
            .try_for_each(|it| output::print_json(&mut lines, it.to_json()))?;
        self.run(event, &self.watched_key.clone(), None, position, &lines)
    }

    fn run(
        &mut self,
        event: &str,
        key: &str,
        version: Option<u64>,
        position: Position,
        input: &[u8],
    ) -> Result<(), Failure> {
        let mut variables = self.connection_variables.clone();
        variables.extend([
            ("ZABKEEPER_EVENT", event.to_owned()),
            ("ZABKEEPER_KEY", key.to_owned()),
            ("ZABKEEPER_REVISION", position.revision().to_string()),
            ("ZABKEEPER_POSITION", position.to_string()),
            ("ZABKEEPER_VERSION", version.map(|it| it.to_string()).unwrap_or_default()),
        ]);
        let status = self.runner.run(&self.command, &variables, input)?;
        self.run_count += 1;
        if !status.success() {
            self.failure_count += 1;
            let key = output::escape_controls(key);
            output::print_stderr(format_args!("zabkeeper: the command for {key} failed: {status}"));
        }
        Ok(())
    }

    pub(super) fn check_commands_succeeded(self) -> Result<(), Failure> {
        let commands = output::pluralize(self.run_count, "command");
        match self.failure_count {
            0 => Ok(()),
            count => Err(Failure::new(OTHER_FAILURE, format_args!("{count} of {commands} failed"))),
        }
    }
}
