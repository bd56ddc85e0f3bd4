//! Sends keys to the admin port in batches.

use super::report::{Outcome, Report};
use crate::admin_http::admin_port::{AdminPorts, RequestError};
use crate::exit::{Failure, INCOMPATIBLE, NOT_EXECUTED, OUTCOME_UNKNOWN, REFUSED};
use serde::Deserialize;
use std::mem;
use ureq::http::StatusCode;
use zabkeeper_tree::api::{Command, MAX_KEYS_PER_UNDELETE, UndeleteAction, UndeleteKey};

/// Other writes wait while a batch is replicated. A larger key is sent alone.
const MAX_BATCH_BYTES: usize = 256 << 10;

pub(super) struct BatchWriter<'a> {
    ports: &'a AdminPorts,
    address: &'a str,
    batch: Vec<UndeleteKey>,
    batch_bytes: usize,
}

#[derive(Deserialize)]
struct Reply {
    skipped: Vec<SkippedKey>,
}

#[derive(Deserialize)]
struct SkippedKey {
    index: usize,
    reason: String,
}

impl<'a> BatchWriter<'a> {
    pub(super) const fn new(ports: &'a AdminPorts, address: &'a str) -> Self {
        Self { ports, address, batch: Vec::new(), batch_bytes: 0 }
    }

    pub(super) fn push(&mut self, key: UndeleteKey, report: &mut Report) -> Result<(), Failure> {
        let bytes = key.encoded_bytes();
        if self.batch.len() == MAX_KEYS_PER_UNDELETE || self.batch_bytes + bytes > MAX_BATCH_BYTES {
            self.flush(report)?;
        }
        self.batch.push(key);
        self.batch_bytes += bytes;
        Ok(())
    }

    pub(super) fn flush(&mut self, report: &mut Report) -> Result<(), Failure> {
        self.batch_bytes = 0;
        let batch = mem::take(&mut self.batch);
        if batch.is_empty() { Ok(()) } else { self.write(&batch, report) }
    }

    /// Only the nodes know their size limits, so a batch that they refuse is halved.
    fn write(&self, keys: &[UndeleteKey], report: &mut Report) -> Result<(), Failure> {
        match (self.post(keys)?, keys) {
            (Some(reply), _) => {
                for (index, key) in keys.iter().enumerate() {
                    match reply.skipped.iter().find(|skipped| skipped.index == index) {
                        Some(it) => report.add(&key.path, Outcome::Conflict, Some(&it.reason)),
                        None => report.add(&key.path, Outcome::of(key), None),
                    }
                }
                report.show_progress();
            }
            (None, [key]) => {
                report.add(&key.path, Outcome::TooLarge, None);
                // If the key exists, its children still return, and need its counter.
                if key.next_sequence > 0 {
                    self.post(&[UndeleteKey { action: UndeleteAction::Keep, ..key.clone() }])?;
                }
            }
            (None, _) => {
                let (first, second) = keys.split_at(keys.len() / 2);
                self.write(first, report)?;
                self.write(second, report)?;
            }
        }
        Ok(())
    }

    /// `None` if the keys are too large.
    fn post(&self, keys: &[UndeleteKey]) -> Result<Option<Reply>, Failure> {
        let command = Command::Undelete(keys.to_vec()).encode();
        let reply = self.ports.post(self.address, "/v1/undelete", &command);
        match reply.and_then(|mut body| Ok(body.read_to_vec()?)) {
            Ok(json) => serde_json::from_slice(&json).map(Some).map_err(|error| {
                let text = format!("cannot read the answer of {}: {error}", self.address);
                Failure::new(INCOMPATIBLE, text)
            }),
            Err(error) if error.status == Some(StatusCode::PAYLOAD_TOO_LARGE) => Ok(None),
            Err(error) => Err(self.explain(&error)),
        }
    }

    fn explain(&self, error: &RequestError) -> Failure {
        const REPEAT: &str = ". Some keys may have returned; repeat the command for the others";
        let (code, remedy) = match error.status {
            Some(StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN) => {
                (REFUSED, ". On the node's machine, --config finds its token")
            }
            None | Some(StatusCode::GATEWAY_TIMEOUT) => (OUTCOME_UNKNOWN, REPEAT),
            Some(_) => (NOT_EXECUTED, REPEAT),
        };
        Failure::new(code, format!("cannot undelete through {}: {error}{remedy}", self.address))
    }
}
