//! The receive buffer and the send buffer of a connection. Both hold plain text.

use std::io::{self, ErrorKind, IoSlice, Read};
use std::sync::Arc;

/// Buffer space for the first read of a connection, in bytes. It doubles whenever a read fills it.
const MIN_READ_BYTES: usize = 1 << 10;
/// Maximum buffer space for one read, in bytes.
const MAX_READ_BYTES: usize = 64 << 10;
/// Capacity in bytes above which an empty buffer is freed.
const MAX_IDLE_BUFFER_BYTES: usize = 1 << 20;
/// Beyond this size, the buffer for an expected message grows only as the message arrives.
const MAX_PREALLOCATED_BYTES: usize = (1 << 20) + MAX_READ_BYTES;

/// The result of reading from a connection.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ReadStatus {
    /// All available data was read. An event will report new data.
    Drained,
    /// The limit of this call was reached, or an expected large message is complete. The socket may
    /// have more data.
    MaybeMore,
    /// The other side has closed its sending direction, and all its data was read.
    Eof,
}

#[derive(Debug)]
pub(super) struct ReceiveBuffer {
    bytes: Vec<u8>,
    /// The unread bytes are at `start_offset..end_offset` in `bytes`.
    start_offset: usize,
    end_offset: usize,
    /// Buffer space to provide for the next read, in bytes.
    next_read_bytes: usize,
    /// Size in bytes of the next message, if it is known to be large. Zero otherwise.
    pub(super) expected_message_bytes: usize,
}

#[derive(Debug, Default)]
pub(super) struct SendBuffer {
    pub(super) bytes: Vec<u8>,
    unsent_offset: usize,
    /// Data that other connections send too, and the offset in `bytes` before which it belongs.
    shared: Option<(usize, Arc<Vec<u8>>)>,
    /// Number of bytes that the socket has accepted for sending since the connection began.
    pub(super) total_written_bytes: u64,
}

impl ReceiveBuffer {
    pub(super) const fn new() -> Self {
        Self {
            bytes: Vec::new(),
            start_offset: 0,
            end_offset: 0,
            next_read_bytes: MIN_READ_BYTES,
            expected_message_bytes: 0,
        }
    }

    /// Reads until `source` is empty, about `budget` bytes were read, or an expected large message
    /// is complete.
    pub(super) fn fill(
        &mut self,
        source: &mut impl Read,
        budget: usize,
        trusts_short_reads: bool,
    ) -> io::Result<ReadStatus> {
        let mut bytes_read = 0;
        loop {
            let space = self.spare_space(budget.saturating_sub(bytes_read).max(MIN_READ_BYTES));
            let space_len = space.len();
            match source.read(space) {
                Ok(0) => return Ok(ReadStatus::Eof),
                Ok(count) => {
                    self.end_offset += count;
                    bytes_read += count;
                    if self.has_expected_message() {
                        return Ok(ReadStatus::MaybeMore);
                    }
                    if count == space_len {
                        self.next_read_bytes = (self.next_read_bytes * 2).min(MAX_READ_BYTES);
                    } else if trusts_short_reads {
                        // A short read means that the socket is empty. When new data arrives or the
                        // peer stops sending, the socket reports another event (see epoll(7) about
                        // edge-triggered streams).
                        return Ok(ReadStatus::Drained);
                    }
                    if bytes_read >= budget {
                        return Ok(ReadStatus::MaybeMore);
                    }
                }
                Err(error) if error.kind() == ErrorKind::WouldBlock => {
                    return Ok(ReadStatus::Drained);
                }
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                Err(error) => return Err(error),
            }
        }
    }

    pub(super) fn unread(&self) -> &[u8] {
        self.bytes.get(self.start_offset..self.end_offset).unwrap_or_default()
    }

    pub(super) fn consume(&mut self, count: usize) {
        self.start_offset = self.start_offset.saturating_add(count).min(self.end_offset);
        self.expected_message_bytes = 0;
        if self.start_offset == self.end_offset {
            self.start_offset = 0;
            self.end_offset = 0;
            if self.bytes.len() > MAX_IDLE_BUFFER_BYTES {
                self.bytes = Vec::new();
            }
        }
    }

    pub(super) fn memory_bytes(&self) -> usize {
        self.bytes.len()
    }

    pub(super) fn free_if_empty(&mut self) {
        self.next_read_bytes = MIN_READ_BYTES;
        if self.start_offset == self.end_offset {
            self.bytes = Vec::new();
        }
    }

    /// True if the message whose size was set with `Conn::expect_message` has arrived completely.
    fn has_expected_message(&self) -> bool {
        self.expected_message_bytes > 0
            && self.end_offset - self.start_offset >= self.expected_message_bytes
    }

    /// Returns free buffer space for the next read. Its size is at most `max_len` bytes, unless a
    /// large message is expected.
    fn spare_space(&mut self, max_len: usize) -> &mut [u8] {
        let missing_len =
            self.expected_message_bytes.saturating_sub(self.end_offset - self.start_offset);
        let read_size = if missing_len > 0 {
            self.next_read_bytes.min(missing_len)
        } else {
            self.next_read_bytes.min(max_len)
        };
        if self.bytes.len() - self.end_offset < read_size {
            self.bytes.copy_within(self.start_offset..self.end_offset, 0);
            self.end_offset -= self.start_offset;
            self.start_offset = 0;
            if self.bytes.len() - self.end_offset < read_size {
                let new_len = match missing_len {
                    0 => (self.end_offset + read_size).next_power_of_two(),
                    _ => self
                        .expected_message_bytes
                        .min(MAX_PREALLOCATED_BYTES.max(2 * self.end_offset)),
                };
                self.bytes.reserve_exact(new_len - self.bytes.len());
                self.bytes.resize(new_len, 0);
            }
        }
        let free = self.bytes.get_mut(self.end_offset..).unwrap_or_default();
        let max_len = if missing_len > 0 { free.len() } else { free.len().min(max_len) };
        free.get_mut(..max_len).unwrap_or_default()
    }
}

impl SendBuffer {
    pub(super) fn unsent_len(&self) -> usize {
        self.bytes.len() - self.unsent_offset + self.shared_len()
    }

    pub(super) fn shared_len(&self) -> usize {
        self.shared.as_ref().map_or(0, |(_, data)| data.len())
    }

    /// Inserts `data` before the last `tail_len` bytes, which are unsent. Call
    /// [`Self::write_shared`] before [`Self::drain`].
    pub(super) fn insert_shared(&mut self, data: &Arc<Vec<u8>>, tail_len: usize) {
        let offset = self.bytes.len() - tail_len;
        match self.shared {
            None => self.shared = Some((offset, Arc::clone(data))),
            Some(_) => self.insert(offset, data),
        }
    }

    fn insert(&mut self, offset: usize, data: &[u8]) {
        let end = self.bytes.len();
        self.bytes.extend_from_slice(data);
        self.bytes.copy_within(offset..end, offset + data.len());
        let gap = self.bytes.get_mut(offset..offset + data.len());
        gap.expect("the buffer has grown by this length").copy_from_slice(data);
    }

    /// Offers all unsent data to `write` once, and copies what is left of the shared part.
    pub(super) fn write_shared(&mut self, write: impl FnOnce(&[IoSlice<'_>]) -> usize) {
        let Some((offset, data)) = self.shared.take() else { return };
        let (head, tail) = self.bytes.split_at(offset);
        let head = head.get(self.unsent_offset..).unwrap_or_default();
        let count = write(&[head, &data, tail].map(IoSlice::new));
        let shared_count = count.saturating_sub(head.len()).min(data.len());
        self.unsent_offset += count - shared_count;
        self.total_written_bytes += count as u64;
        if let Some(rest) = data.get(shared_count..).filter(|rest| !rest.is_empty()) {
            // The connection was charged for the data, but not for spare capacity.
            self.bytes.reserve_exact(rest.len());
            self.insert(offset, rest);
        }
    }

    /// Passes the unsent bytes to `write`, until it has taken all or reports `WouldBlock`.
    pub(super) fn drain(
        &mut self,
        mut write: impl FnMut(&[u8]) -> io::Result<usize>,
    ) -> io::Result<()> {
        while let Some(unsent) =
            self.bytes.get(self.unsent_offset..).filter(|rest| !rest.is_empty())
        {
            match write(unsent) {
                Ok(0) => return Err(ErrorKind::WriteZero.into()),
                Ok(count) => {
                    self.unsent_offset += count;
                    self.total_written_bytes += count as u64;
                }
                Err(error) if error.kind() == ErrorKind::WouldBlock => {
                    self.compact();
                    return Ok(());
                }
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                Err(error) => return Err(error),
            }
        }
        self.clear();
        Ok(())
    }

    pub(super) fn clear(&mut self) {
        self.unsent_offset = 0;
        self.shared = None;
        self.bytes.clear();
        if self.bytes.capacity() > MAX_IDLE_BUFFER_BYTES {
            self.bytes = Vec::new();
        }
    }

    /// Removes the sent data from the buffer if this data occupies more than half of the buffer.
    fn compact(&mut self) {
        if self.unsent_offset > self.bytes.len() / 2 {
            self.bytes.drain(..self.unsent_offset);
            self.unsent_offset = 0;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shared_data_keeps_its_place_wherever_a_write_ends() {
        let expected = b"aaSHAREDbbSHAREDc";
        for accepted in 0..=expected.len() {
            let (mut buffer, shared) = (SendBuffer::default(), Arc::new(b"SHARED".to_vec()));
            for own in [b"aab", b"bc".as_slice()] {
                buffer.bytes.extend_from_slice(own);
                buffer.insert_shared(&shared, 1);
            }
            assert_eq!(buffer.unsent_len(), expected.len());
            let mut sent = Vec::new();
            buffer.write_shared(|parts| {
                sent.extend(parts.iter().flat_map(|part| part.iter()).take(accepted));
                accepted
            });
            buffer.drain(|unsent| io::Write::write(&mut sent, unsent)).unwrap();
            assert_eq!((&sent[..], buffer.total_written_bytes), (&expected[..], 17));
        }
    }

    #[test]
    fn buffer_for_a_large_message_grows_as_the_message_arrives() {
        let message = vec![7; 16 << 20];
        let mut buffer = ReceiveBuffer::new();
        buffer.expected_message_bytes = message.len();
        for mut part in message.chunks(300_000) {
            buffer.fill(&mut part, usize::MAX, false).unwrap();
            assert!(buffer.memory_bytes() <= MAX_PREALLOCATED_BYTES.max(2 * buffer.unread().len()));
        }
        assert!(buffer.unread() == message);
        assert_eq!(buffer.memory_bytes(), message.len());
    }
}
