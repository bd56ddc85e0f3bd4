//! Converts watches and their reports between the core's types and the wire types.

use crate::convert::{decode_repeated, payload_from_wire, payload_to_wire};
use crate::error::DecodeError;
use crate::wire;
use zabkeeper_core::types::Revision;
use zabkeeper_tree::api::{
    Effect, Path, Query, RevisionChanges, Watch, WatchReport, WatchScope, WatchStatus,
};

/// Converts a watch to its protobuf form, which is part of a read request.
pub(crate) fn watch_to_wire(watch: &Watch, after: Option<Revision>) -> wire::Watch {
    let scope = match watch.scope {
        WatchScope::Node => wire::Reach::Node,
        WatchScope::Children => wire::Reach::Children,
        WatchScope::Subtree => wire::Reach::Subtree,
    };
    wire::Watch {
        path: watch.path.as_str().to_owned(),
        reach: i32::from(scope),
        values: watch.values,
        after: after.map(Revision::get),
    }
}

impl TryFrom<wire::Watch> for Query {
    type Error = DecodeError;

    fn try_from(wire: wire::Watch) -> Result<Self, DecodeError> {
        let scope = match wire::Reach::try_from(wire.reach) {
            Ok(wire::Reach::Node) => WatchScope::Node,
            Ok(wire::Reach::Children) => WatchScope::Children,
            Ok(wire::Reach::Subtree) => WatchScope::Subtree,
            // Reject unknown values. Replacing them with a known value would change which keys the
            // watch covers.
            Ok(wire::Reach::Unspecified) | Err(_) => {
                return Err(DecodeError::Unknown { field: "watch.reach", value: wire.reach });
            }
        };
        let watch = Watch { path: Path::parse(&wire.path)?, scope, values: wire.values };
        Ok(Self::Watch { watch, after: wire.after.map(Revision::new) })
    }
}

/// Converts a report from a watch to its protobuf form, which is part of a reply.
pub(crate) fn changes_to_wire(revision: Revision, changes: &WatchReport) -> wire::Changes {
    let status = match changes.status {
        WatchStatus::Live => wire::Then::Live,
        WatchStatus::MustResume => wire::Then::Ask,
        WatchStatus::ChangesLost => wire::Then::Lost,
    };
    wire::Changes {
        revision: revision.get(),
        told: changes.changes.iter().map(wire::Told::from).collect(),
        then: i32::from(status),
    }
}

impl TryFrom<wire::Changes> for WatchReport {
    type Error = DecodeError;

    fn try_from(wire: wire::Changes) -> Result<Self, DecodeError> {
        let status = match wire::Then::try_from(wire.then) {
            Ok(wire::Then::Live) => WatchStatus::Live,
            // An unknown value comes from a later release, and may mean that the watch has ended.
            // Treat it as `MustResume`, so that the client sets the watch again.
            Ok(wire::Then::Ask) | Err(_) => WatchStatus::MustResume,
            Ok(wire::Then::Lost) => WatchStatus::ChangesLost,
            Ok(wire::Then::Unspecified) => return Err(DecodeError::Missing("changes.then")),
        };
        Ok(Self { changes: decode_repeated(wire.told)?, status })
    }
}

impl From<&RevisionChanges> for wire::Told {
    fn from(revision_changes: &RevisionChanges) -> Self {
        let effect_to_wire = |effect: &Effect| wire::Change {
            path: effect.path().as_str().to_owned(),
            before: effect.before,
            after: effect.after,
            value: effect.value.as_ref().map(payload_to_wire),
        };
        Self {
            revision: revision_changes.revision.get(),
            changes: revision_changes.effects.iter().map(effect_to_wire).collect(),
        }
    }
}

impl TryFrom<wire::Told> for RevisionChanges {
    type Error = DecodeError;

    fn try_from(wire: wire::Told) -> Result<Self, DecodeError> {
        if wire.revision == 0 {
            return Err(DecodeError::Invalid("told.revision"));
        }
        let change = |change: wire::Change| {
            let path = Path::parse(&change.path)?;
            let value = change.value.as_ref().map(payload_from_wire);
            Ok(Effect::new(&path, (change.before, change.after), value))
        };
        let effects: Result<Vec<Effect>, DecodeError> =
            wire.changes.into_iter().map(change).collect();
        Ok(Self { revision: Revision::new(wire.revision), effects: effects?.into() })
    }
}
