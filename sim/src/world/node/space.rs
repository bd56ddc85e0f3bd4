//! Simulates another program that fills a disk for a while, and checks how the node reacts.

use crate::model::disk::queue::DiskFile;
use crate::model::event::WorldEvent;
use crate::violation::{CheckResult, Violation};
use crate::world::World;
use zabkeeper_core::replica::application::Application;
use zabkeeper_core::replica::{ClientRequest, Request};
use zabkeeper_core::types::{NodeId, RequestId};
use zabkeeper_core::zab::Event;
use zabkeeper_tree::api::{Command, Query};

/// Microseconds between two checks of the free space.
const SPACE_POLL_MICROS: u64 = 100_000;

impl World {
    /// Simulates another program that fills the disk for a while, except for `reserve` bytes.
    pub(crate) fn fill_disk(&mut self, node: NodeId, reserve: u64, duration: u64) {
        let now = self.now;
        let space = &mut self.host_mut(node).free_space;
        space.reserve_bytes = reserve;
        space.full_until = space.full_until.max(now + duration);
        self.queue.push(now, WorldEvent::CheckFreeSpace(node));
    }

    /// Checks the free space of a disk, and informs the node if the disk has become full or has
    /// space again. The check repeats until the disk is no longer full.
    pub(crate) fn poll_free_space(&mut self, node: NodeId) -> CheckResult {
        let now = self.now;
        let host = self.host_mut(node);
        let boot = host.boot_count;
        let is_running = host.process.is_some();
        let is_full = now < host.free_space.full_until;
        let store_is_blocked = host.free_space.is_exhausted(now)
            && host.disk.queue(DiskFile::Store).flushing_bytes() > 0;
        if is_full {
            self.queue.push(now + SPACE_POLL_MICROS, WorldEvent::CheckFreeSpace(node));
        } else {
            self.resume_flushes(node);
        }
        let is_notified = self.host(node).free_space.notified_boot == Some(boot);
        if is_running && is_notified != is_full {
            self.host_mut(node).free_space.notified_boot = is_full.then_some(boot);
            self.count_event(if is_full { "disk full" } else { "disk has space again" });
            self.deliver(node, Event::SpaceShort(is_full))?;
        }
        if store_is_blocked && self.is_running(node, boot) {
            // The disk has no space left. The state store nevertheless reports progress, so that
            // the node does not halt because of a hung disk. The journal reports none, so that the
            // node stops serving and the other nodes continue without it.
            self.host_mut(node).record_progress(DiskFile::Store, now);
            self.deliver(node, Event::StateProgress(0))?;
        }
        Ok(())
    }

    /// Remembers the requests that a node with a full disk must refuse. Requests with a sequence
    /// number are exempt: they may be retransmissions, to which the node repeats its answer.
    pub(crate) fn record_requests_to_refuse(
        &mut self,
        node: NodeId,
        requests: &[ClientRequest<Query>],
    ) {
        let host = self.host_mut(node);
        let Some(process) = &host.process else { return };
        if !process.node().is_disk_full() {
            return;
        }
        let app = process.replica.app();
        let stores_data = |request: &&ClientRequest<Query>| match &request.request {
            Request::Write(body) => {
                let is_sequenced = Command::decode(body)
                    .is_ok_and(|it| matches!(it.split_caller().1, Command::Sequenced(..)));
                !is_sequenced && app.writes_data(body)
            }
            Request::Read { .. } => false,
        };
        let request_ids = requests.iter().filter(stores_data).map(|request| request.ticket);
        host.free_space.expected_refusals.extend(request_ids);
    }

    /// Checks that the node did not complete a request that it had to refuse because its disk was
    /// full.
    pub(crate) fn check_refused_when_full(
        &mut self,
        node: NodeId,
        request_id: RequestId,
        succeeded: bool,
    ) -> CheckResult {
        if self.host_mut(node).free_space.expected_refusals.remove(&request_id) && succeeded {
            let detail = format!("{node} stored the data of {request_id} though its disk was full");
            return Err(Violation::new("a full disk takes deletes only", detail));
        }
        Ok(())
    }
}
