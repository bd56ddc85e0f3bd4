//! Encoding of transactions in the log.
//!
//! A transaction can have thousands of elements, and every replica validates and executes it. So
//! replicas work on the encoded form, and decode one element at a time without copying its path.

use super::path::{Path, PathError};
use super::session::read_flag;
use super::txn::{Check, Expected, Lasts, Parents, Step, Txn};
use super::wire::{DecodeError, ReadPath, Reader, put_bytes, put_number, read_text, read_value};
use alloc::vec::Vec;

const ABSENT: u8 = 1;
const PRESENT: u8 = 2;
const VERSION: u8 = 3;
const REVISION: u8 = 4;
const VALUE: u8 = 5;
const CHILDREN: u8 = 6;

const CHECK: u8 = 1;
const GET: u8 = 2;
const ADD: u8 = 3;
const ADD_BELOW: u8 = 4;
const SET: u8 = 5;
const SET_BELOW: u8 = 6;
const DELETE: u8 = 7;
const DELETE_ALL: u8 = 8;
/// Code of an encoded [`Step::Add`] whose key has a limited lifetime. A separate byte specifies
/// whether the step creates missing parents.
const CREATE: u8 = 9;
const NEXT: u8 = 10;

const SESSION: u8 = 1;
const CONTAINER: u8 = 2;
const MILLIS: u8 = 3;

/// An encoded transaction that is known to be valid.
pub(super) struct LoggedTxn<'a> {
    checks: List<'a>,
    then: List<'a>,
    otherwise: List<'a>,
}

/// Encoded checks or steps.
#[derive(Clone, Copy)]
struct List<'a> {
    count: u64,
    bytes: &'a [u8],
}

/// What a [`Step`] does with its path.
pub(super) enum Verb<'a> {
    Check(Expected),
    Get,
    Add { value: &'a [u8], parents: Parents, lasts: Lasts },
    Next { prefix: &'a str, value: &'a [u8], parents: Parents, lasts: Lasts },
    Set { value: &'a [u8], parents: Parents },
    Delete { recursive: bool },
}

type ReadElement<'a, T> = fn(&mut Reader<'a>, ReadPath) -> Result<(&'a str, T), DecodeError>;

impl<'a> LoggedTxn<'a> {
    /// Validates the transaction at the front of `reader`.
    pub(super) fn read(reader: &mut Reader<'a>, read_path: ReadPath) -> Result<Self, DecodeError> {
        Ok(Self {
            checks: List::read(reader, read_path, read_check)?,
            then: List::read(reader, read_path, read_step)?,
            otherwise: List::read(reader, read_path, read_step)?,
        })
    }

    /// The conditions, each with its path.
    pub(super) fn checks(&self) -> impl Iterator<Item = (&'a str, Expected)> {
        self.checks.iter(read_check)
    }

    /// The steps to execute if the conditions have `held`, or if they have not.
    pub(super) fn steps(&self, held: bool) -> impl Iterator<Item = (&'a str, Verb<'a>)> {
        if held { self.then } else { self.otherwise }.iter(read_step)
    }

    /// True if any step, in either branch, stores a value.
    pub(super) fn stores_values(&self) -> bool {
        let stores = |verb| matches!(verb, Verb::Add { .. } | Verb::Next { .. } | Verb::Set { .. });
        self.steps(true).chain(self.steps(false)).any(|(_, verb)| stores(verb))
    }

    pub(super) fn decode(&self) -> Txn {
        let check = |(path, expected)| Check { path: Path::checked(path), expected };
        let steps = |held| self.steps(held).map(|(path, verb)| verb.at(path)).collect();
        Txn {
            checks: self.checks().map(check).collect(),
            then: steps(true),
            otherwise: steps(false),
        }
    }
}

impl<'a> List<'a> {
    /// Validates a list, which begins with the number of its elements.
    fn read<T>(
        reader: &mut Reader<'a>,
        read_path: ReadPath,
        read: ReadElement<'a, T>,
    ) -> Result<Self, DecodeError> {
        let (count, bytes) = (reader.number()?, reader.0);
        (0..count).try_for_each(|_| read(reader, read_path).map(drop))?;
        Ok(Self { count, bytes })
    }

    fn iter<T>(self, read: ReadElement<'a, T>) -> impl Iterator<Item = (&'a str, T)> {
        let mut reader = Reader(self.bytes);
        (0..self.count).map(move |_| read(&mut reader, read_text).expect("the list was validated"))
    }
}

impl Verb<'_> {
    fn at(self, path: &str) -> Step {
        let path = Path::checked(path);
        match self {
            Self::Check(expected) => Step::Check(Check { path, expected }),
            Self::Get => Step::Get(path),
            Self::Add { value, parents, lasts } => {
                Step::Add { path, value: value.into(), parents, lasts }
            }
            Self::Next { prefix, value, parents, lasts } => Step::Next {
                above: path,
                prefix: prefix.into(),
                value: value.into(),
                parents,
                lasts,
            },
            Self::Set { value, parents } => Step::Set { path, value: value.into(), parents },
            Self::Delete { recursive } => Step::Delete { path, recursive },
        }
    }
}

fn read_check<'a>(
    reader: &mut Reader<'a>,
    read_path: ReadPath,
) -> Result<(&'a str, Expected), DecodeError> {
    let kind = reader.byte()?;
    if !(ABSENT..=CHILDREN).contains(&kind) {
        return Err(DecodeError::Kind(kind));
    }
    let path = read_path(reader)?;
    let expected = match kind {
        ABSENT => Expected::Absent,
        PRESENT => Expected::Present,
        VERSION => Expected::Version(reader.number()?),
        REVISION => Expected::Revision(reader.revision()?),
        VALUE => Expected::Value(read_value(reader)?.into()),
        _ => Expected::Children(reader.number()?),
    };
    Ok((path, expected))
}

fn read_step<'a>(
    reader: &mut Reader<'a>,
    read_path: ReadPath,
) -> Result<(&'a str, Verb<'a>), DecodeError> {
    let kind = reader.byte()?;
    if kind == CHECK {
        return read_check(reader, read_path).map(|(path, it)| (path, Verb::Check(it)));
    }
    if !(GET..=NEXT).contains(&kind) {
        return Err(DecodeError::Kind(kind));
    }
    let path = read_path(reader)?;
    let parents = match kind {
        ADD_BELOW | SET_BELOW => Parents::Need,
        _ => Parents::Make,
    };
    let verb = match kind {
        GET => Verb::Get,
        ADD | ADD_BELOW => Verb::Add { value: read_value(reader)?, parents, lasts: Lasts::Always },
        CREATE => {
            let (parents, lasts) = (Parents::read(reader)?, Lasts::read(reader)?);
            if lasts == Lasts::Always {
                return Err(DecodeError::Kind(kind));
            }
            Verb::Add { value: read_value(reader)?, parents, lasts }
        }
        NEXT => {
            let prefix = read_text(reader)?;
            if prefix.contains('/') {
                return Err(DecodeError::Path(PathError::Slash));
            }
            if prefix.contains('\0') {
                return Err(DecodeError::Path(PathError::Nul));
            }
            let (parents, lasts) = (Parents::read(reader)?, Lasts::read(reader)?);
            Verb::Next { prefix, value: read_value(reader)?, parents, lasts }
        }
        SET | SET_BELOW => Verb::Set { value: read_value(reader)?, parents },
        _ => Verb::Delete { recursive: kind == DELETE_ALL },
    };
    Ok((path, verb))
}

impl Txn {
    pub(super) fn put(&self, out: &mut Vec<u8>) {
        put_number(out, self.checks.len() as u64);
        self.checks.iter().for_each(|check| check.put(out));
        for steps in [&self.then, &self.otherwise] {
            put_number(out, steps.len() as u64);
            steps.iter().for_each(|step| step.put(out));
        }
    }
}

fn put_path(out: &mut Vec<u8>, path: &Path) {
    put_bytes(out, path.as_str().as_bytes());
}

impl Check {
    fn put(&self, out: &mut Vec<u8>) {
        let mut number = |kind: u8, number: Option<u64>| {
            out.push(kind);
            put_path(out, &self.path);
            number.into_iter().for_each(|number| put_number(out, number));
        };
        match &self.expected {
            Expected::Absent => number(ABSENT, None),
            Expected::Present => number(PRESENT, None),
            Expected::Version(version) => number(VERSION, Some(*version)),
            Expected::Revision(revision) => number(REVISION, Some(revision.get())),
            Expected::Children(count) => number(CHILDREN, Some(*count)),
            Expected::Value(value) => {
                number(VALUE, None);
                put_bytes(out, value);
            }
        }
    }
}

impl Step {
    fn put(&self, out: &mut Vec<u8>) {
        let kind = match self {
            Self::Check(check) => {
                out.push(CHECK);
                return check.put(out);
            }
            Self::Next { above, prefix, value, parents, lasts } => {
                out.push(NEXT);
                put_path(out, above);
                put_bytes(out, prefix.as_bytes());
                parents.put(out);
                lasts.put(out);
                return put_bytes(out, value);
            }
            Self::Add { path, value, parents, lasts } if *lasts != Lasts::Always => {
                out.push(CREATE);
                put_path(out, path);
                parents.put(out);
                lasts.put(out);
                return put_bytes(out, value);
            }
            Self::Get(_) => GET,
            Self::Add { parents: Parents::Make, .. } => ADD,
            Self::Add { parents: Parents::Need, .. } => ADD_BELOW,
            Self::Set { parents: Parents::Make, .. } => SET,
            Self::Set { parents: Parents::Need, .. } => SET_BELOW,
            Self::Delete { recursive: false, .. } => DELETE,
            Self::Delete { recursive: true, .. } => DELETE_ALL,
        };
        out.push(kind);
        put_path(out, self.path());
        if let Some(value) = self.value() {
            put_bytes(out, value);
        }
    }
}

impl Parents {
    fn put(self, out: &mut Vec<u8>) {
        out.push((self == Self::Need).into());
    }

    fn read(reader: &mut Reader<'_>) -> Result<Self, DecodeError> {
        read_flag(reader).map(|need| if need { Self::Need } else { Self::Make })
    }
}

impl Lasts {
    fn put(self, out: &mut Vec<u8>) {
        match self {
            Self::Always => out.push(0),
            Self::Session => out.push(SESSION),
            Self::Container => out.push(CONTAINER),
            Self::Millis(millis) => {
                out.push(MILLIS);
                put_number(out, millis);
            }
        }
    }

    fn read(reader: &mut Reader<'_>) -> Result<Self, DecodeError> {
        Ok(match reader.byte()? {
            0 => Self::Always,
            SESSION => Self::Session,
            CONTAINER => Self::Container,
            MILLIS => Self::Millis(reader.number()?),
            kind => return Err(DecodeError::Kind(kind)),
        })
    }
}
