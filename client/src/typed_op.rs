//! Operations that convert their answers to specific result types. The blocking and the async
//! clients share them.

use super::{CasResult, ClientError, Completion, Listing, Read, Written};
use zabkeeper_core::store::{
    Answer, Command, CreateMode, ExpectedState, KeyValue, Op, Page, ParentPolicy, Path, Query,
    SessionInfo, Step, StepResult, Txn, TxnResult,
};
use zabkeeper_core::types::{Payload, ReadLevel, Revision, SessionId};
use zabkeeper_core::zab::Status;

/// An operation whose result has the type `T`.
pub(super) struct TypedOp<T> {
    pub(super) op: Op,
    pub(super) decode: fn(Completion) -> Result<T, ClientError>,
}

impl TypedOp<Read<KeyValue>> {
    pub(super) fn get(path: &Path, level: ReadLevel) -> Self {
        let query = Query::Get { path: path.clone() };
        let decode = |response| match response {
            Completion { revision, answer: Answer::Node(answer) } => Ok(Read { revision, answer }),
            _ => Err(wrong_answer_type_error()),
        };
        Self { op: Op::Read { query, level }, decode }
    }
}

impl TypedOp<Read<Page>> {
    pub(super) fn list(listing: &Listing, level: ReadLevel) -> Self {
        let Listing { path, recursive, after, limit, values } = listing.clone();
        let query = Query::List { path, recursive, after, limit, values };
        let decode = |response| match response {
            Completion { revision, answer: Answer::List(answer) } => Ok(Read { revision, answer }),
            _ => Err(wrong_answer_type_error()),
        };
        Self { op: Op::Read { query, level }, decode }
    }
}

impl TypedOp<Status> {
    pub(super) fn status() -> Self {
        let decode = |response: Completion| match response.answer {
            Answer::Status(status) => Ok(*status),
            _ => Err(wrong_answer_type_error()),
        };
        Self { op: Op::Status, decode }
    }
}

impl TypedOp<(Vec<SessionInfo>, bool)> {
    pub(super) fn sessions(after: Option<SessionId>) -> Self {
        let query = Query::Sessions { after, limit: u32::MAX };
        let decode = |response: Completion| match response.answer {
            Answer::Sessions { sessions, more } => Ok((sessions, more)),
            _ => Err(wrong_answer_type_error()),
        };
        Self { op: Op::Read { query, level: ReadLevel::Linearizable }, decode }
    }
}

impl TypedOp<Written> {
    pub(super) fn write(command: Command) -> Self {
        let decode = |response| match response {
            Completion { revision, answer: Answer::Written(outcome) } => match outcome {
                Ok(stat) => Ok(Written { revision, stat }),
                Err(reason) => Err(ClientError::Rejected(reason)),
            },
            Completion { answer: Answer::Session(Err(reason)), .. } => {
                Err(ClientError::Session(reason))
            }
            // An answer of any other type is invalid, but the write may have been executed.
            _ => Err(ClientError::Unknown),
        };
        Self { op: Op::Write(command), decode }
    }

    pub(super) fn create(path: &Path, value: Payload, mode: CreateMode) -> Self {
        let (path, parents) = (path.clone(), ParentPolicy::Make);
        let decode = |response| match decode_last_step(response)? {
            (revision, StepResult::Written(stat)) => Ok(Written { revision, stat }),
            _ => Err(ClientError::Unknown),
        };
        Self { op: single_step_txn(Step::Add { path, value, parents, lasts: mode }), decode }
    }
}

impl TypedOp<(Path, Written)> {
    pub(super) fn create_sequential(
        parent: &Path,
        prefix: &str,
        value: Payload,
        mode: CreateMode,
    ) -> Self {
        let (parent, prefix, parents) = (parent.clone(), prefix.to_owned(), ParentPolicy::Make);
        let decode = |response| match decode_last_step(response)? {
            (revision, StepResult::Named(path, stat)) => Ok((path, Written { revision, stat })),
            _ => Err(ClientError::Unknown),
        };
        Self {
            op: single_step_txn(Step::Next { above: parent, prefix, value, parents, lasts: mode }),
            decode,
        }
    }
}

impl TypedOp<CasResult> {
    pub(super) fn compare_and_swap(path: Path, expected: ExpectedState, change: Step) -> Self {
        let decode = |response| match decode_last_step(response)? {
            (revision, StepResult::Written(stat)) => {
                Ok(CasResult::Done(Written { revision, stat }))
            }
            // The original answer was lost, and the ensemble has sent its stored copy, which lacks
            // the value. So the caller must read the key.
            (_, StepResult::Got(Some(KeyValue { value: None, .. }))) => Err(ClientError::Unknown),
            (revision, StepResult::Got(answer)) => {
                Ok(CasResult::Differs(Read { revision, answer }))
            }
            _ => Err(ClientError::Unknown),
        };
        Self {
            op: Op::Write(Command::Transact(Txn::compare_or_get(path, expected, change))),
            decode,
        }
    }
}

impl TypedOp<(Revision, TxnResult)> {
    pub(super) fn transact(txn: Txn) -> Self {
        let decode = |response| {
            let (revision, txn_result) = decode_txn_result(response)?;
            // If the original answer was lost, the ensemble sends a stored copy, which lacks the
            // values.
            let lacks_value = |step: &StepResult| matches!(step, StepResult::Got(Some(key_value)) if key_value.value.is_none());
            match txn_result.steps.iter().flatten().any(lacks_value) {
                true => Err(ClientError::Unknown),
                false => Ok((revision, txn_result)),
            }
        };
        Self { op: Op::Write(Command::Transact(txn)), decode }
    }
}

/// A transaction with one step.
fn single_step_txn(step: Step) -> Op {
    Op::Write(Command::Transact(Txn { then: vec![step], ..Txn::default() }))
}

pub(super) fn decode_txn_result(
    response: Completion,
) -> Result<(Revision, TxnResult), ClientError> {
    match response {
        Completion { revision, answer: Answer::Transacted(txn_result) } => {
            Ok((revision, txn_result))
        }
        Completion { answer: Answer::Session(Err(reason)), .. } => {
            Err(ClientError::Session(reason))
        }
        // An answer of any other type is invalid, but the transaction may have been executed.
        _ => Err(ClientError::Unknown),
    }
}

/// The result of the last step of a transaction.
fn decode_last_step(response: Completion) -> Result<(Revision, StepResult), ClientError> {
    let (revision, txn_result) = decode_txn_result(response)?;
    match txn_result.steps {
        Ok(mut steps) => steps.pop().map(|step| (revision, step)).ok_or(ClientError::Unknown),
        Err(failure) => Err(ClientError::Rejected(failure.why)),
    }
}

/// The error for a read whose answer has the wrong type.
fn wrong_answer_type_error() -> ClientError {
    ClientError::Invalid("the answer does not belong to the question".to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_write_with_an_answer_of_the_wrong_type_may_have_been_executed() {
        let path = Path::parse("a").unwrap();
        let answers = [
            Answer::Node(None),
            Answer::Transacted(TxnResult { held: true, steps: Ok(Vec::new()) }),
            Answer::Transacted(TxnResult { held: true, steps: Ok(vec![StepResult::Got(None)]) }),
        ];
        for answer in answers {
            let response = || Completion { revision: Revision::new(7), answer: answer.clone() };
            let mode = CreateMode::default();
            let created = TypedOp::create(&path, Payload::from(b"v".as_slice()), mode);
            assert_eq!((created.decode)(response()), Err(ClientError::Unknown), "{answer:?}");
            let sequential =
                TypedOp::create_sequential(&path, "n", Payload::from(b"v".as_slice()), mode);
            assert_eq!((sequential.decode)(response()), Err(ClientError::Unknown), "{answer:?}");
        }
    }
}
