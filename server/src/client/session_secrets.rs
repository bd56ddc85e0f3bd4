//! Tells a client that ends its own session from one that kills the session of another.
//!
//! The request is the same, and whoever lists the sessions can send it. But only a session's own
//! client knows its secret, which it sends to open, attach or claim the session.

use std::collections::VecDeque;
use zabkeeper_tree::api::{Secret, SessionCommand};

/// A client normally has one session. If it has more than this, it must claim the older ones.
const MAX_SECRETS: usize = 256;

/// The latest secrets that a connection has sent, whether they were right or not.
pub(super) struct SessionSecrets(VecDeque<Secret>);

impl SessionSecrets {
    pub(super) const fn new() -> Self {
        Self(VecDeque::new())
    }

    pub(super) fn record(&mut self, command: &SessionCommand) {
        if let SessionCommand::Open { secret, .. }
        | SessionCommand::Attach { secret, .. }
        | SessionCommand::Claim { secret, .. } = command
            && !self.contains(secret)
        {
            self.0.truncate(MAX_SECRETS - 1);
            self.0.push_front(*secret);
        }
    }

    pub(super) fn contains(&self, secret: &Secret) -> bool {
        self.0.contains(secret)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_latest_secrets_take_memory() {
        let secret = |number: usize| Secret::new((number as u128).to_le_bytes());
        let mut secrets = SessionSecrets::new();
        for number in 0..=MAX_SECRETS {
            let secret = secret(number);
            secrets.record(&SessionCommand::Open { secret, timeout: 1, stores_results: false });
        }
        assert!(!secrets.contains(&secret(0)));
        assert!((1..=MAX_SECRETS).all(|number| secrets.contains(&secret(number))));
    }
}
