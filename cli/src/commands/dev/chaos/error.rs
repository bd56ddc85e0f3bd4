//! The errors of the control port.

use hyper::StatusCode;
use serde_json::{Value, json};

#[derive(Debug)]
pub(super) struct ControlError {
    pub(super) status: StatusCode,
    message: String,
}

impl ControlError {
    pub(super) fn new(status: StatusCode, message: impl Into<String>) -> Self {
        Self { status, message: message.into() }
    }

    /// The format and the codes are those of the admin port.
    pub(super) fn to_json(&self) -> Value {
        let code = match self.status {
            StatusCode::FORBIDDEN => "forbidden",
            StatusCode::NOT_FOUND => "not_found",
            StatusCode::METHOD_NOT_ALLOWED => "wrong_method",
            StatusCode::CONFLICT | StatusCode::TOO_MANY_REQUESTS => "refused",
            StatusCode::SERVICE_UNAVAILABLE => "unavailable",
            _ => "invalid",
        };
        json!({"error": self.message, "code": code})
    }
}
