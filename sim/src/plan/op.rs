//! The client requests of a plan.

use serde::{Deserialize, Serialize};
use std::fmt::Debug;

/// Request of a client.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct PlannedOp {
    /// Time of the request in microseconds.
    pub at: u64,
    /// Client that sends the request.
    pub client: u32,
    /// Node to which the request is sent.
    pub node: u32,
    /// Command or query that the client sends.
    pub kind: OpKind,
    /// Number of the key that the request reads or changes.
    pub key: u32,
    /// Size of a written value in bytes.
    #[serde(rename = "size")]
    pub value_bytes: u32,
    /// Longest time that the client waits for an answer, in microseconds.
    #[serde(rename = "patience")]
    pub timeout_micros: u64,
}

/// Operation of a request.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[allow(missing_docs, reason = "the names of the commands")]
pub enum OpKind {
    Set,
    Add,
    Delete,
    /// A linearizable read.
    Get,
    /// A read of the node's own state, which may be old. Some clients limit the age of this state.
    #[serde(rename = "Peek")]
    LocalGet,
    /// A linearizable listing.
    List,
    /// A local listing, which may return an old state.
    #[serde(rename = "PeekList")]
    LocalList,
    /// A transaction on keys that the linearizability search ignores.
    Transact,
}

impl OpKind {
    /// True if the operation changes the state.
    pub fn is_write(self) -> bool {
        matches!(self, Self::Set | Self::Add | Self::Delete | Self::Transact)
    }

    /// True if the operation reads the local state of the node, which may be old.
    pub fn is_local(self) -> bool {
        matches!(self, Self::LocalGet | Self::LocalList)
    }
}

/// Lowest key that transactions use. The linearizability search ignores this key and all higher
/// ones, because it checks each key separately, but a transaction can use several keys.
pub const FIRST_TXN_KEY: u32 = 1_000;

/// Keys on which ZooKeeper clients set ACLs. They have a parent of their own.
pub(crate) const PROTECTED_KEYS: [u32; 2] = [1_200, 1_201];

/// Each transaction on this key creates a new key below it, which expires after three seconds.
pub(crate) const EXPIRING_KEY: u32 = 1_170;
