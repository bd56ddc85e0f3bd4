//! Records votes, and the `FollowerInfo` messages with which followers identify themselves to a
//! leader. Faults later replay these messages, or send forged copies.

use std::collections::{BTreeMap, VecDeque};
use std::fmt::Debug;
use std::sync::Arc;
use zabkeeper_core::types::{Epoch, NodeId, Rng, RngExt, Round};
use zabkeeper_core::zab::{FollowerInfo, PeerState, Vote};

/// Number of old votes that are kept for each link.
const MAX_VOTES_PER_LINK: usize = 32;

/// A vote, and its sequence number among all messages.
type NumberedVote = (u64, Arc<Vote>);

/// Recorded votes and `FollowerInfo` messages.
#[derive(Debug, Default)]
pub struct RecordedTraffic {
    votes_by_link: BTreeMap<(NodeId, NodeId), VecDeque<NumberedVote>>,
    /// The last vote of each node in each epoch with an established leader, by epoch and sender.
    votes_by_epoch: BTreeMap<Epoch, BTreeMap<NodeId, Arc<Vote>>>,
    /// The first vote that each node sent while it was looking for a leader.
    first_looking_votes: BTreeMap<NodeId, Arc<Vote>>,
    /// The latest `FollowerInfo` that each node sent to a leader.
    follower_infos: BTreeMap<NodeId, FollowerInfo>,
}

impl RecordedTraffic {
    /// Records a vote. Returns a random vote that was recorded on the same link, possibly the new
    /// vote.
    pub fn record_vote(
        &mut self,
        to: NodeId,
        seq: u64,
        vote: &Arc<Vote>,
        rng: &mut Rng,
    ) -> (u64, Arc<Vote>) {
        self.index_vote(vote);
        let votes = self.votes_by_link.entry((vote.from, to)).or_default();
        votes.push_back((seq, vote.clone()));
        if votes.len() > MAX_VOTES_PER_LINK {
            votes.remove(rng.below(MAX_VOTES_PER_LINK as u64) as usize);
        }
        rng.pick(votes.make_contiguous()).clone()
    }

    /// Records the `FollowerInfo` that a follower sent to its leader.
    pub fn record_follower_info(&mut self, info: &FollowerInfo) {
        self.follower_infos.insert(info.node, info.clone());
    }

    fn index_vote(&mut self, vote: &Arc<Vote>) {
        match vote.stance {
            PeerState::Following(Some(epoch)) | PeerState::Leading(Some(epoch)) => {
                self.votes_by_epoch.entry(epoch).or_default().insert(vote.from, vote.clone());
            }
            PeerState::Looking => {
                self.first_looking_votes.entry(vote.from).or_insert_with(|| vote.clone());
            }
            PeerState::Following(None) | PeerState::Leading(None) => {}
        }
    }

    /// Returns the latest vote that `from` sent to `to`.
    pub fn last_vote(&self, from: NodeId, to: NodeId) -> Option<&Vote> {
        self.votes_by_link.get(&(from, to))?.back().map(|(_, vote)| &**vote)
    }

    /// Returns the latest `FollowerInfo` that a node sent to a leader.
    pub fn follower_info_of(&self, node: NodeId) -> Option<&FollowerInfo> {
        self.follower_infos.get(&node)
    }

    /// Returns the votes of an epoch with an established leader. `epochs_back` is 0 for the newest
    /// such epoch, 1 for the one before, and so on.
    pub fn votes_of_epoch(&self, epochs_back: u32) -> Vec<Arc<Vote>> {
        let epoch_votes = self.votes_by_epoch.values().rev().nth(epochs_back as usize);
        epoch_votes.map(|votes| votes.values().cloned().collect()).unwrap_or_default()
    }

    /// Returns old votes that must have no effect. These votes come from rounds before `round`.
    /// They were sent by nodes that looked for a leader, or by followers in earlier epochs.
    pub fn harmless_votes(
        &self,
        round: Round,
        accepts_sender: impl Fn(NodeId) -> bool,
    ) -> Vec<Arc<Vote>> {
        let older_epochs = self.votes_by_epoch.values().rev().skip(1).take(2);
        let followers = older_epochs
            .flat_map(|votes| votes.values())
            .filter(|vote| matches!(vote.stance, PeerState::Following(_)));
        let votes = self.first_looking_votes.values().chain(followers);
        votes.filter(|vote| vote.round < round && accepts_sender(vote.from)).cloned().collect()
    }
}
