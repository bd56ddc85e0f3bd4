//! Indexes that are derived from the state: ephemeral keys by session, expiring keys by their last
//! change, sessions by their last attachment, the sizes of long names, and the decoded ACLs, users
//! and roles.

use super::acl_table::AclTable;
use super::apply_limits::UNUSED_CONTAINER_TTL_MILLIS;
use super::long_names::LongNames;
use crate::api::{Key, Owner, Stat};
use crate::store::access::access_table::AccessTable;
use alloc::collections::{BTreeMap, BTreeSet};
use core::ops::Bound;
use zabkeeper_core::types::{Revision, SessionId, WallTime};

#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct DerivedIndexes {
    /// Ephemeral keys by session. Contains only sessions that have ephemeral keys.
    ephemeral_keys: BTreeMap<SessionId, BTreeSet<Key>>,
    /// Keys that can expire, by the revision of their last change.
    expiring_keys: BTreeSet<(Revision, Key)>,
    /// Sessions, by the revision at which they were last attached.
    sessions_by_attachment: BTreeMap<Revision, SessionId>,
    /// Number of elements of the state that are not nodes of the tree, such as sessions.
    pub(super) internal_key_count: usize,
    pub(crate) long_names: LongNames,
    pub(crate) acls: AclTable,
    pub(crate) access: AccessTable,
}

fn can_expire(stat: &Stat) -> bool {
    matches!(stat.owner, Owner::Container { .. } | Owner::TimeToLive(_))
}

/// Wall-clock time at which a key expires. Only the command `DeleteExpired`
/// uses this time, and only old logs contain this command. Leaders measure lifetimes with monotonic
/// clocks.
pub(crate) fn wall_clock_expiry(stat: &Stat) -> Option<WallTime> {
    let add_millis = |time: WallTime, millis| time.as_millis().saturating_add(millis);
    let expiry_millis = match stat.owner {
        _ if stat.children > 0 => return None,
        Owner::None | Owner::Session(_) => return None,
        Owner::Container { used: true } => 0,
        Owner::Container { used: false } => {
            add_millis(stat.created_at, UNUSED_CONTAINER_TTL_MILLIS)
        }
        Owner::TimeToLive(millis) => add_millis(stat.modified_at, millis),
    };
    Some(WallTime::from_millis(expiry_millis))
}

impl DerivedIndexes {
    pub(super) fn add_key(&mut self, key: &Key, stat: &Stat) {
        if let Owner::Session(session) = stat.owner {
            self.ephemeral_keys.entry(session).or_default().insert(key.clone());
        }
        if can_expire(stat) {
            self.expiring_keys.insert((stat.last_change(), key.clone()));
        }
    }

    pub(super) fn remove_key(&mut self, key: &Key, stat: &Stat) {
        if let Owner::Session(session) = stat.owner
            && let Some(keys) = self.ephemeral_keys.get_mut(&session)
        {
            keys.remove(key);
            if keys.is_empty() {
                self.ephemeral_keys.remove(&session);
            }
        }
        if can_expire(stat) {
            self.expiring_keys.remove(&(stat.last_change(), key.clone()));
        }
    }

    /// Records that a session was attached at the revision `attached_at`. `previous` is the
    /// revision of its previous attachment.
    pub(crate) fn attach_session(
        &mut self,
        session: SessionId,
        previous: Option<Revision>,
        attached_at: Revision,
    ) {
        if let Some(previous) = previous {
            self.sessions_by_attachment.remove(&previous);
        }
        self.sessions_by_attachment.insert(attached_at, session);
    }

    /// Removes the session that was last attached at the revision `attached_at`.
    pub(crate) fn detach_session(&mut self, attached_at: Revision) {
        self.sessions_by_attachment.remove(&attached_at);
    }

    pub(crate) fn expiring_key_count(&self) -> usize {
        self.expiring_keys.len()
    }

    /// Returns the keys that can expire, in the order of their last changes. Starts after the entry
    /// `cursor`, or with the first entry if `cursor` is `None`.
    pub(crate) fn expiring_keys_after(
        &self,
        cursor: Option<&(Revision, Key)>,
    ) -> impl Iterator<Item = &(Revision, Key)> {
        let start = cursor.map_or(Bound::Unbounded, Bound::Excluded);
        self.expiring_keys.range((start, Bound::Unbounded))
    }

    pub(crate) fn session_count(&self) -> usize {
        self.sessions_by_attachment.len()
    }

    /// The session whose current attachment began at this revision.
    pub(crate) fn session_attached_at(&self, revision: Revision) -> Option<SessionId> {
        self.sessions_by_attachment.get(&revision).copied()
    }

    /// Sessions that were attached after this revision.
    pub(crate) fn sessions_attached_after(
        &self,
        revision: Revision,
    ) -> impl Iterator<Item = (Revision, SessionId)> {
        let range = (Bound::Excluded(revision), Bound::Unbounded);
        self.sessions_by_attachment
            .range(range)
            .map(|(attached_at, session)| (*attached_at, *session))
    }

    /// Removes all ephemeral keys of an ending session from the index, and returns them.
    pub(crate) fn take_ephemeral_keys(&mut self, session: SessionId) -> BTreeSet<Key> {
        self.ephemeral_keys.remove(&session).unwrap_or_default()
    }

    /// The ephemeral keys of a session from `start` on, in order.
    pub(crate) fn ephemeral_keys_from(
        &self,
        session: SessionId,
        start: Key,
    ) -> impl Iterator<Item = &Key> {
        self.ephemeral_keys.get(&session).map(|keys| keys.range(start..)).unwrap_or_default()
    }

    pub(crate) fn ephemeral_key_count(&self, session: SessionId) -> usize {
        self.ephemeral_keys.get(&session).map_or(0, BTreeSet::len)
    }

    pub(super) const fn ephemeral_keys_by_session(&self) -> &BTreeMap<SessionId, BTreeSet<Key>> {
        &self.ephemeral_keys
    }

    pub(crate) fn sessions_with_ephemeral_keys(&self) -> impl Iterator<Item = SessionId> {
        self.ephemeral_keys.keys().copied()
    }
}
