//! The options of a client, and the configuration of its state machine.

use crate::endpoint_list::endpoint_list;
use crate::error::ClientError;
use crate::kv::error::Error;
use crate::net::connector::Connector;
#[cfg(feature = "tls")]
use crate::net::tls::settings::Tls;
use crate::random;
use crate::trace::Hook;
use rand::RngExt;
use std::time::Duration;
use zabkeeper_core::types::{Micros, SessionId};
use zabkeeper_tree::api::{MAX_SESSION_MILLIS, MIN_SESSION_MILLIS, Path, Secret};
use zabkeeper_tree::client::{Config, SessionConfig};

/// The options of a client, a watch or a lock.
///
/// ```
/// use std::time::Duration;
/// use zabkeeper_client::{Options, SessionOptions};
///
/// let options = Options::new("10.0.0.1:5003,10.0.0.2:5003")?
///     .timeout(Duration::from_secs(3))
///     .session(SessionOptions::new(Duration::from_secs(10)));
/// # Ok::<(), zabkeeper_client::kv::Error>(())
/// ```
#[derive(Clone, Debug)]
#[must_use = "pass the options to a client's `open`"]
pub struct Options {
    pub(crate) endpoints: Vec<String>,
    pub(crate) shuffle: bool,
    pub(crate) prefix: Path,
    pub(crate) timeout: Duration,
    pub(crate) fail_fast: bool,
    pub(crate) slow_call_notice: Option<SlowCallNotice>,
    pub(crate) hook: Option<Hook>,
    pub(crate) session: Option<SessionOptions>,
    pub(crate) lock_session_timeout: Option<Duration>,
    pub(crate) fair_locks: bool,
    pub(crate) connector: Connector,
}

impl Options {
    /// Creates the default options. `nodes` contains the client addresses of one or more nodes,
    /// such as `10.0.0.1:5003,10.0.0.2:5003`. While the client runs, it learns the addresses of new
    /// nodes.
    pub fn new(nodes: &str) -> Result<Self, Error> {
        Ok(Self::from_endpoints(endpoint_list(nodes)?))
    }

    /// Like [`Options::new`], with one `host:port` in each string. They are checked when a client
    /// is opened.
    pub fn from_endpoints(endpoints: Vec<String>) -> Self {
        ClientOptions::new(endpoints).into()
    }

    /// Sets the time limit for each request, including all retries. The default is ten seconds.
    pub const fn timeout(mut self, timeout: Duration) -> Self {
        self.timeout = timeout;
        self
    }

    /// Sets the session timeout of locks, elections and registrations. If their process crashes or
    /// cannot reach the ensemble, their keys are deleted after this time, or later if a node fails,
    /// too. A shorter timeout lets another process take over sooner, but loses locks in shorter
    /// outages.
    ///
    /// Fails unless `timeout` is between a second and a day. The default is ten seconds, or the
    /// timeout of [`Options::session`] if that is set. This option does not give the client itself
    /// a session, and is lost in a conversion to [`ClientOptions`].
    pub fn session_timeout(mut self, timeout: Duration) -> Result<Self, Error> {
        check_session_timeout(timeout)?;
        self.lock_session_timeout = Some(timeout);
        Ok(self)
    }

    /// Makes locks and elections wait in a queue, so that they are served in the order of their
    /// arrival. Clients without this option never hold the lock at the same time, but can overtake
    /// the queue. A waiter whose session expires starts again at the end.
    ///
    /// The queue of the lock `KEY` is the key `KEY.lock-queue`, which exists while clients wait.
    /// Without permission to read, write and watch both keys, the wait fails with
    /// [`ClientError::PermissionDenied`]. A missing permission to watch the queue shows only when
    /// two clients wait.
    ///
    /// Each waiter has a ticket, a sequential ephemeral key in the queue. A ticket's path is 29
    /// bytes longer than the lock's key, and must fit the limit for keys. A waiter whose ticket is
    /// deleted starts again at the end.
    ///
    /// This option does not affect registrations, and is lost in a conversion to [`ClientOptions`].
    pub const fn fair_locks(mut self) -> Self {
        self.fair_locks = true;
        self
    }

    /// Connects to the first node of the list if possible. By default, the client chooses a random
    /// node.
    pub const fn in_order(mut self) -> Self {
        self.shuffle = false;
        self
    }

    /// Uses `key` as the root: all keys in requests and responses are relative to it. The key need
    /// not exist. Other clients can still change the keys below it.
    pub fn prefix(mut self, key: &str) -> Result<Self, Error> {
        self.prefix = Path::parse(key)?;
        Ok(self)
    }

    /// Sets a function for logs and traces. It is called for each event of the client, for example
    /// when a request begins or ends.
    pub fn hook(mut self, hook: Hook) -> Self {
        self.hook = Some(hook);
        self
    }

    /// Gives the client a session. It then repeats unanswered writes without executing them twice,
    /// and can create keys that are deleted when the session ends. Use sessions with a client that
    /// has a thread, such as [`SharedClient`](crate::SharedClient), which keeps them alive.
    pub const fn session(mut self, session: SessionOptions) -> Self {
        self.session = Some(session);
        self
    }

    /// Encrypts all connections, verifies the nodes, and authenticates the client. The client
    /// never falls back to plain text.
    #[cfg(feature = "tls")]
    pub fn tls(self, tls: Tls) -> Self {
        self.connector(tls.into())
    }

    /// Opens all connections with `connector`. Nodes use this to present their own certificates.
    #[doc(hidden)]
    pub fn connector(mut self, connector: Connector) -> Self {
        self.connector = connector;
        self
    }

    /// The connector with the TLS settings of these options.
    #[doc(hidden)]
    pub fn to_connector(&self) -> Connector {
        self.connector.clone()
    }

    /// Makes reads and status requests of a [`Client`](crate::Client) fail as soon as every
    /// endpoint has failed once, instead of at the time limit. Writes always continue until the
    /// time limit. No client then connects to members that are not among its endpoints.
    pub const fn fail_fast(mut self) -> Self {
        self.fail_fast = true;
        self
    }

    /// If a call of a [`Client`](crate::Client) takes longer than `delay`, calls `notify` once with
    /// a sentence that says what the call is waiting for.
    pub const fn on_slow_call(mut self, delay: Duration, notify: fn(&str)) -> Self {
        self.slow_call_notice = Some(SlowCallNotice { after: delay, tell: notify });
        self
    }

    /// The configuration of the state machine. An attempt to connect to an endpoint may take only a
    /// share of the request's time limit, so that a few unresponsive nodes cannot use up all of it.
    pub(crate) fn state_machine_config(&self) -> Config {
        let endpoints = self.endpoints.len();
        let timeout_share = to_micros(self.timeout).get() / (endpoints as u64 + 1);
        let max_timeout = Micros::millis(if endpoints == 1 { 2000 } else { 1000 });
        let min_timeout = Micros::millis(50);
        Config {
            connect_timeout: Micros::new(timeout_share).clamp(min_timeout, max_timeout),
            ..Config::new(endpoints)
        }
    }
}

impl From<ClientOptions> for Options {
    fn from(options: ClientOptions) -> Self {
        let ClientOptions { endpoints, shuffle, prefix, timeout, fail_fast, notice, hook, session } =
            options;
        Self {
            endpoints,
            shuffle,
            prefix,
            timeout,
            fail_fast,
            slow_call_notice: notice,
            hook,
            session,
            lock_session_timeout: None,
            fair_locks: false,
            connector: Connector::default(),
        }
    }
}

/// Not a valid endpoint, so that opening a client fails with an error that quotes it.
const LOST_TLS_ENDPOINT: &str = "(ClientOptions cannot hold TLS settings: pass Options to `open`)";

/// [`ClientOptions`] has no field for TLS. So if the options use TLS, the endpoints are replaced by
/// an invalid one: opening a client then fails, instead of connecting in plain text.
impl From<Options> for ClientOptions {
    fn from(options: Options) -> Self {
        let Options {
            endpoints,
            shuffle,
            prefix,
            timeout,
            fail_fast,
            slow_call_notice: notice,
            hook,
            session,
            lock_session_timeout: _,
            fair_locks: _,
            connector,
        } = options;
        let endpoints =
            if connector.has_tls() { vec![LOST_TLS_ENDPOINT.to_owned()] } else { endpoints };
        Self { endpoints, shuffle, prefix, timeout, fail_fast, notice, hook, session }
    }
}

/// The options of a client, as public fields. This type cannot get further fields, so future
/// options will exist only in [`Options`].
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
    /// The key that this client uses as its root. All keys in its requests and responses are
    /// relative to this key. The key does not have to exist.
    pub prefix: Path,
    /// Time limit for a request, including all retries.
    pub timeout: Duration,
    /// If true, reads and status requests fail as soon as every endpoint has failed once, instead
    /// of at the time limit. Writes always continue until the time limit, and so do all requests of
    /// [`SharedClient`](super::SharedClient) and [`AsyncClient`](super::AsyncClient).
    pub fail_fast: bool,
    /// Reports calls that take a long time. [`SharedClient`](super::SharedClient) and
    /// [`AsyncClient`](super::AsyncClient) ignore this option.
    pub notice: Option<SlowCallNotice>,
    /// A function that is called for each event of the client, for logs and traces.
    pub hook: Option<Hook>,
    /// Options of the client's session. With a session, no write is executed twice, even if the
    /// client must send it again. Keys can belong to the session, and are deleted when it ends. Use
    /// sessions with [`SharedClient`](super::SharedClient), which keeps them alive.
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
    /// secret. As soon as this client uses the session, the nodes refuse all writes from the
    /// previous client.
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
        let timeout = check_session_timeout(self.timeout)?;
        Ok(SessionConfig { timeout, secret: self.secret, resume: self.resume })
    }
}

fn check_session_timeout(timeout: Duration) -> Result<Micros, ClientError> {
    let millis = u64::try_from(timeout.as_millis()).unwrap_or(u64::MAX);
    if !(MIN_SESSION_MILLIS..=MAX_SESSION_MILLIS).contains(&millis) {
        let message = "a session's timeout is between a second and a day";
        return Err(ClientError::Options(message.to_owned()));
    }
    Ok(Micros::millis(millis))
}

/// Converts a duration to the type that the core uses.
pub(super) fn to_micros(duration: Duration) -> Micros {
    Micros::new(u64::try_from(duration.as_micros()).unwrap_or(u64::MAX))
}
