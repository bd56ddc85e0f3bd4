//! The data that the tree's frontend shares with other threads.

use crate::access_mode::SharedAccessMode;
use crate::context::Context;
use crate::published::Published;
use crate::settings::AnonymousAccess;
use crate::tls::ZooKeeperTls;
use crate::undelete_token::UndeleteToken;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Mutex, OnceLock};
use std::thread::{self, Thread};
use zabkeeper_core::zab::Limits;
use zabkeeper_runtime_mio::config::ServerConfig;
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
pub(crate) struct ChangeWaiter {
    is_waiting: AtomicBool,
    thread: OnceLock<Thread>,
}

impl ChangeWaiter {
    pub(crate) fn register(&self) {
        self.thread.get_or_init(thread::current);
        self.is_waiting.store(true, Ordering::Release);
    }

    pub(crate) fn wake(&self) {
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
    pub(crate) max_command_bytes: usize,
    pub(crate) anonymous_access: AnonymousAccess,
    pub(crate) undelete_token: UndeleteToken,
    pub(crate) zookeeper_addr: Option<SocketAddr>,
    pub(crate) zookeeper_tls_addr: Option<SocketAddr>,
    pub(crate) zookeeper_tls: Option<ZooKeeperTls>,
    pub(crate) published: Published,
    pub(crate) access_mode: SharedAccessMode,
    /// `None` if the node keeps no history.
    pub(crate) history: Mutex<Option<HistoryGauges>>,
    pub(crate) change_waiter: ChangeWaiter,
    /// The Unix time at which the last whole backup was sent, or 0.
    pub(crate) backup_finished_at: AtomicU64,
}

impl ServerShared {
    pub(crate) fn new(config: &ServerConfig, anonymous_access: AnonymousAccess) -> Self {
        Self {
            max_command_bytes: if config.net.value_bytes > MAX_VALUE_BYTES {
                Limits::default().command_bytes
            } else {
                config.core.limits.command_bytes
            },
            anonymous_access,
            undelete_token: UndeleteToken::default(),
            zookeeper_addr: None,
            zookeeper_tls_addr: None,
            zookeeper_tls: None,
            published: Published::default(),
            access_mode: SharedAccessMode::default(),
            history: Mutex::new(None),
            change_waiter: ChangeWaiter::default(),
            backup_finished_at: AtomicU64::new(0),
        }
    }

    /// False while a node that runs from `zoo.cfg` must stop a rollout.
    pub(crate) fn is_ready(&self, cx: &Context) -> bool {
        self.published.readiness().holds_for(cx.replica.node())
    }
}
