//! `import --replace`: makes a subtree equal to a file, in one transaction.
//!
//! A large subtree is read in pages of different revisions. So each replacement that has a
//! difference also writes the top key, on the condition that it is as it was before the first page.
//! Of two replacements that overlap in time, one therefore fails.

use super::difference::{Difference, FileKeys, has_value, lifetime};
use super::input::Input;
use crate::commands::kv::list::for_each_key;
use crate::exit::{Failure, OUTCOME_UNKNOWN, REFUSED};
use crate::keys::{key_failure, printable_path, protected_failure, read_failure};
use crate::options::ConnectOptions;
use crate::output::pluralize;
use std::collections::BTreeMap;
use zabkeeper_client::{Client, ClientError, Listing, Operations};
use zabkeeper_core::types::{ReadLevel, RefuseReason, Revision};
use zabkeeper_tree::api::{
    Check, CommandError, CreateMode, ExpectedState, KeyValue, ParentPolicy, Path, Step, Txn,
};

const CONFLICT: &str = "another client has written this key meanwhile; run the command again";

pub(super) struct Replacement {
    top: Path,
    input: Input,
    file: FileKeys,
}

impl Replacement {
    pub(super) fn read(top: Path, mut input: Input, allows_empty: bool) -> Result<Self, Failure> {
        let mut file = FileKeys::default();
        while let Some(key) = input.next_key().map_err(nothing_changed)? {
            if !key.path.starts_with(&top) {
                let (path, top) = (printable_path(&key.path), printable_path(&top));
                let reason = format!("{path} is outside {top}; write each key with its full path");
                return Err(nothing_changed(input.line_error(key.line_number, reason)));
            }
            file.insert(key, &top);
        }
        if file.0.is_empty() && !allows_empty {
            return Err(Failure::usage(format_args!(
                "{} has no keys, so nothing was changed; to remove all keys below {}, add \
                 --allow-empty",
                input.name,
                printable_path(&top)
            )));
        }
        file.0.entry(top.clone()).or_default();
        Ok(Self { top, input, file })
    }

    pub(super) fn run(mut self, connect: &ConnectOptions, is_dry_run: bool) -> Result<(), Failure> {
        let mut client = connect.client()?;
        let current = read_subtree(&mut client, &self.top).map_err(nothing_changed)?;
        let (difference, steps) = self.plan(&current).map_err(nothing_changed)?;
        let revision = if is_dry_run || difference.is_empty() {
            let modified = |top: &KeyValue| top.stat.modified;
            let top = read_key(&mut client, &self.top)?;
            if top.as_ref().map(modified) != current.get(&self.top).map(modified) {
                return Err(nothing_changed(refusal(&self.top, CONFLICT)));
            }
            None
        } else {
            Some(commit(&mut client, steps, &difference).map_err(nothing_changed)?)
        };
        self.input.report_omissions();
        difference.print(revision, connect.output)
    }

    fn plan(
        &mut self,
        current: &BTreeMap<Path, KeyValue>,
    ) -> Result<(Difference, Vec<Step>), Failure> {
        let is_ephemeral = |key: &&KeyValue| lifetime(key) == CreateMode::Ephemeral;
        for key in current.values().filter(is_ephemeral) {
            if self.file.0.contains_key(&key.path) {
                let reason = "the file needs this key, but it is an ephemeral key of a session; \
                              use another name, or stop its client";
                return Err(refusal(&key.path, reason));
            }
            self.file.insert_parents(&key.path, &self.top);
        }
        let (mut difference, mut steps) = (Difference::default(), Vec::new());
        for (path, line) in &self.file.0 {
            let old = current.get(path);
            if let Some(line) = line
                && old.is_none_or(|old| old.stat.access.list == 0)
            {
                self.input.drop_acl(line)?;
            }
            let (path, is_top) = (path.clone(), *path == self.top);
            let value = line.as_ref().map_or_else(|| Vec::new().into(), |it| it.value.clone());
            let parents = if is_top { ParentPolicy::Make } else { ParentPolicy::Need };
            let mode = line.as_ref().map(|it| it.mode).or(old.map(lifetime)).unwrap_or_default();
            let Some(old) = old else {
                difference.added.push(path.clone());
                steps.push(Step::Add { path, value, parents, mode });
                continue;
            };
            let is_changed = !has_value(old, &value) || mode != lifetime(old);
            if is_changed {
                difference.changed.push(path.clone());
            }
            if mode != lifetime(old) {
                steps.extend(remove_for_new_lifetime(old)?);
                steps.push(Step::Add { path, value, parents, mode });
            } else if is_changed || is_top {
                steps.extend([check_unchanged(old), Step::Set { path, value, parents }]);
            }
        }
        let is_removed =
            |key: &&KeyValue| !self.file.0.contains_key(&key.path) && !is_ephemeral(key);
        let removed = current.values().filter(is_removed);
        difference.removed = removed.clone().map(|key| key.path.clone()).collect();
        steps.extend(removed.rev().flat_map(|key| [check_unchanged(key), delete(key)]));
        Ok((difference, steps))
    }
}

fn read_key(client: &mut Client, path: &Path) -> Result<Option<KeyValue>, Failure> {
    let level = ReadLevel::Linearizable;
    let read = client.get(path, level);
    Ok(read.map_err(|error| read_failure(client, path, level, error))?.answer)
}

fn read_subtree(client: &mut Client, top: &Path) -> Result<BTreeMap<Path, KeyValue>, Failure> {
    let mut keys = Vec::from_iter(read_key(client, top)?);
    if !keys.is_empty() {
        let below = Listing::below(top.clone());
        let listing = Listing { recursive: true, values: true, limit: u32::MAX, ..below };
        for_each_key(client, listing, ReadLevel::Linearizable, |key| {
            keys.push(key.clone());
            Ok(())
        })?;
    }
    match keys.iter().find(|key| key.is_protected()) {
        Some(key) => Err(protected_failure(&key.path)),
        None => Ok(keys.into_iter().map(|key| (key.path.clone(), key)).collect()),
    }
}

fn check_unchanged(key: &KeyValue) -> Step {
    let expected = ExpectedState::Revision(key.stat.modified);
    Step::Check(Check { path: key.path.clone(), expected })
}

/// The deletion is not recursive, so it fails if the key has gained a child.
fn delete(key: &KeyValue) -> Step {
    Step::Delete { path: key.path.clone(), recursive: false }
}

/// A key gets its lifetime when it is created.
fn remove_for_new_lifetime(key: &KeyValue) -> Result<[Step; 3], Failure> {
    if key.stat.children > 0 || key.stat.access.list != 0 {
        let reason = "the file gives this key another lifetime, but it has children or an ACL; \
                      give its line the \"owner\" that `export` prints, or delete the key first";
        return Err(refusal(&key.path, reason));
    }
    Ok([check_unchanged(key), Step::CheckNoAcl(key.path.clone()), delete(key)])
}

fn commit(
    client: &mut Client,
    steps: Vec<Step>,
    difference: &Difference,
) -> Result<Revision, Failure> {
    let paths: Vec<Path> = steps.iter().map(|step| step.path().clone()).collect();
    let too_large = || {
        let count = difference.added.len() + difference.changed.len() + difference.removed.len();
        Failure::usage(format_args!(
            "the difference of {} is too large for one transaction, which holds about 1 MiB; \
             replace smaller subtrees, or first write most keys with a plain import or `delete`",
            pluralize(count, "key")
        ))
    };
    match client.run_txn(Txn { then: steps, ..Txn::default() }) {
        Ok((revision, result)) => result.steps.map(|_| revision).map_err(|failed| {
            let path = paths.get(failed.index as usize).cloned().unwrap_or_default();
            match failed.error {
                CommandError::TooLarge => too_large(),
                CommandError::CheckFailed | CommandError::Exists | CommandError::HasChildren => {
                    refusal(&path, CONFLICT)
                }
                error => refusal(&path, &error.to_string()),
            }
        }),
        Err(ClientError::TooLarge { .. } | ClientError::Refused(RefuseReason::TooLarge)) => {
            Err(too_large())
        }
        Err(ClientError::Unknown) => Err(Failure::new(
            OUTCOME_UNKNOWN,
            "the transaction was sent, but not answered, so either all of it was written or \
             nothing; it is safe to run the command again",
        )),
        Err(error) => Err(key_failure(&paths[0], error)),
    }
}

fn refusal(path: &Path, reason: &str) -> Failure {
    Failure::new(REFUSED, format_args!("{}: {reason}", printable_path(path)))
}

fn nothing_changed(failure: Failure) -> Failure {
    match failure.code {
        OUTCOME_UNKNOWN => failure,
        code => Failure::new(code, format_args!("nothing was changed: {}", failure.message)),
    }
}
