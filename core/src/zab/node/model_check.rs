//! Support for exhaustive state-space search.

use super::Node;
use super::role::Role;
use crate::types::Instant;
use crate::zab::testing::rebase::Rebase;

impl Node {
    /// Normalises the node's clock and the numbers of its disk writes, so that equivalent states
    /// compare equal. The current time becomes `to`. The disk writes after the write number
    /// `last_durable_write` are numbered from 1.
    ///
    /// The node behaves as before, except that some timers may expire later.
    pub fn rebase(&mut self, to: Instant, last_durable_write: u64) {
        let rebase = Rebase::new(self.latest_time.since(to), to, last_durable_write);
        self.latest_time = to;
        self.state.rebase(rebase);
        match &mut self.role {
            Role::Looking(looking) => {
                looking.rebase(rebase, self.state.cfg.timeouts.resend_min);
            }
            Role::Following(following) => following.rebase(rebase),
            Role::Discovering(discovering) => discovering.rebase(rebase),
            Role::Leading(leading) => leading.rebase(rebase),
            Role::Halted => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::{Incarnation, NodeId, Now, WallTime};
    use crate::zab::config::Config;
    use crate::zab::event::{Actions, Event};
    use crate::zab::history::record::{Identity, RecoveredState};
    use crate::zab::membership::{config::Membership, member::Member};
    use alloc::collections::BTreeMap;
    use alloc::string::String;
    use alloc::sync::Arc;

    fn clock_at_seconds(seconds: u64) -> Now {
        Now { at: Instant::from_micros(seconds * 1_000_000), wall: WallTime::default() }
    }

    /// Creates a node of a three-node ensemble, with an empty disk. The node was started at `start`
    /// seconds, and has looked for a leader for one second.
    fn node_looking_since(start: u64) -> Node {
        let node = NodeId::new(1);
        let member = Member::initial(String::new(), String::new());
        let members = (1..=3).map(|id| (NodeId::new(id), member.clone()));
        let membership = Membership::initial(BTreeMap::from_iter(members));
        let identity =
            Identity { list: membership.list_digest(), node, incarnation: Incarnation::new(7) };
        let recovered = RecoveredState::fresh(identity, Arc::new(membership));
        let mut out = Actions::new();
        // Replay protection counts the datagrams that a node sends, which makes equivalent nodes
        // differ. So the search turns replay protection off.
        let config = Config { disables_replay_guard: true, ..Config::new(node) };
        let node = Node::restore(config, recovered, 1, clock_at_seconds(start), &mut out);
        let mut node = node.expect("an empty disk is good");
        node.handle(clock_at_seconds(start + 1), Event::Tick, &mut out);
        node
    }

    #[test]
    fn rebase_makes_nodes_with_different_start_times_equal() {
        let mut early = node_looking_since(5);
        let mut late = node_looking_since(50);
        assert_ne!(early, late);
        early.rebase(clock_at_seconds(3).at, 0);
        late.rebase(clock_at_seconds(3).at, 0);
        assert_eq!(early, late);
    }

    #[test]
    fn rebase_does_not_change_behaviour() {
        let mut node = node_looking_since(5);
        let mut rebased = node.clone();
        rebased.rebase(clock_at_seconds(3).at, 0);
        let mut out = Actions::new();
        let mut rebased_out = Actions::new();
        node.handle(clock_at_seconds(16), Event::Tick, &mut out);
        rebased.handle(clock_at_seconds(13), Event::Tick, &mut rebased_out);
        assert!(!out.actions.is_empty(), "the vote is resent");
        assert_eq!(out, rebased_out);
    }
}
