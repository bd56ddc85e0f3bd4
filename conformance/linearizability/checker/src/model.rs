//! What a znode does if its requests arrive one after the other.

/// The content of a znode that exists.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Znode {
    pub(crate) value: u64,
    pub(crate) version: u32,
}

#[derive(Clone, Copy, Debug)]
pub(crate) enum Request {
    Create { value: u64 },
    Set { value: u64, if_version: Option<u32> },
    Get,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Reply {
    Written { version: u32 },
    Read(Znode),
    NoNode,
    NodeExists,
    BadVersion,
}

/// A request, with its reply if the client has received one.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Exchange {
    pub(crate) request: Request,
    pub(crate) reply: Option<Reply>,
}

#[derive(Clone, Debug)]
pub(crate) struct ZnodeModel;

impl porcupine_rs::Model for ZnodeModel {
    type State = Option<Znode>;
    type Op = Exchange;
    /// The number of the operation's line in the history.
    type Metadata = usize;

    fn init() -> Option<Znode> {
        None
    }

    fn step(state: &Option<Znode>, exchange: &Exchange) -> (bool, Option<Znode>) {
        let (correct_reply, next_state) = execute(*state, exchange.request);
        (exchange.reply.is_none_or(|reply| reply == correct_reply), next_state)
    }
}

fn execute(state: Option<Znode>, request: Request) -> (Reply, Option<Znode>) {
    let write = |value, version| (Reply::Written { version }, Some(Znode { value, version }));
    match (request, state) {
        (Request::Create { value }, None) => write(value, 0),
        (Request::Create { .. }, Some(_)) => (Reply::NodeExists, state),
        (Request::Set { .. } | Request::Get, None) => (Reply::NoNode, state),
        (Request::Get, Some(znode)) => (Reply::Read(znode), state),
        (Request::Set { value, if_version }, Some(znode)) => {
            if if_version.is_none_or(|version| version == znode.version) {
                write(value, znode.version + 1)
            } else {
                (Reply::BadVersion, state)
            }
        }
    }
}
