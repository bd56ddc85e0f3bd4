//! Converts transactions and their results between the core's types and the wire types.

use crate::client::command_error::{command_error_from_wire, command_error_to_wire};
use crate::convert::{decode_repeated, payload_from_wire, payload_to_wire, unknown_variant};
use crate::error::DecodeError;
use crate::wire;
use zabkeeper_core::types::Revision;
use zabkeeper_tree::api::{
    Check, CreateMode, ExpectedState, KeyValue, ParentPolicy, Path, Step, StepResult, Txn,
    TxnFailure, TxnResult,
};

fn path_to_wire(path: &Path) -> String {
    path.as_str().to_owned()
}

impl From<&Txn> for wire::Txn {
    fn from(txn: &Txn) -> Self {
        Self {
            checks: txn.checks.iter().map(wire::Check::from).collect(),
            then: txn.then.iter().map(wire::Step::from).collect(),
            otherwise: txn.otherwise.iter().map(wire::Step::from).collect(),
        }
    }
}

impl TryFrom<wire::Txn> for Txn {
    type Error = DecodeError;

    fn try_from(wire: wire::Txn) -> Result<Self, DecodeError> {
        Ok(Self {
            checks: decode_repeated(wire.checks)?,
            then: decode_repeated(wire.then)?,
            otherwise: decode_repeated(wire.otherwise)?,
        })
    }
}

impl From<&Check> for wire::Check {
    fn from(check: &Check) -> Self {
        use wire::check::Expected as Wire;
        let expected = match &check.expected {
            ExpectedState::Absent => Wire::Absent(wire::Empty {}),
            ExpectedState::Present => Wire::Present(wire::Empty {}),
            ExpectedState::Version(version) => Wire::Version(*version),
            ExpectedState::Revision(revision) => Wire::Revision(revision.get()),
            ExpectedState::Value(value) => Wire::Value(payload_to_wire(value)),
            ExpectedState::Children(children) => Wire::Children(*children),
        };
        Self { path: path_to_wire(&check.path), expected: Some(expected) }
    }
}

impl TryFrom<wire::Check> for Check {
    type Error = DecodeError;

    fn try_from(wire: wire::Check) -> Result<Self, DecodeError> {
        use wire::check::Expected as Wire;
        let expected = match wire.expected.ok_or(DecodeError::Missing("check.expected"))? {
            Wire::Absent(wire::Empty {}) => ExpectedState::Absent,
            Wire::Present(wire::Empty {}) => ExpectedState::Present,
            Wire::Version(version) => ExpectedState::Version(version),
            Wire::Revision(revision) => ExpectedState::Revision(Revision::new(revision)),
            Wire::Value(value) => ExpectedState::Value(payload_from_wire(&value)),
            Wire::Children(children) => ExpectedState::Children(children),
        };
        Ok(Self { path: Path::parse(&wire.path)?, expected })
    }
}

impl From<&Step> for wire::Step {
    #[deny(clippy::wildcard_enum_match_arm)]
    fn from(step: &Step) -> Self {
        use wire::step::Step as Wire;
        let put_to_wire = |path, value, parents: &ParentPolicy, mode: CreateMode| wire::Put {
            path: path_to_wire(path),
            value: payload_to_wire(value),
            needs_parents: *parents == ParentPolicy::Need,
            lasts: create_mode_to_wire(mode),
        };
        let step = match step {
            Step::Check(check) => Wire::Check(check.into()),
            Step::Get(path) => Wire::Get(wire::Get { path: path_to_wire(path) }),
            Step::Add { path, value, parents, mode } => {
                Wire::Add(put_to_wire(path, value, parents, *mode))
            }
            Step::AddSequential { parent, prefix, value, parents, mode } => {
                Wire::Next(wire::PutNext {
                    put: Some(put_to_wire(parent, value, parents, *mode)),
                    prefix: prefix.clone(),
                })
            }
            Step::Set { path, value, parents } => {
                Wire::Set(put_to_wire(path, value, parents, CreateMode::Persistent))
            }
            Step::Delete { path, recursive } => {
                Wire::Delete(wire::Delete { path: path_to_wire(path), recursive: *recursive })
            }
            Step::CheckNoAcl(path) => Wire::CheckNoAcl(path_to_wire(path)),
            _ => unknown_variant(),
        };
        Self { step: Some(step) }
    }
}

impl TryFrom<wire::Step> for Step {
    type Error = DecodeError;

    fn try_from(wire: wire::Step) -> Result<Self, DecodeError> {
        use wire::step::Step as Wire;
        let put = |put: wire::Put| {
            let parents = if put.needs_parents { ParentPolicy::Need } else { ParentPolicy::Make };
            let path = Path::parse(&put.path)?;
            Ok::<_, DecodeError>((
                path,
                payload_from_wire(&put.value),
                parents,
                create_mode_from_wire(put.lasts)?,
            ))
        };
        Ok(match wire.step.ok_or(DecodeError::Missing("step"))? {
            Wire::Check(check) => Self::Check(check.try_into()?),
            Wire::CheckNoAcl(path) => Self::CheckNoAcl(Path::parse(&path)?),
            Wire::Get(get) => Self::Get(Path::parse(&get.path)?),
            Wire::Add(add) => {
                let (path, value, parents, mode) = put(add)?;
                Self::Add { path, value, parents, mode }
            }
            Wire::Next(next) => {
                let (parent, value, parents, mode) =
                    put(next.put.ok_or(DecodeError::Missing("next.put"))?)?;
                if next.prefix.contains(['/', '\0']) {
                    return Err(DecodeError::Invalid("next.prefix"));
                }
                Self::AddSequential { parent, prefix: next.prefix, value, parents, mode }
            }
            Wire::Set(set) => {
                let (path, value, parents, mode) = put(set)?;
                if mode != CreateMode::Persistent {
                    return Err(DecodeError::Invalid("set.lasts"));
                }
                Self::Set { path, value, parents }
            }
            Wire::Delete(delete) => {
                Self::Delete { path: Path::parse(&delete.path)?, recursive: delete.recursive }
            }
        })
    }
}

#[deny(clippy::wildcard_enum_match_arm)]
fn create_mode_to_wire(mode: CreateMode) -> Option<wire::Lasts> {
    use wire::lasts::Lasts as Wire;
    let mode = match mode {
        CreateMode::Persistent => return None,
        CreateMode::Ephemeral => Wire::Session(wire::Empty {}),
        CreateMode::Container => Wire::Container(wire::Empty {}),
        CreateMode::TtlMillis(millis) => Wire::TimeToLiveMs(millis),
        _ => unknown_variant(),
    };
    Some(wire::Lasts { lasts: Some(mode) })
}

fn create_mode_from_wire(wire: Option<wire::Lasts>) -> Result<CreateMode, DecodeError> {
    use wire::lasts::Lasts as Wire;
    let Some(wire) = wire else { return Ok(CreateMode::Persistent) };
    Ok(match wire.lasts.ok_or(DecodeError::Missing("lasts"))? {
        Wire::Session(wire::Empty {}) => CreateMode::Ephemeral,
        Wire::Container(wire::Empty {}) => CreateMode::Container,
        Wire::TimeToLiveMs(millis) => CreateMode::TtlMillis(millis),
    })
}

/// Converts the result of a transaction to its protobuf form. `revision` is the revision at which
/// the transaction was executed.
pub(crate) fn txn_result_to_wire(revision: Revision, txn_result: &TxnResult) -> wire::Transacted {
    use wire::transacted::End as Wire;
    let outcome = match &txn_result.steps {
        Ok(steps) => {
            Wire::Done(wire::Done { steps: steps.iter().map(wire::Stepped::from).collect() })
        }
        Err(failed) => Wire::Failed(wire::Failed {
            index: failed.index,
            why: command_error_to_wire(failed.error),
        }),
    };
    wire::Transacted {
        revision: revision.get(),
        held: txn_result.checks_passed,
        end: Some(outcome),
    }
}

impl TryFrom<wire::Transacted> for TxnResult {
    type Error = DecodeError;

    fn try_from(wire: wire::Transacted) -> Result<Self, DecodeError> {
        use wire::transacted::End as Wire;
        let steps = match wire.end.ok_or(DecodeError::Missing("transacted.end"))? {
            Wire::Done(done) => Ok(decode_repeated(done.steps)?),
            Wire::Failed(failed) => {
                Err(TxnFailure { index: failed.index, error: command_error_from_wire(failed.why)? })
            }
        };
        Ok(Self { checks_passed: wire.held, steps })
    }
}

impl From<&StepResult> for wire::Stepped {
    #[deny(clippy::wildcard_enum_match_arm)]
    fn from(step_result: &StepResult) -> Self {
        use wire::stepped::Stepped as Wire;
        let step_result = match step_result {
            StepResult::CheckPassed => Wire::Held(wire::Empty {}),
            StepResult::Read(key_value) => match key_value {
                None => Wire::NoNode(wire::Empty {}),
                Some(key_value) => Wire::Node(key_value.into()),
            },
            StepResult::Written(stat) => Wire::Written((*stat).into()),
            StepResult::CreatedSequential(path, stat) => Wire::Named(wire::Node {
                path: path_to_wire(path),
                value: None,
                stat: Some((*stat).into()),
            }),
            _ => unknown_variant(),
        };
        Self { stepped: Some(step_result) }
    }
}

impl TryFrom<wire::Stepped> for StepResult {
    type Error = DecodeError;

    fn try_from(wire: wire::Stepped) -> Result<Self, DecodeError> {
        use wire::stepped::Stepped as Wire;
        Ok(match wire.stepped.ok_or(DecodeError::Missing("stepped"))? {
            Wire::Held(wire::Empty {}) => Self::CheckPassed,
            Wire::NoNode(wire::Empty {}) => Self::Read(None),
            Wire::Node(node) => Self::Read(Some(node.try_into()?)),
            Wire::Written(stat) => Self::Written(stat.try_into()?),
            Wire::Named(node) => {
                let KeyValue { path, stat, .. } = node.try_into()?;
                Self::CreatedSequential(path, stat)
            }
        })
    }
}
