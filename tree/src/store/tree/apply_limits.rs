//! Limits that decide the result of a command when it is applied.
//!
//! All replicas must use the same limits, even if their releases differ, and replaying an old log
//! must give the same results. Changing a limit therefore requires a new feature level of the
//! ensemble.

use crate::api::{AclRef, Owner, Response, Stat, StepResult, TxnResult};

/// Maximum number of keys below the path of a recursive delete. If there are more, the delete
/// fails. All recursive deletes in a transaction share this limit.
///
/// This is also the maximum number of ephemeral keys of one session.
pub const MAX_KEYS_PER_DELETE: u32 = 100_000;

/// Maximum number of keys that one [`Clear`](crate::api::Command::Clear) removes.
pub const MAX_KEYS_PER_CLEAR: u32 = 10_000;

/// Maximum number of changes in a transaction, including changes to parents. The number is checked
/// after each step, so a step can exceed the maximum before the transaction fails.
pub(crate) const MAX_CHANGES_PER_TXN: usize = 110_000;

/// Number of bytes that each step adds to the size of a transaction's result, in addition to the
/// step's path and value.
pub(crate) const STEP_OVERHEAD_BYTES: usize = 96;

/// Maximum size of a transaction's result, in bytes.
pub(crate) const MAX_TXN_RESULT_BYTES: usize = 4 << 20;

/// Maximum number of missing parents that are created for one new key. Without a limit, deep paths
/// could make the state a thousand times as large as the requests.
pub(super) const MAX_CREATED_PARENTS: usize = 32;

/// Time after which a container expires if it has never had a child, in milliseconds.
pub(crate) const UNUSED_CONTAINER_TTL_MILLIS: u64 = 5 * 60 * 1000;

/// Maximum total size of a session's stored results, in bytes. A result is stored until the client
/// confirms it.
pub const MAX_STORED_RESULT_BYTES: u64 = 64 << 10;

/// Maximum size, in bytes, of the result of a command that is not a transaction. A session refuses
/// every command while it has less space than this for stored results.
pub(crate) const MAX_SINGLE_RESULT_BYTES: u64 = 160;

/// Fixed overhead of a stored result, in bytes. Counts towards [`MAX_STORED_RESULT_BYTES`], like
/// the result itself.
pub(crate) const RESULT_OVERHEAD_BYTES: u64 = 128;

/// Size of a stored result in bytes, including its overhead, as counted towards
/// [`MAX_STORED_RESULT_BYTES`].
///
/// This size decides which commands a session refuses. So it must be the same in all releases, even
/// if the encoding of results changes.
pub(crate) fn stored_result_charged_bytes(response: &Response) -> u64 {
    RESULT_OVERHEAD_BYTES + result_bytes(response)
}

fn result_bytes(response: &Response) -> u64 {
    match response {
        Response::Written(Ok(stat)) => 1 + stat_bytes(stat),
        Response::Written(Err(_)) => 2,
        Response::Txn(result) => txn_result_bytes(result),
        _ => 0,
    }
}

/// Size of a transaction's result in bytes, as counted towards [`MAX_STORED_RESULT_BYTES`].
pub(crate) fn txn_result_bytes(result: &TxnResult) -> u64 {
    match &result.steps {
        Ok(steps) => 2 + steps.iter().map(step_bytes).sum::<u64>(),
        Err(failure) => 3 + varint_bytes(failure.index.into()),
    }
}

fn step_bytes(step: &StepResult) -> u64 {
    let key_bytes = |path: &str, stat| {
        let length = path.len() as u64;
        1 + varint_bytes(length) + length + stat_bytes(stat)
    };
    match step {
        StepResult::CheckPassed | StepResult::Read(None) => 1,
        StepResult::Read(Some(key_value)) => key_bytes(key_value.path.as_str(), &key_value.stat),
        StepResult::CreatedSequential(path, stat) => key_bytes(path.as_str(), stat),
        StepResult::Written(stat) => 1 + stat_bytes(stat),
    }
}

/// Size of an encoded stat in bytes. Optional numbers with default values are not encoded.
fn stat_bytes(stat: &Stat) -> u64 {
    let required = [
        stat.created.get(),
        stat.modified.get(),
        stat.created_at.as_millis(),
        stat.modified_at.as_millis(),
        stat.version,
    ];
    let children = [stat.children_version, stat.children_changed.get(), stat.children];
    let owner = match stat.owner {
        Owner::None => 0,
        Owner::Session(id) => 1 + varint_bytes(id.get()),
        Owner::Container { .. } => 2,
        Owner::TimeToLive(millis) => 1 + varint_bytes(millis),
    };
    let access = [stat.access.list.into(), stat.access.version.into()];
    1 + total_varint_bytes(&required)
        + if children == [0; 3] { 0 } else { total_varint_bytes(&children) }
        + owner
        + if stat.access == AclRef::default() { 0 } else { total_varint_bytes(&access) }
}

fn total_varint_bytes(numbers: &[u64]) -> u64 {
    numbers.iter().copied().map(varint_bytes).sum()
}

/// Size of a variable-length number in bytes. Each byte holds seven bits.
fn varint_bytes(number: u64) -> u64 {
    u64::from((u64::BITS - (number | 1).leading_zeros()).div_ceil(7))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::api::{CommandError, KeyValue, Path, TxnFailure};
    use crate::store::codec::results;
    use proptest::prelude::*;
    use zabkeeper_core::types::{Revision, SessionId, WallTime};

    fn stat() -> impl Strategy<Value = Stat> {
        let owner = prop_oneof![
            Just(Owner::None),
            (1..=u64::MAX).prop_map(|id| Owner::Session(SessionId::new(id))),
            any::<bool>().prop_map(|used| Owner::Container { used }),
            any::<u64>().prop_map(Owner::TimeToLive),
        ];
        let number = || prop_oneof![Just(0), 0..300u64, any::<u64>()];
        let numbers = [(); 8].map(|()| number());
        let access = (any::<u32>(), any::<u32>());
        (numbers, owner, proptest::option::of(access), any::<bool>()).prop_map(
            |(numbers, owner, access, null)| {
                let [
                    created,
                    modified,
                    created_at,
                    modified_at,
                    version,
                    children_version,
                    children_changed,
                    children,
                ] = numbers;
                let access = access.map(|(list, version)| AclRef { list, version });
                Stat {
                    created: Revision::new(created),
                    modified: Revision::new(modified),
                    created_at: WallTime::from_millis(created_at),
                    modified_at: WallTime::from_millis(modified_at),
                    version,
                    children_version,
                    children_changed: Revision::new(children_changed),
                    children,
                    owner,
                    access: access.unwrap_or_default(),
                    null,
                }
            },
        )
    }

    fn response() -> impl Strategy<Value = Response> {
        let path = || "[a-c]{1,200}".prop_map(|text| Path::parse(&text).unwrap());
        let key_value =
            (path(), stat()).prop_map(|(path, stat)| KeyValue { path, value: None, stat });
        let step = prop_oneof![
            Just(StepResult::CheckPassed),
            proptest::option::of(key_value).prop_map(StepResult::Read),
            stat().prop_map(StepResult::Written),
            (path(), stat()).prop_map(|(path, stat)| StepResult::CreatedSequential(path, stat)),
        ];
        let failure =
            any::<u32>().prop_map(|index| TxnFailure { index, error: CommandError::CheckFailed });
        let steps = prop_oneof![
            4 => prop::collection::vec(step, 0..5).prop_map(Ok),
            1 => failure.prop_map(Err),
        ];
        prop_oneof![
            stat().prop_map(|stat| Response::Written(Ok(stat))),
            Just(Response::Written(Err(CommandError::Exists))),
            (any::<bool>(), steps).prop_map(|(checks_passed, steps)| Response::Txn(TxnResult {
                checks_passed,
                steps
            })),
        ]
    }

    proptest! {
        #[test]
        fn result_bytes_match_encoded_length_of_first_format(response in response()) {
            let encoded = results::encode(&response).unwrap();
            prop_assert_eq!(result_bytes(&response), encoded.len() as u64);
        }
    }
}
