//! The installation of a complete snapshot. The application verifies it, the state store makes it
//! durable, and then a single journal record makes it the node's state.
//!
//! Until that record is written, the old state remains valid. The node can still drop the snapshot,
//! and a crash loses only the snapshot.

use super::receive::{ReceivePhase, SnapshotReceiver};
use crate::zab::context::Context;
use crate::zab::history::record::LogBase;

/// Handles a successful verification by the application: the state store makes the snapshot durable
/// next.
pub(crate) fn on_snapshot_verified(cx: &mut Context<'_>, receiver: &mut SnapshotReceiver) {
    receiver.seal(cx.out);
    mutant!(InstallUnsealed => on_snapshot_sealed(cx, receiver));
}

/// Handles the report that the snapshot is durable.
pub(crate) fn on_snapshot_sealed(cx: &mut Context<'_>, receiver: &mut SnapshotReceiver) {
    receiver.phase = ReceivePhase::Sealed;
    maybe_install(cx, receiver);
}

/// Writes the journal record that installs the snapshot, if the snapshot is durable and the leader
/// has sent its last part.
pub(crate) fn maybe_install(cx: &mut Context<'_>, receiver: &mut SnapshotReceiver) {
    if receiver.phase != ReceivePhase::Sealed || !receiver.has_last_chunk {
        return;
    }
    receiver.phase = ReceivePhase::InstallIssued;
    let header = &receiver.header;
    let base = LogBase { at: header.at, membership: header.membership.clone() };
    cx.install_snapshot(base, receiver.stage_id, header.digest);
}

impl Context<'_> {
    /// Drops the snapshot of an interrupted transfer, if there is one. The transfer cannot be
    /// resumed afterwards.
    pub(crate) fn abort_suspended_snapshot(&mut self) {
        if let Some(suspended) = self.state.snapshot.suspended.take() {
            suspended.abort(self.out);
        }
    }

    /// Drops the snapshot of an interrupted transfer that no leader has resumed for a long time.
    pub(crate) fn expire_suspended_snapshot(&mut self) {
        let timeout = self.state.cfg.timeouts.snapshot_resume_timeout();
        let is_expired =
            |suspended: &SnapshotReceiver| self.now.at >= suspended.last_report_at.after(timeout);
        if self.state.snapshot.suspended.as_ref().is_some_and(is_expired) {
            self.abort_suspended_snapshot();
        }
    }

    /// Records that the state store has stored parts of a snapshot whose transfer is interrupted.
    pub(crate) fn on_suspended_snapshot_staged(&mut self, stage_id: u64, parts: u64) {
        if let Some(suspended) = &mut self.state.snapshot.suspended {
            suspended.on_parts_staged(stage_id, parts);
        }
    }

    /// Handles a late verification result: the connection to the leader was closed before the
    /// application reported whether the snapshot is valid. Drops an invalid snapshot, and makes a
    /// valid one durable.
    pub(crate) fn on_suspended_snapshot_verified(&mut self, stage_id: u64, is_valid: bool) {
        if !is_valid {
            let rejected = self.state.snapshot.suspended.take_if(|it| it.is_rejectable(stage_id));
            if let Some(rejected) = rejected {
                rejected.abort(self.out);
            }
            return;
        }
        let Some(mut suspended) = self
            .state
            .snapshot
            .suspended
            .take_if(|it| it.is_in_phase(stage_id, ReceivePhase::Verifying))
        else {
            return;
        };
        on_snapshot_verified(self, &mut suspended);
        self.state.snapshot.suspended = Some(suspended);
    }

    /// Records that the snapshot of an interrupted transfer is durable. The snapshot is installed
    /// only after a leader resumes the transfer.
    pub(crate) fn on_suspended_snapshot_sealed(&mut self, stage_id: u64) {
        if let Some(suspended) = self
            .state
            .snapshot
            .suspended
            .as_mut()
            .filter(|it| it.is_in_phase(stage_id, ReceivePhase::Sealing))
        {
            suspended.phase = ReceivePhase::Sealed;
        }
    }
}
