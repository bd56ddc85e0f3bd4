//! The codec for ZooKeeper's protocol.

use crate::client::codec::{DecodedRequest, InvalidInput, RequestProgress};
use rand::TryRng;
use rand::rngs::SysRng;
use std::io;
use std::net::IpAddr;
use std::sync::Arc;
use zabkeeper_runtime_mio::metrics::Counter;
use zabkeeper_tree::api::Secret;
use zabkeeper_zookeeper::{Codec, CodecConfig, Decoded};

/// Creates the codec of a new connection, with the password for the session that it may open.
pub(crate) fn new_codec(
    config: Arc<CodecConfig>,
    client_ip: IpAddr,
    x509_id: Option<String>,
) -> io::Result<Box<Codec>> {
    let mut password = [0; Secret::BYTES];
    SysRng.try_fill_bytes(&mut password).map_err(io::Error::other)?;
    let mut codec = Codec::new(config, client_ip, Secret::new(password));
    if let Some(subject) = x509_id {
        codec.set_certificate_subject(subject);
    }
    Ok(Box::new(codec))
}

pub(in crate::client) fn decode_request(
    codec: &mut Codec,
    input: &[u8],
) -> Result<DecodedRequest, InvalidInput> {
    match codec.decode(input) {
        Ok(Decoded::Request { request, consumed_bytes, .. }) => {
            Ok(DecodedRequest { consumed_bytes, progress: RequestProgress::Complete(request) })
        }
        Ok(Decoded::Partial { min_bytes }) => Ok(DecodedRequest {
            consumed_bytes: 0,
            progress: RequestProgress::Partial { min_bytes },
        }),
        Err(error) => Err(InvalidInput {
            counter: Counter::ClientMalformed,
            reason: format!("on the ZooKeeper port: {error}"),
            final_reply: Vec::new(),
        }),
    }
}
