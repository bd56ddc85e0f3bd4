//! Tests of the client's simple interface, `zabkeeper_client::kv`. The tests in `suite.rs` run three
//! times: with the blocking client, and with the async client on two executors.

#![allow(clippy::duplicate_mod, reason = "each client gets its own copy of the suite")]

mod cancellation;
mod child_process;
mod interface;
mod node;

use crate::cli_support::TEST_TIMEOUT;
use crate::support::key;
use node::TestNode;
use std::time::Instant;
use tokio::net::TcpSocket;
use zabkeeper_client::{Operations, Options, SharedClient};
use zabkeeper_core::types::ReadLevel;
use zabkeeper_tree::api::{Owner, SessionInfo};

#[path = "."]
mod blocking {
    use zabkeeper_client::kv::{Client, Watch};

    mod suite;

    trait Wait: Sized {
        fn wait(self) -> Self {
            self
        }
    }

    impl<T> Wait for T {}
}

/// Defines the names that the suite needs for the async client. The bound checks that every future
/// of the suite is `Send`.
macro_rules! use_async_client {
    ($block_on:path) => {
        use zabkeeper_client::kv::{AsyncClient as Client, AsyncWatch as Watch};

        trait Wait: Future + Send + Sized {
            fn wait(self) -> Self::Output {
                $block_on(self)
            }
        }

        impl<F: Future + Send> Wait for F {}
    };
}

#[path = "."]
mod on_tokio {
    use_async_client!(super::block_on_tokio);
    mod suite;
}

#[path = "."]
mod on_pollster {
    use_async_client!(pollster::block_on);
    mod suite;
}

/// Fails if the future is not woken in time.
fn block_on_tokio<F: Future>(future: F) -> F::Output {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build().unwrap();
    runtime.block_on(async {
        let started_at = Instant::now();
        let output = tokio::time::timeout(TEST_TIMEOUT, future).await.expect("the future ends");
        assert!(started_at.elapsed() < TEST_TIMEOUT, "only the timeout has woken the future");
        output
    })
}

/// An endpoint that refuses connections. While the socket exists, no other test can take its port.
fn closed_port() -> (TcpSocket, String) {
    let socket = TcpSocket::new_v4().unwrap();
    socket.bind(([127, 0, 0, 1], 0).into()).unwrap();
    let endpoint = socket.local_addr().unwrap().to_string();
    (socket, endpoint)
}

fn node_options(node: &TestNode) -> Options {
    Options::new(&node.endpoint).unwrap().timeout(TEST_TIMEOUT)
}

/// The session that owns a key, as the ensemble reports it.
fn session_of(client: &SharedClient, name: &str) -> SessionInfo {
    let mut client = client.clone();
    let key_value = client.get(&key(name), ReadLevel::Linearizable).unwrap().answer.unwrap();
    let (sessions, _) = client.sessions(None).unwrap();
    let is_owner = |it: &SessionInfo| Owner::Session(it.attachment.session) == key_value.stat.owner;
    sessions.into_iter().find(is_owner).expect("the key is ephemeral")
}
