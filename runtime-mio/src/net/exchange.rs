//! One request and its reply on a blocking connection, for threads other than the event loop.

use super::resolve::resolve_with_timeout;
use std::io::{self, ErrorKind, Read, Write};
use std::net::TcpStream;
use std::time::{Duration, Instant};
use zabkeeper_proto::frame::{self, Frame, Kind};

/// Sends `request` to `address`, and passes the first frame of the reply to `decode`.
pub(crate) fn exchange<T>(
    address: &str,
    request: &[u8],
    reply_kind: Kind,
    timeout: Duration,
    decode: impl FnOnce(&Frame<'_>) -> Option<T>,
) -> io::Result<T> {
    let mut stream = connect(address, timeout)?;
    let deadline = Instant::now() + timeout;
    stream.set_write_timeout(Some(timeout))?;
    stream.write_all(request)?;
    let mut received = Vec::new();
    let mut chunk = [0; 4096];
    loop {
        let parsed = frame::parse(&received, reply_kind, frame::MAX_REPLY_BODY);
        if let Some(frame) = parsed.map_err(io::Error::other)? {
            return decode(&frame).ok_or_else(|| ErrorKind::InvalidData.into());
        }
        let remaining = deadline.saturating_duration_since(Instant::now());
        if remaining.is_zero() {
            return Err(ErrorKind::TimedOut.into());
        }
        stream.set_read_timeout(Some(remaining))?;
        match stream.read(&mut chunk) {
            Ok(0) => return Err(ErrorKind::UnexpectedEof.into()),
            Ok(count) => received.extend(chunk.iter().take(count)),
            // `WouldBlock` means that the read has timed out, which the next iteration reports.
            Err(error)
                if matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::Interrupted) => {}
            Err(error) => return Err(error),
        }
    }
}

/// `timeout` applies to the name lookup, and to each address of the name.
pub(crate) fn connect(address: &str, timeout: Duration) -> io::Result<TcpStream> {
    let mut error = io::Error::new(ErrorKind::NotFound, "the name has no address");
    for resolved in resolve_with_timeout(address, timeout)? {
        match TcpStream::connect_timeout(&resolved, timeout) {
            Ok(stream) => return Ok(stream),
            Err(connect_error) => error = connect_error,
        }
    }
    Err(error)
}
