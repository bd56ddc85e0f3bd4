//! The response of `GET /v1/top`. `openapi.json` describes the fields.

#![allow(missing_docs, reason = "the names describe the fields")]

use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::net::IpAddr;

pub const DEFAULT_SECONDS: u8 = 2;
pub const MAX_SECONDS: u8 = 30;
pub const DEFAULT_DEPTH: u8 = 2;
pub const MAX_DEPTH: u8 = 16;
/// Stands for all prefixes or clients for which a sample had no room.
pub const OTHER: &str = "(other)";

/// What the clients of one node did during a few seconds.
#[derive(Debug, Serialize, Deserialize)]
pub struct LoadSample {
    pub node: String,
    pub members: Vec<String>,
    pub duration_ms: u64,
    pub clients: Vec<ClientLoad>,
}

/// The sample of a node, and with `nodes=all` those of the other members.
#[derive(Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub struct EnsembleLoad {
    #[serde(flatten)]
    pub own: LoadSample,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub others: Vec<LoadSample>,
    /// The members that were not measured, each with the reason.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<String>,
}

/// One connection, or several. The optional fields are set only if all of them agree.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct ClientLoad {
    pub address: Option<IpAddr>,
    pub port: Option<u16>,
    pub protocol: Option<String>,
    pub session: Option<u64>,
    pub user: Option<String>,
    pub connections: u64,
    pub watches: u64,
    #[serde(flatten)]
    pub requests: RequestCounts,
    pub bytes_in: u64,
    pub bytes_out: u64,
    pub prefixes: BTreeMap<String, RequestCounts>,
}

#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
pub struct RequestCounts {
    pub reads: u64,
    pub writes: u64,
}

impl RequestCounts {
    pub(crate) const fn add(&mut self, other: Self) {
        self.reads += other.reads;
        self.writes += other.writes;
    }
}

impl ClientLoad {
    pub(crate) fn merge(&mut self, other: Self) {
        if self.connections == 0 {
            *self = other;
            return;
        }
        self.port.take_if(|port| other.port != Some(*port));
        self.session.take_if(|session| other.session != Some(*session));
        self.connections += other.connections;
        self.requests.add(other.requests);
        self.bytes_in += other.bytes_in;
        self.bytes_out += other.bytes_out;
        for (prefix, requests) in other.prefixes {
            self.prefixes.entry(prefix).or_default().add(requests);
        }
    }
}
