//! The watches of a connection.

use crate::api::Watch;
use crate::service::budget::MESSAGE_OVERHEAD_BYTES;
use alloc::collections::BTreeMap;
use alloc::vec::Vec;

/// The progress in setting a watch. A topic collects the changes for all watches with the same keys
/// and options.
#[derive(Clone, Copy, Debug)]
enum WatchStage {
    /// The replica has not answered the request yet.
    Requested,
    /// Changes are collected, but must wait for the reply that starts the watch.
    Subscribed { topic_id: u64 },
    /// The first reply is in the send buffer, so changes may follow it.
    Reporting { topic_id: u64 },
}

#[derive(Clone, Debug)]
pub(crate) struct ActiveWatch {
    watch: Watch,
    /// True if the client was an admin when it set the watch.
    bypasses_acls: bool,
    stage: WatchStage,
    /// True if the client has lost the permission. The watch reports nothing but its end.
    is_revoked: bool,
}

impl ActiveWatch {
    pub(crate) const fn new(watch: Watch, bypasses_acls: bool) -> Self {
        Self { watch, bypasses_acls, stage: WatchStage::Requested, is_revoked: false }
    }

    pub(crate) const fn watch(&self) -> &Watch {
        &self.watch
    }

    pub(crate) const fn bypasses_acls(&self) -> bool {
        self.bypasses_acls
    }

    pub(crate) const fn on_subscribed(&mut self, topic_id: u64) {
        self.stage = WatchStage::Subscribed { topic_id };
    }

    pub(crate) const fn start_reporting(&mut self) {
        if let WatchStage::Subscribed { topic_id } = self.stage {
            self.stage = WatchStage::Reporting { topic_id };
        }
    }

    pub(crate) const fn topic_id(&self) -> Option<u64> {
        match self.stage {
            WatchStage::Requested => None,
            WatchStage::Subscribed { topic_id } | WatchStage::Reporting { topic_id } => {
                Some(topic_id)
            }
        }
    }

    /// Approximate memory of the watch, including its entry in the index of topics.
    pub(crate) fn memory_bytes(&self) -> usize {
        MESSAGE_OVERHEAD_BYTES + 2 * self.watch.path.as_str().len()
    }
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct ReportingTopic {
    pub(crate) topic_id: u64,
    pub(crate) is_revoked: bool,
}

#[derive(Clone, Debug, Default)]
pub(crate) struct ConnWatches {
    by_wire_id: BTreeMap<u64, ActiveWatch>,
    memory_bytes: usize,
    /// True if a watch has changes to report for which the send buffer had no space.
    has_backlog: bool,
}

impl ConnWatches {
    pub(crate) fn len(&self) -> usize {
        self.by_wire_id.len()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.by_wire_id.is_empty()
    }

    /// All watches, with the ids that the client gave them.
    pub(crate) fn iter(&self) -> impl Iterator<Item = (u64, &ActiveWatch)> {
        self.by_wire_id.iter().map(|(wire_id, watch)| (*wire_id, watch))
    }

    pub(crate) fn contains(&self, wire_id: u64) -> bool {
        self.by_wire_id.contains_key(&wire_id)
    }

    pub(crate) fn get_mut(&mut self, wire_id: u64) -> Option<&mut ActiveWatch> {
        self.by_wire_id.get_mut(&wire_id)
    }

    /// The topic of a watch, if the watch may report changes.
    pub(crate) fn reporting_topic(&self, wire_id: u64) -> Option<ReportingTopic> {
        let ActiveWatch { stage, is_revoked, .. } = *self.by_wire_id.get(&wire_id)?;
        match stage {
            WatchStage::Reporting { topic_id } => Some(ReportingTopic { topic_id, is_revoked }),
            WatchStage::Requested | WatchStage::Subscribed { .. } => None,
        }
    }

    /// Marks the forbidden watches, and returns their topics.
    pub(crate) fn revoke(&mut self, is_forbidden: impl Fn(&ActiveWatch) -> bool) -> Vec<u64> {
        let mut topic_ids = Vec::new();
        for active in self.by_wire_id.values_mut() {
            if is_forbidden(active) {
                active.is_revoked = true;
                topic_ids.extend(active.topic_id());
            }
        }
        topic_ids
    }

    /// Adds a watch whose id is not in use.
    pub(crate) fn insert(&mut self, wire_id: u64, watch: ActiveWatch) {
        self.memory_bytes += watch.memory_bytes();
        self.by_wire_id.insert(wire_id, watch);
    }

    pub(crate) fn remove(&mut self, wire_id: u64) -> Option<ActiveWatch> {
        let watch = self.by_wire_id.remove(&wire_id)?;
        self.memory_bytes -= watch.memory_bytes();
        Some(watch)
    }

    pub(crate) const fn memory_bytes(&self) -> usize {
        self.memory_bytes
    }

    pub(crate) const fn has_backlog(&self) -> bool {
        self.has_backlog
    }

    pub(crate) const fn set_has_backlog(&mut self, has_backlog: bool) {
        self.has_backlog = has_backlog;
    }
}
