//! Presents a part of the tree to a client as if it were the whole tree. The client's prefix is
//! added to the keys in requests, and removed from the keys in responses.

use crate::error::ClientError;
use std::sync::Arc;
use zabkeeper_tree::api::{
    Command, Effect, KeyValue, Op, Path, Query, Response, RevisionChanges, Step, StepResult, Txn,
};
use zabkeeper_tree::client::WatchEvent;

/// The key that a client uses as its root.
#[derive(Clone, Debug)]
pub(super) struct Prefix(Path);

/// A request with unknown keys must fail, because it could reach keys outside the prefix.
fn unsupported_request_error() -> ClientError {
    ClientError::Options("this request cannot be used with a prefix".to_owned())
}

impl Prefix {
    pub(super) const fn new(root: Path) -> Self {
        Self(root)
    }

    /// Adds the prefix to all keys of a request. Fails if a key becomes too long.
    pub(super) fn add_to_op(&self, op: &mut Op) -> Result<(), ClientError> {
        match op {
            _ if self.0.is_root() => Ok(()),
            Op::Write(command) => self.add_to_command(command),
            Op::Read { query, .. } => match query {
                Query::Get { path } | Query::Acl { path } => self.add_to_path(path),
                Query::List { path, after, .. }
                | Query::PartialList { path, after, .. }
                | Query::SessionKeys { path, after, .. } => {
                    self.add_to_path(path)?;
                    after.iter_mut().try_for_each(|after| self.add_to_path(after))
                }
                Query::Watch { watch, .. } => self.add_to_path(&mut watch.path),
                Query::Session(_) | Query::Sessions { .. } | Query::Access(_) => Ok(()),
                _ => Err(unsupported_request_error()),
            },
            Op::Status | Op::Operator(_) | Op::Authenticate(_) | Op::SessionClients(_) => Ok(()),
            _ => Err(unsupported_request_error()),
        }
    }

    fn add_to_command(&self, command: &mut Command) -> Result<(), ClientError> {
        match command {
            Command::Add { path, .. }
            | Command::Set { path, .. }
            | Command::Delete { path, .. }
            | Command::Clear { path }
            | Command::DeleteExpired { path, .. } => self.add_to_path(path),
            Command::Txn(Txn { checks, then, otherwise }) => {
                checks.iter_mut().try_for_each(|check| self.add_to_path(&mut check.path))?;
                then.iter_mut().chain(otherwise).try_for_each(|step| self.add_to_step(step))
            }
            Command::Sequenced(_, command) => self.add_to_command(command),
            Command::Session(_) | Command::Access(_) => Ok(()),
            _ => Err(unsupported_request_error()),
        }
    }

    fn add_to_step(&self, step: &mut Step) -> Result<(), ClientError> {
        match step {
            Step::Check(check) => self.add_to_path(&mut check.path),
            Step::Get(path)
            | Step::CheckNoAcl(path)
            | Step::Add { path, .. }
            | Step::AddSequential { parent: path, .. }
            | Step::Set { path, .. }
            | Step::Delete { path, .. } => self.add_to_path(path),
            _ => Err(unsupported_request_error()),
        }
    }

    /// Adds the prefix to a key.
    pub(super) fn add_to_path(&self, path: &mut Path) -> Result<(), ClientError> {
        if path.is_root() {
            *path = self.0.clone();
        } else if !self.0.is_root() {
            let full_path = Path::parse(&format!("{}/{}", self.0.as_str(), path.as_str()));
            *path = full_path
                .map_err(|reason| ClientError::Options(format!("below {}: {reason}", self.0)))?;
        }
        Ok(())
    }

    /// Removes the prefix from all keys of a response.
    pub(super) fn strip_from_response(&self, response: &mut Response) {
        match response {
            _ if self.0.is_root() => {}
            Response::KeyValue(Some(key_value)) => self.strip_from_path(&mut key_value.path),
            Response::List(Some(page)) => self.strip_from_key_values(&mut page.nodes),
            Response::Txn(txn_result) => {
                for step in txn_result.steps.iter_mut().flatten() {
                    match step {
                        StepResult::Read(Some(KeyValue { path, .. }))
                        | StepResult::CreatedSequential(path, _) => {
                            self.strip_from_path(path);
                        }
                        StepResult::Read(None)
                        | StepResult::CheckPassed
                        | StepResult::Written(_) => {}
                        _ => {}
                    }
                }
            }
            Response::KeyValue(None)
            | Response::List(None)
            | Response::Written(_)
            | Response::Status(_)
            | Response::Session(_)
            | Response::Sessions { .. } => {}
            Response::Changes(report) => {
                for changes in &mut report.changes {
                    self.strip_from_changes(changes);
                }
            }
            _ => {}
        }
    }

    /// Removes the prefix from all keys that a watch reports.
    pub(super) fn strip_from_watch_event(&self, event: &mut WatchEvent) {
        match event {
            _ if self.0.is_root() => {}
            WatchEvent::Changes(changes) => self.strip_from_changes(changes),
            WatchEvent::State(nodes) => self.strip_from_key_values(nodes),
            WatchEvent::Upto(_) | WatchEvent::Lost(_) | WatchEvent::Whole => {}
        }
    }

    fn strip_from_changes(&self, changes: &mut RevisionChanges) {
        let effects = changes.effects.iter().map(|effect| self.strip_from_effect(effect));
        changes.effects = effects.collect::<Arc<[Effect]>>();
    }

    fn strip_from_effect(&self, effect: &Effect) -> Effect {
        let mut path = effect.path();
        self.strip_from_path(&mut path);
        let change = (effect.before, effect.after);
        let mut stripped = Effect::new(&path, change, effect.value.clone());
        stripped.access = effect.access;
        stripped
    }

    fn strip_from_key_values(&self, nodes: &mut [KeyValue]) {
        for key_value in nodes {
            self.strip_from_path(&mut key_value.path);
        }
    }

    /// Removes the prefix from a key. Every key in a response has the prefix, because the client
    /// only requests such keys.
    pub(super) fn strip_from_path(&self, path: &mut Path) {
        let rest = path.as_str().strip_prefix(self.0.as_str());
        if let Some(Ok(rest)) = rest.map(Path::parse) {
            *path = rest;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use zabkeeper_tree::api::{MAX_PATH_BYTES, Stat};

    fn path(text: &str) -> Path {
        Path::parse(text).unwrap()
    }

    #[test]
    fn adding_and_stripping_prefix_round_trips() {
        for root in ["", "app", "app/one"] {
            let prefix = Prefix::new(path(root));
            for key in ["", "a", "a/b", "app", "app/one"] {
                let mut prefixed = path(key);
                prefix.add_to_path(&mut prefixed).unwrap();
                assert!(prefixed.starts_with(&path(root)), "{root}, {key}: {prefixed}");
                let mut response = Response::KeyValue(Some(KeyValue {
                    path: prefixed,
                    value: None,
                    stat: Stat::default(),
                }));
                prefix.strip_from_response(&mut response);
                let Response::KeyValue(Some(key_value)) = response else { panic!("{response:?}") };
                assert_eq!(key_value.path, path(key), "below {root}");
            }
        }
    }

    #[test]
    fn a_key_that_is_too_long_below_the_prefix_is_not_sent() {
        let prefix = Prefix::new(path("app"));
        let mut op = Op::Write(Command::Clear { path: path(&"x".repeat(MAX_PATH_BYTES)) });
        let error = prefix.add_to_op(&mut op).unwrap_err().to_string();
        assert!(error.starts_with("below /app: the key has 4100 bytes"), "{error}");
    }
}
