//! The client of a node's admin port, for `backup`, `top`, `du` and `undelete`.

pub(crate) mod admin_port;
pub(crate) mod download;
mod https;
mod node_token;
