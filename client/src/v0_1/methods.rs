//! The former names of public methods.

use crate::{ClientError, Lock, SharedClient, WatchStream};
use std::time::Instant;
use zabkeeper_core::types::Revision;

#[doc(hidden)]
impl Lock {
    #[deprecated = "renamed to `lease_expiry`"]
    pub fn lives_until(&self) -> Option<Instant> {
        self.lease_expiry()
    }
}

#[doc(hidden)]
impl SharedClient {
    #[deprecated = "renamed to `lease_expiry`"]
    pub fn lives_until(&self) -> Option<Instant> {
        self.lease_expiry()
    }
}

#[doc(hidden)]
impl WatchStream {
    #[deprecated = "renamed to `failure`"]
    pub fn trouble(&self) -> Option<ClientError> {
        self.failure()
    }

    #[deprecated = "renamed to `last_revision`"]
    pub fn after(&self) -> Option<Revision> {
        self.last_revision()
    }
}
