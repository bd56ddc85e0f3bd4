//! Tests of users, roles and the access mode.

mod fixture;
mod formats;
mod isolation;
mod keys;
mod partial_listings;
mod sessions;
mod strategies;
mod users;
mod variants;

pub(super) use formats::commands_with_users;
