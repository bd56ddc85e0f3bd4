//! Basic types that all layers use: ids, time, digests, versions, and the results of requests. They
//! depend on no other layer.

mod digest;
mod ids;
mod payload;
mod queue_map;
mod request;
mod rng;
mod table;
mod time;
mod version;

pub use digest::{Digest, Digester};
pub use ids::{
    ChangeId, ClusterId, ConnId, Epoch, Incarnation, Life, ListDigest, NodeId, Revision, Round,
    SessionId, Ticket, Txid, WriteId,
};
pub use payload::Payload;
pub(crate) use queue_map::QueueMap;
pub use request::{End, Operation, ReadLevel, RefuseReason};
pub use rng::Rng;
pub use table::{ConnTable, place_of};
pub use time::{Instant, Micros, Moment, Now, WallTime};
pub use version::{Version, Versions};
