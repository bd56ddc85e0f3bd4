//! Distinguishes TLS from plain text by the first bytes of a connection.

/// Number of bytes that always decide. A frame has its kind (1, 2 or 4) in the last of them, and a
/// ClientHello the major version of TLS (3).
pub const SNIFF_BYTES: usize = 10;

const HANDSHAKE_RECORD_TYPE: u8 = 0x16;
const TLS_MAJOR_VERSION: u8 = 3;

/// The reason to log when a node with TLS reads a ClientHello as plain text.
pub const LATE_CLIENT_HELLO: &str = "it was silent for too long before its TLS handshake, \
    and must connect again";

/// The reason to log when a node without TLS receives a ClientHello.
pub const UNEXPECTED_CLIENT_HELLO: &str = "it starts a TLS handshake, but this node \
    expected plain text; add Tls to the node's configuration, or connect without --tls and \
    ZABKEEPER_TLS";

/// Returns `None` if more bytes are needed.
pub fn is_client_hello(first_bytes: &[u8]) -> Option<bool> {
    if *first_bytes.first()? != HANDSHAKE_RECORD_TYPE {
        return Some(false);
    }
    Some(*first_bytes.get(SNIFF_BYTES - 1)? == TLS_MAJOR_VERSION)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_client_hello_is_tls() {
        let hello = [0x16, 3, 1, 0, 200, 1, 0, 0, 196, 3, 3];
        assert_eq!(is_client_hello(&hello), Some(true));
        for len in 0..SNIFF_BYTES {
            assert_eq!(is_client_hello(&hello[..len]), None);
        }
        let oversized_request = [0x16, 3, 1, 0, 200, 1, 0, 0, 1, 2];
        assert_eq!(is_client_hello(&oversized_request), Some(false));
        assert_eq!(is_client_hello(&[0]), Some(false));
    }
}
