//! ZooKeeper's lock recipe: create an ephemeral sequential znode, and watch its predecessor. An
//! operation acquires the lock, and releases it at once.

use super::driver::{Recipe, Reply, SUCCESS, Step, create, delete};
use std::cell::RefCell;
use std::rc::Rc;
use zabkeeper_load::{ConnError, ServerMessage};
use zabkeeper_tree::api::ZkError;
use zabkeeper_zookeeper::Opcode;
use zabkeeper_zookeeper::client::{CreateFlags, Request};
use zabkeeper_zookeeper::jute::Reader;

const PARENT: &str = "/lock";
/// As long as Curator's prefix. All clients use the same, so names sort by their sequence numbers.
const NAME_PREFIX: &str = "_c_00000000-0000-0000-0000-000000000000-lock-";
const NO_NODE: i32 = ZkError::NoNode.code();
const NODE_EXISTS: i32 = ZkError::NodeExists.code();

#[derive(Clone, Debug, Default)]
pub(crate) struct Lock {
    is_ready: bool,
    own_name: String,
    /// Shared by all clients.
    last_holder: Rc<RefCell<String>>,
}

impl Lock {
    fn on_children(&self, names: &[&[u8]]) -> Result<Request, ConnError> {
        let own_name = self.own_name.as_bytes();
        if !names.contains(&own_name) {
            return Err(ConnError::ProtocolViolation(format!("{} is not listed", self.own_name)));
        }
        if let Some(predecessor) = names.iter().filter(|name| **name < own_name).max() {
            let path = format!("{PARENT}/{}", String::from_utf8_lossy(predecessor));
            return Ok(Request::GetData { path, watch: true });
        }
        self.check_mutual_exclusion()?;
        Ok(delete(format!("{PARENT}/{}", self.own_name)))
    }

    /// A client that gets the lock before its predecessor has released it breaks the order of the
    /// holders.
    fn check_mutual_exclusion(&self) -> Result<(), ConnError> {
        let last_holder = self.last_holder.replace(self.own_name.clone());
        if last_holder >= self.own_name {
            let reason = format!("{last_holder} got the lock before {} released it", self.own_name);
            return Err(ConnError::ProtocolViolation(reason));
        }
        Ok(())
    }
}

impl Recipe for Lock {
    fn on_session(&mut self) -> Request {
        create(PARENT.to_owned(), CreateFlags::Persistent)
    }

    fn start_operation(&mut self) -> Request {
        create(format!("{PARENT}/{NAME_PREFIX}"), CreateFlags::EphemeralSequential)
    }

    fn on_event(&mut self) -> Request {
        list()
    }

    fn on_reply(&mut self, reply: &Reply<'_>) -> Result<Step, ConnError> {
        Ok(match (reply.opcode, reply.error) {
            (Opcode::Create, 0 | NODE_EXISTS) if !self.is_ready => {
                self.is_ready = true;
                Step::Report(ServerMessage::Ready)
            }
            (Opcode::Create, 0) => {
                let path = Reader::new(reply.record).string()?;
                self.own_name = path.rsplit('/').next().unwrap_or(path).to_owned();
                Step::Send(list())
            }
            (Opcode::GetChildren2, 0) => Step::Send(self.on_children(&reply.children()?)?),
            (Opcode::GetData, 0) => Step::Wait,
            (Opcode::GetData, NO_NODE) => Step::Send(list()),
            (Opcode::Delete, 0) => Step::Report(SUCCESS),
            _ => return Err(reply.unexpected()),
        })
    }
}

fn list() -> Request {
    Request::GetChildren2 { path: PARENT.to_owned(), watch: false }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn clients() -> [Lock; 3] {
        let lock = Lock::default();
        ["1", "2", "3"].map(|name| Lock { own_name: name.to_owned(), ..lock.clone() })
    }

    #[test]
    fn the_first_client_gets_the_lock_and_others_watch_their_predecessor() {
        let [first, _, third] = clients();
        let names: [&[u8]; 3] = [b"2", b"3", b"1"];
        let watch = Request::GetData { path: "/lock/2".to_owned(), watch: true };
        assert_eq!(third.on_children(&names), Ok(watch));
        assert_eq!(first.on_children(&names), Ok(delete("/lock/1".to_owned())));
    }

    #[test]
    fn a_list_that_hides_the_holder_ends_the_load() {
        let [first, second, _] = clients();
        second.on_children(&[b"2"]).unwrap();
        let reason = "2 got the lock before 1 released it".to_owned();
        assert_eq!(first.on_children(&[b"1", b"2"]), Err(ConnError::ProtocolViolation(reason)));
    }
}
