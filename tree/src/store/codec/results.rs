//! Encoding of command results that are stored for sessions. Values that a transaction has read are
//! not stored. So a client that repeats the transaction gets the result without these values.

use super::primitives::{DecodeError, Reader, put_bytes, put_varint, read_flag, read_path};
use crate::api::{
    AccessError, AccessResponse, CommandError, KeyValue, Path, Response, Stat, StepResult,
    TxnFailure, TxnResult,
};

use super::stat::{put_stat, read_stat};
use alloc::boxed::Box;
use alloc::vec::Vec;

const TAG_WRITE_OK: u8 = 1;
const TAG_WRITE_FAILED: u8 = 2;
const TAG_TXN_OK: u8 = 3;
const TAG_TXN_FAILED: u8 = 4;
const TAG_ACCESS_CHANGED: u8 = 5;
const TAG_ACCESS_FAILED: u8 = 6;
const TAG_PERMISSION_DENIED: u8 = 7;

/// The errors of commands on users and roles. The index of each is stored, so new ones go last.
const ACCESS_ERRORS: [AccessError; 14] = [
    AccessError::UserExists,
    AccessError::UserNotFound,
    AccessError::RoleExists,
    AccessError::RoleNotFound,
    AccessError::RoleInUse,
    AccessError::RoleNotGranted,
    AccessError::GrantNotFound,
    AccessError::TokenNotFound,
    AccessError::TooManyTokens,
    AccessError::CredentialInUse,
    AccessError::ReservedName,
    AccessError::AdminOnPrefix,
    AccessError::TooLarge,
    AccessError::CertificateRequired,
];

const STEP_CHECK_PASSED: u8 = 1;
const STEP_KEY_ABSENT: u8 = 2;
const STEP_KEY_READ: u8 = 3;
const STEP_KEY_WRITTEN: u8 = 4;
const STEP_SEQUENTIAL_KEY: u8 = 5;

/// Encodes the result of a command on keys, users or roles. Returns `None` for all other
/// responses, since they are never stored.
pub(crate) fn encode(response: &Response) -> Option<Vec<u8>> {
    let mut out = Vec::new();
    match response {
        Response::Written(Ok(stat)) => {
            out.push(TAG_WRITE_OK);
            put_stat(&mut out, stat);
        }
        Response::Written(Err(error)) => out.extend([TAG_WRITE_FAILED, error.code()]),
        Response::Txn(TxnResult { checks_passed, steps: Ok(steps) }) => {
            out.extend([TAG_TXN_OK, u8::from(*checks_passed)]);
            steps.iter().for_each(|step| put_step(&mut out, step));
        }
        Response::Txn(TxnResult { checks_passed, steps: Err(failure) }) => {
            out.extend([TAG_TXN_FAILED, u8::from(*checks_passed), failure.error.code()]);
            put_varint(&mut out, failure.index.into());
        }
        Response::Access(response) => match &**response {
            AccessResponse::Changed => out.push(TAG_ACCESS_CHANGED),
            AccessResponse::Failed(error) => {
                let code = ACCESS_ERRORS.iter().position(|known| known == error)?;
                out.extend([TAG_ACCESS_FAILED, code as u8]);
            }
            _ => return None,
        },
        Response::PermissionDenied => out.push(TAG_PERMISSION_DENIED),
        _ => return None,
    }
    Some(out)
}

fn put_step(out: &mut Vec<u8>, step: &StepResult) {
    let mut put_key = |kind, path: &Path, stat| {
        out.push(kind);
        put_bytes(out, path.as_str().as_bytes());
        put_stat(out, stat);
    };
    match step {
        StepResult::CheckPassed => out.push(STEP_CHECK_PASSED),
        StepResult::Read(None) => out.push(STEP_KEY_ABSENT),
        StepResult::Read(Some(key_value)) => {
            put_key(STEP_KEY_READ, &key_value.path, &key_value.stat)
        }
        StepResult::CreatedSequential(path, stat) => put_key(STEP_SEQUENTIAL_KEY, path, stat),
        StepResult::Written(stat) => {
            out.push(STEP_KEY_WRITTEN);
            put_stat(out, stat);
        }
    }
}

/// Decodes a result that [`encode`] has encoded.
pub(crate) fn decode(bytes: &[u8]) -> Result<Response, DecodeError> {
    let mut reader = Reader(bytes);
    let reader = &mut reader;
    let response = match reader.byte()? {
        TAG_WRITE_OK => Response::Written(Ok(read_stat(reader)?)),
        TAG_WRITE_FAILED => Response::Written(Err(read_error(reader)?)),
        TAG_TXN_OK => {
            let checks_passed = read_flag(reader)?;
            let mut steps = Vec::new();
            while !reader.0.is_empty() {
                steps.push(read_step(reader)?);
            }
            Response::Txn(TxnResult { checks_passed, steps: Ok(steps) })
        }
        TAG_TXN_FAILED => {
            let checks_passed = read_flag(reader)?;
            let error = read_error(reader)?;
            let index = u32::try_from(reader.varint()?).map_err(|_| DecodeError::Number)?;
            Response::Txn(TxnResult { checks_passed, steps: Err(TxnFailure { index, error }) })
        }
        TAG_ACCESS_CHANGED => Response::Access(Box::new(AccessResponse::Changed)),
        TAG_ACCESS_FAILED => {
            let code = reader.byte()?;
            let error = ACCESS_ERRORS.get(usize::from(code)).ok_or(DecodeError::Kind(code))?;
            Response::Access(Box::new(AccessResponse::Failed(*error)))
        }
        TAG_PERMISSION_DENIED => Response::PermissionDenied,
        kind => return Err(DecodeError::Kind(kind)),
    };
    reader.expect_end().map(|()| response)
}

fn read_step(reader: &mut Reader<'_>) -> Result<StepResult, DecodeError> {
    let read_key = |reader: &mut Reader<'_>| -> Result<(Path, Stat), DecodeError> {
        let path = Path::parse(read_path(reader)?).map_err(DecodeError::Path)?;
        Ok((path, read_stat(reader)?))
    };
    Ok(match reader.byte()? {
        STEP_CHECK_PASSED => StepResult::CheckPassed,
        STEP_KEY_ABSENT => StepResult::Read(None),
        STEP_KEY_READ => {
            let (path, stat) = read_key(reader)?;
            StepResult::Read(Some(KeyValue { path, value: None, stat }))
        }
        STEP_KEY_WRITTEN => StepResult::Written(read_stat(reader)?),
        STEP_SEQUENTIAL_KEY => {
            let (path, stat) = read_key(reader)?;
            StepResult::CreatedSequential(path, stat)
        }
        kind => return Err(DecodeError::Kind(kind)),
    })
}

fn read_error(reader: &mut Reader<'_>) -> Result<CommandError, DecodeError> {
    let code = reader.byte()?;
    CommandError::from_code(code).ok_or(DecodeError::Kind(code))
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use zabkeeper_core::types::{Revision, WallTime};

    fn stat() -> Stat {
        Stat {
            created: Revision::new(7),
            modified: Revision::new(300),
            modified_at: WallTime::from_millis(9),
            version: 2,
            ..Stat::default()
        }
    }

    #[test]
    fn stored_results_round_trip_without_read_values() {
        let read_result = |value: Option<&[u8]>| {
            let value = value.map(Into::into);
            StepResult::Read(Some(KeyValue {
                path: Path::parse("a/b").unwrap(),
                value,
                stat: stat(),
            }))
        };
        let txn_response = |read_result| {
            let created = StepResult::CreatedSequential(Path::parse("a/b-1").unwrap(), stat());
            let steps = alloc::vec![
                StepResult::CheckPassed,
                read_result,
                StepResult::Written(stat()),
                created
            ];
            Response::Txn(TxnResult { checks_passed: true, steps: Ok(steps) })
        };
        let failure = TxnFailure { index: 3, error: CommandError::CheckFailed };
        for (original, decoded) in [
            (txn_response(read_result(Some(b"value"))), txn_response(read_result(None))),
            (txn_response(StepResult::Read(None)), txn_response(StepResult::Read(None))),
            (Response::Written(Ok(stat())), Response::Written(Ok(stat()))),
            (
                Response::Written(Err(CommandError::RootNotDeletable)),
                Response::Written(Err(CommandError::RootNotDeletable)),
            ),
            (
                Response::Txn(TxnResult { checks_passed: false, steps: Err(failure.clone()) }),
                Response::Txn(TxnResult { checks_passed: false, steps: Err(failure) }),
            ),
        ] {
            assert_eq!(decode(&encode(&original).unwrap()), Ok(decoded));
        }
        assert_eq!(encode(&Response::KeyValue(None)), None);
    }

    proptest! {
        #[test]
        fn decode_accepts_only_canonical_results(
            bytes in prop::collection::vec(0..8u8, 0..24),
        ) {
            if let Ok(response) = decode(&bytes) {
                prop_assert_eq!(encode(&response), Some(bytes));
            }
        }
    }
}
