//! Encrypts and decrypts the data of a non-blocking socket.

use super::failure::TlsFailure;
use super::read_ahead::{CiphertextReader, ReadAheadBuffer, ReadProgress};
use rustls::Connection;
use std::io::{self, ErrorKind, Read, Write};

/// The most plain text that fits into one record.
const MAX_RECORD_BYTES: usize = 16 << 10;
/// The space that rustls keeps for reading, beyond the part of a record that it has received.
const RUSTLS_READ_BYTES: usize = 4 << 10;
/// The size to which rustls lets its receive buffer grow after the handshake.
const MAX_RUSTLS_BUFFER_BYTES: usize = MAX_RECORD_BYTES + (2 << 10) + 5;
const MAX_READ_AHEAD_BYTES: usize = 64 << 10;

/// The TLS state of a connection.
///
/// A record is encrypted only after the socket has accepted the previous one. Its plain text stays
/// with the caller until then, so the caller's count of unsent bytes needs no correction.
#[derive(Debug)]
pub(crate) struct TlsLayer {
    connection: Connection,
    read_ahead: ReadAheadBuffer,
    /// The part of the caller's unsent bytes that is already encrypted.
    encrypted_bytes: usize,
    /// Plain text that rustls has decrypted, and the caller has not read.
    decrypted_bytes: usize,
    /// Ciphertext that rustls has received since it last produced plain text.
    partial_record_bytes: usize,
    /// An estimate, since rustls does not reveal the size of its receive buffer.
    rustls_buffer_bytes: usize,
    /// The rest of the current packet, if records end where packets do.
    packet_bytes_left: Option<usize>,
}

/// The plain text of a connection, for one call of `Conn::read`.
pub(crate) struct PlainTextReader<'a, S> {
    layer: &'a mut TlsLayer,
    socket: &'a mut S,
    progress: ReadProgress,
    /// An error that follows the plain text that the last read has returned.
    deferred_error: Option<io::Error>,
}

impl TlsLayer {
    pub(crate) fn new(connection: Connection) -> Self {
        Self {
            connection,
            read_ahead: ReadAheadBuffer::default(),
            encrypted_bytes: 0,
            decrypted_bytes: 0,
            partial_record_bytes: 0,
            rustls_buffer_bytes: RUSTLS_READ_BYTES,
            packet_bytes_left: None,
        }
    }

    pub(crate) const fn end_records_with_packets(&mut self) {
        self.packet_bytes_left = Some(0);
    }

    pub(crate) const fn connection(&self) -> &Connection {
        &self.connection
    }

    /// True if messages of TLS itself, such as those of the handshake, wait for the socket.
    pub(crate) fn has_unsent_control_data(&self) -> bool {
        self.encrypted_bytes == 0 && self.connection.wants_write()
    }

    pub(crate) fn memory_bytes(&self) -> usize {
        let rustls_bytes = self.rustls_buffer_bytes + self.decrypted_bytes + self.encrypted_bytes;
        size_of::<Self>() + self.read_ahead.memory_bytes() + rustls_bytes
    }

    pub(crate) fn free_empty_buffers(&mut self) {
        self.read_ahead.free_if_empty();
        // rustls shrinks its receive buffer only when it prepares a read.
        let _ = self.connection.read_tls(&mut BlockedReader);
        self.update_rustls_buffer_estimate();
    }

    fn update_rustls_buffer_estimate(&mut self) {
        self.rustls_buffer_bytes =
            (self.partial_record_bytes + RUSTLS_READ_BYTES).min(MAX_RUSTLS_BUFFER_BYTES);
    }

    /// Sends the start of `unsent`, like a write to the socket. Each call must pass all bytes that
    /// earlier calls have not reported as written. `WouldBlock` during the handshake.
    pub(crate) fn write(&mut self, socket: &mut impl Write, unsent: &[u8]) -> io::Result<usize> {
        if self.encrypted_bytes == 0 {
            self.send_control_data(socket)?;
            if self.connection.is_handshaking() {
                return Err(ErrorKind::WouldBlock.into());
            }
            self.encrypt(unsent)?;
        }
        loop {
            let sent_bytes = self.connection.write_tls(socket)?;
            // The last byte counts as unsent until the socket has the whole record.
            let count = match self.connection.wants_write() {
                true => sent_bytes.min(self.encrypted_bytes.saturating_sub(1)),
                false => self.encrypted_bytes,
            };
            if count > 0 || sent_bytes == 0 {
                self.encrypted_bytes -= count;
                return Ok(count);
            }
        }
    }

    /// Encrypts as much of `unsent` as fits into the largest record.
    fn encrypt(&mut self, unsent: &[u8]) -> io::Result<()> {
        let end = unsent.len().min(MAX_RECORD_BYTES);
        while self.encrypted_bytes < end {
            let rest = &unsent[self.encrypted_bytes..];
            if self.packet_bytes_left == Some(0) {
                let length = rest.first_chunk().map(|length| u32::from_be_bytes(*length));
                self.packet_bytes_left = length.map(|it| (it as usize).saturating_add(4));
            }
            let record_bytes =
                self.packet_bytes_left.unwrap_or(end).min(end - self.encrypted_bytes);
            let count = self.connection.writer().write(&rest[..record_bytes])?;
            self.encrypted_bytes += count;
            self.packet_bytes_left = self.packet_bytes_left.map(|left| left - count);
            if count < record_bytes {
                break;
            }
        }
        Ok(())
    }

    /// Sends the messages of TLS itself. `WouldBlock` if some remain.
    pub(crate) fn send_control_data(&mut self, socket: &mut impl Write) -> io::Result<()> {
        while self.has_unsent_control_data() {
            match self.connection.write_tls(socket) {
                Ok(0) => return Err(ErrorKind::WriteZero.into()),
                Err(error) if error.kind() != ErrorKind::Interrupted => return Err(error),
                _ => {}
            }
        }
        Ok(())
    }

    /// Sends `close_notify`, if the socket takes it now.
    pub(crate) fn announce_close(&mut self, socket: &mut impl Write) {
        self.connection.send_close_notify();
        let _ = self.send_control_data(socket);
    }

    /// Returns a reader that takes about `budget` bytes from the socket at most.
    pub(crate) fn reader<'a, S>(
        &'a mut self,
        socket: &'a mut S,
        budget: usize,
        trusts_short_reads: bool,
    ) -> PlainTextReader<'a, S> {
        let progress = ReadProgress {
            // No plain text is available before a whole record has arrived.
            remaining_budget_bytes: budget.saturating_add(MAX_RUSTLS_BUFFER_BYTES),
            trusts_short_reads,
            is_socket_empty: false,
        };
        PlainTextReader { layer: self, socket, progress, deferred_error: None }
    }

    /// Replaces an error of the socket with the failed handshake that it implies.
    pub(crate) fn explain_socket_error(&self, error: io::Error) -> io::Error {
        let is_closed = matches!(error.kind(), ErrorKind::ConnectionReset | ErrorKind::BrokenPipe);
        if is_closed && self.connection.is_handshaking() {
            return TlsFailure::ClosedInHandshake.into();
        }
        error
    }
}

impl<S: Read + Write> PlainTextReader<'_, S> {
    /// After `WouldBlock`: true if the socket is empty, and false if the budget is used up.
    pub(crate) const fn is_socket_empty(&self) -> bool {
        self.progress.is_socket_empty
    }

    /// Decrypts until there is plain text, and copies it. Zero at the end of the stream.
    fn read_some(&mut self, space: &mut [u8], read_size_bytes: usize) -> io::Result<usize> {
        let layer = &mut *self.layer;
        loop {
            // An error repeats itself in later calls, so earlier plain text can come first.
            let state = layer.connection.process_new_packets();
            if let Ok(count @ 1..) = layer.connection.reader().read(space) {
                let available_bytes = state.map_or(0, |state| state.plaintext_bytes_to_read());
                layer.decrypted_bytes = available_bytes.saturating_sub(count);
                layer.partial_record_bytes = 0;
                return Ok(count);
            }
            if let Err(error) = state {
                // The alert tells the other side the cause. It is lost if the socket is full.
                let _ = layer.connection.write_tls(self.socket);
                return Err(TlsFailure::Protocol(error).into());
            }
            let mut ciphertext = CiphertextReader {
                socket: self.socket,
                buffer: &mut layer.read_ahead,
                progress: &mut self.progress,
                read_size_bytes,
            };
            match layer.connection.read_tls(&mut ciphertext) {
                Ok(0) if layer.connection.is_handshaking() => {
                    return Err(TlsFailure::ClosedInHandshake.into());
                }
                // Frames show whether they are complete, so `close_notify` is not needed.
                Ok(0) => return Ok(0),
                Ok(count) => {
                    layer.partial_record_bytes = layer.partial_record_bytes.saturating_add(count);
                    layer.update_rustls_buffer_estimate();
                }
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                Err(error) => return Err(layer.explain_socket_error(error)),
            }
        }
    }
}

impl<S: Read + Write> Read for PlainTextReader<'_, S> {
    /// Fills `space` as far as possible. Only `WouldBlock` shows that no plain text is left.
    fn read(&mut self, space: &mut [u8]) -> io::Result<usize> {
        if let Some(error) = self.deferred_error.take() {
            return Err(error);
        }
        let read_size_bytes = space.len().min(MAX_READ_AHEAD_BYTES);
        let mut filled_bytes = 0;
        while filled_bytes < space.len() {
            match self.read_some(&mut space[filled_bytes..], read_size_bytes) {
                Ok(0) => break,
                Ok(count) => filled_bytes += count,
                Err(error) if filled_bytes == 0 => return Err(error),
                Err(error) => {
                    self.deferred_error = Some(error);
                    break;
                }
            }
        }
        Ok(filled_bytes)
    }
}

/// A source that never has data.
struct BlockedReader;

impl Read for BlockedReader {
    fn read(&mut self, _: &mut [u8]) -> io::Result<usize> {
        Err(ErrorKind::WouldBlock.into())
    }
}
