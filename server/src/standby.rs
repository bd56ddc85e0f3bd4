//! The ZooKeeper port of a node that does not run yet. Probes get an answer, and clients are
//! disconnected, so that they try another node at once.

use crate::published::Published;
use crate::published::Readiness;
use crate::settings::ZooKeeperConfig;
use crate::zookeeper_listeners::ZooKeeperListeners;
use std::collections::VecDeque;
use std::io::{self, ErrorKind, Read, Write};
use std::net::{TcpListener, TcpStream};
use zabkeeper_proto::StatusDetails;
use zabkeeper_runtime_mio::embedded::StartError;
use zabkeeper_runtime_mio::parts::{JoinListener, Standby};
use zabkeeper_zookeeper::words::{Whitelist, render_not_ready, render_not_serving};

/// If more clients connect without sending anything, the oldest connection is closed.
const MAX_CONNECTIONS: usize = 128;
/// All clients of an ensemble may be trying to connect.
const MAX_ACCEPTS_PER_ROUND: usize = 1024;

#[derive(Debug, Default)]
pub(crate) struct WaitingFrontend {
    pub(crate) listeners: ZooKeeperListeners,
    pub(crate) published: Published,
    whitelist: Whitelist,
}

impl WaitingFrontend {
    pub(crate) fn bind(config: Option<&ZooKeeperConfig>) -> Result<Self, StartError> {
        Ok(Self {
            listeners: ZooKeeperListeners::bind(config)?,
            published: Published::default(),
            whitelist: config.map(|config| config.words.clone()).unwrap_or_default(),
        })
    }

    /// Lets `listener` also answer at the ZooKeeper port, and report what is published.
    pub(crate) fn add_to(&self, listener: JoinListener) -> Result<JoinListener, StartError> {
        let clone =
            |bound: &TcpListener| bound.set_nonblocking(true).and_then(|()| bound.try_clone());
        let listeners = self.listeners.iter().map(clone).collect::<io::Result<_>>();
        Ok(listener.with_standby(WordListener {
            listeners: listeners.map_err(StartError::socket_setup_failed)?,
            whitelist: self.whitelist.clone(),
            published: self.published.clone(),
            connections: VecDeque::new(),
        }))
    }
}

struct WordListener {
    listeners: Vec<TcpListener>,
    whitelist: Whitelist,
    published: Published,
    connections: VecDeque<TcpStream>,
}

impl Standby for WordListener {
    fn describe(&self, details: &mut StatusDetails) {
        details.takeover_report.clone_from(&self.published.lock().report);
    }

    fn serve(&mut self) {
        let readiness = self.published.readiness();
        if readiness == Readiness::Loading {
            return;
        }
        let is_pending = |stream: &TcpStream| {
            answer(stream, &self.whitelist, readiness)
                .is_err_and(|it| it.kind() == ErrorKind::WouldBlock)
        };
        self.connections.retain(is_pending);
        for listener in &self.listeners {
            for stream in listener.incoming().take(MAX_ACCEPTS_PER_ROUND).map_while(Result::ok) {
                if stream.set_nonblocking(true).is_ok() && is_pending(&stream) {
                    self.connections.truncate(MAX_CONNECTIONS - 1);
                    self.connections.push_front(stream);
                }
            }
        }
    }
}

fn answer(mut stream: &TcpStream, whitelist: &Whitelist, readiness: Readiness) -> io::Result<()> {
    let mut word = [0; 4];
    if (1..word.len()).contains(&stream.peek(&mut word)?)
        || readiness == Readiness::Undecided && word == *b"ruok"
    {
        return Err(ErrorKind::WouldBlock.into());
    }
    // Unread input, such as a line break, would reset the connection before the reply is read.
    if stream.read(&mut [0; 256])? > 0 && word.iter().all(u8::is_ascii_lowercase) {
        let render =
            if readiness == Readiness::Ready { render_not_serving } else { render_not_ready };
        stream.write_all(render(word, whitelist).as_bytes())?;
    }
    Ok(())
}
