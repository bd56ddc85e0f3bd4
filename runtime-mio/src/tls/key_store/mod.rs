//! Java's key stores and trust stores: JKS, PKCS12 and PEM, told apart by their content.
//!
//! Reading a store is cheap. Decoding it derives keys from the password, which takes up to seconds,
//! so it must not happen on the event loop.

mod contents;
mod error;
mod store;

pub(crate) use contents::{Certificates, KeyAndChain, StoreContents};
pub(crate) use store::{KeyStore, StorePassword, StoreSettings};
