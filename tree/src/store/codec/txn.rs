//! Encoding of transactions in the log.
//!
//! A transaction can have thousands of elements, and every replica validates and executes it. So
//! replicas work on the encoded form, and decode one element at a time without copying its path.

use super::primitives::{
    DecodeError, PathDecoder, Reader, put_bytes, put_varint, read_flag, read_text, read_value,
};
use crate::api::{Check, CreateMode, ExpectedState, ParentPolicy, Path, PathError, Step, Txn};

use alloc::vec::Vec;

const EXPECT_ABSENT: u8 = 1;
const EXPECT_PRESENT: u8 = 2;
const EXPECT_VERSION: u8 = 3;
const EXPECT_REVISION: u8 = 4;
const EXPECT_VALUE: u8 = 5;
const EXPECT_CHILDREN: u8 = 6;

const STEP_CHECK: u8 = 1;
const STEP_GET: u8 = 2;
const STEP_ADD: u8 = 3;
const STEP_ADD_REQUIRE_PARENT: u8 = 4;
const STEP_SET: u8 = 5;
const STEP_SET_REQUIRE_PARENT: u8 = 6;
const STEP_DELETE: u8 = 7;
const STEP_DELETE_RECURSIVE: u8 = 8;
/// Code of an encoded [`Step::Add`] whose key has a limited lifetime. A separate byte specifies
/// whether the step creates missing parents.
const STEP_ADD_WITH_MODE: u8 = 9;
const STEP_ADD_SEQUENTIAL: u8 = 10;
const STEP_CHECK_NO_ACL: u8 = 11;

const MODE_EPHEMERAL: u8 = 1;
const MODE_CONTAINER: u8 = 2;
const MODE_TTL: u8 = 3;

/// An encoded transaction that is known to be valid.
pub(crate) struct TxnRef<'a> {
    checks: EncodedList<'a>,
    then_steps: EncodedList<'a>,
    else_steps: EncodedList<'a>,
}

/// Encoded checks or steps.
#[derive(Clone, Copy)]
struct EncodedList<'a> {
    count: u64,
    bytes: &'a [u8],
}

/// What a [`Step`] does with its path.
pub(crate) enum StepOp<'a> {
    Check(ExpectedState),
    CheckNoAcl,
    Get,
    Add { value: &'a [u8], parents: ParentPolicy, mode: CreateMode },
    AddSequential { prefix: &'a str, value: &'a [u8], parents: ParentPolicy, mode: CreateMode },
    Set { value: &'a [u8], parents: ParentPolicy },
    Delete { recursive: bool },
}

type ReadElement<'a, T> = fn(&mut Reader<'a>, PathDecoder) -> Result<(&'a str, T), DecodeError>;

impl<'a> TxnRef<'a> {
    /// Validates the transaction at the front of `reader`.
    pub(crate) fn read(
        reader: &mut Reader<'a>,
        read_path: PathDecoder,
    ) -> Result<Self, DecodeError> {
        Ok(Self {
            checks: EncodedList::read(reader, read_path, read_check)?,
            then_steps: EncodedList::read(reader, read_path, read_step)?,
            else_steps: EncodedList::read(reader, read_path, read_step)?,
        })
    }

    /// The conditions, each with its path.
    pub(crate) fn checks(&self) -> impl Iterator<Item = (&'a str, ExpectedState)> {
        self.checks.iter(read_check)
    }

    /// The steps of the branch that `checks_passed` selects.
    pub(crate) fn steps(&self, checks_passed: bool) -> impl Iterator<Item = (&'a str, StepOp<'a>)> {
        if checks_passed { self.then_steps } else { self.else_steps }.iter(read_step)
    }

    /// True if any step, in either branch, stores a value.
    pub(crate) fn stores_values(&self) -> bool {
        let stores_value = |op| {
            matches!(op, StepOp::Add { .. } | StepOp::AddSequential { .. } | StepOp::Set { .. })
        };
        self.steps(true).chain(self.steps(false)).any(|(_, op)| stores_value(op))
    }

    pub(crate) fn decode(&self) -> Txn {
        let check = |(path, expected)| Check { path: Path::from_validated(path), expected };
        let steps = |checks_passed| {
            self.steps(checks_passed).map(|(path, op)| op.into_step(path)).collect()
        };
        Txn {
            checks: self.checks().map(check).collect(),
            then: steps(true),
            otherwise: steps(false),
        }
    }
}

impl<'a> EncodedList<'a> {
    /// Validates a list, which begins with the number of its elements.
    fn read<T>(
        reader: &mut Reader<'a>,
        read_path: PathDecoder,
        read_element: ReadElement<'a, T>,
    ) -> Result<Self, DecodeError> {
        let count = reader.varint()?;
        let bytes = reader.0;
        for _ in 0..count {
            read_element(reader, read_path)?;
        }
        Ok(Self { count, bytes })
    }

    fn iter<T>(self, read_element: ReadElement<'a, T>) -> impl Iterator<Item = (&'a str, T)> {
        let mut reader = Reader(self.bytes);
        (0..self.count)
            .map(move |_| read_element(&mut reader, read_text).expect("the list was validated"))
    }
}

impl StepOp<'_> {
    fn into_step(self, path: &str) -> Step {
        let path = Path::from_validated(path);
        match self {
            Self::Check(expected) => Step::Check(Check { path, expected }),
            Self::CheckNoAcl => Step::CheckNoAcl(path),
            Self::Get => Step::Get(path),
            Self::Add { value, parents, mode } => {
                Step::Add { path, value: value.into(), parents, mode }
            }
            Self::AddSequential { prefix, value, parents, mode } => Step::AddSequential {
                parent: path,
                prefix: prefix.into(),
                value: value.into(),
                parents,
                mode,
            },
            Self::Set { value, parents } => Step::Set { path, value: value.into(), parents },
            Self::Delete { recursive } => Step::Delete { path, recursive },
        }
    }
}

fn read_check<'a>(
    reader: &mut Reader<'a>,
    read_path: PathDecoder,
) -> Result<(&'a str, ExpectedState), DecodeError> {
    let kind = reader.byte()?;
    if !(EXPECT_ABSENT..=EXPECT_CHILDREN).contains(&kind) {
        return Err(DecodeError::Kind(kind));
    }
    let path = read_path(reader)?;
    let expected = match kind {
        EXPECT_ABSENT => ExpectedState::Absent,
        EXPECT_PRESENT => ExpectedState::Present,
        EXPECT_VERSION => ExpectedState::Version(reader.varint()?),
        EXPECT_REVISION => ExpectedState::Revision(reader.revision()?),
        EXPECT_VALUE => ExpectedState::Value(read_value(reader)?.into()),
        _ => ExpectedState::Children(reader.varint()?),
    };
    Ok((path, expected))
}

fn read_step<'a>(
    reader: &mut Reader<'a>,
    read_path: PathDecoder,
) -> Result<(&'a str, StepOp<'a>), DecodeError> {
    let kind = reader.byte()?;
    if kind == STEP_CHECK {
        return read_check(reader, read_path)
            .map(|(path, expected)| (path, StepOp::Check(expected)));
    }
    if !(STEP_GET..=STEP_CHECK_NO_ACL).contains(&kind) {
        return Err(DecodeError::Kind(kind));
    }
    let path = read_path(reader)?;
    let parents = match kind {
        STEP_ADD_REQUIRE_PARENT | STEP_SET_REQUIRE_PARENT => ParentPolicy::Need,
        _ => ParentPolicy::Make,
    };
    let op = match kind {
        STEP_CHECK_NO_ACL => StepOp::CheckNoAcl,
        STEP_GET => StepOp::Get,
        STEP_ADD | STEP_ADD_REQUIRE_PARENT => {
            StepOp::Add { value: read_value(reader)?, parents, mode: CreateMode::Persistent }
        }
        STEP_ADD_WITH_MODE => {
            let parents = ParentPolicy::read(reader)?;
            let mode = CreateMode::read(reader)?;
            if mode == CreateMode::Persistent {
                return Err(DecodeError::Kind(kind));
            }
            StepOp::Add { value: read_value(reader)?, parents, mode }
        }
        STEP_ADD_SEQUENTIAL => {
            let prefix = read_text(reader)?;
            if prefix.contains('/') {
                return Err(DecodeError::Path(PathError::Slash));
            }
            if prefix.contains('\0') {
                return Err(DecodeError::Path(PathError::Nul));
            }
            let parents = ParentPolicy::read(reader)?;
            let mode = CreateMode::read(reader)?;
            StepOp::AddSequential { prefix, value: read_value(reader)?, parents, mode }
        }
        STEP_SET | STEP_SET_REQUIRE_PARENT => StepOp::Set { value: read_value(reader)?, parents },
        _ => StepOp::Delete { recursive: kind == STEP_DELETE_RECURSIVE },
    };
    Ok((path, op))
}

impl Txn {
    pub(crate) fn encode_into(&self, out: &mut Vec<u8>) {
        put_varint(out, self.checks.len() as u64);
        self.checks.iter().for_each(|check| check.encode_into(out));
        for steps in [&self.then, &self.otherwise] {
            put_varint(out, steps.len() as u64);
            steps.iter().for_each(|step| step.encode_into(out));
        }
    }
}

fn put_path(out: &mut Vec<u8>, path: &Path) {
    put_bytes(out, path.as_str().as_bytes());
}

impl Check {
    fn encode_into(&self, out: &mut Vec<u8>) {
        let mut put_check = |kind: u8, number: Option<u64>| {
            out.push(kind);
            put_path(out, &self.path);
            if let Some(number) = number {
                put_varint(out, number);
            }
        };
        match &self.expected {
            ExpectedState::Absent => put_check(EXPECT_ABSENT, None),
            ExpectedState::Present => put_check(EXPECT_PRESENT, None),
            ExpectedState::Version(version) => put_check(EXPECT_VERSION, Some(*version)),
            ExpectedState::Revision(revision) => put_check(EXPECT_REVISION, Some(revision.get())),
            ExpectedState::Children(count) => put_check(EXPECT_CHILDREN, Some(*count)),
            ExpectedState::Value(value) => {
                put_check(EXPECT_VALUE, None);
                put_bytes(out, value);
            }
        }
    }
}

impl Step {
    fn encode_into(&self, out: &mut Vec<u8>) {
        let kind = match self {
            Self::Check(check) => {
                out.push(STEP_CHECK);
                check.encode_into(out);
                return;
            }
            Self::AddSequential { parent, prefix, value, parents, mode } => {
                out.push(STEP_ADD_SEQUENTIAL);
                put_path(out, parent);
                put_bytes(out, prefix.as_bytes());
                parents.encode_into(out);
                mode.encode_into(out);
                put_bytes(out, value);
                return;
            }
            Self::Add { path, value, parents, mode } if *mode != CreateMode::Persistent => {
                out.push(STEP_ADD_WITH_MODE);
                put_path(out, path);
                parents.encode_into(out);
                mode.encode_into(out);
                put_bytes(out, value);
                return;
            }
            Self::CheckNoAcl(_) => STEP_CHECK_NO_ACL,
            Self::Get(_) => STEP_GET,
            Self::Add { parents: ParentPolicy::Make, .. } => STEP_ADD,
            Self::Add { parents: ParentPolicy::Need, .. } => STEP_ADD_REQUIRE_PARENT,
            Self::Set { parents: ParentPolicy::Make, .. } => STEP_SET,
            Self::Set { parents: ParentPolicy::Need, .. } => STEP_SET_REQUIRE_PARENT,
            Self::Delete { recursive: false, .. } => STEP_DELETE,
            Self::Delete { recursive: true, .. } => STEP_DELETE_RECURSIVE,
        };
        out.push(kind);
        put_path(out, self.path());
        if let Some(value) = self.value() {
            put_bytes(out, value);
        }
    }
}

impl ParentPolicy {
    fn encode_into(self, out: &mut Vec<u8>) {
        out.push((self == Self::Need).into());
    }

    fn read(reader: &mut Reader<'_>) -> Result<Self, DecodeError> {
        read_flag(reader).map(|is_required| if is_required { Self::Need } else { Self::Make })
    }
}

impl CreateMode {
    fn encode_into(self, out: &mut Vec<u8>) {
        match self {
            Self::Persistent => out.push(0),
            Self::Ephemeral => out.push(MODE_EPHEMERAL),
            Self::Container => out.push(MODE_CONTAINER),
            Self::TtlMillis(millis) => {
                out.push(MODE_TTL);
                put_varint(out, millis);
            }
        }
    }

    fn read(reader: &mut Reader<'_>) -> Result<Self, DecodeError> {
        Ok(match reader.byte()? {
            0 => Self::Persistent,
            MODE_EPHEMERAL => Self::Ephemeral,
            MODE_CONTAINER => Self::Container,
            MODE_TTL => Self::TtlMillis(reader.varint()?),
            kind => return Err(DecodeError::Kind(kind)),
        })
    }
}
