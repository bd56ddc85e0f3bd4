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

#[cfg(all(test, target_os = "linux"))]
#[allow(unsafe_code, reason = "the standard library cannot block a signal")]
mod tests {
    use super::*;
    use std::os::unix::net::UnixStream;
    use std::{mem, ptr, thread};

    /// Writes to a closed connection. A blocked signal stays pending, although tests ignore SIGPIPE.
    fn raises_sigpipe(write: fn(UnixStream) -> io::Result<usize>) -> bool {
        // SAFETY: Zeros are an empty set of signals, and the mask ends with the thread.
        let thread = thread::spawn(move || unsafe {
            let mut signals = mem::zeroed();
            libc::sigaddset(&mut signals, libc::SIGPIPE);
            libc::pthread_sigmask(libc::SIG_BLOCK, &signals, ptr::null_mut());
            let (socket, _) = UnixStream::pair().unwrap();
            socket.shutdown(std::net::Shutdown::Write).unwrap();
            assert_eq!(write(socket).unwrap_err().kind(), io::ErrorKind::BrokenPipe);
            libc::sigpending(&mut signals);
            libc::sigismember(&signals, libc::SIGPIPE) == 1
        });
        thread.join().unwrap()
    }

    #[test]
    fn writes_to_a_closed_connection_raise_no_signal() {
        assert!(raises_sigpipe(|socket| SockRef::from(&socket).send(b"a")));
        assert!(!raises_sigpipe(|socket| NoSigpipe(socket).write(b"a")));
        assert!(!raises_sigpipe(|socket| {
            NoSigpipe(socket).write_vectored(&[IoSlice::new(b"a"); 2 * MAX_PARTS])
        }));
    }
}
