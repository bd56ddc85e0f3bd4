//! The options of a client, and the configuration of its state machine.

use super::{ClientError, Hook, random};
use rand::RngExt;
use std::time::Duration;
use zabkeeper_core::api::{MAX_SESSION_MILLIS, MIN_SESSION_MILLIS, Path, Secret};
use zabkeeper_core::client::{Config, SessionConfig};
use zabkeeper_core::types::{Micros, SessionId};

/// The options of a client.
#[derive(Clone, Debug)]
pub struct ClientOptions {
    /// The addresses at which nodes serve clients, as `host:port`. The client uses one endpoint
    /// until it fails, and then the next. If the members of the ensemble change while the client is
    /// running, it learns the new addresses. If the endpoints belong to different ensembles,
    /// requests fail with [`ClientError::MixedEnsembles`].
    pub endpoints: Vec<String>,
    /// True to shuffle the endpoints, so that many clients spread over the nodes. If false, the
    /// client begins with the first endpoint, so the nearest node can be listed first.
    pub shuffle: bool,
    /// The key that this client uses as its root. All keys in its requests and answers are relative
    /// to this key. The key does not have to exist.
    pub prefix: Path,
    /// Time limit for a request, including all retries.
    pub timeout: Duration,
    /// If true, reads and status requests fail as soon as every endpoint has failed once, instead
    /// of at the time limit. Writes always continue until the time limit, and so do all requests of
    /// [`Shared`](super::Shared) and [`AsyncClient`](super::AsyncClient).
    pub fail_fast: bool,
    /// Reports calls that take a long time. [`Shared`](super::Shared) and
    /// [`AsyncClient`](super::AsyncClient) ignore this option.
    pub notice: Option<SlowCallNotice>,
    /// A function that is called for each step of the client, for logs and traces.
    pub hook: Option<Hook>,
    /// Options of the client's session. With a session, no write is executed twice, even if the
    /// client must send it again. Keys can belong to the session, and are deleted when it ends. Use
    /// sessions with [`Shared`](super::Shared), which keeps them alive.
    pub session: Option<SessionOptions>,
}

/// The options of a session.
#[derive(Clone, Debug)]
pub struct SessionOptions {
    /// The session ends after this time without contact between the client and the ensemble. Values
    /// from one second to one day are valid.
    pub timeout: Duration,
    /// Secret that proves that the session belongs to this client. By default, it is random. Save
    /// it if another process must be able to continue the session.
    pub secret: Secret,
    /// Session to continue, instead of opening a new one. It must have been opened with the same
    /// secret.
    pub resume: Option<SessionId>,
}

/// Reports a call that takes a long time.
#[derive(Clone, Copy, Debug)]
pub struct SlowCallNotice {
    /// Time after which a call in progress is reported.
    pub after: Duration,
    /// Function that is called once, with a sentence that says what the call is waiting for.
    pub tell: fn(&str),
}

impl ClientOptions {
    /// Creates the default options: shuffled endpoints, no prefix, a time limit of ten seconds, and
    /// no session.
    pub fn new(endpoints: Vec<String>) -> Self {
        Self {
            endpoints,
            shuffle: true,
            prefix: Path::root(),
            timeout: Duration::from_secs(10),
            fail_fast: false,
            notice: None,
            hook: None,
            session: None,
        }
    }
}

impl SessionOptions {
    /// Creates options for a new session that ends after this time without contact between the
    /// client and the ensemble.
    pub fn new(timeout: Duration) -> Self {
        Self { timeout, secret: Secret::new(random::new_rng().random()), resume: None }
    }

    pub(super) fn to_session_config(&self) -> Result<SessionConfig, ClientError> {
        let millis = u64::try_from(self.timeout.as_millis()).unwrap_or(u64::MAX);
        if !(MIN_SESSION_MILLIS..=MAX_SESSION_MILLIS).contains(&millis) {
            let message = "a session's timeout is between a second and a day";
            return Err(ClientError::Options(message.to_owned()));
        }
        let timeout = Micros::millis(millis);
        Ok(SessionConfig { timeout, secret: self.secret, resume: self.resume })
    }
}

/// The configuration of the state machine. An attempt to connect to an endpoint may take only a
/// share of the request's time limit, so that a few unresponsive nodes cannot use up all of it.
pub(super) fn state_machine_config(options: &ClientOptions) -> Config {
    let endpoints = options.endpoints.len();
    let timeout_share = to_micros(options.timeout).get() / (endpoints as u64 + 1);
    let max_timeout = Micros::millis(if endpoints == 1 { 2000 } else { 1000 });
    let min_timeout = Micros::millis(50);
    Config {
        connect_timeout: Micros::new(timeout_share).clamp(min_timeout, max_timeout),
        ..Config::new(endpoints)
    }
}

/// Converts a duration to the type that the core uses.
pub(super) fn to_micros(duration: Duration) -> Micros {
    Micros::new(u64::try_from(duration.as_micros()).unwrap_or(u64::MAX))
}
