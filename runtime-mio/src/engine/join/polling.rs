//! Polls the addresses in `Join` for the members. Each address has its own thread, so that a dead
//! one delays no other.

use crate::net::Connector;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, Sender, channel};
use std::time::{Duration, Instant};
use std::{io, thread};
use zabkeeper_client::parts::StatusError;
use zabkeeper_client::{Client, ClientError, Operations, Options};
use zabkeeper_core::types::RefuseReason;
use zabkeeper_core::zab::Membership;

const POLL_INTERVAL: Duration = Duration::from_millis(300);
/// Time limit for one request to the ensemble. It allows for slow connections to distant nodes.
pub(super) const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// Maximum time to wait for the first reply of every address, which shows whether all of them
/// belong to one ensemble.
const FIRST_REPLY_TIMEOUT: Duration = Duration::from_secs(2);

/// The members that a node has reported, or the reason why it has not answered.
type PollResult = Result<Arc<Membership>, String>;

/// The threads end after this value has been dropped.
pub(super) struct JoinPoller {
    replies: Receiver<(String, PollResult)>,
    latest_replies: BTreeMap<String, PollResult>,
}

impl JoinPoller {
    /// Starts the threads, and waits for their first replies.
    pub(super) fn start(endpoints: &[String], connector: &Connector) -> io::Result<Self> {
        let (sender, replies) = channel();
        for endpoint in endpoints {
            let endpoint = endpoint.clone();
            let sender = sender.clone();
            let connector = connector.clone();
            thread::Builder::new()
                .name("join".to_owned())
                .spawn(move || poll_endpoint(&connector, &endpoint, &sender))?;
        }
        let mut latest_replies = BTreeMap::new();
        let deadline = Instant::now() + FIRST_REPLY_TIMEOUT;
        while let Some(unanswered) = endpoints.iter().find(|it| !latest_replies.contains_key(*it)) {
            let reply = replies.recv_timeout(deadline.saturating_duration_since(Instant::now()));
            let (endpoint, reply) =
                reply.unwrap_or_else(|_| (unanswered.clone(), Err("no answer".to_owned())));
            latest_replies.insert(endpoint, reply);
        }
        Ok(Self { replies, latest_replies })
    }

    /// Waits for the next replies, but only briefly, so that the caller can give up.
    pub(super) fn wait_for_replies(&mut self) {
        if let Ok((endpoint, reply)) = self.replies.recv_timeout(POLL_INTERVAL) {
            self.latest_replies.insert(endpoint, reply);
        }
        self.latest_replies.extend(self.replies.try_iter());
    }

    /// The latest membership from each address at which a member of an ensemble answers.
    pub(super) fn memberships(&self) -> impl Iterator<Item = (&str, &Arc<Membership>)> {
        let answers = self
            .latest_replies
            .iter()
            .filter_map(|(endpoint, reply)| Some((endpoint.as_str(), reply.as_ref().ok()?)));
        answers.filter(|(_, members)| members.cluster().is_some())
    }

    /// Two addresses at which members of different ensembles answer.
    pub(super) fn find_conflict(&self) -> Option<[String; 2]> {
        let mut memberships = self.memberships();
        let (first, members) = memberships.next()?;
        let (second, _) = memberships.find(|(_, other)| other.cluster() != members.cluster())?;
        Some([first.to_owned(), second.to_owned()])
    }

    /// The reason for each address, if none of them answers.
    pub(super) fn describe_failures(&self) -> Option<String> {
        let failure = |(endpoint, reply): (&String, &PollResult)| {
            Some(format!("{endpoint}: {}", reply.as_ref().err()?))
        };
        let failures: Option<Vec<String>> = self.latest_replies.iter().map(failure).collect();
        Some(failures?.join("; "))
    }
}

fn poll_endpoint(connector: &Connector, endpoint: &str, replies: &Sender<(String, PollResult)>) {
    let mut fail_fast = true;
    loop {
        let status = if fail_fast {
            connector.request_status(endpoint, REQUEST_TIMEOUT).map(|(status, _)| status)
        } else {
            let options = Options::from_endpoints(vec![endpoint.to_owned()])
                .timeout(REQUEST_TIMEOUT)
                .connector(connector.clone());
            Client::open(options).and_then(|mut client| client.status()).map_err(StatusError::from)
        };
        // After a quick failure, let the client retry: it allows more time for each new attempt.
        let has_failed_fast = fail_fast && status.is_err();
        fail_fast = !has_failed_fast;
        let reply = status.map(|status| status.membership).map_err(|error| match error {
            StatusError::NotJoined
            | StatusError::Client(ClientError::Refused(RefuseReason::NoLeader)) => {
                "not a member yet".to_owned()
            }
            error => error.to_string(),
        });
        if replies.send((endpoint.to_owned(), reply)).is_err() {
            return;
        }
        thread::sleep(POLL_INTERVAL);
    }
}
