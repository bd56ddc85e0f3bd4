//! The former names of the public methods of the tree's node and its tools.

use crate::backup::BackupHeader;
use crate::cluster_status::{ClusterStatus, NodeReport};
use crate::server::{ExitReason, Handle, StateCopy};
use serde_json::Value;
use std::time::Duration;
use zabkeeper_client::{ClientError, ClientOptions};
use zabkeeper_core::store::{Answer, Op};
use zabkeeper_core::types::{NodeId, ReplicaResult};
use zabkeeper_core::zab::{Position, Status};

impl BackupHeader {
    #[doc(hidden)]
    #[deprecated = "renamed to `for_running_node`"]
    pub fn of(copy: &StateCopy, status: &Status) -> Self {
        Self::for_running_node(copy, status)
    }
}

impl ClusterStatus {
    #[doc(hidden)]
    #[deprecated = "renamed to `to_json`"]
    pub fn json(&self) -> Value {
        self.to_json()
    }

    #[doc(hidden)]
    #[deprecated = "renamed to `lost_data_warning`"]
    pub fn lost_disks(&self) -> Option<String> {
        self.lost_data_warning()
    }

    #[doc(hidden)]
    #[deprecated = "renamed to `reports`"]
    pub fn asked(&self) -> &[NodeReport] {
        self.reports()
    }

    #[doc(hidden)]
    #[deprecated = "renamed to `query`"]
    pub fn make(options: &ClientOptions) -> Result<Self, ClientError> {
        Self::query(options)
    }

    #[doc(hidden)]
    #[deprecated = "renamed to `no_leader_reason`"]
    pub fn without_leader(&self) -> &'static str {
        self.no_leader_reason()
    }

    #[doc(hidden)]
    #[deprecated = "renamed to `has_matching_digest`"]
    pub fn same(&self, status: &Status) -> Option<bool> {
        self.has_matching_digest(status)
    }

    #[doc(hidden)]
    #[deprecated = "renamed to `missing_members`"]
    pub fn missing(&self) -> &[NodeId] {
        self.missing_members()
    }
}

impl Handle {
    #[doc(hidden)]
    pub fn request(&self, op: Op, timeout: Duration) -> ReplicaResult<Answer> {
        self.execute(op.into(), timeout).into()
    }

    #[doc(hidden)]
    #[deprecated = "renamed to `exit_reason`"]
    pub fn exited(&self) -> Option<ExitReason> {
        self.exit_reason()
    }
}

impl StateCopy {
    #[doc(hidden)]
    #[deprecated = "renamed to `position`"]
    pub const fn at(&self) -> Position {
        self.position()
    }
}
