//! The former names of public items. Each module here is re-exported, hidden, by its namesake.

pub(crate) mod root {
    #[doc(hidden)]
    pub use crate::v0_1::results::{Asked, Completed, Done};
    #[doc(hidden)]
    pub use crate::v0_1::trace::Traced;
    #[doc(hidden)]
    pub use crate::{
        AsyncWatchStream as AsyncWatching, BlockReason as Blocked, CasResult as Compared,
        Counter as Count, FailedEndpoints as Tried, HealthIssue as Obstacle, ListIter as Walk,
        MisaddressedVotes as Stray, Operations as Calls, SharedClient as Shared,
        SlowCallNotice as Notice, WatchEvent as Heard, WatchStream as Watching, types as words,
    };
}
