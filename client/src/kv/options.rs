//! The options of the simple interface.

use super::Error;
use crate::{ClientOptions, Hook, endpoint_list};
use std::time::Duration;
use zabkeeper_core::api::Path;

/// The options of a [`Client`](super::Client).
#[derive(Clone, Debug)]
#[must_use = "pass the options to `Client::open`"]
pub struct Options(ClientOptions);

impl Options {
    /// Creates the default options. `nodes` contains the client addresses of one or more nodes,
    /// such as `10.0.0.1:5003,10.0.0.2:5003`. While the client runs, it learns the addresses of new
    /// nodes.
    pub fn new(nodes: &str) -> Result<Self, Error> {
        Ok(Self(ClientOptions::new(endpoint_list(nodes)?)))
    }

    /// Sets the time limit for each request, including all retries. The default is ten seconds.
    pub const fn timeout(mut self, timeout: Duration) -> Self {
        self.0.timeout = timeout;
        self
    }

    /// Connects to the first node of the list if possible. By default, the client chooses a random
    /// node.
    pub const fn in_order(mut self) -> Self {
        self.0.shuffle = false;
        self
    }

    /// Uses `key` as the root: all keys in requests and answers are relative to it. The key need
    /// not exist. Other clients can still change the keys below it.
    pub fn prefix(mut self, key: &str) -> Result<Self, Error> {
        self.0.prefix = Path::parse(key)?;
        Ok(self)
    }

    /// Sets a function for logs and traces. It is called for each event of the client, for example
    /// when a request begins or ends.
    pub fn hook(mut self, hook: Hook) -> Self {
        self.0.hook = Some(hook);
        self
    }
}

impl From<ClientOptions> for Options {
    fn from(options: ClientOptions) -> Self {
        Self(options)
    }
}

impl From<Options> for ClientOptions {
    fn from(options: Options) -> Self {
        options.0
    }
}
