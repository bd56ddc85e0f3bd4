//! Encoding of callers, of the commands on users and roles, and of the elements that these write.
//! All numbers in this file are stored on disk, and must never be reused.

use super::primitives::{
    DecodeError, Reader, put_bytes, put_varint, read_flag, read_path, read_text,
};
use crate::api::{
    AccessCommand, AccessMode, AccessName, CallerId, Credential, Grant, Path, Permission,
    TokenDigest, UserId,
};
use crate::store::access::records::{Role, User, UserToken};
use alloc::collections::BTreeSet;
use alloc::string::String;
use alloc::vec::Vec;

const CALLER_NODE: u8 = 1;
const CALLER_ADMIN: u8 = 2;
const CALLER_PROCESS: u8 = 3;
const CALLER_USER: u8 = 4;
/// Only a command has a credential in place of its caller.
const CREDENTIAL_TOKEN: u8 = 5;
const CREDENTIAL_CERTIFICATE_NAMES: u8 = 6;

const OP_ADD_USER: u8 = 1;
const OP_DELETE_USER: u8 = 2;
const OP_ADD_TOKEN: u8 = 3;
const OP_REVOKE_TOKEN: u8 = 4;
const OP_SET_CERTIFICATE_NAMES: u8 = 5;
const OP_GRANT_ROLE: u8 = 6;
const OP_REVOKE_ROLE: u8 = 7;
const OP_ADD_ROLE: u8 = 8;
const OP_DELETE_ROLE: u8 = 9;
const OP_ADD_GRANTS: u8 = 10;
const OP_REMOVE_GRANTS: u8 = 11;
const OP_SET_MODE: u8 = 12;

/// First byte of a user, of a role, and of the access mode.
const ELEMENT_FORMAT: u8 = 1;

/// [`CallerId::Anonymous`] has no encoding: it is the caller wherever none is stored.
pub(crate) fn put_caller(out: &mut Vec<u8>, caller: CallerId) {
    match caller {
        CallerId::Anonymous => {}
        CallerId::Node => out.push(CALLER_NODE),
        CallerId::Admin => out.push(CALLER_ADMIN),
        CallerId::Process => out.push(CALLER_PROCESS),
        CallerId::User(UserId(id)) => {
            out.push(CALLER_USER);
            put_varint(out, id.get());
        }
    }
}

pub(crate) fn read_caller(reader: &mut Reader<'_>) -> Result<CallerId, DecodeError> {
    Ok(match reader.byte()? {
        CALLER_NODE => CallerId::Node,
        CALLER_ADMIN => CallerId::Admin,
        CALLER_PROCESS => CallerId::Process,
        CALLER_USER => CallerId::User(UserId(reader.revision()?)),
        kind => return Err(DecodeError::Kind(kind)),
    })
}

pub(super) fn put_credential(out: &mut Vec<u8>, credential: Credential) {
    let (kind, UserId(user), revision) = match credential {
        Credential::Token { user, token_id } => (CREDENTIAL_TOKEN, user, token_id),
        Credential::CertificateNames { user, revision } => {
            (CREDENTIAL_CERTIFICATE_NAMES, user, revision)
        }
    };
    out.push(kind);
    put_varint(out, user.get());
    put_varint(out, revision.get());
}

/// Reads a caller, or a credential and the caller to whom it belongs.
pub(super) fn read_sender(
    reader: &mut Reader<'_>,
) -> Result<(CallerId, Option<Credential>), DecodeError> {
    let Some(&(CREDENTIAL_TOKEN | CREDENTIAL_CERTIFICATE_NAMES)) = reader.0.first() else {
        return Ok((read_caller(reader)?, None));
    };
    let (kind, user, revision) = (reader.byte()?, UserId(reader.revision()?), reader.revision()?);
    let credential = if kind == CREDENTIAL_TOKEN {
        Credential::Token { user, token_id: revision }
    } else {
        Credential::CertificateNames { user, revision }
    };
    Ok((credential.caller(), Some(credential)))
}

/// A part of a command or element.
trait Field: Sized {
    fn put(&self, out: &mut Vec<u8>);
    fn read(reader: &mut Reader<'_>) -> Result<Self, DecodeError>;
}

impl Field for String {
    fn put(&self, out: &mut Vec<u8>) {
        put_bytes(out, self.as_bytes());
    }

    fn read(reader: &mut Reader<'_>) -> Result<Self, DecodeError> {
        read_text(reader).map(Self::from)
    }
}

impl Field for AccessName {
    fn put(&self, out: &mut Vec<u8>) {
        put_bytes(out, self.as_str().as_bytes());
    }

    fn read(reader: &mut Reader<'_>) -> Result<Self, DecodeError> {
        Self::parse(read_text(reader)?).map_err(|_| DecodeError::Name)
    }
}

impl Field for TokenDigest {
    fn put(&self, out: &mut Vec<u8>) {
        out.extend(self.reveal());
    }

    fn read(reader: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let (digest, rest) = reader.0.split_first_chunk().ok_or(DecodeError::Short)?;
        reader.0 = rest;
        Ok(Self::new(*digest))
    }
}

impl Field for UserToken {
    fn put(&self, out: &mut Vec<u8>) {
        put_varint(out, self.id.get());
        self.digest.put(out);
    }

    fn read(reader: &mut Reader<'_>) -> Result<Self, DecodeError> {
        Ok(Self { id: reader.revision()?, digest: Field::read(reader)? })
    }
}

impl Field for Grant {
    fn put(&self, out: &mut Vec<u8>) {
        out.push(match self.permission {
            Permission::Read => 1,
            Permission::Write => 2,
            Permission::Watch => 3,
            Permission::Admin => 4,
        });
        put_bytes(out, self.prefix.as_str().as_bytes());
    }

    fn read(reader: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let permission = match reader.byte()? {
            1 => Permission::Read,
            2 => Permission::Write,
            3 => Permission::Watch,
            4 => Permission::Admin,
            kind => return Err(DecodeError::Kind(kind)),
        };
        Ok(Self { permission, prefix: Path::from_validated(read_path(reader)?) })
    }
}

impl Field for AccessMode {
    fn put(&self, out: &mut Vec<u8>) {
        out.push(match self {
            Self::Off => 0,
            Self::LogOnly => 1,
            Self::On => 2,
        });
    }

    fn read(reader: &mut Reader<'_>) -> Result<Self, DecodeError> {
        match reader.byte()? {
            0 => Ok(Self::Off),
            1 => Ok(Self::LogOnly),
            2 => Ok(Self::On),
            kind => Err(DecodeError::Kind(kind)),
        }
    }
}

impl<T: Field> Field for Option<T> {
    fn put(&self, out: &mut Vec<u8>) {
        out.push(u8::from(self.is_some()));
        if let Some(value) = self {
            value.put(out);
        }
    }

    fn read(reader: &mut Reader<'_>) -> Result<Self, DecodeError> {
        read_flag(reader)?.then(|| T::read(reader)).transpose()
    }
}

fn put_list<'a, T: Field + 'a>(out: &mut Vec<u8>, items: impl ExactSizeIterator<Item = &'a T>) {
    put_varint(out, items.len() as u64);
    for item in items {
        item.put(out);
    }
}

impl<T: Field> Field for Vec<T> {
    fn put(&self, out: &mut Vec<u8>) {
        put_list(out, self.iter());
    }

    /// Each item takes at least one byte, so the input bounds the memory, whatever the count.
    fn read(reader: &mut Reader<'_>) -> Result<Self, DecodeError> {
        (0..reader.varint()?).map(|_| T::read(reader)).collect()
    }
}

impl<T: Field + Ord> Field for BTreeSet<T> {
    fn put(&self, out: &mut Vec<u8>) {
        put_list(out, self.iter());
    }

    fn read(reader: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let items = Vec::<T>::read(reader)?;
        if !items.is_sorted_by(|a, b| a < b) {
            return Err(DecodeError::Order);
        }
        Ok(items.into_iter().collect())
    }
}

/// Appends the kind of a command, the user or role that it changes, and its argument.
fn put_edit(out: &mut Vec<u8>, kind: u8, name: &AccessName, argument: &impl Field) {
    out.push(kind);
    name.put(out);
    argument.put(out);
}

impl AccessCommand {
    pub(super) fn encode_into(&self, out: &mut Vec<u8>) {
        match self {
            Self::AddUser { user, roles, certificate_names, token } => {
                put_edit(out, OP_ADD_USER, user, roles);
                certificate_names.put(out);
                token.put(out);
            }
            Self::DeleteUser { user } => {
                out.push(OP_DELETE_USER);
                user.put(out);
            }
            Self::AddToken { user, token } => put_edit(out, OP_ADD_TOKEN, user, token),
            Self::RevokeToken { user, token_id } => {
                out.push(OP_REVOKE_TOKEN);
                user.put(out);
                put_varint(out, token_id.get());
            }
            Self::SetCertificateNames { user, certificate_names } => {
                put_edit(out, OP_SET_CERTIFICATE_NAMES, user, certificate_names);
            }
            Self::GrantRole { user, role } => put_edit(out, OP_GRANT_ROLE, user, role),
            Self::RevokeRole { user, role } => put_edit(out, OP_REVOKE_ROLE, user, role),
            Self::AddRole { role, grants } => put_edit(out, OP_ADD_ROLE, role, grants),
            Self::DeleteRole { role } => {
                out.push(OP_DELETE_ROLE);
                role.put(out);
            }
            Self::AddGrants { role, grants } => put_edit(out, OP_ADD_GRANTS, role, grants),
            Self::RemoveGrants { role, grants } => put_edit(out, OP_REMOVE_GRANTS, role, grants),
            Self::SetMode(mode) => {
                out.push(OP_SET_MODE);
                mode.put(out);
            }
        }
    }

    fn read(reader: &mut Reader<'_>) -> Result<Self, DecodeError> {
        Ok(match reader.byte()? {
            OP_ADD_USER => Self::AddUser {
                user: read(reader)?,
                roles: read(reader)?,
                certificate_names: read(reader)?,
                token: read(reader)?,
            },
            OP_DELETE_USER => Self::DeleteUser { user: read(reader)? },
            OP_ADD_TOKEN => Self::AddToken { user: read(reader)?, token: read(reader)? },
            OP_REVOKE_TOKEN => {
                Self::RevokeToken { user: read(reader)?, token_id: reader.revision()? }
            }
            OP_SET_CERTIFICATE_NAMES => {
                Self::SetCertificateNames { user: read(reader)?, certificate_names: read(reader)? }
            }
            OP_GRANT_ROLE => Self::GrantRole { user: read(reader)?, role: read(reader)? },
            OP_REVOKE_ROLE => Self::RevokeRole { user: read(reader)?, role: read(reader)? },
            OP_ADD_ROLE => Self::AddRole { role: read(reader)?, grants: read(reader)? },
            OP_DELETE_ROLE => Self::DeleteRole { role: read(reader)? },
            OP_ADD_GRANTS => Self::AddGrants { role: read(reader)?, grants: read(reader)? },
            OP_REMOVE_GRANTS => Self::RemoveGrants { role: read(reader)?, grants: read(reader)? },
            OP_SET_MODE => Self::SetMode(read(reader)?),
            kind => return Err(DecodeError::Kind(kind)),
        })
    }
}

fn read<T: Field>(reader: &mut Reader<'_>) -> Result<T, DecodeError> {
    T::read(reader)
}

/// A valid encoding of an [`AccessCommand`]. It owns no memory, so that the decoded forms of all
/// other commands need no destructor.
#[derive(Clone, Copy)]
pub(crate) struct AccessCommandRef<'a>(&'a [u8]);

impl<'a> AccessCommandRef<'a> {
    /// The command must be the end of the input.
    #[cold]
    pub(super) fn read(reader: &mut Reader<'a>) -> Result<Self, DecodeError> {
        let bytes = reader.0;
        AccessCommand::read(reader)?;
        Ok(Self(bytes))
    }

    pub(crate) fn decode(self) -> AccessCommand {
        AccessCommand::read(&mut Reader(self.0)).expect("the command was validated")
    }
}

fn encode_element(put_fields: impl FnOnce(&mut Vec<u8>)) -> Vec<u8> {
    let mut out = Vec::from([ELEMENT_FORMAT]);
    put_fields(&mut out);
    out
}

fn decode_element<T>(
    bytes: &[u8],
    read_fields: impl FnOnce(&mut Reader<'_>) -> Result<T, DecodeError>,
) -> Result<T, DecodeError> {
    let mut reader = Reader(bytes);
    let format = reader.byte()?;
    if format != ELEMENT_FORMAT {
        return Err(DecodeError::Format(format));
    }
    let element = read_fields(&mut reader)?;
    reader.expect_end().map(|()| element)
}

pub(crate) fn encode_user(user: &User) -> Vec<u8> {
    encode_element(|out| {
        user.name.put(out);
        user.roles.put(out);
        user.certificate_names.put(out);
        put_varint(out, user.certificate_names_revision.get());
        user.tokens.put(out);
    })
}

pub(crate) fn decode_user(bytes: &[u8]) -> Result<User, DecodeError> {
    decode_element(bytes, |reader| {
        Ok(User {
            name: read(reader)?,
            roles: read(reader)?,
            certificate_names: read(reader)?,
            certificate_names_revision: reader.revision()?,
            tokens: read(reader)?,
        })
    })
}

pub(crate) fn encode_role(role: &Role) -> Vec<u8> {
    encode_element(|out| role.grants().put(out))
}

pub(crate) fn decode_role(bytes: &[u8]) -> Result<Role, DecodeError> {
    decode_element(bytes, read).map(Role::new)
}

pub(crate) fn encode_mode(mode: AccessMode) -> Vec<u8> {
    encode_element(|out| mode.put(out))
}

pub(crate) fn decode_mode(bytes: &[u8]) -> Result<AccessMode, DecodeError> {
    decode_element(bytes, read)
}
