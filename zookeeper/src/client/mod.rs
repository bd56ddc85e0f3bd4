//! The client's side of the encoding, for tests, the simulator and the benchmark.
//!
//! Requests are not validated, so that tests can send invalid ones. Replies are decoded strictly:
//! null strings and trailing bytes are errors.
//!
//! ```
//! use zabkeeper_zookeeper::client::{ConnectRequest, Request, split_frame};
//!
//! let mut bytes = Vec::new();
//! ConnectRequest::new(10_000).encode(&mut bytes);
//! Request::GetData { path: "/app".into(), watch: true }.encode(1, &mut bytes);
//!
//! let (handshake, consumed_bytes) = split_frame(&bytes)?.unwrap();
//! assert_eq!((handshake.len(), consumed_bytes), (45, 49));
//! # Ok::<(), zabkeeper_zookeeper::jute::MalformedRecord>(())
//! ```

mod handshake;
mod request;
mod response;

pub use crate::records::{CreateFlags, ReplyHeader};
pub use crate::sasl::{SaslClientError, SaslProof};
pub use handshake::{ConnectRequest, ConnectResponse};
pub use request::{AclItem, Create, Request, SetWatches};
pub use response::{Event, Response};

use crate::jute::{LENGTH_BYTES, MalformedRecord};

/// Returns the first packet of `input` without its length, and the number of bytes that it
/// occupies. `None` if the packet has not arrived completely.
pub fn split_frame(input: &[u8]) -> Result<Option<(&[u8], usize)>, MalformedRecord> {
    let Some((prefix, rest)) = input.split_first_chunk() else { return Ok(None) };
    let length = usize::try_from(i32::from_be_bytes(*prefix)).map_err(|_| MalformedRecord)?;
    Ok(rest.get(..length).map(|packet| (packet, LENGTH_BYTES + length)))
}
