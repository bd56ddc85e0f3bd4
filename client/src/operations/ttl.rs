//! Sets a key with a time to live, whether or not the key exists. This module uses only
//! transactions that nodes of all releases support.
//!
//! The time to live of a key is fixed when the key is created. To change it, the client must delete
//! the key and create it again. A transaction cannot test the time to live. So the client first
//! reads the key, and the transaction requires that the key has not changed since then. If the key
//! has changed, the transaction returns the current state of the key for the next attempt.
//!
//! A new key has the open ACL, so a key with another one is not created again. No transaction can
//! test an ACL, and setACL changes no revision. If an ACL is set between the read and the write,
//! the condition fails only for a caller who may no longer read the key. Any other caller learns
//! from the stat of the deleted key that the ACL is gone.

use super::typed_op::{TypedOp, decode_txn_result};
use crate::error::ClientError;
use crate::results::{CasResult, Completion, Read, Written};
use std::time::Duration;
use zabkeeper_core::types::{Payload, ReadLevel, RefuseReason, Revision};
use zabkeeper_tree::api::{
    ACL_CHECK_FEATURE_LEVEL, Check, Command, CommandError, CreateMode, ExpectedState, KeyValue, Op,
    Owner, ParentPolicy, Path, Response, Step, StepResult, Txn,
};

/// A write that sets a key with a time to live, if the key meets the condition `expected`.
pub(crate) struct TtlWrite<'a> {
    path: &'a Path,
    expected: Option<ExpectedState>,
    value: Payload,
    ttl_millis: u64,
}

impl<'a> TtlWrite<'a> {
    /// The level of the read before the write. A local read needs no majority, but may return an
    /// outdated state. The write detects that.
    pub(crate) const READ_LEVEL: ReadLevel = ReadLevel::Local(Revision::ZERO);

    pub(crate) fn new(
        path: &'a Path,
        expected: Option<ExpectedState>,
        value: Payload,
        ttl: Duration,
    ) -> Result<Self, ClientError> {
        let too_long = |_| ClientError::Options("the time to live is too long".to_owned());
        let ttl_millis = u64::try_from(ttl.as_millis()).map_err(too_long)?;
        Ok(Self { path, expected, value, ttl_millis })
    }

    /// Executes transactions until one decides. `current` is the key as it was last read.
    pub(crate) async fn run<F: Future<Output = Result<Completion, ClientError>>>(
        &self,
        mut current: Option<KeyValue>,
        mut execute: impl FnMut(Op) -> F,
    ) -> Result<CasResult, ClientError> {
        let mut checks_acl = true;
        if needs_new_key(current.as_ref(), self.ttl_millis) {
            // The condition of the write would not detect that a local read has missed a setACL.
            let TypedOp { op, decode } = TypedOp::get(self.path, ReadLevel::Linearizable);
            current = execute(op).await.and_then(decode)?.answer;
            // A refusal would tell the level too, but operators get an alert for many refusals.
            checks_acl = !execute(Op::Status).await.is_ok_and(|it| lacks_acl_checks(&it.response));
        }
        loop {
            let unchanged_check = expect_unchanged(current.as_ref());
            let checks = self.expected.iter().chain([&unchanged_check]).cloned();
            let checks =
                checks.map(|expected| Check { path: self.path.clone(), expected }).collect();
            // Even then the checks run, because a failed condition takes precedence.
            let is_refused = would_remove_acl(current.as_ref(), self.ttl_millis);
            let then = if is_refused {
                Vec::new()
            } else {
                ttl_steps(
                    self.path.clone(),
                    current.as_ref(),
                    self.value.clone(),
                    self.ttl_millis,
                    checks_acl,
                )
            };
            let has_acl_check = matches!(then.first(), Some(Step::CheckNoAcl(_)));
            let otherwise = vec![Step::Get(self.path.clone())];
            let txn = Op::Write(Command::Txn(Txn { checks, then, otherwise }));
            let (revision, txn_result) = match execute(txn).await {
                // The feature level is too low, or the node's release does not know the step.
                Err(ClientError::Refused(RefuseReason::Unsupported) | ClientError::Invalid(_))
                    if has_acl_check =>
                {
                    checks_acl = false;
                    continue;
                }
                result => result.and_then(decode_txn_result)?,
            };
            if is_refused && txn_result.checks_passed {
                return Err(ClientError::HasAcl);
            }
            if txn_result.steps.as_deref().is_ok_and(has_removed_acl) {
                return Err(ClientError::AclRemoved);
            }
            match txn_result.steps.map(|mut steps| steps.pop()) {
                Ok(Some(StepResult::Written(stat))) => {
                    return Ok(CasResult::Done(Written { revision, stat }));
                }
                // The original response was lost, and the ensemble has sent its stored copy, which
                // lacks the value. The transaction has changed nothing, so try again.
                Ok(Some(StepResult::Read(Some(latest)))) if latest.value.is_none() => {
                    current = Some(latest)
                }
                // The key has not changed since it was read. So the transaction failed because of
                // the caller's own condition.
                Ok(Some(StepResult::Read(latest)))
                    if expect_unchanged(latest.as_ref()) == unchanged_check =>
                {
                    return Ok(CasResult::Differs(Read { revision, answer: latest }));
                }
                Ok(Some(StepResult::Read(latest))) => current = latest,
                Ok(_) => return Err(ClientError::Unknown),
                Err(failure) if failure.error == CommandError::CheckFailed => {
                    return Err(ClientError::HasAcl);
                }
                Err(failure) => return Err(failure.error.into()),
            }
        }
    }
}

/// True if [`ttl_steps`] would delete the key and create it again.
pub fn needs_new_key(current: Option<&KeyValue>, millis: u64) -> bool {
    current.is_some_and(|key_value| key_value.stat.owner != Owner::TimeToLive(millis))
}

/// True if [`ttl_steps`] would delete a key that has an ACL.
pub fn would_remove_acl(current: Option<&KeyValue>, millis: u64) -> bool {
    needs_new_key(current, millis) && current.is_some_and(|it| it.stat.access.list != 0)
}

/// True if this is the status of a node whose feature level is too low for a [`Step::CheckNoAcl`].
pub fn lacks_acl_checks(response: &Response) -> bool {
    matches!(response, Response::Status(it) if it.membership.level() < ACL_CHECK_FEATURE_LEVEL)
}

/// True if these results of [`ttl_steps`] show that the deleted key had an ACL.
pub fn has_removed_acl(results: &[StepResult]) -> bool {
    matches!(results, [StepResult::Written(deleted), _] if deleted.access.list != 0)
}

/// The steps that give a key the value and the time to live, if it is still as in `current`. The
/// caller must check [`would_remove_acl`] before.
///
/// With `checks_acl`, the steps fail with [`CommandError::CheckFailed`] instead of removing an ACL
/// that was set meanwhile. That needs feature level 6. Otherwise, check [`has_removed_acl`].
pub fn ttl_steps(
    path: Path,
    current: Option<&KeyValue>,
    value: Payload,
    millis: u64,
    checks_acl: bool,
) -> Vec<Step> {
    let parents = ParentPolicy::Make;
    let mode = CreateMode::TtlMillis(millis);
    match current.map(|key_value| key_value.stat.owner) {
        Some(Owner::TimeToLive(existing_ttl)) if existing_ttl == millis => {
            vec![Step::Set { path, value, parents }]
        }
        None => vec![Step::Add { path, value, parents, mode }],
        Some(_) => {
            let delete = Step::Delete { path: path.clone(), recursive: false };
            let check = checks_acl.then(|| Step::CheckNoAcl(path.clone()));
            check.into_iter().chain([delete, Step::Add { path, value, parents, mode }]).collect()
        }
    }
}

/// The condition that a key has not changed since it was read. A key that was deleted and created
/// again has changed.
pub fn expect_unchanged(current: Option<&KeyValue>) -> ExpectedState {
    current
        .map_or(ExpectedState::Absent, |key_value| ExpectedState::Revision(key_value.stat.modified))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Operations;
    use std::assert_matches;
    use std::mem;
    use zabkeeper_core::replica::application::Application;
    use zabkeeper_core::types::{ClusterId, EntryMeta, WallTime};
    use zabkeeper_tree::api::{
        Acl, AclEntry, Permissions, RejectReason, Secret, SessionSeq, ZOOKEEPER_FEATURE_LEVEL,
        ZkCommand, ZkId, ZkIds, ZkOp,
    };
    use zabkeeper_tree::store::Store;

    const TTL: Duration = Duration::from_secs(30);
    const TTL_OWNER: Owner = Owner::TimeToLive(30_000);

    /// A client that executes its operations on a tree in memory, without an ensemble.
    struct InMemoryClient {
        store: Store,
        revision: Revision,
        /// Commands of other clients, which are executed between a read and the next write of this
        /// client.
        concurrent_commands: Vec<Command>,
        /// If set, local reads see this earlier state.
        outdated_store: Option<Store>,
        /// If set, the node answers a transaction with a [`Step::CheckNoAcl`] with this error.
        acl_check_error: Option<ClientError>,
    }

    impl InMemoryClient {
        fn new() -> Self {
            Self {
                store: Store::empty(),
                revision: Revision::ZERO,
                concurrent_commands: Vec::new(),
                outdated_store: None,
                acl_check_error: None,
            }
        }

        fn apply(&mut self, command: &Command) -> Completion {
            self.revision = Revision::new(self.revision.get() + 1);
            let meta = EntryMeta { revision: self.revision, time: WallTime::from_millis(1) };
            Completion {
                revision: meta.revision,
                response: self.store.apply(meta, &command.encode()),
            }
        }

        fn set_key_with_ttl(&mut self, key: &str, value: &str) -> Result<Written, ClientError> {
            self.set_with_ttl(&path(key), value.as_bytes().into(), TTL)
        }

        /// Opens a session, and returns its command that leaves everybody only `permissions`.
        fn set_acl_command(&mut self, key: &str, permissions: Permissions) -> Command {
            self.store.set_feature_level(ZOOKEEPER_FEATURE_LEVEL);
            let open = ZkCommand::Open {
                secret: Secret::new([1; 16]),
                timeout_millis: 4_000,
                cluster: ClusterId::new(1),
            };
            let opened = self.apply(&Command::ZooKeeper(open)).response;
            let Response::Session(Ok(info)) = opened else { panic!("{opened:?}") };
            let acl = Acl::new(vec![AclEntry { permissions, id: ZkId::anyone() }]);
            let ops = vec![ZkOp::SetAcl { path: path(key), acl, version: -1 }];
            let write = Command::ZooKeeper(ZkCommand::Write { ids: ZkIds::default(), ops });
            let seq = SessionSeq { attachment: info.attachment, sequence: 1, first_unacked: 1 };
            Command::Sequenced(seq, Box::new(write))
        }

        fn read_key(&mut self, key: &str) -> Option<KeyValue> {
            self.get(&path(key), ReadLevel::Linearizable).unwrap().answer
        }
    }

    impl Operations for InMemoryClient {
        fn execute(&mut self, op: Op) -> Result<Completion, ClientError> {
            match op {
                Op::Write(Command::Txn(txn))
                    if let Some(error) = &self.acl_check_error
                        && txn.steps().any(|step| matches!(step, Step::CheckNoAcl(_))) =>
                {
                    Err(error.clone())
                }
                Op::Write(command) => {
                    for other in mem::take(&mut self.concurrent_commands) {
                        self.apply(&other);
                    }
                    Ok(self.apply(&command))
                }
                Op::Read { query, level } => {
                    let is_local = matches!(level, ReadLevel::Local(_));
                    let outdated = self.outdated_store.as_ref().filter(|_| is_local);
                    let response = outdated.unwrap_or(&self.store).query(&query);
                    Ok(Completion { revision: self.revision, response })
                }
                _ => Err(ClientError::Unknown),
            }
        }
    }

    fn path(key: &str) -> Path {
        Path::parse(key).unwrap()
    }

    fn set_command(key: &str) -> Command {
        Command::Set { path: path(key), value: b"other".as_slice().into() }
    }

    #[test]
    fn a_key_is_created_and_renewed_with_its_time_to_live() {
        let mut client = InMemoryClient::new();
        for version in 0..3 {
            let stat = client.set_key_with_ttl("services/web", "up").unwrap().stat;
            assert_eq!((stat.owner, stat.version), (TTL_OWNER, version));
        }
        // A key with children can be renewed, as long as its time to live stays the same.
        client.add(&path("services/web/port"), b"80".as_slice().into()).unwrap();
        assert_eq!(client.set_key_with_ttl("services/web", "up").unwrap().stat.version, 3);
    }

    #[test]
    fn key_with_other_ttl_is_recreated_in_one_revision() {
        let mut client = InMemoryClient::new();
        client.apply(&set_command("a"));
        let written = client.set_key_with_ttl("a", "b").unwrap();
        assert_eq!((written.stat.owner, written.stat.created), (TTL_OWNER, written.revision));
        assert_eq!(client.revision.get(), 2, "one entry");
        assert_eq!(client.read_key("a").unwrap().value.unwrap().as_slice(), b"b");
    }

    #[test]
    fn a_key_with_children_is_not_recreated() {
        let mut client = InMemoryClient::new();
        client.apply(&set_command("a/b"));
        let before = client.read_key("a");
        let refused = client.set_key_with_ttl("a", "b").unwrap_err();
        assert_eq!(refused, ClientError::Rejected(RejectReason::HasChildren));
        assert_eq!(client.read_key("a"), before);
    }

    #[test]
    fn a_key_with_an_acl_is_not_recreated_even_if_the_local_read_misses_the_acl() {
        for is_outdated in [false, true] {
            let mut client = InMemoryClient::new();
            client.apply(&set_command("a"));
            client.outdated_store = is_outdated.then(|| client.store.clone());
            let set_acl = client.set_acl_command("a", Permissions::READ);
            client.apply(&set_acl);
            let before = client.read_key("a");
            assert_eq!(client.set_key_with_ttl("a", "b"), Err(ClientError::HasAcl));
            let value = b"b".as_slice().into();
            let cas =
                client.compare_and_set_with_ttl(&path("a"), ExpectedState::Absent, value, TTL);
            assert_matches!(cas, Ok(CasResult::Differs(_)));
            assert_eq!(client.read_key("a"), before);
        }
    }

    #[test]
    fn a_renewal_keeps_the_acl() {
        let mut client = InMemoryClient::new();
        client.set_key_with_ttl("a", "b").unwrap();
        let set_acl = client.set_acl_command("a", Permissions::READ | Permissions::WRITE);
        client.apply(&set_acl);
        let stat = client.set_key_with_ttl("a", "c").unwrap().stat;
        assert!(stat.version == 1 && stat.access.list != 0, "{stat:?}");
    }

    #[test]
    fn an_acl_that_is_set_just_before_the_write_is_kept() {
        for (permissions, error) in [
            (Permissions::WRITE, ClientError::PermissionDenied),
            (Permissions::READ, ClientError::HasAcl),
        ] {
            let mut client = InMemoryClient::new();
            client.apply(&set_command("a"));
            client.concurrent_commands = vec![client.set_acl_command("a", permissions)];
            assert_eq!(client.set_key_with_ttl("a", "b"), Err(error));
            // Only the open ACL would let this client both read and write the key.
            let written = client.set(&path("a"), b"c".as_slice().into());
            assert!(written.is_err() || client.get(&path("a"), ReadLevel::Linearizable).is_err());
        }
    }

    #[test]
    fn without_the_check_of_acls_a_key_is_still_recreated_and_a_lost_acl_is_reported() {
        let of_lower_level = ClientError::Refused(RefuseReason::Unsupported);
        let of_older_release = ClientError::Invalid("step is missing".to_owned());
        for error in [of_lower_level, of_older_release] {
            let mut client = InMemoryClient::new();
            client.acl_check_error = Some(error);
            client.apply(&set_command("a"));
            assert_eq!(client.set_key_with_ttl("a", "b").unwrap().stat.owner, TTL_OWNER);
            client.apply(&set_command("b"));
            client.concurrent_commands = vec![client.set_acl_command("b", Permissions::READ)];
            assert_eq!(client.set_key_with_ttl("b", "b"), Err(ClientError::AclRemoved));
        }
    }

    #[test]
    fn ttl_write_detects_concurrent_change() {
        let delete = || Command::Delete { path: path("a"), recursive: false };
        for (before, concurrent_commands) in [
            (vec![], vec![set_command("a")]),
            (vec![set_command("a")], vec![delete()]),
            (vec![set_command("a")], vec![delete(), set_command("a")]),
        ] {
            let mut client = InMemoryClient::new();
            for command in &before {
                client.apply(command);
            }
            client.concurrent_commands = concurrent_commands;
            assert_eq!(client.set_key_with_ttl("a", "b").unwrap().stat.owner, TTL_OWNER);
        }
        // The key expires between the read and the write, so the client creates it again.
        let mut client = InMemoryClient::new();
        client.set_key_with_ttl("a", "b").unwrap();
        client.concurrent_commands = vec![delete()];
        assert_eq!(client.set_key_with_ttl("a", "b").unwrap().stat.owner, TTL_OWNER);
    }

    #[test]
    fn ttl_lock_is_exclusive_and_only_its_owner_renews_it() {
        let mut client = InMemoryClient::new();
        let mut attempt = |expected: ExpectedState, value: &str| {
            let value = value.as_bytes().into();
            client.compare_and_set_with_ttl(&path("lock"), expected, value, TTL).unwrap()
        };
        let owner = |name: &str| ExpectedState::Value(name.as_bytes().into());
        assert_matches!(attempt(ExpectedState::Absent, "a"), CasResult::Done(_));
        assert_matches!(attempt(ExpectedState::Absent, "b"), CasResult::Differs(_));
        assert_matches!(attempt(owner("a"), "a"), CasResult::Done(_));
        let CasResult::Differs(read) = attempt(owner("b"), "b") else { panic!("a has the lock") };
        assert_eq!(read.answer.unwrap().value.unwrap().as_slice(), b"a");
    }
}
