//! The former names of public items. Each module here is re-exported, hidden, by its namesake.

pub(crate) mod root {
    pub use crate::{
        AsyncWatchStream as AsyncWatching, BlockReason as Blocked, CasResult as Compared,
        CompletedRequest as Completed, Completion as Done, Counter as Count,
        FailedEndpoints as Tried, HealthIssue as Obstacle, ListIter as Walk,
        MisaddressedVotes as Stray, Operations as Calls, PendingReply as Asked,
        SharedClient as Shared, SlowCallNotice as Notice, TraceEvent as Traced,
        WatchEvent as Heard, WatchStream as Watching, types as words,
    };
}
