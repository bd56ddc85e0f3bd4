//! Java's key stores and trust stores: JKS, PKCS12 and PEM, told apart by their content.
//!
//! Reading a store is cheap. Decoding it derives keys from the password, which takes up to seconds,
//! so it must not happen on the event loop.

mod contents;
mod entries;
mod error;
mod format;
mod readers;
mod settings;
mod store;

pub(crate) use contents::StoreContents;
pub use contents::decode_store;
pub(crate) use entries::KeyAndChain;
pub(crate) use settings::StoreSettings;
pub(crate) use store::{KeyStore, StorePassword};

#[cfg(test)]
mod tests;
