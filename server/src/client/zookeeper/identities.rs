//! Counts the clients of the ZooKeeper port that have no user, and that `access on` would lock out.

use std::collections::HashMap;
use zabkeeper_tree::api::{AccessName, CallerId, VerifiedIdentity};
use zabkeeper_tree::store::AccessTable;

/// Each status request needs the count, so it must not have to visit every connection.
pub(crate) struct ClientIdentities {
    /// The value of `ZooKeeper.User`.
    default_identity: VerifiedIdentity,
    connection_counts: HashMap<VerifiedIdentity, u64>,
}

impl ClientIdentities {
    pub(super) fn new(default_user: Option<AccessName>) -> Self {
        let default_identity = default_user.map(VerifiedIdentity::UserName).unwrap_or_default();
        Self { default_identity, connection_counts: HashMap::new() }
    }

    pub(crate) fn add(&mut self, identity: VerifiedIdentity) {
        *self.connection_counts.entry(identity).or_default() += 1;
    }

    pub(crate) fn remove(&mut self, identity: &VerifiedIdentity) {
        let Some(count) = self.connection_counts.get_mut(identity) else { return };
        *count -= 1;
        if *count == 0 {
            self.connection_counts.remove(identity);
        }
    }

    pub(crate) fn count_without_user(&self, table: &AccessTable) -> u64 {
        let caller = |identity| table.authenticate(identity).map(|found| found.caller);
        let has_default_user = matches!(caller(&self.default_identity), Ok(CallerId::User(_)));
        let counts = self.connection_counts.iter().filter(|(identity, _)| match caller(identity) {
            Ok(CallerId::Admin | CallerId::User(_)) => false,
            // A certificate for a user without a record does not fall back to the default.
            Ok(_) => !has_default_user || matches!(identity, VerifiedIdentity::UserName(_)),
            Err(_) => true,
        });
        counts.map(|(_, count)| count).sum()
    }
}
