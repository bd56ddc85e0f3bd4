//! Operations that convert their responses to specific result types. The blocking and the async
//! clients share them.

use crate::error::ClientError;
use crate::results::{CasResult, Completion, Read, Written};
use zabkeeper_core::types::{Payload, ReadLevel, Revision, SessionId};
use zabkeeper_core::zab::Status;
use zabkeeper_tree::api::{
    Command, CreateMode, ExpectedState, KeyValue, Op, Page, ParentPolicy, Path, Query, Response,
    SessionInfo, Step, StepResult, Txn, TxnResult,
};

/// The parameters of a listing.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Listing {
    /// The key whose children or descendants are listed.
    pub path: Path,
    /// True to list all descendants of the key, not only its children.
    pub recursive: bool,
    /// Lists only keys after this one. To continue a listing, use the last key of the previous
    /// page.
    pub after: Option<Path>,
    /// Maximum number of keys. A page can contain fewer, even if there are more keys.
    pub limit: u32,
    /// True to include the values of the keys.
    pub values: bool,
}

impl Listing {
    /// The children of a key, without their values.
    pub fn below(path: Path) -> Self {
        Self { path, recursive: false, after: None, limit: u32::MAX, values: false }
    }
}

/// An operation whose result has the type `T`.
pub(crate) struct TypedOp<T> {
    pub(crate) op: Op,
    pub(crate) decode: fn(Completion) -> Result<T, ClientError>,
}

impl TypedOp<Read<KeyValue>> {
    pub(crate) fn get(path: &Path, level: ReadLevel) -> Self {
        let query = Query::Get { path: path.clone() };
        let decode = |completion| match completion {
            Completion { revision, response: Response::KeyValue(answer) } => {
                Ok(Read { revision, answer })
            }
            Completion { response: Response::PermissionDenied, .. } => {
                Err(ClientError::PermissionDenied)
            }
            _ => Err(wrong_response_type_error()),
        };
        Self { op: Op::Read { query, level }, decode }
    }
}

impl TypedOp<Read<Page>> {
    pub(crate) fn list(listing: &Listing, level: ReadLevel) -> Self {
        let Listing { path, recursive, after, limit, values } = listing.clone();
        Self::page(Query::List { path, recursive, after, limit, with_values: values }, level)
    }

    pub(crate) fn partial_list(listing: &Listing, level: ReadLevel) -> Self {
        let Listing { path, recursive, after, limit, values } = listing.clone();
        Self::page(Query::PartialList { path, recursive, after, limit, with_values: values }, level)
    }

    pub(crate) fn session_keys(session: SessionId, after: Option<Path>) -> Self {
        let query = Query::SessionKeys { session, path: Path::root(), after, limit: u32::MAX };
        Self::page(query, ReadLevel::Linearizable)
    }

    fn page(query: Query, level: ReadLevel) -> Self {
        let decode = |completion| match completion {
            Completion { revision, response: Response::List(answer) } => {
                Ok(Read { revision, answer })
            }
            Completion { response: Response::PermissionDenied, .. } => {
                Err(ClientError::PermissionDenied)
            }
            _ => Err(wrong_response_type_error()),
        };
        Self { op: Op::Read { query, level }, decode }
    }
}

impl TypedOp<Status> {
    pub(crate) fn status() -> Self {
        let decode = |completion: Completion| match completion.response {
            Response::Status(status) => Ok(*status),
            _ => Err(wrong_response_type_error()),
        };
        Self { op: Op::Status, decode }
    }
}

impl TypedOp<(Vec<SessionInfo>, bool)> {
    pub(crate) fn sessions(after: Option<SessionId>) -> Self {
        let query = Query::Sessions { after, limit: u32::MAX };
        let decode = |completion: Completion| match completion.response {
            Response::Sessions { sessions, has_more } => Ok((sessions, has_more)),
            Response::PermissionDenied => Err(ClientError::PermissionDenied),
            _ => Err(wrong_response_type_error()),
        };
        Self { op: Op::Read { query, level: ReadLevel::Linearizable }, decode }
    }
}

impl TypedOp<Written> {
    pub(crate) fn write(command: Command) -> Self {
        let decode = |completion| match completion {
            Completion { revision, response: Response::Written(result) } => match result {
                Ok(stat) => Ok(Written { revision, stat }),
                Err(error) => Err(error.into()),
            },
            Completion { response: Response::Session(Err(reason)), .. } => {
                Err(ClientError::Session(reason))
            }
            Completion { response: Response::PermissionDenied, .. } => {
                Err(ClientError::PermissionDenied)
            }
            // A response of any other type is invalid, but the write may have been executed.
            _ => Err(ClientError::Unknown),
        };
        Self { op: Op::Write(command), decode }
    }

    pub(crate) fn create(path: &Path, value: Payload, mode: CreateMode) -> Self {
        let step = Step::Add { path: path.clone(), value, parents: ParentPolicy::Make, mode };
        let decode = |completion| match decode_last_step(completion)? {
            (revision, StepResult::Written(stat)) => Ok(Written { revision, stat }),
            _ => Err(ClientError::Unknown),
        };
        Self { op: single_step_txn(step), decode }
    }
}

impl TypedOp<(Path, Written)> {
    pub(crate) fn create_sequential(
        parent: &Path,
        prefix: &str,
        value: Payload,
        mode: CreateMode,
    ) -> Self {
        let step = Step::AddSequential {
            parent: parent.clone(),
            prefix: prefix.to_owned(),
            value,
            parents: ParentPolicy::Make,
            mode,
        };
        let decode = |completion| match decode_last_step(completion)? {
            (revision, StepResult::CreatedSequential(path, stat)) => {
                Ok((path, Written { revision, stat }))
            }
            _ => Err(ClientError::Unknown),
        };
        Self { op: single_step_txn(step), decode }
    }
}

impl TypedOp<CasResult> {
    pub(crate) fn compare_and_swap(path: Path, expected: ExpectedState, change: Step) -> Self {
        let decode = |completion| match decode_last_step(completion)? {
            (revision, StepResult::Written(stat)) => {
                Ok(CasResult::Done(Written { revision, stat }))
            }
            // The original response was lost, and the ensemble has sent its stored copy, which
            // lacks the value. So the caller must read the key.
            (_, StepResult::Read(Some(KeyValue { value: None, .. }))) => Err(ClientError::Unknown),
            (revision, StepResult::Read(answer)) => {
                Ok(CasResult::Differs(Read { revision, answer }))
            }
            _ => Err(ClientError::Unknown),
        };
        Self { op: Op::Write(Command::Txn(Txn::compare_or_get(path, expected, change))), decode }
    }
}

impl TypedOp<(Revision, TxnResult)> {
    pub(crate) fn transact(txn: Txn) -> Self {
        Self { op: Op::Write(Command::Txn(txn)), decode: complete_txn_result }
    }
}

/// The result of a transaction, with the values of all keys that it has read.
pub(crate) fn complete_txn_result(
    completion: Completion,
) -> Result<(Revision, TxnResult), ClientError> {
    let (revision, txn_result) = decode_txn_result(completion)?;
    // If the original response was lost, the ensemble sends a stored copy, which lacks the values.
    let lacks_value =
        |step: &StepResult| matches!(step, StepResult::Read(Some(KeyValue { value: None, .. })));
    if txn_result.steps.iter().flatten().any(lacks_value) {
        return Err(ClientError::Unknown);
    }
    Ok((revision, txn_result))
}

fn single_step_txn(step: Step) -> Op {
    Op::Write(Command::Txn(Txn { then: vec![step], ..Txn::default() }))
}

pub(crate) fn decode_txn_result(
    completion: Completion,
) -> Result<(Revision, TxnResult), ClientError> {
    match completion {
        Completion { revision, response: Response::Txn(txn_result) } => Ok((revision, txn_result)),
        Completion { response: Response::Session(Err(reason)), .. } => {
            Err(ClientError::Session(reason))
        }
        Completion { response: Response::PermissionDenied, .. } => {
            Err(ClientError::PermissionDenied)
        }
        // A response of any other type is invalid, but the transaction may have been executed.
        _ => Err(ClientError::Unknown),
    }
}

/// The result of the last step of a transaction.
fn decode_last_step(completion: Completion) -> Result<(Revision, StepResult), ClientError> {
    let (revision, txn_result) = decode_txn_result(completion)?;
    Ok((revision, last_step_result(txn_result)?))
}

pub(super) fn last_step_result(txn_result: TxnResult) -> Result<StepResult, ClientError> {
    match txn_result.steps {
        Ok(mut steps) => steps.pop().ok_or(ClientError::Unknown),
        Err(failure) => Err(failure.error.into()),
    }
}

/// The error for a read whose response has the wrong type.
pub(super) fn wrong_response_type_error() -> ClientError {
    ClientError::Invalid("the answer does not belong to the question".to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn wrong_response_type_makes_write_outcome_unknown() {
        let path = Path::parse("a").unwrap();
        let responses = [
            Response::KeyValue(None),
            Response::Txn(TxnResult { checks_passed: true, steps: Ok(Vec::new()) }),
            Response::Txn(TxnResult {
                checks_passed: true,
                steps: Ok(vec![StepResult::Read(None)]),
            }),
        ];
        for response in responses {
            let completion =
                || Completion { revision: Revision::new(7), response: response.clone() };
            let mode = CreateMode::default();
            let created = TypedOp::create(&path, Payload::from(b"v".as_slice()), mode);
            assert_eq!((created.decode)(completion()), Err(ClientError::Unknown), "{response:?}");
            let sequential =
                TypedOp::create_sequential(&path, "n", Payload::from(b"v".as_slice()), mode);
            assert_eq!(
                (sequential.decode)(completion()),
                Err(ClientError::Unknown),
                "{response:?}"
            );
        }
    }
}
