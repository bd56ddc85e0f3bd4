//! Every path that release 0.1.0 or 0.2.0 of the node, the client library or the core has exported.
//! This file only has to compile.
#![allow(unused_imports, deprecated)]

const _: () = {
    use zabkeeper_client::{
        Asked, AsyncClient, AsyncWatching, Blocked, Calls, Canceller, Client, ClientError,
        ClientOptions, Compared, Completed, Count, Counters, Deleted, Done, FollowerStatus, Heard,
        Hook, Listing, Lock, Membership, Notice, Obstacle, Position, PositionError, Read, Reply,
        RoleStatus, SessionOptions, SessionState, Shared, Status, Stray, Traced, Tried, Walk,
        Watching, Written, endpoint_list, store, words,
    };
};
const _: () = {
    use zabkeeper_client::kv::{Client, Entries, Entry, Error, Event, Options, Transaction, Watch};
};
const _: () = {
    use zabkeeper_core::{Action, App, Config, Event, Input, Outputs, Replica};
};
const _: () = {
    use zabkeeper_core::client::{
        Action, Caller, Client, Config, Event, GREETING_WAIT, Heard, NodeEnsemble, Position,
        PositionError, Session, SessionConfig, SessionState, Talk, Told, Watcher,
    };
};
const _: () = {
    use zabkeeper_core::replica::{
        App, ClientRequest, Input, LoadError, News, Outputs, Replica, Request,
    };
};
const _: () = {
    use zabkeeper_core::service::{
        Arrived, Asked, Fault, Limits, Load, Received, Reply, Sent, Service, Transport,
    };
};
const _: () = {
    use zabkeeper_core::store::{
        Access, Answer, Attachment, CLEAR_NODES, Changes, Check, Command, CommandError,
        DELETE_NODES, DecodeError, Effect, Expected, Failed, Found, HISTORY_BYTES, KEPT_BYTES,
        Lasts, MAX_PAGE_BYTES, MAX_PATH_BYTES, MAX_SESSION_MILLIS, MAX_VALUE_BYTES,
        MIN_SESSION_MILLIS, Number, Op, Outcome, Owner, Page, Parents, Path, PathError, Query,
        Reach, Reign, Secret, SessionCommand, SessionError, SessionInfo, Signs, Stat, Step,
        Stepped, TOLD_BYTES, Then, Told, Topics, Transacted, Tree, Txn, Watch, Watches, bytes_of,
        common_parent, is_too_much, request_cost,
    };
};
const _: () = {
    use zabkeeper_core::words::{
        ChangeId, ClusterId, ConnId, ConnTable, Digest, Digester, End, Epoch, Incarnation, Instant,
        Life, ListDigest, Micros, Moment, NodeId, Now, Operation, Payload, ReadLevel, RefuseReason,
        Revision, Rng, Round, SessionId, Ticket, Txid, Version, Versions, WallTime, WriteId,
        place_of,
    };
};
const _: () = {
    use zabkeeper_core::zab::{
        Action, Actions, Addresses, AdminRequest, Base, Body, CHANGES_SINCE, Candidate, Change,
        ChangeError, ChangeOutcome, ChangeRecord, ChangeRequest, ChangeStage, ChangeStatus,
        ChangeStep, Checkpoint, CloseReason, Config, Ensemble, Entry, EpochAck, Event,
        FollowerInfo, FollowerStatus, Forwarded, Gap, HaltReason, Hearing, Identity, Image,
        ImageError, Item, Joined, Keep, Knows, LeaveReason, Limits, Lives, Log, MAX_MEMBERS,
        MAX_VOTERS, Member, MemberChanges, MemberKind, Membership, Message, Node, Note, Obstacle,
        Origin, PeerFault, Position, Promise, Record, Recorded, Recovered, Rejection, RestoreError,
        RoleStatus, SnapshotHead, Staged, Stamp, Stance, Status, Stray, Submission, SyncKind,
        SyncPlan, TargetRole, Timeouts, Unready, Upcall, VERSIONS, Vote,
    };
};
const _: () = {
    use zabkeeper_core::zab::parts::{Parser, put};
};
const _: () = {
    use crate::client;
};
const _: () = {
    use crate::admin::{Admin, AdminError, identify};
};
const _: () = {
    use crate::admin_port::AdminPort;
};
const _: () = {
    use crate::backup::{
        BackupError, Head, MAGIC, Reader, Recovery, RecoveryError, RestoreFailure, Restored,
        StoppedNode, StoppedNodeError, StoredKeys, Writer, keys, restore,
    };
};
const _: () = {
    use crate::client::{
        Asked, Calls, Client, ClientError, ClientOptions, Compared, Completed, Count, Counters,
        Deleted, Done, Hook, Listing, Notice, Read, SessionOptions, Shared, Traced, Tried, Walk,
        Watching, Written, endpoint_list,
    };
};
const _: () = {
    use crate::config::{
        AdminConfig, ClientConfig, ConfigError, JoinConfig, NetLimits, Problem, ServerConfig,
        listening_address,
    };
};
const _: () = {
    use crate::exit_code::{
        DAMAGED, DISK_FAILED, DONE, HALTED, INVALID, NEWER_DATA, NOT_DONE, OTHER, OUTPUT, REFUSED,
        REMOVED, Row, TABLE, UNKNOWN, USAGE, WRONG_DISK, help, is_final,
    };
};
const _: () = {
    use crate::metrics::{Counter, Gauge, Meaning, Metrics, Span, Spans, Unit};
};
const _: () = {
    use crate::server::{
        CopyError, DiskSpace, ExitReason, Handle, Joining, LogLine, NotRunning, Observation,
        Server, Sockets, StartError, StateCopy,
    };
};
const _: () = {
    use crate::storage::{
        Bootstrap, Completion, Contents, Damage, DiskStorage, Element, Failure, Items, Journal,
        JournalOptions, OpenError, Opened, Options, States, StorageCommand, StorageHandle,
        StorageThread, inspect, open, open_on, user_of,
    };
};
const _: () = {
    use crate::storage::fs::{DirFile, DirFs, Fs, JournalFile};
};
const _: () = {
    use crate::storage::segment::{ALIGN, FRAME, HEADER, VERSION};
};
const _: () = {
    use crate::survey::{Asked, NO_ADDRESS, Survey, members, obstacle, role};
};
const _: () = {
    use crate::text::{TextError, Utf8Reader, decode, decode_utf8, hint, json_hint};
};
