//! The codec's part of the mechanism GSSAPI. Verifying a token needs files and a clock, so the
//! codec's caller does that.

use super::server::{SaslFailure, SaslStep};
use std::mem;

const MAX_TOKEN_BYTES: usize = 64 << 10;

/// Each token passes through all states after `Unused`.
pub(crate) enum GssapiExchange {
    /// The exchange has not begun, or has ended.
    Unused,
    AwaitingToken,
    Received(Vec<u8>),
    Verifying,
    Verified(Result<SaslStep, String>),
}

impl GssapiExchange {
    /// Does nothing unless a token is awaited, since a packet is decoded again until it is verified.
    pub(crate) fn offer(&mut self, token: &[u8]) {
        if matches!(self, Self::AwaitingToken) {
            *self = if token.len() <= MAX_TOKEN_BYTES {
                Self::Received(token.to_vec())
            } else {
                Self::Verified(Err(format!("the token has more than {MAX_TOKEN_BYTES} bytes")))
            };
        }
    }

    pub(crate) const fn is_pending(&self) -> bool {
        matches!(self, Self::Received(_) | Self::Verifying)
    }

    pub(crate) fn take_token(&mut self) -> Option<Vec<u8>> {
        let Self::Received(token) = self else { return None };
        let token = mem::take(token);
        *self = Self::Verifying;
        Some(token)
    }

    pub(crate) fn set_result(&mut self, result: Result<SaslStep, String>) {
        if matches!(self, Self::Verifying) {
            *self = Self::Verified(result);
        }
    }

    pub(crate) fn take_result(&mut self) -> Option<Result<SaslStep, SaslFailure>> {
        let Self::Verified(result) = mem::replace(self, Self::Unused) else { return None };
        if result.as_ref().is_ok_and(|step| step.user.is_none()) {
            *self = Self::AwaitingToken;
        }
        Some(result.map_err(SaslFailure::KerberosRefused))
    }
}
