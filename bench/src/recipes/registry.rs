//! A service registry like Dubbo's: each client lists the providers with a one-shot watch, and again
//! after each event. An operation adds or removes one provider, and ends when all have the new list.

use super::driver::{Recipe, Reply, SUCCESS, Step, create, delete};
use std::cell::Cell;
use std::iter::once;
use std::rc::Rc;
use zabkeeper_load::{ConnError, ServerMessage};
use zabkeeper_zookeeper::Opcode;
use zabkeeper_zookeeper::client::{CreateFlags, Request};

const PROVIDER_COUNT: usize = 200;
/// The name of a provider is its encoded URL, with all parameters.
const NAME_BYTES: usize = 300;

/// The first client creates the providers, so it must be ready before others connect.
#[derive(Clone, Debug)]
pub(crate) struct Registry {
    parent: String,
    is_ready: bool,
    /// The number of providers after the latest change. Shared by all clients.
    provider_count: Rc<Cell<usize>>,
}

impl Registry {
    pub(crate) fn new() -> Self {
        // The providers of an interrupted run remain until their session expires.
        let parent = format!("/registry-{}", std::process::id());
        Self { parent, is_ready: false, provider_count: Rc::default() }
    }

    fn provider_path(&self, number: usize) -> String {
        let url = format!("dubbo%3A%2F%2F10.0.0.{number}%3A20880%2Fcom.example.Orders%3F");
        format!("{}/{url:x<NAME_BYTES$}", self.parent)
    }

    fn register(&self, number: usize) -> Request {
        create(self.provider_path(number), CreateFlags::Ephemeral)
    }

    fn list(&self) -> Request {
        Request::GetChildren2 { path: self.parent.clone(), watch: true }
    }

    fn on_children(&mut self, count: usize) -> Result<ServerMessage, ConnError> {
        let expected = self.provider_count.get();
        if count != expected {
            let reason = format!("the registry lists {count} names instead of {expected}");
            return Err(ConnError::ProtocolViolation(reason));
        }
        let was_ready = std::mem::replace(&mut self.is_ready, true);
        Ok(if was_ready { ServerMessage::WatchEvent } else { ServerMessage::Ready })
    }
}

impl Recipe for Registry {
    fn on_session(&mut self) -> Request {
        if self.provider_count.get() > 0 {
            return self.list();
        }
        self.provider_count.set(PROVIDER_COUNT);
        let parent = create(self.parent.clone(), CreateFlags::Persistent);
        let providers = (1..=PROVIDER_COUNT).map(|number| self.register(number));
        Request::Multi(once(parent).chain(providers).collect())
    }

    fn start_operation(&mut self) -> Request {
        if self.provider_count.get() == PROVIDER_COUNT {
            self.provider_count.set(PROVIDER_COUNT - 1);
            delete(self.provider_path(PROVIDER_COUNT))
        } else {
            self.provider_count.set(PROVIDER_COUNT);
            self.register(PROVIDER_COUNT)
        }
    }

    fn on_event(&mut self) -> Request {
        self.list()
    }

    fn on_reply(&mut self, reply: &Reply<'_>) -> Result<Step, ConnError> {
        Ok(match (reply.opcode, reply.error) {
            // If an operation of the multi has failed, the list shows it.
            (Opcode::Multi, 0) => Step::Send(self.list()),
            (Opcode::GetChildren2, 0) => Step::Report(self.on_children(reply.children()?.len())?),
            (Opcode::Create | Opcode::Delete, 0) => Step::Report(SUCCESS),
            _ => return Err(reply.unexpected()),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_new_list_completes_a_change() {
        let mut writer = Registry::new();
        let mut reader = writer.clone();
        assert_eq!(writer.on_session().opcode(), Opcode::Multi);
        assert_eq!(reader.on_session().opcode(), Opcode::GetChildren2);
        assert_eq!(reader.on_children(200), Ok(ServerMessage::Ready));
        for (opcode, old_count, new_count) in
            [(Opcode::Delete, 200, 199), (Opcode::Create, 199, 200)]
        {
            assert_eq!(writer.start_operation().opcode(), opcode);
            assert!(reader.on_children(old_count).is_err());
            assert_eq!(reader.on_children(new_count), Ok(ServerMessage::WatchEvent));
        }
    }
}
