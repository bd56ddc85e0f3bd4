//! Reads ciphertext from a socket in large pieces, since rustls requests only 4 KiB at a time.

use std::io::{self, ErrorKind, Read};

/// Ciphertext that was read from the socket, but not passed to rustls yet.
#[derive(Debug, Default)]
pub(super) struct ReadAheadBuffer {
    bytes: Vec<u8>,
    start_offset: usize,
    end_offset: usize,
}

/// What is known about a socket during one call of `Conn::read`.
#[derive(Debug)]
pub(super) struct ReadProgress {
    /// Limits the work for a peer whose records contain little or no plain text.
    pub(super) remaining_budget_bytes: usize,
    pub(super) trusts_short_reads: bool,
    pub(super) is_socket_empty: bool,
}

/// Reads from the buffer, and then from the socket. Also reports `WouldBlock` when the budget is
/// used up.
pub(super) struct CiphertextReader<'a, S> {
    pub(super) socket: &'a mut S,
    pub(super) buffer: &'a mut ReadAheadBuffer,
    pub(super) progress: &'a mut ReadProgress,
    pub(super) read_size_bytes: usize,
}

impl ReadAheadBuffer {
    pub(super) fn memory_bytes(&self) -> usize {
        self.bytes.len()
    }

    pub(super) fn free_if_empty(&mut self) {
        if self.is_empty() {
            *self = Self::default();
        }
    }

    const fn is_empty(&self) -> bool {
        self.start_offset == self.end_offset
    }
}

impl ReadProgress {
    fn read(&mut self, socket: &mut impl Read, space: &mut [u8]) -> io::Result<usize> {
        if self.is_socket_empty || self.remaining_budget_bytes == 0 {
            return Err(ErrorKind::WouldBlock.into());
        }
        let result = socket.read(space);
        match &result {
            Ok(0) => {}
            Ok(count) => {
                self.remaining_budget_bytes = self.remaining_budget_bytes.saturating_sub(*count);
                self.is_socket_empty = self.trusts_short_reads && *count < space.len();
            }
            Err(error) => self.is_socket_empty = error.kind() == ErrorKind::WouldBlock,
        }
        result
    }
}

impl<S: Read> Read for CiphertextReader<'_, S> {
    fn read(&mut self, space: &mut [u8]) -> io::Result<usize> {
        let buffer = &mut *self.buffer;
        if buffer.is_empty() {
            if self.read_size_bytes <= space.len() {
                return self.progress.read(self.socket, space);
            }
            if buffer.bytes.len() < self.read_size_bytes {
                buffer.bytes = vec![0; self.read_size_bytes];
            }
            let buffer_space = &mut buffer.bytes[..self.read_size_bytes];
            buffer.end_offset = self.progress.read(self.socket, buffer_space)?;
            buffer.start_offset = 0;
        }
        let count = (&buffer.bytes[buffer.start_offset..buffer.end_offset]).read(space)?;
        buffer.start_offset += count;
        Ok(count)
    }
}
