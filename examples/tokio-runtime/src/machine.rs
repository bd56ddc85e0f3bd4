//! The replicated state. It knows nothing of the runtime.

use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use zabkeeper_machine::adapter::MachineApp;
use zabkeeper_machine::{EntryMeta, Machine};

/// Together with the limit for a request's length, this bounds the size of the state.
const MAX_KEYS: usize = 1000;

pub type App = MachineApp<Dictionary>;

#[derive(Clone, Default, Debug, Serialize, Deserialize)]
pub struct Dictionary {
    pub values: BTreeMap<String, String>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum Command {
    Set { key: String, value: String },
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum Response {
    Stored,
    Full,
}

impl Machine for Dictionary {
    const NAME: &'static str = "dictionary";
    type Command = Command;
    type Response = Response;

    fn apply(&mut self, _: EntryMeta, command: Command) -> Response {
        let Command::Set { key, value } = command;
        if self.values.len() >= MAX_KEYS && !self.values.contains_key(&key) {
            return Response::Full;
        }
        self.values.insert(key, value);
        Response::Stored
    }
}
