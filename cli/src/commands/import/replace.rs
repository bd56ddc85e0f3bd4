//! `import --replace`: makes a subtree equal to a file, in one transaction.
//!
//! A large subtree is read in pages of different revisions. So each replacement that has a
//! difference also writes the top key, on the condition that it is as it was before the first page.
//! Of two replacements that overlap in time, one therefore fails.

use super::difference::{Difference, FileKeys, has_value, lifetime};
use super::input::Input;
use crate::commands::kv::list::for_each_key;
use crate::exit::{Failure, OUTCOME_UNKNOWN, REFUSED};
use crate::keys::{failure_with_key, key_failure, printable_path, protected_failure, read_failure};
use crate::options::ConnectOptions;
use std::collections::BTreeMap;
use zabkeeper_client::{Client, ClientError, Listing, Operations};
use zabkeeper_core::types::{ReadLevel, RefuseReason, Revision};
use zabkeeper_tree::api::{
    Check, CommandError, CreateMode, ExpectedState, KeyValue, ParentPolicy, Path, Step, Txn,
};
use zabkeeper_tree::store::MAX_VALUE_BYTES;

/// The limits of a request, as `docs/reference/limits.md` gives them.
const MAX_REQUEST_BYTES: usize = MAX_VALUE_BYTES + (16 << 10);
const MIN_STEP_BYTES: usize = 64;
const CONCURRENT_WRITE: &str =
    "another client has written this key meanwhile; run the command again";
const TOO_LARGE: &str = "the difference is too large for one transaction, which holds about 1 MiB; \
    replace smaller subtrees, or first write most keys with a plain import or `delete`";
const OTHER_LIFETIME: &str = "the file gives this key another lifetime, but it has children or an \
    ACL; give its line the \"owner\" that `export` prints, or delete the key first";
const UNKNOWN: &str = "the transaction was sent, but not answered, so either all of it was written \
    or nothing; it is safe to run the command again";

type Subtree = BTreeMap<Path, KeyValue>;

pub(super) fn run(
    top: &Path,
    mut input: Input,
    connect: &ConnectOptions,
    allows_empty: bool,
    is_dry_run: bool,
) -> Result<(), Failure> {
    let mut replace = || {
        let file = read_file(top, &mut input, allows_empty)?;
        let mut client = connect.client()?;
        let current = read_subtree(&mut client, top)?;
        let (difference, steps) = plan(top, &mut input, file, &current)?;
        check_size(&steps)?;
        if !is_dry_run && !difference.is_empty() {
            return Ok((difference, Some(commit(&mut client, top, steps)?)));
        }
        let modified = read_key(&mut client, top)?.map(|key| key.stat.modified);
        let is_unchanged = modified == current.get(top).map(|key| key.stat.modified);
        if is_unchanged { Ok((difference, None)) } else { Err(refusal(top, CONCURRENT_WRITE)) }
    };
    let (difference, revision) = replace().map_err(|failure| match failure.code {
        OUTCOME_UNKNOWN => Failure::new(OUTCOME_UNKNOWN, UNKNOWN),
        code => Failure::new(code, format_args!("nothing was changed: {}", failure.message)),
    })?;
    input.omissions.report();
    difference.print(revision, connect.output)
}

fn read_file(top: &Path, input: &mut Input, allows_empty: bool) -> Result<FileKeys, Failure> {
    let mut file = FileKeys::default();
    while let Some(key) = input.next_key()? {
        if !key.path.starts_with(top) {
            let (path, top) = (printable_path(&key.path), printable_path(top));
            let reason = format!("{path} is outside {top}; write each key with its full path");
            return Err(input.line_error(key.line_number, reason));
        }
        file.insert(key, top);
    }
    if file.0.is_empty() && !allows_empty {
        return Err(Failure::usage("the file has no keys; to remove all keys, add --allow-empty"));
    }
    file.0.entry(top.clone()).or_default();
    Ok(file)
}

fn plan(
    top: &Path,
    input: &mut Input,
    mut file: FileKeys,
    current: &Subtree,
) -> Result<(Difference, Vec<Step>), Failure> {
    let is_ephemeral = |key: &&KeyValue| lifetime(key) == CreateMode::Ephemeral;
    for key in current.values().filter(is_ephemeral) {
        if file.0.contains_key(&key.path) {
            let reason = "this key is ephemeral; use another name in the file, or stop its client";
            return Err(refusal(&key.path, reason));
        }
        file.insert_parents(&key.path, top);
    }
    let is_removed = |key: &&KeyValue| !file.0.contains_key(&key.path) && !is_ephemeral(key);
    let removed: Vec<_> = current.values().filter(is_removed).collect();
    let (mut difference, mut steps) = (Difference::default(), Vec::new());
    for (path, line) in file.0 {
        let old = current.get(&path);
        if let Some(line) = line.as_ref().filter(|_| !old.is_some_and(has_acl)) {
            input.drop_acl(line)?;
        }
        let mode = line.as_ref().map(|it| it.mode).or(old.map(lifetime)).unwrap_or_default();
        let value = line.map_or_else(|| Vec::new().into(), |it| it.value);
        let parents = if path == *top { ParentPolicy::Make } else { ParentPolicy::Need };
        match old {
            None => difference.added.push(path.clone()),
            Some(old) if !has_value(old, &value) || mode != lifetime(old) => {
                difference.changed.push(path.clone());
            }
            Some(_) if path == *top => {}
            Some(_) => continue,
        }
        steps.extend(old.map(check_unchanged));
        match old {
            None => steps.push(Step::Add { path, value, parents, mode }),
            Some(old) if mode == lifetime(old) => steps.push(Step::Set { path, value, parents }),
            // A key gets its lifetime when it is created.
            Some(old) if old.stat.children == 0 && !has_acl(old) => steps.extend([
                Step::CheckNoAcl(path.clone()),
                delete(old),
                Step::Add { path, value, parents, mode },
            ]),
            Some(_) => return Err(refusal(&path, OTHER_LIFETIME)),
        }
    }
    steps.extend(removed.iter().rev().flat_map(|key| [check_unchanged(key), delete(key)]));
    difference.removed = removed.iter().map(|key| key.path.clone()).collect();
    Ok((difference, steps))
}

const fn has_acl(key: &KeyValue) -> bool {
    key.stat.access.list != 0
}

fn read_key(client: &mut Client, path: &Path) -> Result<Option<KeyValue>, Failure> {
    let level = ReadLevel::Linearizable;
    let read = client.get(path, level);
    Ok(read.map_err(|error| read_failure(client, path, level, error))?.answer)
}

fn read_subtree(client: &mut Client, top: &Path) -> Result<Subtree, Failure> {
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

/// Lets a dry run fail too if no node would accept the transaction.
fn check_size(steps: &[Step]) -> Result<(), Failure> {
    let value_bytes = |step: &Step| step.value().map_or(0, |value| value.len());
    if let Some(step) = steps.iter().find(|step| value_bytes(step) > MAX_VALUE_BYTES) {
        let error = ClientError::TooLarge { bytes: value_bytes(step) as u64 };
        return Err(failure_with_key(step.path(), error));
    }
    let bytes: usize = steps.iter().map(|it| it.path().as_str().len() + value_bytes(it)).sum();
    let fits = bytes.max(steps.len() * MIN_STEP_BYTES) <= MAX_REQUEST_BYTES;
    if fits { Ok(()) } else { Err(Failure::usage(TOO_LARGE)) }
}

fn commit(client: &mut Client, top: &Path, steps: Vec<Step>) -> Result<Revision, Failure> {
    let txn = Txn { then: steps.clone(), ..Txn::default() };
    let (revision, result) = client.run_txn(txn).map_err(|error| match error {
        ClientError::TooLarge { .. } | ClientError::Refused(RefuseReason::TooLarge) => {
            Failure::usage(TOO_LARGE)
        }
        error => key_failure(top, error),
    })?;
    let Err(failed) = result.steps else { return Ok(revision) };
    let path = steps.get(failed.index as usize).map_or(top, Step::path);
    Err(match failed.error {
        CommandError::TooLarge => Failure::usage(TOO_LARGE),
        CommandError::CheckFailed | CommandError::Exists | CommandError::HasChildren => {
            refusal(path, CONCURRENT_WRITE)
        }
        error => refusal(path, &error.to_string()),
    })
}

fn refusal(path: &Path, reason: &str) -> Failure {
    Failure::new(REFUSED, format_args!("{}: {reason}", printable_path(path)))
}
