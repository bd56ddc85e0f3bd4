//! Writes to a socket without the risk of SIGPIPE, which kills a program that does not ignore it.
//!
//! The standard library passes `MSG_NOSIGNAL` in `write`, but not in `write_vectored`, which rustls
//! also uses for all its records.

use socket2::SockRef;
use std::io::{self, IoSlice, Read, Write};
use std::os::fd::AsFd;

/// The system refuses a write with more parts (`IOV_MAX`).
const MAX_PARTS: usize = 1024;

/// A socket whose writes only return an error if the other side has closed the connection.
#[derive(Debug)]
pub struct NoSigpipe<S>(pub S);

impl<S: Read> Read for NoSigpipe<S> {
    fn read(&mut self, space: &mut [u8]) -> io::Result<usize> {
        self.0.read(space)
    }
}

impl<S: AsFd> Write for NoSigpipe<S> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        SockRef::from(&self.0).send_with_flags(bytes, libc::MSG_NOSIGNAL)
    }

    fn write_vectored(&mut self, parts: &[IoSlice<'_>]) -> io::Result<usize> {
        let parts = &parts[..parts.len().min(MAX_PARTS)];
        SockRef::from(&self.0).send_vectored_with_flags(parts, libc::MSG_NOSIGNAL)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
