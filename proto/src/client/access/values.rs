//! The values that occur in both requests and responses about users and roles.

use crate::convert::{decode_repeated, unknown_variant};
use crate::error::DecodeError;
use crate::wire;
use zabkeeper_tree::api::{AccessMode, AccessName, Grant, Path, Permission, RoleInfo};

pub(super) fn decode_name(text: &str, field: &'static str) -> Result<AccessName, DecodeError> {
    AccessName::parse(text).map_err(|_| DecodeError::Invalid(field))
}

pub(super) fn decode_role_names(names: &[String]) -> Result<Vec<AccessName>, DecodeError> {
    names.iter().map(|name| decode_name(name, "role")).collect()
}

pub(super) fn names_to_wire(names: &[AccessName]) -> Vec<String> {
    names.iter().map(ToString::to_string).collect()
}

#[deny(clippy::wildcard_enum_match_arm)]
pub(super) fn permission_to_wire(permission: Permission) -> i32 {
    use wire::Permission as Wire;
    i32::from(match permission {
        Permission::Read => Wire::Read,
        Permission::Write => Wire::Write,
        Permission::Watch => Wire::Watch,
        Permission::Admin => Wire::Admin,
        _ => unknown_variant(),
    })
}

pub(super) fn permission_from_wire(value: i32) -> Result<Permission, DecodeError> {
    use wire::Permission as Wire;
    match Wire::try_from(value) {
        Ok(Wire::Read) => Ok(Permission::Read),
        Ok(Wire::Write) => Ok(Permission::Write),
        Ok(Wire::Watch) => Ok(Permission::Watch),
        Ok(Wire::Admin) => Ok(Permission::Admin),
        Ok(Wire::Unspecified) => Err(DecodeError::Missing("permission")),
        Err(_) => Err(DecodeError::Unknown { field: "permission", value }),
    }
}

#[deny(clippy::wildcard_enum_match_arm)]
pub(crate) fn mode_to_wire(mode: AccessMode) -> i32 {
    use wire::AccessMode as Wire;
    i32::from(match mode {
        AccessMode::Off => Wire::Off,
        AccessMode::LogOnly => Wire::LogOnly,
        AccessMode::On => Wire::On,
        _ => unknown_variant(),
    })
}

pub(crate) fn mode_from_wire(value: i32) -> Result<AccessMode, DecodeError> {
    use wire::AccessMode as Wire;
    match Wire::try_from(value) {
        Ok(Wire::Off) => Ok(AccessMode::Off),
        Ok(Wire::LogOnly) => Ok(AccessMode::LogOnly),
        Ok(Wire::On) => Ok(AccessMode::On),
        Ok(Wire::Unspecified) => Err(DecodeError::Missing("access mode")),
        Err(_) => Err(DecodeError::Unknown { field: "access mode", value }),
    }
}

pub(super) fn role_to_wire(name: &AccessName, grants: &[Grant]) -> wire::Role {
    let grant_to_wire = |grant: &Grant| wire::Grant {
        prefix: grant.prefix.as_str().to_owned(),
        permission: permission_to_wire(grant.permission),
    };
    wire::Role { name: name.to_string(), grants: grants.iter().map(grant_to_wire).collect() }
}

impl TryFrom<wire::Role> for RoleInfo {
    type Error = DecodeError;

    fn try_from(wire: wire::Role) -> Result<Self, DecodeError> {
        Ok(Self::new(decode_name(&wire.name, "role")?, decode_repeated(wire.grants)?))
    }
}

impl TryFrom<wire::Grant> for Grant {
    type Error = DecodeError;

    fn try_from(wire: wire::Grant) -> Result<Self, DecodeError> {
        let permission = permission_from_wire(wire.permission)?;
        Ok(Self { prefix: Path::parse(&wire.prefix)?, permission })
    }
}
