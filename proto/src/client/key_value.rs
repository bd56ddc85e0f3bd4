//! Converts keys and their stats to and from protobuf.

use crate::convert::{decode_required, payload_from_wire, payload_to_wire};
use crate::error::DecodeError;
use crate::wire;
use zabkeeper_core::types::{Revision, SessionId, WallTime};
use zabkeeper_tree::api::{AclRef, KeyValue, Owner, Path, Stat};

impl From<Stat> for wire::Stat {
    fn from(stat: Stat) -> Self {
        Self {
            created: stat.created.get(),
            modified: stat.modified.get(),
            created_ms: stat.created_at.as_millis(),
            modified_ms: stat.modified_at.as_millis(),
            version: stat.version,
            children_version: stat.children_version,
            children_changed: stat.children_changed.get(),
            children: stat.children,
            owner: owner_to_wire(stat.owner),
            acl: stat.access.list,
        }
    }
}

impl TryFrom<wire::Stat> for Stat {
    type Error = DecodeError;

    fn try_from(wire: wire::Stat) -> Result<Self, DecodeError> {
        Ok(Self {
            created: Revision::new(wire.created),
            modified: Revision::new(wire.modified),
            created_at: WallTime::from_millis(wire.created_ms),
            modified_at: WallTime::from_millis(wire.modified_ms),
            version: wire.version,
            children_version: wire.children_version,
            children_changed: Revision::new(wire.children_changed),
            children: wire.children,
            owner: owner_from_wire(wire.owner)?,
            access: AclRef { list: wire.acl, version: 0 },
            // Replies contain only those fields of a stat that clients need.
            ..Self::default()
        })
    }
}

fn owner_to_wire(owner: Owner) -> Option<wire::Owner> {
    use wire::owner::Owner as Wire;
    let owner = match owner {
        Owner::None => return None,
        Owner::Session(id) => Wire::Session(id.get()),
        Owner::Container { used } => Wire::Container(used),
        Owner::TimeToLive(millis) => Wire::TimeToLiveMs(millis),
    };
    Some(wire::Owner { owner: Some(owner) })
}

/// Decodes the condition under which a key is deleted automatically. If this release does not know
/// the condition, returns a time to live of 0, because the client must expect the key to disappear
/// at any time.
fn owner_from_wire(wire: Option<wire::Owner>) -> Result<Owner, DecodeError> {
    use wire::owner::Owner as Wire;
    let Some(wire) = wire else { return Ok(Owner::None) };
    Ok(match wire.owner {
        Some(Wire::Session(0)) => return Err(DecodeError::Invalid("stat.owner")),
        Some(Wire::Session(id)) => Owner::Session(SessionId::new(id)),
        Some(Wire::Container(used)) => Owner::Container { used },
        Some(Wire::TimeToLiveMs(millis)) => Owner::TimeToLive(millis),
        None => Owner::TimeToLive(0),
    })
}

impl From<&KeyValue> for wire::Node {
    fn from(key_value: &KeyValue) -> Self {
        Self {
            path: key_value.path.as_str().to_owned(),
            value: key_value.value.as_ref().map(payload_to_wire),
            stat: Some(key_value.stat.into()),
        }
    }
}

impl TryFrom<wire::Node> for KeyValue {
    type Error = DecodeError;

    fn try_from(wire: wire::Node) -> Result<Self, DecodeError> {
        Ok(Self {
            path: Path::parse(&wire.path)?,
            value: wire.value.as_ref().map(payload_from_wire),
            stat: decode_required(wire.stat, "node.stat")?,
        })
    }
}
