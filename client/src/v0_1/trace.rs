//! The hook of release 0.1.0.

use super::results::Done;
use crate::error::ClientError;
use crate::trace::{Hook, TraceEvent};
use std::time::Duration;
use zabkeeper_core::store::Op;
use zabkeeper_core::types::RequestId;

#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
#[doc(hidden)]
pub enum Traced<'a> {
    Begun { request: RequestId, op: &'a Op },
    Retried { request: RequestId, sent: u32 },
    Ended { request: RequestId, took: Duration, outcome: &'a Result<Done, ClientError> },
    Connected { endpoint: &'a str },
    Trouble { endpoint: &'a str, why: &'a str },
}

impl Hook {
    #[doc(hidden)]
    pub fn new(callback: impl Fn(Traced<'_>) + Send + Sync + 'static) -> Self {
        Self::from_fn(move |event| match event {
            TraceEvent::Started { request_id, op } => {
                if let Ok(op) = Op::try_from(op.clone()) {
                    callback(Traced::Begun { request: request_id, op: &op });
                }
            }
            TraceEvent::Retried { request_id, send_count } => {
                callback(Traced::Retried { request: request_id, sent: send_count });
            }
            TraceEvent::Ended { request_id, elapsed, result } => {
                let outcome = &result.clone().map(Done::from);
                callback(Traced::Ended { request: request_id, took: elapsed, outcome });
            }
            TraceEvent::Connected { endpoint } => callback(Traced::Connected { endpoint }),
            TraceEvent::ConnectionFailed { endpoint, reason } => {
                callback(Traced::Trouble { endpoint, why: reason });
            }
        })
    }
}
