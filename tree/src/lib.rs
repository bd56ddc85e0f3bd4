//! Zabkeeper's tree of keys, with sessions, watches and access control, as pure state machines.
//! It is the application that makes a replica of `zabkeeper-core` a ZooKeeper.
//! It depends only on that crate, and like it has no I/O, clock or randomness.
//! Begin with [`api`], which says what a client can ask, and then read [`store::Store`].
//! To run a node with this tree, use `zabkeeper-server`.
//!
//! | layer | content | uses |
//! | --- | --- | --- |
//! | [`api`] | the requests, responses and errors | |
//! | [`store`] | the replicated state: commands, sessions, watches, snapshots | `api` |
//! | [`service`] | the client connections of a node: order of replies, limits, memory | `api`, `store` |
//! | [`client`] | a client: fail-over, sessions, watches | `api`, `store` |

#![no_std]
#![cfg_attr(not(test), deny(clippy::unwrap_used, clippy::indexing_slicing))]

extern crate alloc;
#[cfg(any(test, feature = "mutants"))]
extern crate std;
#[macro_use]
extern crate zabkeeper_core;

pub mod api;
pub mod client;
pub mod service;
pub mod store;
