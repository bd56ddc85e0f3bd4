//! The former names of public items. Each module here is re-exported, hidden, by its namesake.

pub(crate) mod root {
    #[doc(hidden)]
    pub use crate::types as words;
    #[doc(hidden)]
    pub use crate::v0_1::app::App;
}

pub(crate) mod client {
    #[doc(hidden)]
    pub use crate::client::{
        AnyClient as Caller, ClientConnection as Talk, HANDSHAKE_TIMEOUT as GREETING_WAIT,
        ReplyAction as Told, WatchEvent as Heard,
    };
}

pub(crate) mod replica {
    #[doc(hidden)]
    pub use crate::replica::ClientOutput as News;
    #[doc(hidden)]
    pub use crate::v0_1::app::App;
}

pub(crate) mod service {
    #[doc(hidden)]
    pub use crate::service::{
        ClientFault as Fault, InboundRequest as Asked, NextRequest as Received,
        NodeBacklog as Load, SocketReadResult as Arrived, SocketWriteResult as Sent,
    };
}

pub(crate) mod store {
    #[doc(hidden)]
    pub use crate::api::{
        AclRef as Access, Attachment, Check, Effect, ExpectedState as Expected, KeyValue as Found,
        MAX_PATH_BYTES, MAX_SESSION_MILLIS, MIN_SESSION_MILLIS, Owner, Page,
        ParentPolicy as Parents, Path, PathError, RejectReason as CommandError,
        RevisionChanges as Told, Secret, SessionError, SessionInfo, Stat, Watch,
        WatchScope as Reach, common_ancestor as common_parent, total_effect_bytes as bytes_of,
    };
    #[doc(hidden)]
    pub use crate::store::{
        ExpiryState as Reign, Keepalives as Signs, MAX_EVENT_BYTES_PER_ENTRY as TOLD_BYTES,
        MAX_KEYS_PER_CLEAR as CLEAR_NODES, MAX_KEYS_PER_DELETE as DELETE_NODES,
        MAX_STORED_RESULT_BYTES as KEPT_BYTES, WatchFanout as Topics, WatchIndex as Watches,
        exceeds_event_limits as is_too_much,
    };
    #[doc(hidden)]
    pub use crate::v0_1::requests::{Command, Lasts, Number, Op, Query, SessionCommand, Step, Txn};
    #[doc(hidden)]
    pub use crate::v0_1::responses::{Answer, Changes, Failed, Outcome, Stepped, Then, Transacted};
    #[doc(hidden)]
    pub use crate::v0_1::tree::Tree;
}

pub(crate) mod types {
    #[doc(hidden)]
    pub use crate::types::{
        BootToken as Life, EntryMeta as Moment, MemberListDigest as ListDigest,
        ReplicaResult as End, RequestId as Ticket, VersionRange as Versions,
        slot_index as place_of,
    };
}

pub(crate) mod zab {
    #[doc(hidden)]
    pub use crate::zab::stream as parts;
    #[doc(hidden)]
    pub use crate::zab::{
        BootTokens as Lives, CommandFilter as Knows, ContinuityError as Gap, EntryBody as Body,
        EpochPromise as Promise, ForwardedWrite as Forwarded, HealthIssue as Obstacle,
        ItemChange as Change, JoinInfo as Joined, JournalState as Image, KeepaliveGrace as Hearing,
        LogBase as Base, MIN_RECONFIG_LEVEL as CHANGES_SINCE, MisaddressedVotes as Stray,
        NotReadyReason as Unready, PeerState as Stance, RecordedToken as Recorded,
        RecoveredState as Recovered, ReplayError as ImageError, ReplayStamp as Stamp,
        RequestOrigin as Origin, Retention as Keep, SUPPORTED_VERSIONS as VERSIONS,
        SnapshotHeader as SnapshotHead, SnapshotItem as Item, SnapshotResumePoint as Staged,
    };
}

pub(crate) mod zab_stream {
    #[doc(hidden)]
    pub use crate::zab::stream::{ItemDecoder as Parser, encode_item as put};
}
