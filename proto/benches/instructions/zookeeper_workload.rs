//! The requests that are measured on the ZooKeeper port, and the checks of their replies.

use crate::data::{CLIENT_COUNT, VALUE, key_path};
use crate::zookeeper::{Received, Round};
use std::iter;
use zabkeeper_core::types::Rng;
use zabkeeper_zookeeper::client::{Create, CreateFlags, Request, Response};

const OPS_PER_MULTI: usize = 10;
const CHILDREN_PER_PARENT: usize = 100;
const KEYS_PER_LISTED_PARENT: u64 = 2_000;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum ZooKeeperWorkload {
    SetData,
    GetData,
    Multi,
    /// All clients read and watch one key, and then one of them sets it. Counted per event.
    Watch,
    Create,
    GetChildren,
}

impl ZooKeeperWorkload {
    /// In the order of execution.
    pub(crate) const ALL: [Self; 6] =
        [Self::SetData, Self::GetData, Self::Multi, Self::Watch, Self::Create, Self::GetChildren];

    pub(crate) const fn name(self) -> &'static str {
        match self {
            Self::SetData => "ZooKeeper write",
            Self::GetData => "ZooKeeper read",
            Self::Multi => "ZooKeeper multi",
            Self::Watch => "ZooKeeper watch",
            Self::Create => "ZooKeeper create",
            Self::GetChildren => "ZooKeeper children",
        }
    }

    /// The requests that precede the measurement.
    pub(crate) fn setup(self, key_count: u64) -> Vec<Round> {
        if self != Self::GetChildren {
            return Vec::new();
        }
        let create_subtree = |parent: String| {
            let children = (0..CHILDREN_PER_PARENT).map(|child| format!("{parent}/c{child:08}"));
            vec![Request::Multi(iter::once(parent.clone()).chain(children).map(create).collect())]
        };
        (0..listed_parent_count(key_count)).map(listed_parent).map(create_subtree).collect()
    }

    pub(crate) fn rounds(self, rng: &mut Rng, key_count: u64, request_count: usize) -> Vec<Round> {
        let mut rounds = Vec::new();
        for first in (0..request_count).step_by(CLIENT_COUNT) {
            let numbers = first..first + CLIENT_COUNT;
            rounds.push(numbers.map(|number| self.request(rng, key_count, number)).collect());
            if self == Self::Watch {
                rounds.push(vec![set_data(znode_path(0))]);
            }
        }
        rounds
    }

    fn request(self, rng: &mut Rng, key_count: u64, number: usize) -> Request {
        let mut random_path = || znode_path(rng.below(key_count));
        match self {
            Self::SetData => set_data(random_path()),
            Self::GetData => Request::GetData { path: random_path(), watch: false },
            Self::Multi => {
                Request::Multi((0..OPS_PER_MULTI).map(|_| set_data(random_path())).collect())
            }
            Self::Watch => Request::GetData { path: znode_path(0), watch: true },
            Self::Create => create(format!("{}-{number}", random_path())),
            Self::GetChildren => {
                let path = listed_parent(rng.below(listed_parent_count(key_count)));
                Request::GetChildren { path, watch: false }
            }
        }
    }

    pub(crate) fn check(self, received: &Received, request_count: usize) {
        let failure = received.responses.iter().find(|response| !is_success(response));
        assert_eq!(failure, None, "{} failed", self.name());
        let event_count = if self == Self::Watch { request_count } else { 0 };
        assert_eq!(received.event_count, event_count, "events of {}", self.name());
    }
}

fn is_success(response: &Response) -> bool {
    match response {
        Response::Stat(_) | Response::Created(..) => true,
        Response::Data(data, _) => data.as_deref() == Some(VALUE),
        Response::Children(names, _) => names.len() == CHILDREN_PER_PARENT,
        Response::Multi(results) => {
            results.len() == OPS_PER_MULTI && results.iter().all(is_success)
        }
        _ => false,
    }
}

fn znode_path(number: u64) -> String {
    format!("/{}", key_path(number).as_str())
}

fn listed_parent_count(key_count: u64) -> u64 {
    key_count.div_ceil(KEYS_PER_LISTED_PARENT)
}

fn listed_parent(number: u64) -> String {
    format!("/group{number:04}")
}

fn set_data(path: String) -> Request {
    Request::SetData { path, data: Some(VALUE.to_vec()), version: -1 }
}

fn create(path: String) -> Request {
    Request::Create(Create::new(path, Some(VALUE.to_vec()), CreateFlags::Persistent))
}
