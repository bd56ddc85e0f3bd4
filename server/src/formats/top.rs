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
    #[serde(flatten, with = "session_fields")]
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

/// A session's id as a number and as a string. Nodes before release 0.12.0 send only the number.
mod session_fields {
    use serde::{Deserialize, Deserializer, Serialize, Serializer};

    #[derive(Serialize, Deserialize)]
    struct Fields {
        session: Option<u64>,
        session_id: Option<String>,
    }

    pub(super) fn serialize<S: Serializer>(id: &Option<u64>, out: S) -> Result<S::Ok, S::Error> {
        Fields { session: *id, session_id: id.map(|id| id.to_string()) }.serialize(out)
    }

    pub(super) fn deserialize<'a, D: Deserializer<'a>>(input: D) -> Result<Option<u64>, D::Error> {
        Ok(Fields::deserialize(input)?.session)
    }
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_sample_of_a_node_that_sends_only_the_number_gets_the_id_as_a_string() {
        let sent = r#"{"session": 72057594037927937, "connections": 1, "watches": 0, "reads": 2,
                       "writes": 0, "bytes_in": 0, "bytes_out": 0, "prefixes": {}}"#;
        let client: ClientLoad = serde_json::from_str(sent).unwrap();
        let json = serde_json::to_value(client).unwrap();
        assert_eq!(json["session"], 72_057_594_037_927_937_u64);
        assert_eq!(json["session_id"], "72057594037927937");
        assert_eq!(json["reads"], 2);
    }
}
