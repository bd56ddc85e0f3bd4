//! The texts of a node's log lines, and the limit on their number.

pub(crate) mod audit_limiter;
mod descriptions;
mod note_lines;
mod rate_limiter;

pub(crate) use descriptions::{
    describe_admin_request, describe_close_reason, describe_rejection, follows_zoo_cfg,
    format_members, halt_level, rejection_level,
};
pub(crate) use note_lines::{NoteLine, describe_note, leader_loss_counter};
pub(crate) use rate_limiter::LogRateLimiter;
