//! Converts the errors of commands to and from protobuf.

use crate::convert::unknown_variant;
use crate::error::DecodeError;
use crate::wire;
use zabkeeper_tree::api::CommandError;

#[deny(clippy::wildcard_enum_match_arm)]
pub(crate) fn command_error_to_wire(error: CommandError) -> i32 {
    use wire::CommandError as Wire;
    i32::from(match error {
        CommandError::Exists => Wire::Exists,
        CommandError::NotFound => Wire::NotFound,
        CommandError::HasChildren => Wire::HasChildren,
        CommandError::RootNotDeletable => Wire::Root,
        CommandError::TooManyKeys => Wire::TooMany,
        CommandError::PartiallyDeleted => Wire::Unfinished,
        CommandError::Reserved => Wire::Reserved,
        CommandError::CheckFailed => Wire::Unmet,
        CommandError::NoParent => Wire::NoParent,
        CommandError::TooLarge => Wire::TooLarge,
        CommandError::EphemeralParent => Wire::Ephemeral,
        CommandError::NoSession => Wire::NoSession,
        CommandError::PathTooLong => Wire::TooLong,
        CommandError::PermissionDenied => Wire::PermissionDenied,
        CommandError::Other => Wire::Other,
        _ => unknown_variant(),
    })
}

pub(crate) fn command_error_from_wire(value: i32) -> Result<CommandError, DecodeError> {
    use wire::CommandError as Wire;
    match Wire::try_from(value) {
        Ok(Wire::Exists) => Ok(CommandError::Exists),
        Ok(Wire::NotFound) => Ok(CommandError::NotFound),
        Ok(Wire::HasChildren) => Ok(CommandError::HasChildren),
        Ok(Wire::Root) => Ok(CommandError::RootNotDeletable),
        Ok(Wire::TooMany) => Ok(CommandError::TooManyKeys),
        Ok(Wire::Unfinished) => Ok(CommandError::PartiallyDeleted),
        Ok(Wire::Reserved) => Ok(CommandError::Reserved),
        Ok(Wire::Unmet) => Ok(CommandError::CheckFailed),
        Ok(Wire::NoParent) => Ok(CommandError::NoParent),
        Ok(Wire::TooLarge) => Ok(CommandError::TooLarge),
        Ok(Wire::Ephemeral) => Ok(CommandError::EphemeralParent),
        Ok(Wire::NoSession) => Ok(CommandError::NoSession),
        Ok(Wire::TooLong) => Ok(CommandError::PathTooLong),
        Ok(Wire::PermissionDenied) => Ok(CommandError::PermissionDenied),
        Ok(Wire::Other) | Err(_) => Ok(CommandError::Other),
        Ok(Wire::Unspecified) => Err(DecodeError::Missing("command error")),
    }
}
