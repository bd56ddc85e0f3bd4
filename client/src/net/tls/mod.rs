//! TLS for clients and nodes: files, names, tokens, and the encryption of a connection.

pub(crate) mod certificate;
pub(crate) mod config;
pub(crate) mod credentials;
pub(crate) mod ensemble_name;
pub(crate) mod failure;
pub(crate) mod file_error;
pub(crate) mod files;
pub(crate) mod key;
pub(crate) mod layer;
mod read_ahead;
pub(crate) mod settings;
pub(crate) mod token;

#[cfg(test)]
pub(crate) mod tests;
