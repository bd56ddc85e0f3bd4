//! What clients send and receive: requests, responses and errors, and the values in them.
//!
//! The enums that will get further variants are `#[non_exhaustive]`.

mod access;
mod effects;
mod error;
mod key;
mod operator;
mod path;
mod reject_reason;
mod request;
mod response;
mod result;
mod session;
mod stat;
mod txn;
mod undelete;
mod watch;
mod zookeeper;

pub use access::audit::{AccessDenial, AclDenial};
pub use access::identity::{
    CallerId, Credential, TOKEN_BYTES, Token, TokenDigest, UserId, VerifiedIdentity,
};
pub use access::name::{AccessName, AccessNameError};
pub use access::request::{AccessCommand, AccessQuery};
pub use access::response::{
    AccessError, AccessResponse, Authentication, Explanation, RoleInfo, UserInfo,
};
pub use access::role::{ACCESS_FEATURE_LEVEL, AccessMode, Grant, Permission};
pub(crate) use effects::EffectAcls;
pub use effects::{Effect, common_ancestor, total_effect_bytes};
pub use error::{CommandError, WriteResult};
pub(crate) use key::{Key, SEPARATOR};
pub use operator::{DiagnosticRequest, DiagnosticTarget, LoadRequest, OperatorRequest};
pub use path::{MAX_PATH_BYTES, Path, PathError};
pub(crate) use path::{check_key, common_ancestor_key, end_of_subtree, is_below, parent_key};
pub use reject_reason::RejectReason;
pub use request::{Command, Op, Query};
pub use response::{Page, Response};
pub use result::{Refusal, RequestResult};
pub use session::{
    Attachment, MAX_SESSION_MILLIS, MAX_SESSIONS_PER_LOOKUP, MIN_SESSION_MILLIS, Secret,
    SessionClient, SessionCommand, SessionError, SessionInfo, SessionSeq,
};
pub use stat::{AclRef, KeyValue, Owner, Stat};
pub use txn::{
    ACL_CHECK_FEATURE_LEVEL, Check, CreateMode, ExpectedState, ParentPolicy, Step, StepResult, Txn,
    TxnFailure, TxnResult,
};
#[doc(hidden)]
pub use undelete::{
    MAX_KEYS_PER_UNDELETE, UNDELETE_FEATURE_LEVEL, UndeleteAction, UndeleteKey, UndeleteLifetime,
};
pub use watch::{RevisionChanges, Watch, WatchReport, WatchScope, WatchStatus};
pub use zookeeper::acl::{Acl, AclEntry, AclScheme, Permissions, ZkId, ZkIds};
pub use zookeeper::error::ZkError;
pub(crate) use zookeeper::names::NameListBuilder;
pub use zookeeper::names::{NameList, is_valid_znode_name};
pub use zookeeper::password::{DERIVED_PASSWORDS_FEATURE_LEVEL, session_password};
pub use zookeeper::read::{ZkQuery, ZkRead};
pub use zookeeper::request::{ZkConnect, ZkRequest};
pub use zookeeper::response::{ZkOpFailure, ZkOpResult, ZkResponse, ZkStat};
pub use zookeeper::watch::{
    ZkEvent, ZkEventKind, ZkWatch, ZkWatchCounts, ZkWatchFilter, ZkWatchKind,
};
pub use zookeeper::write::{
    ANY_VERSION, LARGE_VALUES_FEATURE_LEVEL, MAX_LARGE_VALUE_BYTES, ZOOKEEPER_FEATURE_LEVEL,
    ZkCommand, ZkLifetime, ZkOp,
};
