//! The data that the tree's frontend shares with other threads.

use super::access_mode::SharedAccessMode;
use super::context::Context;
use super::undelete_token::UndeleteToken;
use crate::config::{AnonymousAccess, ServerConfig};
use crate::engine::published::Published;
use crate::engine::sockets::Sockets;
use std::io;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, OnceLock};
use std::thread::{self, Thread};
use zabkeeper_core::zab::Limits;
use zabkeeper_tree::store::MAX_VALUE_BYTES;

/// What the recorder of the history has last reported.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct HistoryGauges {
    pub(crate) is_recording: bool,
    pub(crate) revision: Option<u64>,
    pub(crate) oldest_seconds: Option<u64>,
    pub(crate) bytes: u64,
}

/// A thread that sleeps while the tree does not change, so that an idle node needs no polling.
#[derive(Debug, Default)]
pub(super) struct ChangeWaiter {
    is_waiting: AtomicBool,
    thread: OnceLock<Thread>,
}

impl ChangeWaiter {
    pub(super) fn register(&self) {
        self.thread.get_or_init(thread::current);
        self.is_waiting.store(true, Ordering::Release);
    }

    pub(super) fn wake(&self) {
        if self.is_waiting.load(Ordering::Acquire) {
            self.is_waiting.store(false, Ordering::Release);
            if let Some(thread) = self.thread.get() {
                thread.unpark();
            }
        }
    }
}

#[derive(Debug)]
pub(crate) struct ServerShared {
    /// The limit for native commands, which does not grow with the values of ZooKeeper's clients.
    pub(super) max_command_bytes: usize,
    pub(super) anonymous_access: AnonymousAccess,
    pub(super) undelete_token: UndeleteToken,
    pub(super) zookeeper_addr: Option<SocketAddr>,
    pub(super) zookeeper_tls_addr: Option<SocketAddr>,
    pub(super) published: Published,
    pub(super) access_mode: SharedAccessMode,
    /// `None` if the node keeps no history.
    pub(super) history: Mutex<Option<HistoryGauges>>,
    pub(super) change_waiter: ChangeWaiter,
}

impl ServerShared {
    pub(super) fn new(config: &ServerConfig, sockets: &Sockets) -> io::Result<Self> {
        Ok(Self {
            max_command_bytes: if config.net.value_bytes > MAX_VALUE_BYTES {
                Limits::default().command_bytes
            } else {
                config.core.limits.command_bytes
            },
            anonymous_access: sockets.anonymous_access,
            undelete_token: UndeleteToken::default(),
            zookeeper_addr: sockets.zookeeper_addr()?,
            zookeeper_tls_addr: sockets.zookeeper_tls_addr()?,
            published: sockets.published.clone(),
            access_mode: SharedAccessMode::default(),
            history: Mutex::new(None),
            change_waiter: ChangeWaiter::default(),
        })
    }

    /// False while a node that runs from `zoo.cfg` must stop a rollout.
    pub(super) fn is_ready(&self, cx: &Context) -> bool {
        self.published.readiness().holds_for(cx.replica.node())
    }
}
