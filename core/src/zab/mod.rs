//! Zab: the consensus protocol. A [`Node`] replicates commands without interpreting them, and has
//! no connections to clients.
//!
//! | topic | module |
//! | --- | --- |
//! | the node: events in, actions out, changes of role | `node/` |
//! | looking for a leader, following, leading | `roles/` |
//! | state and operations that roles share | `state.rs`, `cx.rs`, `retention.rs` |
//! | pending disk writes and client requests | `ledger.rs`, `requests.rs` |
//! | voters, quorums, and the disk of each voter | `membership/` |
//! | entries, the log, and the records on disk | `history/` |
//! | votes and their replay protection | `ballot.rs`, `fresh.rs` |
//! | detecting a second ensemble | `probe.rs` |
//! | receiving and installing a snapshot | `incoming.rs`, `installing.rs` |
//! | messages between nodes | `message.rs`, `sync_plan.rs`, `parts.rs` |

mod ballot;
mod compaction;
mod config;
mod cx;
mod error;
mod event;
mod fresh;
mod history;
mod incoming;
mod installing;
mod ledger;
mod membership;
mod message;
mod node;
mod note;
pub mod parts;
mod probe;
mod rejections;
mod requests;
mod retention;
mod roles;
mod standing;
mod state;
mod status;
mod sync_plan;
mod testing;

pub use config::{Config, Joined, Knows, Limits, Timeouts};
pub use error::{CloseReason, HaltReason, PeerFault, RestoreError};
pub use event::{Action, Actions, Event, Hearing, Submission, Upcall};
pub use history::entry::{Body, Entry, Gap, Origin, Position};
pub use history::folded::{Image, ImageError};
pub use history::log::Log;
pub use history::storage::{Base, Change, Checkpoint, Identity, Keep, Promise, Record, Recovered};
pub use membership::change::{
    AdminRequest, CHANGES_SINCE, ChangeError, ChangeRequest, ChangeStep, MAX_MEMBERS, MAX_VOTERS,
};
pub use membership::changes::{
    ChangeOutcome, ChangeRecord, ChangeStage, ChangeStatus, MemberChanges, TargetRole,
};
pub use membership::list::Membership;
pub use membership::lives::{Lives, Recorded};
pub use membership::member::{Addresses, Member, MemberKind};
pub use membership::quorum::Ensemble;
pub use message::{
    Candidate, EpochAck, FollowerInfo, Forwarded, Item, Message, Rejection, SnapshotHead, Staged,
    Stamp, Stance, VERSIONS, Vote,
};
pub use node::Node;
pub use note::{LeaveReason, Note, Unready};
pub use probe::{Probe, ProbeOrigin, ProbeReply, ProbeResult, SenderRecord};
pub use status::{FollowerStatus, Obstacle, RoleStatus, Status, Stray};
pub use sync_plan::{SyncKind, SyncPlan};
