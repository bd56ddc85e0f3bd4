//! Simulated clients that watch keys with the production client. Every reported event is checked.

use crate::check::watches::{AclScope, WatchChecker};
use crate::clients::processes::{ClientMachine, FIRST_WATCHER_ID, is_application_client};
use crate::model::event::WorldEvent;
use crate::world::World;
use zabkeeper_core::types::{Instant, Micros, NodeId, Revision, RngExt};
use zabkeeper_tree::api::{Path, Watch, WatchScope};
use zabkeeper_tree::client::Watcher;

/// Paths that the clients watch. A watch covers the key itself, its children or its whole subtree.
const WATCHED_PATHS: [(&str, WatchScope); 5] = [
    ("", WatchScope::Subtree),
    ("k", WatchScope::Children),
    ("k", WatchScope::Subtree),
    ("k/1000", WatchScope::Node),
    ("", WatchScope::Children),
];

impl World {
    /// Starts the watching clients at random times.
    pub(crate) fn start_watchers(&mut self) {
        let Some(options) = self.plan.options.clients.clone() else { return };
        for client in (FIRST_WATCHER_ID..).take(options.watchers as usize) {
            let mut rng = self.clients.client_rng(client);
            let (path, scope) = WATCHED_PATHS[rng.below(WATCHED_PATHS.len() as u64) as usize];
            let path = Path::parse(path).expect("it is a path");
            let watch = Watch { path, scope, values: rng.chance(500_000) };
            let after = rng.chance(700_000).then_some(Revision::ZERO);
            let endpoints: Vec<NodeId> = (1..=self.plan.machine_count()).map(NodeId::new).collect();
            let at = rng.below(self.plan.options.duration.max(1));
            let mut config = options.config(endpoints.len());
            let seed = rng.below(u64::MAX);
            // A client leaves a node that sends nothing for `6 * attempt_timeout`. A node without
            // changes to report sends a heartbeat every two seconds, so the client must wait longer
            // than that.
            config.attempt_timeout = config.attempt_timeout.max(Micros::millis(700));
            let started_at = Instant::from_micros(at);
            let machine = Watcher::new(config, watch.clone(), after, seed, started_at);
            let is_admin = self.plan.options.security.is_some() && !is_application_client(client);
            let acl_scope = if is_admin { AclScope::All } else { AclScope::Public };
            let checker = WatchChecker::new(watch, after).with_acl_scope(acl_scope);
            let machine = ClientMachine::Watcher(Box::new(machine), checker);
            self.clients.insert(client, machine, endpoints, at);
            self.queue.push(at, WorldEvent::ClientTick { client, at });
        }
    }
}
