//! The thread that verifies Kerberos tokens, and the logins that are in progress.

use crate::kerberos::{Exchange, KerberosConfig};
use std::collections::BTreeMap;
use std::sync::mpsc::{Receiver, SyncSender, channel, sync_channel};
use std::{io, thread};
use zabkeeper_core::types::ConnId;
use zabkeeper_zookeeper::SaslStep;

/// With tokens of the maximum size, the queue takes 32 MiB.
const MAX_QUEUED_TOKENS: usize = 512;

type StepResult = Result<SaslStep, String>;

/// The thread ends when this is dropped.
pub(crate) struct KerberosLogins {
    tokens: SyncSender<(ConnId, Exchange, Vec<u8>)>,
    results: Receiver<(ConnId, Exchange, StepResult)>,
    /// `None` while the thread has the exchange.
    exchanges: BTreeMap<ConnId, Option<Exchange>>,
}

impl KerberosLogins {
    /// The thread calls `notify` after each result.
    pub(crate) fn spawn(
        config: KerberosConfig,
        notify: impl Fn() + Send + 'static,
    ) -> io::Result<Self> {
        let (tokens, queue) = sync_channel::<(_, Exchange, _)>(MAX_QUEUED_TOKENS);
        let (result_sender, results) = channel();
        thread::Builder::new().name("kerberos".to_owned()).spawn(move || {
            for (id, mut exchange, token) in queue {
                let result = exchange.step(&config, token);
                if result_sender.send((id, exchange, result)).is_err() {
                    return;
                }
                notify();
            }
        })?;
        Ok(Self { tokens, results, exchanges: BTreeMap::new() })
    }

    /// Returns false if the queue is full.
    pub(crate) fn submit(&mut self, id: ConnId, token: Vec<u8>) -> bool {
        let exchange = self.exchanges.insert(id, None).flatten().unwrap_or_default();
        self.tokens.try_send((id, exchange, token)).is_ok()
    }

    pub(crate) fn next_result(&mut self) -> Option<(ConnId, StepResult)> {
        let (id, exchange, result) = self.results.try_recv().ok()?;
        let is_open = self.exchanges.remove(&id).is_some();
        if is_open && result.as_ref().is_ok_and(|step| step.user.is_none()) {
            self.exchanges.insert(id, Some(exchange));
        }
        Some((id, result))
    }

    pub(crate) fn on_closed(&mut self, id: ConnId) {
        self.exchanges.remove(&id);
    }
}
