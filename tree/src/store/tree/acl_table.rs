//! The ACLs that nodes refer to.
//!
//! Each distinct list is an element of the state, which exists as long as a node uses it. The open
//! ACL has the id 0, and no element. The lowest five bits of an id are the permissions that
//! `world:anyone` lacks, so most checks need only the stat of the node.

use crate::api::{Acl, Permissions};
use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use zabkeeper_core::types::{Digest, Digester};

/// Id of [`Acl::OPEN`].
pub(crate) const OPEN_ACL_ID: u32 = 0;

/// Number of candidates for the id of a list that depend only on its content. An equal list is
/// found among these, unless other lists have taken them all.
const CONTENT_ID_CANDIDATES: u64 = 4;

/// The decoded ACLs, and the number of nodes that use each. Derived from the elements.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct AclTable {
    lists: BTreeMap<u32, Acl>,
    user_counts: BTreeMap<u32, usize>,
    /// Lists that have lost their last user during the current command. They remain until its end,
    /// since a rollback or a later operation may use them again.
    released_ids: Vec<u32>,
}

impl AclTable {
    /// True if every node has the open ACL.
    pub(crate) fn is_empty(&self) -> bool {
        self.lists.is_empty()
    }

    pub(crate) fn get(&self, id: u32) -> &Acl {
        static OPEN: Acl = Acl::OPEN;
        if id == OPEN_ACL_ID {
            return &OPEN;
        }
        self.lists.get(&id).expect("the list of a node was stored, or checked when loaded")
    }

    /// Returns false if the id was taken.
    pub(crate) fn insert(&mut self, id: u32, acl: Acl) -> bool {
        self.lists.insert(id, acl).is_none()
    }

    /// Records that a node now uses the list `new_id` instead of `old_id`.
    pub(super) fn move_user(&mut self, old_id: u32, new_id: u32) {
        if let Some(count) = self.user_counts.get_mut(&old_id) {
            *count -= 1;
            if *count == 0 {
                self.user_counts.remove(&old_id);
                self.released_ids.push(old_id);
            }
        }
        if new_id != OPEN_ACL_ID {
            *self.user_counts.entry(new_id).or_default() += 1;
        }
    }

    /// Removes a list that has no users any more, if there is one.
    #[inline]
    pub(super) fn pop_unused(&mut self) -> Option<(u32, Acl)> {
        while let Some(id) = self.released_ids.pop() {
            if self.released_ids.is_empty() {
                self.released_ids = Vec::new();
            }
            if !self.user_counts.contains_key(&id)
                && let Some(acl) = self.lists.remove(&id)
            {
                return Some((id, acl));
            }
        }
        None
    }

    /// True if every list has a user, and every used list exists.
    pub(crate) fn is_consistent(&self) -> bool {
        self.lists.keys().eq(self.user_counts.keys())
    }

    /// The endless sequence of ids that a new list may get. All replicas must compute the same.
    ///
    /// A client can construct any number of lists with one digest. So later candidates also depend
    /// on the number of lists and on `salt`, and such lists cannot form a long chain.
    pub(crate) fn id_candidates(
        &self,
        encoded: &[u8],
        public_permissions: Permissions,
        salt: u64,
    ) -> impl Iterator<Item = u32> + use<> {
        let content = Digester::after(Digest::ZERO).bytes(encoded);
        let salted = content.clone().number(salt).number(self.lists.len() as u64);
        let lacking = !public_permissions.0 & Permissions::ALL.0;
        let candidate = move |attempt| {
            let digester = if attempt < CONTENT_ID_CANDIDATES { &content } else { &salted };
            let digest = digester.clone().number(attempt).finish().get() as u32;
            digest & !Permissions::ALL.0 | lacking
        };
        (0..=u64::MAX).map(candidate).filter(|id| *id != OPEN_ACL_ID)
    }
}
