//! The former names of public items. Each module here is re-exported, hidden, by its namesake.

pub(crate) mod root {
    #[doc(hidden)]
    pub use crate::admin_client as admin;
    #[doc(hidden)]
    pub use crate::cluster_status as survey;
}

pub(crate) mod admin_client {
    #[doc(hidden)]
    pub use crate::admin_client::AdminClient as Admin;
}

pub(crate) mod backup {
    #[doc(hidden)]
    pub use crate::backup::{
        BackupHeader as Head, BackupReader as Reader, BackupWriter as Writer,
        EnsembleRecovery as Recovery, FILE_MAGIC as MAGIC, RestoredEnsemble as Restored,
    };
    #[doc(hidden)]
    pub use crate::v0_1::functions::keys;
}

pub(crate) mod cluster_status {
    #[doc(hidden)]
    pub use crate::cluster_status::{
        ClusterStatus as Survey, NO_ADDRESS_ERROR as NO_ADDRESS, NodeReport as Asked,
        describe_issue as obstacle, members_json as members, role_name as role,
    };
}

pub(crate) mod config {
    #[doc(hidden)]
    pub use crate::config::{
        ConfigErrorKind as Problem, parse_listen_address as listening_address,
    };
}

pub(crate) mod exit_code {
    #[doc(hidden)]
    pub use crate::exit_code::{
        DATA_DAMAGED as DAMAGED, EXIT_CODES as TABLE, ExitCodeRow as Row, INCOMPATIBLE as INVALID,
        NOT_EXECUTED as NOT_DONE, OTHER_FAILURE as OTHER, OUTCOME_UNKNOWN as UNKNOWN,
        OUTPUT_FAILED as OUTPUT, SUCCESS as DONE, USAGE_ERROR as USAGE,
        forbids_restart as is_final, help_text as help,
    };
}

pub(crate) mod metrics {
    #[doc(hidden)]
    pub use crate::metrics::{DurationHistogram as Spans, MetricInfo as Meaning, Timer as Span};
}

pub(crate) mod server {
    #[doc(hidden)]
    pub use crate::server::{JoiningNode as Joining, NotRunningError as NotRunning};
}

pub(crate) mod storage {
    #[doc(hidden)]
    pub use crate::storage::{
        BootstrapConfig as Bootstrap, Corruption as Damage, Generations as States,
        OpenedStorage as Opened, StateIter as Items, StorageCompletion as Completion,
        StorageContents as Contents, StorageFailure as Failure, inspect_journal as inspect,
        lock_holder_pid as user_of, open_with_fs as open_on,
    };
}

pub(crate) mod storage_fs {
    #[doc(hidden)]
    pub use crate::storage::fs::JournalFs as Fs;
}

pub(crate) mod storage_segment {
    #[doc(hidden)]
    pub use crate::storage::segment::{
        FORMAT_VERSION as VERSION, FRAME_HEADER_BYTES as FRAME, HEADER_BYTES as HEADER,
        RECORD_ALIGN_BYTES as ALIGN,
    };
}

pub(crate) mod text {
    #[doc(hidden)]
    pub use crate::text::{confusable_hint as hint, json_confusable_hint as json_hint};
}
